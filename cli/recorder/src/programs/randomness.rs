//! Signs that a program uses random bytes, the clock or the state of the machine. They only ever forbid reuse.

/// Programs that open a random device in every start, for hash tables or the names of temporary files.
const OPEN_DEVICES: &str = "bun clang cmake convert ctest deno ffmpeg ffprobe git identify java ld lld llvm magick \
    mogrify mold node nodejs perl php pypy python ruby rustc sqlite";

/// Minimum number of random bytes for a key.
const KEY_BYTES_MIN: u64 = 16;

/// Words that ask such a program for noise.
const NOISE: &[&str] =
    &["anoisesrc", "random", "rand(", "+noise", "plasma:", "-spread", "localtime", "gmtime"];

/// Programs whose random bytes may become a secret.
const KEY_MAKERS: &[&str] = &[
    "age",
    "age-keygen",
    "certtool",
    "gpg",
    "gpg-agent",
    "keytool",
    "openssl",
    "ssh-keygen",
    "wg",
];

/// Returns true if it means nothing that a program opens a random device.
pub(crate) fn opens_device_at_start(program: &str) -> bool {
    let family = program.split(|it: char| !it.is_ascii_alphabetic()).next();
    OPEN_DEVICES.split(' ').any(|it| Some(it) == family)
}

/// Returns true if these words ask a repeatable tool for noise, or for a random order.
pub(crate) fn asks_for_noise(program: &str, words: &[&[u8]]) -> bool {
    let mut words = words.iter().map(|word| String::from_utf8_lossy(word));
    match program {
        "ffmpeg" | "convert" | "magick" | "mogrify" => {
            words.any(|word| NOISE.iter().any(|it| word.contains(it)))
        }
        // A key has the letter after a number.
        "sort" => words.any(|word| match word.strip_prefix("--") {
            Some(long) => long.contains('R') || long.starts_with("ra") || long.contains("=r"),
            None => {
                word.starts_with(|it: char| it == '-' || it.is_ascii_digit()) && word.contains('R')
            }
        }),
        "make" => words.any(|word| word.starts_with("--shuffle")),
        _ => false,
    }
}

/// Returns true if this number of random bytes of a program may become a secret.
pub(crate) fn makes_keys(program: &str, bytes: u64) -> bool {
    bytes >= KEY_BYTES_MIN && KEY_MAKERS.contains(&program)
}

/// Returns true if a word has an absolute path in `/proc` or `/sys`.
pub(crate) fn names_kernel_file(word: &[u8]) -> bool {
    let word = String::from_utf8_lossy(word);
    let mut paths = word.split(|it: char| !it.is_alphanumeric() && !"/._-".contains(it));
    paths
        .any(|path| ["/proc", "/sys"].iter().any(|top| std::path::Path::new(path).starts_with(top)))
}

/// Returns true if a repeatable tool with these arguments writes down the times of the files that it looks at.
pub(crate) fn shows_times(program: &str, arguments: &[&[u8]]) -> bool {
    let words = Vec::from_iter(arguments.iter().map(|word| String::from_utf8_lossy(word)));
    let has_long =
        |names: &[&str]| words.iter().any(|it| names.iter().any(|name| it.starts_with(name)));
    let has_short = |letters: &[char]| {
        words.iter().any(|it| it.starts_with('-') && !it.starts_with("--") && it.contains(letters))
    };
    let has_format = |letters: &[char]| {
        let padding = |it: char| it.is_ascii_digit() || "-+#. ".contains(it);
        let mut fields = words.iter().flat_map(|it| it.split('%').skip(1));
        fields.any(|it| it.trim_start_matches(padding).starts_with(letters))
    };
    match program {
        "tar" | "bsdtar" => {
            // The first word needs no dash.
            let is_key = words
                .first()
                .is_some_and(|it| !it.starts_with('-') && it.contains(['c', 'r', 'u']));
            (is_key
                || has_short(&['c', 'r', 'u'])
                || has_long(&["--create", "--append", "--update"]))
                && !has_long(&["--mtime"])
        }
        "cpio" => has_short(&['o']) || has_long(&["--create"]),
        "zip" | "pr" => true,
        "gzip" | "pigz" => {
            !has_short(&['d', 'l', 'n', 't']) && !has_long(&["--no-name", "--decompress"])
        }
        "stat" => {
            has_format(&['w', 'x', 'y', 'z', 'W', 'X', 'Y', 'Z'])
                || words.iter().all(|it| !it.contains('%'))
        }
        "ls" => has_short(&['g', 'l', 'n', 'o']) || has_long(&["--full-time", "--format"]),
        "find" => has_long(&["-ls", "-fls"]) || has_format(&['a', 'c', 't', 'A', 'B', 'C', 'T']),
        _ => false,
    }
}

/// Returns true if a repeatable tool with these words compares something with the current time.
pub(crate) fn compares_with_clock(program: &str, words: &[&[u8]]) -> bool {
    // Options with a date count unless it is absolute. Others always count.
    let (dated, always): (&[&str], &[&str]) = match program {
        "find" => (
            &["-newerat", "-newerBt", "-newerct", "-newermt"],
            &["-amin", "-atime", "-cmin", "-ctime", "-mmin", "-mtime", "-Bmin", "-Btime"],
        ),
        "tar" => (&["--newer", "--newer-mtime", "--after-date", "-N", "--mtime"], &[]),
        "touch" => (&["-d", "--date"], &[]),
        _ => return false,
    };
    let words: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
    words.iter().enumerate().any(|(at, word)| {
        let (option, value) = match word.split_once('=') {
            Some((option, value)) => (option, Some(value)),
            None => (&**word, words.get(at + 1).map(|next| &**next)),
        };
        always.contains(&option) || dated.contains(&option) && !value.is_some_and(is_absolute_date)
    })
}

/// Returns true for `@SECONDS`, and for a date that begins with its year and has no words.
fn is_absolute_date(text: &str) -> bool {
    let has_year = text.bytes().take_while(u8::is_ascii_digit).count() >= 4;
    let has_words =
        text.replace("UTC", "").contains(|it: char| it.is_alphabetic() && !"TZ".contains(it));
    text.starts_with('@') || has_year && text.contains('-') && !has_words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_dates_depend_on_the_clock() {
        for (line, expected) in [
            ("find . -mmin +1", true),
            ("find . -newermt yesterday", true),
            ("find . -newermt 10:00", true),
            ("find . -newermt 2020-01-02", false),
            ("find . -newer a -name -x", false),
            ("touch -d @5 a", false),
            ("touch -d tomorrow a", true),
            ("tar cf a --mtime=2020-01-01T00:00Z b", false),
            ("cat -mmin", false),
        ] {
            let (program, rest) = line.split_once(' ').unwrap();
            let words: Vec<&[u8]> = rest.split(' ').map(str::as_bytes).collect();
            assert_eq!(compares_with_clock(program, &words), expected, "{line}");
        }
    }
}
