//! Recognises likely secrets by the names and the values of variables.

use super::matches;

/// Parts of a word that mark a secret wherever they are.
const PARTS: &[&str] = &[
    "ACCESSKEY",
    "APIKEY",
    "AUTHORIZATION",
    "CREDENTIAL",
    "MNEMONIC",
    "PASSCODE",
    "PASSPHRASE",
    "PASSWD",
    "PASSWORD",
    "PRIVATEKEY",
    "SECRET",
    "TOKEN",
    "WEBHOOK",
];

/// Words that mark a secret. As parts, they would occur by chance: `AUTHOR`, `PATH`, `SKIP`.
const WORDS: &[&str] = &[
    "AUTH", "BEARER", "COOKIE", "COOKIES", "CRED", "CREDS", "JWT", "KEYS", "OAUTH", "OTP", "PAT",
    "PEPPER", "PSK", "PSW", "PSWD", "PW", "SALT", "SAS", "SK", "TOTP",
];

/// Endings of words that mark a secret: `AUTHKEY`, `SSHPASS`, `MYSQLPWD`.
const ENDINGS: &[&str] = &["KEY", "PASS", "PWD"];

/// Words that only resemble those above.
const LOOKALIKES: &[&str] =
    &["ASKPASS", "BYPASS", "COMPASS", "HOTKEY", "MONKEY", "TOKENIZE*", "TURKEY", "VALKEY"];

/// Last words of variables that say where a secret is, and do not contain it.
const PLACES: &[&str] = &["DIR", "FILE", "HOME", "PATH", "SOCK", "SOCKET"];

/// Words of variables with a quantity, such as `MAX_TOKENS`.
const QUANTITIES: &[&str] =
    &["BITS", "COUNT", "LENGTH", "LIMIT", "MAX", "MIN", "SIZE", "TIMEOUT", "TTL"];

/// Variables that only resemble secrets. Images of Python and PHP name the public keys of their releases.
const HARMLESS: &[&str] = &["GPG_KEY", "GPG_KEYS", "OLDPWD", "PWD"];

/// Secrets whose names do not show it: password managers stay unlocked with the first ones.
const KNOWN: &[&str] = &["BW_SESSION", "OP_SESSION*", "MESH_TICKET", "SENTRY_DSN"];

/// Values that switch something on or off.
const SWITCHES: &[&str] = &["", "0", "1", "false", "no", "none", "off", "on", "true", "yes"];

/// Beginnings of the tokens of common services and of tickets, with the least number of further characters.
const TOKENS: &[(&str, usize)] = &[
    ("AGE-SECRET-KEY-", 1),
    ("AIza", 30),
    ("AKIA", 16),
    ("ASIA", 16),
    ("dckr_pat_", 1),
    ("dop_v1_", 1),
    ("eyJ", 16),
    ("gho_", 1),
    ("ghp_", 1),
    ("ghr_", 1),
    ("ghs_", 1),
    ("ghu_", 1),
    ("github_pat_", 1),
    ("glpat-", 1),
    ("hf_", 30),
    ("mesh1", 100),
    ("npm_", 36),
    ("pypi-", 50),
    ("rk_live_", 1),
    ("shpat_", 1),
    ("sk-", 20),
    ("sk_live_", 1),
    ("sk_test_", 1),
    ("tskey-", 1),
    ("whsec_", 1),
    ("xapp-", 20),
    ("xoxb-", 1),
    ("xoxp-", 1),
];

/// Texts in values that are secrets, in upper case.
const MARKS: &[&str] = &[
    "\"AUTH\":",
    "ACCOUNTKEY=",
    "AUTHORIZATION:",
    "BEARER ",
    "HOOKS.SLACK.COM/",
    "/API/WEBHOOKS/",
    "PRIVATE KEY-----",
    "PRIVATE KEY BLOCK",
    "\"PRIVATE_KEY\":",
    ";PWD=",
    "&SIG=",
];

/// Minimum length of a user name in an address that is probably a token.
const TOKEN_USER_CHARS_MIN: usize = 16;

/// Minimum length of a value that can be told from a word by its mixture of characters.
const RANDOM_CHARS_MIN: usize = 24;

/// Minimum length of a value that does not occur in other data by chance, in bytes.
const VALUE_BYTES_MIN: usize = 8;

/// The same for a value of small letters alone, such as `postgres`.
const WORD_BYTES_MIN: usize = 16;

/// Returns true if a variable probably contains a secret.
pub fn is_secret(name: &str, value: &str) -> bool {
    let words = words_of(name);
    let is_public = HARMLESS.contains(&name) || has_any(&words, &["PUB", "PUBKEY", "PUBLIC"]);
    let is_known = KNOWN.iter().any(|pattern| matches(pattern, name));
    let is_marked = |word: &String| {
        has_part(word) || WORDS.contains(&&**word) || ENDINGS.iter().any(|it| word.ends_with(it))
    };
    // `PUBLIC_API_SECRET` is a secret all the same.
    let is_named = is_known
        || words.iter().any(|word| has_part(word))
        || !is_public && words.iter().any(is_marked);
    is_named && can_be_secret(&words, value)
        || has_secret(value)
        || !is_public && looks_random(value)
}

/// Returns true if a value is long enough to be looked for in arguments and files.
pub(super) fn is_distinctive(value: &str) -> bool {
    let is_word = value.bytes().all(|byte| byte.is_ascii_lowercase());
    value.len() >= if is_word { WORD_BYTES_MIN } else { VALUE_BYTES_MIN }
}

/// Splits a name such as `npm_config__authToken` into words in upper case, without the lookalikes.
fn words_of(name: &str) -> Vec<String> {
    let mut spaced = String::with_capacity(name.len());
    let mut was_lower = false;
    for character in name.chars() {
        if was_lower && character.is_ascii_uppercase() {
            spaced.push(' ');
        }
        was_lower = character.is_ascii_lowercase();
        spaced.push(character.to_ascii_uppercase());
    }
    let words = spaced.split(|it: char| !it.is_ascii_alphabetic()).filter(|it| !it.is_empty());
    let is_lookalike = |word: &&str| LOOKALIKES.iter().any(|it| matches(it, word));
    words.filter(|word| !is_lookalike(word)).map(str::to_owned).collect()
}

fn has_part(word: &str) -> bool {
    PARTS.iter().any(|part| word.contains(part))
}

fn has_any(words: &[String], wanted: &[&str]) -> bool {
    words.iter().any(|word| wanted.contains(&word.as_str()))
}

/// Returns false if a value is a switch, or the place or the quantity that the name announces.
fn can_be_secret(words: &[String], value: &str) -> bool {
    let is_place = words.last().is_some_and(|word| PLACES.iter().any(|it| word.ends_with(it)))
        && value.starts_with(['/', '~', '.']);
    let is_quantity = has_any(words, QUANTITIES) && value.parse::<u32>().is_ok();
    !is_place && !is_quantity && !SWITCHES.iter().any(|it| value.eq_ignore_ascii_case(it))
}

/// Returns true if a text contains a key, a token, or a password in an address or an option.
fn has_secret(value: &str) -> bool {
    let upper = value.to_ascii_uppercase();
    let mut pieces = value.split(|it: char| !it.is_ascii_alphanumeric() && it != '_' && it != '-');
    MARKS.iter().any(|mark| upper.contains(mark))
        || pieces.any(is_token)
        || value.split("://").skip(1).any(has_login)
        || value.split([' ', '\t', '\n', ';', '&', '?', ',']).any(assigns_secret)
}

fn is_token(piece: &str) -> bool {
    TOKENS
        .iter()
        .any(|(start, least)| piece.strip_prefix(start).is_some_and(|it| it.len() >= *least))
}

/// Returns true if an address without its scheme begins with a password, or with a token in place of a user.
fn has_login(address: &str) -> bool {
    let authority = address.split(['/', ' ']).next().unwrap_or_default();
    let login = authority.rsplit_once('@').map_or("", |(login, _)| login);
    login.contains(':') || login.len() >= TOKEN_USER_CHARS_MIN
}

/// Recognises `-Ddb.password=TEXT`, `--token=TEXT` and `"apiKey":"TEXT"`.
fn assigns_secret(piece: &str) -> bool {
    let Some((name, value)) = piece.split_once('=').or_else(|| piece.split_once("\":")) else {
        return false;
    };
    let (words, value) = (words_of(name), value.trim_matches(['"', '\'']));
    let is_named = has_part(&words.concat()) || has_any(&words, &["PASS", "PW"]);
    // The text of a shell function takes its value from elsewhere.
    is_named && !value.starts_with('$') && can_be_secret(&words, value)
}

/// Recognises random bytes in Base64. Hexadecimal text is usually the name of a commit or a container.
fn looks_random(value: &str) -> bool {
    let class = |byte: &u8| match byte {
        b'a'..=b'z' => Some(0),
        b'A'..=b'Z' => Some(1),
        b'0'..=b'9' => Some(2),
        b'+' | b'/' | b'=' | b'_' | b'-' => Some(3),
        _ => None,
    };
    let Some(classes) = value.as_bytes().iter().map(class).collect::<Option<Vec<u8>>>() else {
        return false;
    };
    // In random text, the class changes at 64 % of all positions; in names such as `ReleaseWithSymbols2`, at a third.
    let changes = classes.windows(2).filter(|pair| pair[0] != pair[1]).count();
    classes.len() >= RANDOM_CHARS_MIN
        && !value.starts_with('/')
        && classes.iter().filter(|class| **class == 3).count() * 8 <= classes.len()
        && (0..3).all(|class| classes.contains(&class))
        && changes * 100 >= classes.len() * 45
}
