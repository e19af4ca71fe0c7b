//! A list of the network interfaces is no connection, and the scripts of npm are reused.

use std::fs;

use mesh_tests::skip;

use crate::build::absolute_paths::User;

const LISTER: &str =
    "#include <ifaddrs.h>\nint main(void) { struct ifaddrs *all; return getifaddrs(&all); }\n";

#[test]
fn the_interfaces_count_for_all_programs_but_npm() {
    let user = User::new(None);
    fs::write(user.path("work/list.c"), LISTER).unwrap();
    user.run("gcc list.c -o list; cp list npm");
    for (program, expected) in [("npm", "1 reused"), ("list", "it read /sys/class/net")] {
        let line = format!("PATH=$PWD:$PATH ../mesh run --repeatable -- {program}");
        let [_, again] = [(); 2].map(|()| user.run(&line));
        assert!(again.stderr.contains(expected), "{again:#?}");
    }
}

#[test]
fn a_script_of_npm_is_reused_with_its_default_logs() {
    if !skip::has_program("npm") {
        return;
    }
    let user = User::new(None);
    fs::write(user.path("work/package.json"), r#"{"scripts": {"build": "sort in > out"}}"#)
        .unwrap();
    // Its search for an update would leave the machine.
    let npm = "export npm_config_update_notifier=false";
    user.run(&format!("{npm}; echo old > in; npm run -s build"));
    let line = format!("{npm}; rm out; ../mesh run --repeatable -- npm run -s build; cat out");
    let [_, _, again] = [(); 3].map(|()| user.run(&line));
    assert!(again.stderr.contains("1 reused") && again.stdout == "old\n", "{again:#?}");
    assert_eq!(user.run(&format!("echo new > in; {line}")).stdout, "new\n");
}
