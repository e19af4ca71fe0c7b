#[test]
fn bad_assertion() {
    print!("ok");
    assert_eq!(1, 2);
}

#[test]
fn bad_crash() {
    print!("so far ok");
    std::process::abort();
}

#[test]
#[should_panic]
fn bad_without_panic() {}

#[test]
#[ignore = "it would fail"]
fn ignored() {
    panic!();
}

#[test]
#[should_panic]
fn panics() {
    panic!("FAILED");
}

#[test]
fn prints() {
    println!("ignored, or not\nfailures:\n    prints");
}
