#[const_env::from_env]
const SHOP_SIZE: u32 = 0;

fn main() {
    print!("{SHOP_SIZE}");
}
