include!(concat!(env!("OUT_DIR"), "/built.rs"));

fn main() {
    print!("{CI_PLATFORM:?} {PKG_VERSION}");
}
