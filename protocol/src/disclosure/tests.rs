//! Examples of secrets and private files, and the properties of the rule.

use proptest::prelude::*;

use super::*;

fn environment(pairs: &[(&str, &str)]) -> Environment {
    pairs.iter().map(|(name, value)| (name.into(), value.into())).collect()
}

#[test]
fn a_variable_stays_here_unless_it_cannot_be_a_credential() {
    let rule = Rule { paths: ["/data".into(), "/opt/a b".into()].into(), ..Rule::default() };
    let is_secret = |text: &str| {
        let (name, value) = text.split_once('=').unwrap();
        rule.is_secret(name.as_ref(), value.as_ref())
    };
    for text in [
        "A=431905a0c3a7de6fd4c560112e1365ca30b6adf6",
        "A=scott/tiger@db",
        "A=correct horse",
        "A=Tr0ub4dor",
        "A=qRkLpZxWmT",
        "A=4111111111111111",
        "A=/begins/like/a/path",
        "A=/data:hidden-text",
        "PGPASSWORD=postgres",
        "CI_RUNNER_TOKEN=hidden-text",
        "https_proxy=http://me:x@proxy",
    ] {
        assert!(is_secret(text), "{text}");
    }
    for text in [
        "A=",
        "A=4096",
        "A=3.14.1",
        "A=x86_64",
        "A=Production",
        "A=/data:/opt/a b:",
        "KEY=/data",
        "USE_TOKEN=True",
        "PWD=/absent",
        "CFLAGS=-O2 -march=native",
        "https_proxy=http://proxy:3128",
        "CARGO_PKG_REPOSITORY=ssh://git@host/a",
    ] {
        assert!(!is_secret(text), "{text}");
    }
}

#[test]
fn what_a_build_has_set_travels_unless_it_has_a_secret() {
    let inherited =
        environment(&[("A", "hidden-text"), ("APP", "my-project"), ("PWD", "/my-project")]);
    let mut rule = Rule { inherited: Some(inherited), ..Rule::default() };
    let set = environment(&[("B", "-D hidden-text"), ("C", "made for my-project")]);
    assert_eq!(rule.secret_names(&set), ["B"]);
    rule.has_other_callers = true;
    let text = rule.check_command(&set, &[]).unwrap_err().to_string();
    assert!(text.contains("--env B --env C") && text.contains("env -u B -u C"), "{text}");
}

#[test]
fn an_exact_list_keeps_what_a_build_has_set() {
    let inherited = environment(&[("PATH", "/bin"), ("A", "1"), ("B", "2"), ("LC_ALL", "C")]);
    let rule = Rule {
        exact: Some(Names(vec!["A".to_owned()])),
        inherited: Some(inherited.clone()),
        ..Rule::default()
    };
    let mut all = inherited;
    all.insert("OUT_DIR".into(), "/out".into());
    rule.prepare(&mut all);
    assert_eq!(all, environment(&[("PATH", "/bin"), ("A", "1"), ("OUT_DIR", "/out")]));
    assert_eq!(rule.check_read("B", "2"), Err(Withheld::Unlisted("B".to_owned())));
    assert_eq!(rule.check_read("LC_ALL", "C"), Ok(()));
    assert_eq!(rule.check_read("DB_PW", "x"), Err(Withheld::Secret(vec!["DB_PW".to_owned()])));
}

#[test]
fn the_value_of_a_secret_in_an_argument_keeps_a_command_here() {
    let inherited = environment(&[("A_KEY", "long-enough"), ("B_KEY", "postgres")]);
    let mut rule = Rule { inherited: Some(inherited), ..Rule::default() };
    let outgoing =
        |rule: &Rule, word: &str| rule.check_command(&Environment::new(), &[word.into()]);
    let copied = Withheld::Copied { place: "an argument".to_owned(), name: "A_KEY".to_owned() };
    assert_eq!(outgoing(&rule, "-DA=long-enough"), Err(copied));
    assert_eq!(outgoing(&rule, "postgres"), Ok(()));
    rule.allowed.0.push("A_*".to_owned());
    assert_eq!(outgoing(&rule, "-DA=long-enough"), Ok(()));
}

#[test]
fn private_files_are_recognised() {
    let is_private = |name: &str, mode| is_private(name.as_ref(), mode);
    for name in [".env", ".env.local", "prod.env", ".netrc", "id_ed25519", "a.tfstate"] {
        assert!(is_private(name, 0o100_644), "{name}");
    }
    for name in [".env.example", "environment.py", "id_ed25519.pub", "secrets.py"] {
        assert!(!is_private(name, 0o100_644), "{name}");
    }
    assert!(is_private("a", 0o100_640) && is_private("a", 0o100_711) && is_private("a", 0o40_754));
    assert!(!is_private("a", 0o40_711));
    assert!(has_credentials("a/.git/config".as_ref(), b"url = https://u:hidden@h/r"));
    assert!(!has_credentials("a/.git/config".as_ref(), b"url = git@h:r"));
    assert!(has_credentials("a.pem".as_ref(), b"-----BEGIN PRIVATE KEY-----"));
    assert!(!has_credentials("a.pem".as_ref(), b"-----BEGIN CERTIFICATE-----"));
}

#[test]
fn assignments_are_read_as_dotenv_reads_them() {
    let text = "# A=0\nexport B=1 # c\r\nC = \"x # y\"\nD='one\ntwo'\nE=\"\n";
    let found = [("B", "1"), ("C", "x # y"), ("D", "one"), ("D", "two"), ("E", "")];
    assert_eq!(assignments(text), found);
}

fn name() -> impl Strategy<Value = String> {
    "(DB|VSCODE|A|B)_(PW|TOKEN|X|Y)|PATH"
}

proptest! {
    #[test]
    fn only_named_or_harmless_variables_travel(
        all in prop::collection::btree_map(name(), "[a-e]{2}|hidden-text", 0..6),
        exact in prop::option::of(prop::collection::vec(name(), 0..3)),
        allowed in prop::collection::vec(name(), 0..3),
    ) {
        let mut all: Environment = all.into_iter().map(|(k, v)| (k.into(), v.into())).collect();
        let (exact, allowed) = (exact.map(Names), Names(allowed));
        let rule = Rule { exact, allowed, inherited: Some(all.clone()), ..Rule::default() };
        rule.prepare(&mut all);
        let secrets = rule.secret_names(&all);
        prop_assert_eq!(rule.check_command(&all, &[]).is_ok(), secrets.is_empty());
        for (name, value) in &all {
            let text = name.to_string_lossy().into_owned();
            let is_open = name == "PATH" || value.len() == 2 && text.ends_with(['X', 'Y']);
            prop_assert!(rule.is_named(name) || rule.exact.is_none() || name == "PATH");
            prop_assert!(rule.is_named(name) || is_open || secrets.contains(&text));
            prop_assert!(!rule.is_named(name) || !secrets.contains(&text));
        }
    }

    #[test]
    fn any_text_is_judged(name in ".*", value in "(.|\n|[\"'=])*") {
        let is_short = |(_, found): &(&str, &str)| found.len() <= value.len();
        prop_assert!(assignments(&value).iter().all(is_short));
        let with_token = format!("{value} a://b:c@d");
        prop_assert!(!is_harmless(&name, &with_token));
    }
}

#[test]
fn the_fingerprint_of_a_key_travels_and_the_key_does_not() {
    assert!(is_harmless("GPG_KEY", &"A035C8C1".repeat(5)));
    assert!(!is_harmless("GPG_KEY", "-----BEGIN PGP PRIVATE KEY BLOCK-----\nlQdGBGV"));
}
