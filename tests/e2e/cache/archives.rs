//! `mesh store save` and `mesh store restore`.

use mesh_tests::MeshHome;

use super::Checkouts;

#[test]
fn an_archive_brings_the_results_and_a_damaged_one_a_message() {
    let (checkouts, builder) = (Checkouts::new(), MeshHome::new());
    checkouts.build_units(&builder, "first", 3);
    assert_eq!(checkouts.said(&builder, ".", "mesh store save whole"), "mesh: saved 3 results");
    let restore = |line: &str| {
        let runner = MeshHome::new();
        let said = checkouts.said(&runner, ".", line);
        checkouts.said(&runner, "first", "rm *.o; mesh store verify");
        (said, checkouts.counts(&runner, "first", super::MAKE))
    };
    assert_eq!(
        restore("mesh store restore - < whole"),
        ("mesh: restored 3 results".to_owned(), (0, 3))
    );
    for (damage, told) in [
        ("rm -f part", "does not exist"),
        ("head -c 300 whole > part", "cannot read all"),
        (
            "cp whole part; printf abcd | dd of=part bs=1 seek=200 conv=notrunc status=none",
            "cannot read all",
        ),
        ("echo text > part", "cannot read all"),
    ] {
        let (said, (ran, reused)) = restore(&format!("{damage}; mesh store restore part"));
        assert!(said.contains(told) && ran > 0 && ran + reused == 3, "{damage}: {said}");
    }
}

#[test]
fn an_archive_stays_within_its_size() {
    let (checkouts, builder, runner) = (Checkouts::new(), MeshHome::new(), MeshHome::new());
    checkouts.units("first", 6);
    checkouts.write(
        "first",
        [("common.h", "#define VALUE 1\nasm(\".data; .incbin \\\"noise\\\"\");\n")],
    );
    checkouts.said(&builder, "first", "head -c 300000 /dev/urandom > noise; mesh make -s");
    let said = checkouts.said(&builder, ".", "mesh store save --size 1M archive");
    assert!(said.contains("saved 3 results; 3 more did not fit"), "{said}");
    assert!(checkouts.path("archive").metadata().unwrap().len() <= 1 << 20);
    let line = format!("rm *.o; mesh store restore ../archive; {}", super::MAKE);
    assert_eq!(checkouts.counts(&runner, "first", &line), (3, 3));
}
