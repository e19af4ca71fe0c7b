//! Locales of compilers and binutils: the variables and files that select the language of messages.
//!
//! The C locale is built into the C library. All others, including C.UTF-8, are read from
//! `/usr/lib/locale`, and translated messages from `/usr/share/locale`. Without those files, the
//! tool would use the C locale, whose quotation marks differ.

use std::collections::BTreeMap;
use std::path::Path;

use crate::context::Context;
use crate::toolchain::probe::ToolBinary;

/// Variables that select the character type. The first one that is set counts.
const CTYPE: &[&str] = &["LC_ALL", "LC_CTYPE", "LANG"];
/// Variables that select the language of messages. The first one that is set counts.
const MESSAGES: &[&str] = &["LC_ALL", "LC_MESSAGES", "LANG"];
/// Variables that select the order of texts. The first one that is set counts.
const COLLATE: &[&str] = &["LC_ALL", "LC_COLLATE", "LANG"];

pub(crate) const LOCALES: &str = "/usr/lib/locale";
const CATALOGUES: &str = "/usr/share/locale";

/// Beginnings of the names of message catalogues for compilers and binutils.
const DOMAINS: &[&str] =
    &["gcc", "cpplib", "gas", "ld", "bfd", "binutils", "opcodes", "libc", "clang"];

/// Locale with the character set UTF-8 and no translations, which every glibc since 2.35 has.
const UTF_8: &str = "C.UTF-8";

/// Returns the locale variables that the thunk needs, and adds the files that they select to the
/// view.
///
/// Locales that differ in neither the character set nor the translations have the same variables, so
/// that people with different languages share results. Without translations, only the messages of
/// GCC depend on the character set.
pub(super) fn variables(context: &mut Context<'_>, is_gcc: bool) -> Vec<(String, String)> {
    let mut variables = translations(context);
    if let Some(locale) = chosen(context, CTYPE)
        && (is_gcc || !variables.is_empty())
    {
        let is_utf_8 = is_utf_8(&locale) && is_installed(context, &locale);
        let locale = if is_utf_8 && has_own_files(UTF_8) { UTF_8.to_owned() } else { locale };
        if add_locale(context, &locale, "LC_CTYPE") {
            variables.push(("LC_CTYPE".to_owned(), locale));
        }
    }
    if let Some(locale) = chosen(context, COLLATE).filter(|it| context.sorts && it != UTF_8)
        && add_locale(context, &locale, "LC_COLLATE")
    {
        variables.push(("LC_COLLATE".to_owned(), locale));
    }
    variables
}

/// Returns the variables that select translated messages, and adds the translations to the view.
fn translations(context: &mut Context<'_>) -> Vec<(String, String)> {
    let Some(locale) = chosen(context, MESSAGES) else { return Vec::new() };
    let language = context.variable("LANGUAGE").map(str::to_owned);
    let catalogues = catalogues(&locale, language.as_deref());
    if catalogues.is_empty() || !add_locale(context, &locale, "LC_MESSAGES") {
        return Vec::new();
    }
    for path in &catalogues {
        let _ = context.input(path);
    }
    let language = language.map(|language| ("LANGUAGE".to_owned(), language));
    [("LC_MESSAGES".to_owned(), locale)].into_iter().chain(language).collect()
}

/// Selects UTF-8 instead of the C locale, if that is possible. In the messages of GCC, this only
/// changes the quotation marks, which the caller converts back.
pub(super) fn use_utf_8(
    context: &mut Context<'_>,
    environment: &mut BTreeMap<String, String>,
) -> bool {
    let is_c = !["LC_CTYPE", "LC_MESSAGES"].iter().any(|name| environment.contains_key(*name));
    let is_selected = is_c && has_own_files(UTF_8) && add_locale(context, UTF_8, "LC_CTYPE");
    if is_selected {
        environment.insert("LC_CTYPE".to_owned(), UTF_8.to_owned());
    }
    is_selected
}

/// Returns the locale that the first of these variables selects, unless it is built in.
fn chosen(context: &Context<'_>, names: &[&str]) -> Option<String> {
    let locale = names.iter().find_map(|name| context.variable(name));
    locale.filter(|locale| !is_built_in(locale)).map(str::to_owned)
}

/// Returns true if the name of the locale states the character set UTF-8.
fn is_utf_8(locale: &str) -> bool {
    let codeset = locale.split('@').next().and_then(|name| name.split_once('.'));
    codeset.is_some_and(|(_, codeset)| {
        codeset.eq_ignore_ascii_case("utf-8") || codeset.eq_ignore_ascii_case("utf8")
    })
}

/// Returns true if the C library finds the locale. Otherwise, it uses the C locale.
fn is_installed(context: &Context<'_>, locale: &str) -> bool {
    if has_own_files(locale) {
        return true;
    }
    // It may be in the archive, which only the C library can read.
    let names = names(locale);
    let program = context.find_program("locale").and_then(|path| ToolBinary::at(&path).ok());
    let listed = program.and_then(|program| context.prober().ask(&program, &["-a"]).ok());
    listed.is_some_and(|listed| listed.stdout.lines().any(|line| names.iter().any(|it| it == line)))
}

fn has_own_files(locale: &str) -> bool {
    let mut names = names(locale).into_iter();
    names.any(|name| Path::new(&format!("{LOCALES}/{name}/LC_CTYPE")).exists())
}

/// Returns the names under which a locale may be installed: `de_DE.UTF-8` and `de_DE.utf8`.
fn names(locale: &str) -> Vec<String> {
    if locale.contains('/') {
        return Vec::new();
    }
    let mut names = vec![locale.to_owned()];
    if let Some((language, codeset)) = locale.split_once('.') {
        let codeset: String = codeset.chars().filter(char::is_ascii_alphanumeric).collect();
        names.push(format!("{language}.{}", codeset.to_ascii_lowercase()));
    }
    names
}

pub(crate) fn is_built_in(locale: &str) -> bool {
    matches!(locale, "C" | "POSIX")
}

/// Adds the files of one category to the view. Returns false if the locale is not installed: the C
/// library then uses the C locale.
fn add_locale(context: &mut Context<'_>, locale: &str, category: &str) -> bool {
    let inner = if category == "LC_MESSAGES" { "/SYS_LC_MESSAGES" } else { "" };
    let names = names(locale);
    let mut found = false;
    for name in &names {
        found |= context.input(&format!("{LOCALES}/{name}/{category}{inner}")).is_ok();
    }
    found || !names.is_empty() && context.input(&format!("{LOCALES}/locale-archive")).is_ok()
}

/// Returns the message catalogues for a locale and for the value of `LANGUAGE`.
fn catalogues(locale: &str, language: Option<&str>) -> Vec<String> {
    let list = language.into_iter().flat_map(|list| list.split(':')).chain([locale]);
    let mut found = Vec::new();
    for name in list.flat_map(variants) {
        let directory = format!("{CATALOGUES}/{name}/LC_MESSAGES");
        let Ok(entries) = std::fs::read_dir(&directory) else { continue };
        for entry in entries.flatten() {
            let Ok(file) = entry.file_name().into_string() else { continue };
            let domain = file.trim_end_matches(".mo");
            let bare = domain.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
            if file.ends_with(".mo") && DOMAINS.contains(&bare) {
                found.push(format!("{directory}/{file}"));
            }
        }
    }
    found
}

/// Returns the names that gettext tries for a locale, such as `de_DE.UTF-8`, `de_DE` and `de`.
fn variants(locale: &str) -> Vec<String> {
    let without_codeset = locale.split(['.', '@']).next().unwrap_or(locale);
    let language = without_codeset.split('_').next().unwrap_or(without_codeset);
    let mut names: Vec<String> =
        [locale, without_codeset, language].iter().map(|name| (*name).to_owned()).collect();
    names.dedup();
    names.retain(|name| !name.is_empty() && !name.contains('/'));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stated_character_set_counts() {
        for locale in ["de_DE.UTF-8", "en_US.utf8", "C.UTF-8", "ca_ES.UTF-8@valencia"] {
            assert!(is_utf_8(locale), "{locale}");
        }
        for locale in ["de_DE", "ja_JP.eucJP", "C", "de_DE@euro"] {
            assert!(!is_utf_8(locale), "{locale}");
        }
    }

    #[test]
    fn a_locale_falls_back_to_its_language() {
        assert_eq!(variants("de_DE.UTF-8"), ["de_DE.UTF-8", "de_DE", "de"]);
        assert_eq!(variants("C"), ["C"]);
        assert!(variants("../x").is_empty());
    }
}
