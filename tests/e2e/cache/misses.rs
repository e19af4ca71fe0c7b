//! Why the result of another member does not fit.

use mesh_tests::skip;

use super::{Checkouts, idle_members};

#[test]
fn a_build_and_explain_name_the_difference_from_a_member_that_has_left() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    checkouts.units("first", 3);
    checkouts.write("first", [("secret.c", "int secret;\n")]);
    checkouts.said(members.home(1), "first", "mesh make -s; mesh stop");
    let user = members.home(0);
    checkouts.units("second", 3);
    let said = checkouts.said(user, "second", "mesh explain -- cc -c -o u0.o u0.c");
    assert!(said.contains("has the result, so the call would run nothing"), "{said}");
    checkouts.write("second", [("common.h", "#define VALUE 2\n")]);
    let said = checkouts.said(user, "second", "mesh make -s");
    assert!(said.contains("3 misses: common.h differs from that of n1"), "{said}");
    let said = checkouts.said(user, "second", "mesh explain u1.o");
    assert!(
        said.contains("common.h differs from that of n1") && !said.contains("secret"),
        "{said}"
    );
    checkouts.units("third", 3);
    let said = checkouts.said(user, "third", "mesh make -s CFLAGS=-O1");
    assert!(said.contains("3 misses: n1 has built without the argument -O1"), "{said}");
}

#[test]
fn map_paths_is_named_in_place_of_its_arguments() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    ["first", "second"].into_iter().for_each(|name| checkouts.units(name, 2));
    checkouts.write("second", [(".mesh.toml", "[build]\nmap-paths = true\n")]);
    let line = "mesh make -s CFLAGS=-g; mesh explain u0.c";
    checkouts.said(members.home(1), "first", line);
    let said = checkouts.said(members.home(0), "second", line);
    assert!(said.contains("n1 built without map-paths") && !said.contains("prefix-map"), "{said}");
    let said = checkouts.said(members.home(1), "first", line);
    assert!(said.contains("n0 built with map-paths"), "{said}");
}

#[test]
fn explain_names_the_package_that_keeps_two_machines_apart() {
    if !rustix::process::geteuid().is_root() {
        return skip::unable("only root can replace a library for one build");
    }
    if !skip::has_program("dpkg-query") {
        return;
    }
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    ["first", "second"].into_iter().for_each(|name| checkouts.units(name, 2));
    checkouts.said(members.home(1), "first", "mesh make -s; mesh stop");
    let line = "for own in $(ldd $(gcc -print-prog-name=cc1) | awk '/lib(z|mpfr)[.]so/ { print $3 }'); do
            other=$(basename $own); cp $own $other; echo 'next patch level' >> $other; echo mount --bind $other $own
        done > updates
        unshare --mount --propagation private sh -ec '. ./updates; mesh make -s; mesh explain u0.o'";
    let said = checkouts.said(members.home(0), "second", line);
    assert!(said.contains("Compare this package with that of n1: libmpfr6 4."), "{said}");
    assert!(!said.contains("libz.so") && !said.contains("zlib"), "{said}");
}
