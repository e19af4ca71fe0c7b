#[derive(rust_embed::Embed)]
#[folder = "assets"]
struct Assets;

fn main() {
    for name in Assets::iter() {
        let file = Assets::get(&name).unwrap();
        println!("{name} {:?} {:?}", file.data, file.metadata.last_modified());
    }
}
