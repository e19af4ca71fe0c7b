static ASSETS: include_dir::Dir = include_dir::include_dir!("$CARGO_MANIFEST_DIR/assets");

fn main() {
    for file in ASSETS.files() {
        let modified = file.metadata().map(|found| found.modified());
        println!("{:?} {:?} {modified:?}", file.path(), file.contents_utf8());
    }
}
