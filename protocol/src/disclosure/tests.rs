//! Examples of secrets and private files, and the properties of the rule.

use proptest::prelude::*;

use super::*;

fn environment(pairs: &[(&str, &str)]) -> Environment {
    pairs.iter().map(|(name, value)| (name.into(), value.into())).collect()
}

#[test]
fn secrets_are_recognised_by_name() {
    let names = "GITHUB_TOKEN GH_PAT OPENAI_KEY MYSQL_PWD SSHPASS my_secret npm_config__auth \
                 BW_SESSION DB_PW OPENAI_APIKEY AUTHORIZATION STRIPE_KEY_LIVE DOCKER_AUTH_CONFIG \
                 TS_AUTHKEY PGPASSWORD dbPass KEY2 PUBLIC_API_SECRET OP_SESSION_team API_TOKENS";
    for name in names.split_whitespace() {
        assert!(is_secret(name, "x"), "{name}");
    }
    assert!(is_secret("AWS_SECRET_ACCESS_KEY", "/begins/like/a/path"));
    assert!(is_secret("PASSWORD", "123456"));
}

#[test]
fn secrets_are_recognised_by_value() {
    for value in [
        "postgres://me:hidden@host/base",
        "https://one.invalid/a https://me:hidden@two.invalid/b",
        "https://0123456789abcdef0123@host/a",
        "https://host/a?api_key=hidden",
        "Server=a;Password=b",
        "-Xmx1g -Ddb.password=hidden",
        " -- DB_PW=hidden",
        "{\"clientSecret\":\"hidden\"}",
        "-----BEGIN OPENSSH PRIVATE KEY-----",
        "user:ghp_made_up",
        "Bearer hidden",
        "q7Rk2LpZx9Wm4TbV1cYh8NsDf3Ga",
    ] {
        assert!(is_secret("SETTING", value), "{value}");
    }
}

#[test]
fn ordinary_variables_are_no_secrets() {
    for (name, value) in [
        ("GIT_AUTHOR_NAME", "me"),
        ("GIT_ASKPASS", "/opt/editor/askpass.sh"),
        ("KITTY_PUBLIC_KEY", "1:abc"),
        ("PWD", "/tmp"),
        ("TOKENIZERS_PARALLELISM", "sometimes"),
        ("MAX_TOKENS", "4096"),
        ("USE_AUTH", "True"),
        ("PASSWORD_STORE_DIR", "/home/me/passwords"),
        ("XKB_KEYMAP", "de"),
        ("PATH", "/bin:/home/me/task-sk-1/bin"),
        ("URL", "https://host/a@b"),
        ("REMOTE", "ssh://git@host/a"),
        ("CFLAGS", "-O2 -DUSE_TOKEN=1 -DKEY=abc"),
        ("COMMIT", "431905a0c3a7de6fd4c560112e1365ca30b6adf6"),
        ("BUILD", "ReleaseWithDebugSymbolsForArm64"),
        ("BRANCH", "feature/ABC-123-fix-the-x86-build"),
        ("BASH_FUNC_f%%", "() { local token=$1; }"),
    ] {
        assert!(!is_secret(name, value), "{name}");
    }
}

#[test]
fn secrets_of_an_editor_stay_behind_unless_the_command_names_them() {
    let all = environment(&[("VSCODE_GIT_IPC_AUTH_TOKEN", "x"), ("VSCODE_PID", "7")]);
    let outgoing = |word: &str| Rule::default().outgoing(&all, &[word.into()]);
    assert_eq!(outgoing("true"), Ok(environment(&[("VSCODE_PID", "7")])));
    let named = Withheld::Secret("VSCODE_GIT_IPC_AUTH_TOKEN".to_owned());
    assert_eq!(outgoing("echo $VSCODE_GIT_IPC_AUTH_TOKEN"), Err(named));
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
    assert_eq!(rule.check_read("DB_PW", "x"), Err(Withheld::Secret("DB_PW".to_owned())));
}

#[test]
fn the_value_of_a_secret_in_an_argument_keeps_a_command_here() {
    let inherited = environment(&[("A_KEY", "long-enough"), ("B_KEY", "postgres")]);
    let mut rule = Rule { inherited: Some(inherited), ..Rule::default() };
    let outgoing = |rule: &Rule, word: &str| rule.outgoing(&Environment::new(), &[word.into()]);
    let copied = Withheld::Copied { place: "an argument".to_owned(), name: "A_KEY".to_owned() };
    assert_eq!(outgoing(&rule, "-DA=long-enough"), Err(copied));
    assert_eq!(outgoing(&rule, "postgres"), Ok(Environment::new()));
    rule.allowed.0.push("A_*".to_owned());
    assert_eq!(outgoing(&rule, "-DA=long-enough"), Ok(Environment::new()));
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
        all in prop::collection::btree_map(name(), "[a-z]{2}|ghp_x", 0..6),
        exact in prop::option::of(prop::collection::vec(name(), 0..3)),
        allowed in prop::collection::vec(name(), 0..3),
    ) {
        let mut all: Environment = all.into_iter().map(|(k, v)| (k.into(), v.into())).collect();
        let (exact, allowed) = (exact.map(Names), Names(allowed));
        let rule = Rule { exact, allowed, inherited: Some(all.clone()), ..Rule::default() };
        let before = all.clone();
        rule.prepare(&mut all);
        let outgoing = rule.outgoing(&all, &[]);
        for (name, value) in outgoing.iter().flatten() {
            let is_harmless = !is_secret(&name.to_string_lossy(), &value.to_string_lossy());
            let is_open = rule.exact.is_none() || name == "PATH";
            prop_assert!(rule.is_named(name) || is_harmless && is_open);
        }
        match outgoing {
            Ok(sent) => prop_assert!(before.keys().all(|it| !rule.is_named(it) || sent.contains_key(it))),
            Err(Withheld::Secret(name)) => {
                prop_assert!(!is_of_session(&name) && (rule.exact.is_none() || name == "PATH"));
            }
            Err(other) => prop_assert!(false, "{other}"),
        }
    }

    #[test]
    fn any_text_is_judged(name in ".*", value in "(.|\n|[\"'=])*") {
        let is_short = |(_, found): &(&str, &str)| found.len() <= value.len();
        prop_assert!(assignments(&value).iter().all(is_short));
        let with_token = format!("{value} ghp_x");
        prop_assert!(is_secret(&name, &with_token));
    }
}
