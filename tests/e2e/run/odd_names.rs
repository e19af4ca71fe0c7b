//! Names of files and directories that are not UTF-8.

use crate::build::absolute_paths::User;

#[test]
fn a_command_among_such_names_is_reused_explained_and_forgotten() {
    let user = User::new(None);
    let enter = r"b=$(printf '\377'); mkdir -p d$b; cd d$b; [ -e in ] || echo 1 > in";
    let there = |line: &str| user.run(&format!("{enter}; {line}"));
    let copy = "rm -f o$b; ../../mesh run -- cp in o$b; cat o$b";
    let [_, again] = [(); 2].map(|()| there(copy));
    assert!(again.stderr.contains("1 reused") && again.stdout == "1\n", "{again:#?}");
    let explained = there("../../mesh explain --json o$b");
    assert!(explained.stdout.contains(r#""current":true"#), "{explained:#?}");
    there("../../mesh forget o$b");
    let last = there(copy);
    assert!(last.stderr.contains("0 reused") && last.stdout == "1\n", "{last:#?}");
}
