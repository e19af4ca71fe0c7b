//! A list of the network interfaces is no connection.

use std::fs;

use crate::build::absolute_paths::User;

const LISTER: &str =
    "#include <ifaddrs.h>\nint main(void) { struct ifaddrs *all; return getifaddrs(&all); }\n";

#[test]
fn the_interfaces_count_for_all_programs_but_npm() {
    let user = User::new(None);
    fs::write(user.path("work/list.c"), LISTER).unwrap();
    user.run("gcc list.c -o list; cp list npm");
    for (program, expected) in [("npm", "1 reused"), ("list", "it read /sys/class/net")] {
        let line = format!("../mesh run --repeatable -- ./{program}");
        let [_, again] = [(); 2].map(|()| user.run(&line));
        assert!(again.stderr.contains(expected), "{again:#?}");
    }
}
