#[toml_cfg::toml_config]
pub struct Config {
    #[default("default")]
    name: &'static str,
}

fn main() {
    print!("{}", CONFIG.name);
}
