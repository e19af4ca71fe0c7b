//! Leaves comments, unused macros and the build directory out of the second key of one compile of C or C++.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use mesh_protocol::name::{Digest, Hasher, ValueName};
use mesh_protocol::relocation::{SecondKey, common_root};

use super::essence::{self, Definition, Essence, Word, add};
use crate::call::table::{self, Meaning};
use crate::context::texts::ByContent;
use crate::disk_cache::DiskCache;
use crate::lex::macros::directive_of_option;
use crate::plan::Files;
use crate::toolchain::probe::QueryOutput;
use crate::view::is_below;

/// Size of all texts of a unit, in bytes, above which GCC may run out of positions, which comments use up too.
const BYTES_MAX: u64 = 32 << 20;

/// Beginnings of options with which a compiler reads or keeps more than the essence of its texts.
const READING: &str = "-C -Xclang -Xpreprocessor -ansi -d -emit- -fborland -fcomment -fcoverage -fdebug-macro \
                       -fdirectives-only -fms -fparse-all-comments -fpreprocessed -gembed-source -mllvm";

/// Names by which code can learn the path of its file.
const NAMING_FILE: &str = "__FILE__ __BASE_FILE__ __builtin_FILE __builtin_source_location __PRETTY_FUNCTION__ __FUNCSIG__";

/// Names by which a source can read itself, or forbid a word.
const READING_WORDS: &str = "__has_embed embed incbin poison";

/// A file that the compile may read.
#[derive(Debug)]
pub(crate) struct UnitFile {
    pub(crate) path: Box<str>,
    pub(crate) content: ValueName,
    pub(crate) role: Role,
}

/// The way in which a compiler reads a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It is the source, whose unused macros may get a warning.
    Source,
    Header,
    /// It may include it, and may take its bytes as they are.
    Data,
    /// It is no text for the preprocessor, such as the tables of a locale.
    Other,
}

/// One compile that writes an object, and perhaps its dependencies.
#[derive(Debug)]
pub(crate) struct Unit {
    pub(crate) root: Box<str>,
    pub(crate) files: Vec<UnitFile>,
    /// Links in the project with their targets, and its directories without one.
    pub(crate) others: Vec<(Box<str>, Box<str>)>,
    /// Options from the configuration of the compiler.
    pub(crate) configured: Vec<String>,
    pub(crate) predefined: Arc<QueryOutput>,
    pub(crate) is_clang: bool,
    pub(crate) debugs: bool,
    /// The build directory, unless its name may matter; true if a path leaves it.
    pub(crate) build: Option<(Box<str>, bool)>,
}

/// Essences by the contents of files, and by whether these are in the project.
pub(crate) type Essences = ByContent<bool, Essence>;

/// The places from which essences come.
pub(crate) type Sources<'a> = (&'a Essences, DiskCache<'a>, &'a dyn Files);

impl Unit {
    /// Adds to a key what it can leave out. Returns `None` if a file has changed since the plan.
    pub(super) fn add_to(
        &self,
        key: &mut SecondKey,
        arguments: &[String],
        sources: Sources<'_>,
    ) -> Option<()> {
        let bytes = self.files.iter().map(|it| it.content.digest().length).sum::<u64>();
        (bytes <= BYTES_MAX).then_some(())?;
        let texts = self.files.iter().map(|it| self.essence_of(it, sources));
        let texts = texts.collect::<Option<Vec<_>>>()?;
        let options = Options::of(arguments);
        let mut uses = Uses::default();
        let predefined = self.predefined.stdout.as_bytes();
        let given =
            options.others.iter().copied().chain(self.configured.iter().map(String::as_str));
        let is_read = given.clone().any(reads_all) || texts.iter().any(|it| it.is_read);
        for text in given.map(str::as_bytes).chain([predefined]) {
            uses.words.extend(essence::words(text).map(essence::word));
        }
        let mut optional = Vec::new();
        let defined = options.definitions.iter().map(|(_, text)| (text, Role::Header));
        for (text, role) in texts.iter().zip(self.files.iter().map(|it| it.role)).chain(defined) {
            uses.words.extend(&text.words);
            optional.extend(text.definitions.iter().map(|it| (it, role == Role::Header)));
        }
        uses.complete(optional);
        let has_reading_word = READING_WORDS.split(' ').any(|it| uses.has(it.as_bytes()));
        // clang has a hash of each file in its debug information.
        let is_exact = is_read || self.is_clang && self.debugs || has_reading_word;
        for (places, text) in options.definitions.iter().filter(|_| !is_exact) {
            if matches!(&text.definitions[..], [one] if !uses.has(&one.name)) && !text.has_code {
                places.clone().for_each(|at| key.omit(at));
            }
        }
        if let Some((build, is_left)) = self.build.as_ref().filter(|_| !(self.debugs && is_read)) {
            let names_files = self.debugs || uses.reaches_any(NAMING_FILE);
            let is_named = |(file, text): (&UnitFile, &Arc<Essence>)| {
                is_below(&file.path, build)
                    && (file.role != Role::Header || text.has_code && names_files)
            };
            if !self.files.iter().zip(&texts).any(is_named) {
                key.omit_build(&build[self.root.len()..], *is_left);
            }
        }
        let digest = self.digest(key, &texts, (!is_exact).then_some(&uses));
        key.summarise(self.root.parse().ok()?, digest);
        Some(())
    }

    fn essence_of(
        &self,
        file: &UnitFile,
        (cache, disk_cache, files): Sources<'_>,
    ) -> Option<Arc<Essence>> {
        if file.role == Role::Other {
            return Some(Arc::new(Essence::of(b"", false)));
        }
        let key = (file.content, is_below(&file.path, &self.root));
        if let Some(known) = cache.read().get(&key) {
            return Some(Arc::clone(known));
        }
        // That of a file outside the project is small, and every edit needs hundreds of them again.
        let lasting = (!key.1).then(|| Digest::of(format!("essence {}", file.content).as_bytes()));
        let read = || {
            let bytes = files.read(file.path.as_ref().as_ref()).ok()?;
            (ValueName::of(&bytes) == file.content).then_some(())?;
            let made = Essence::of(&bytes, key.1);
            lasting.into_iter().for_each(|it| disk_cache.put(it, &made));
            Some(made)
        };
        let made = Arc::new(lasting.and_then(|it| disk_cache.get(it)).or_else(read)?);
        cache.write().insert(key, Arc::clone(&made));
        Some(made)
    }

    /// Returns the digest of all inputs in the project. Without `uses`, their whole contents count.
    fn digest(&self, key: &SecondKey, texts: &[Arc<Essence>], uses: Option<&Uses>) -> Digest {
        let moved = |path: &str| match path.strip_prefix(&*self.root) {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                key.text(&[common_root(), rest].concat())
            }
            _ => path.to_owned(),
        };
        let mut copies = HashMap::<ValueName, usize>::default();
        self.files.iter().for_each(|it| *copies.entry(it.content).or_default() += 1);
        let mut entries = BTreeSet::new();
        for (file, text) in
            self.files.iter().zip(texts).filter(|it| is_below(&it.0.path, &self.root))
        {
            let mut hasher = Hasher::new();
            // `#pragma once` compares the contents of files.
            match uses.filter(|_| {
                matches!(file.role, Role::Source | Role::Header) && copies[&file.content] == 1
            }) {
                Some(uses) => {
                    let used = text.definitions.iter().filter(|it| uses.has(&it.name));
                    add(&mut hasher, b"essence");
                    hasher.update(&text.digest.sha256);
                    used.for_each(|it| hasher.update(&it.digest.sha256));
                }
                None => hasher.update(&file.content.digest().sha256),
            }
            entries.insert((moved(&file.path), true, hasher.finish().hex()));
        }
        entries
            .extend(self.others.iter().map(|(path, target)| (moved(path), false, moved(target))));
        let mut hasher = Hasher::new();
        for (path, is_file, content) in entries {
            [path.as_bytes(), &[u8::from(is_file)], content.as_bytes()]
                .iter()
                .for_each(|it| add(&mut hasher, it));
        }
        Digest::of(&hasher.finish().sha256)
    }
}

/// Returns true for an option with which a compile depends on more than the essence of its texts.
fn reads_all(option: &str) -> bool {
    let has = |parts: &[&str]| parts.iter().any(|it| option.contains(it));
    match option.trim_start_matches('-').as_bytes() {
        _ if !option.starts_with('-') => false,
        _ if READING.split(' ').any(|it| option.starts_with(it)) => true,
        // C90 has no `//`.
        [b's', b't', b'd', ..] => has(&["89", "90", "199"]),
        // Level 3 describes macros.
        [b'g', ..] => has(&["3"]) && !has(&["dwarf"]),
        [b'W', b'p', b',', ..] => option.split(',').skip(1).any(reads_all),
        [b'W' | b'f' | b't' | b'w', ..] => essence::reads_all(option.as_bytes()),
        _ => false,
    }
}

/// The arguments of a compile, by what a key can do with them.
#[derive(Default)]
struct Options<'a> {
    /// Positions of each `-D`, and its directive.
    definitions: Vec<(std::ops::Range<usize>, Arc<Essence>)>,
    others: Vec<&'a str>,
}

impl<'a> Options<'a> {
    fn of(arguments: &'a [String]) -> Self {
        let (mut options, mut at) = (Self::default(), 1);
        while let Some(word) = arguments.get(at) {
            let row = table::row(word);
            let is_separate = row.is_some_and(|((_, form, _), joined)| form.is_separate(joined));
            let places = at..arguments.len().min(at + 1 + usize::from(is_separate));
            at = places.end;
            match row {
                Some(((_, _, Meaning::Define), joined)) => {
                    let text =
                        directive_of_option(if is_separate { &arguments[at - 1] } else { joined });
                    options
                        .definitions
                        .push((places, Arc::new(Essence::of(text.as_bytes(), true))));
                }
                _ => options.others.extend(arguments[places].iter().map(String::as_str)),
            }
        }
        options
    }
}

/// The words that a unit may meet.
#[derive(Default)]
struct Uses {
    words: HashSet<Word>,
}

impl Uses {
    fn has(&self, name: &[u8]) -> bool {
        self.words.contains(&essence::word(name))
    }

    /// Returns true if a name is among the words, or if `##` can compose it of words and digits.
    fn reaches(&self, name: &[u8]) -> bool {
        let mut ends = vec![0];
        for end in 1..=name.len() {
            let is_part = |start: &usize| {
                let part = &name[*start..end];
                part.iter().all(u8::is_ascii_digit) || self.has(part)
            };
            if ends.iter().any(is_part) {
                ends.push(end);
            }
        }
        ends.last() == Some(&name.len())
    }

    fn reaches_any(&self, names: &str) -> bool {
        names.split(' ').any(|it| self.reaches(it.as_bytes()))
    }

    /// Adds the names and words of all definitions that may have an effect. Those with `false` have one anyway.
    fn complete(&mut self, mut open: Vec<(&Definition, bool)>) {
        let mut seen = HashSet::default();
        // A second definition may get a warning.
        let repeated = open.iter().filter(|(it, _)| !seen.insert(&*it.name));
        self.words.extend(repeated.map(|(it, _)| essence::word(&it.name)));
        loop {
            let before = open.len();
            open.retain(|(it, is_optional)| {
                let is_used = !is_optional || self.has(&it.name) || self.reaches(&it.name);
                if is_used {
                    self.words.extend(it.words.iter().copied().chain([essence::word(&it.name)]));
                }
                !is_used
            });
            if open.len() == before {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_macro_is_used_through_others_through_pasting_and_by_a_second_definition() {
        let text = "#define DIRECT INNER\n#define INNER 1\n#define PASTED_2 1\n#define TWICE 1\n#define TWICE 2\n\
                    #define IN_PRAGMA 1\n#define UNUSED OTHER\n#define OTHER 1\n\
                    int a = DIRECT + JOIN(PAS, TED_, __LINE__); _Pragma(\"omp IN_PRAGMA\") // UNUSED\n";
        let essence = Essence::of(text.as_bytes(), true);
        let mut uses = Uses { words: essence.words.iter().copied().collect() };
        uses.complete(essence.definitions.iter().map(|it| (it, true)).collect());
        let unused = essence.definitions.iter().filter(|it| !uses.has(&it.name));
        assert_eq!(Vec::from_iter(unused.map(|it| &*it.name)), [&b"UNUSED"[..], b"OTHER"]);
    }

    #[test]
    fn options_that_read_comments_or_macros_are_recognised() {
        let reading = "-g3 -ggdb3 -std=gnu89 --std=c90 -ansi -Wdocumentation -Werror=implicit-fallthrough=1 -Wp,-C";
        assert_eq!(reading.split(' ').find(|it| !reads_all(it)), None);
        let others = "-g -gdwarf-3 -O3 -std=c++20 -Wall -Wno-documentation -Wp,-MD,a.d -Idocumentation everything.c";
        assert_eq!(others.split(' ').find(|it| reads_all(it)), None);
    }
}
