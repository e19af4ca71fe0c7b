#[test]
fn reads() {
    let directory = std::env::var("CARGO_MANIFEST_DIR").unwrap();
    assert_eq!(std::fs::read(directory + "/data").unwrap(), b"yes\n");
}
