//! Finds the scripts and programs of a test that may ask for the date.
//!
//! No system call shows such a question, because the vDSO answers it. So the text of a script and the imports of a program
//! decide. The driver of pytest sees the calls of its own process, and reports them itself.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use memchr::memmem;
use mesh_store::files;
use mesh_watch::Pid;
use object::read::elf::{ElfFile64, Sym};
use object::{Endianness, ReadCache};

use crate::formats::marks::sends_facts;
use crate::model::fact::Fact;
use crate::model::system::is_installed;
use crate::programs::content::SEARCHED_BYTES_MAX;
use crate::programs::scripts::{Language, text_of};

/// Texts with which Python, JavaScript, Ruby, Perl, awk and shells ask for the date.
const CALLS: &str = ".now .utcnow .today time.time time.strftime time.ctime time() time_ns() Date() Time.new \
                     localtime gmtime $EPOCH {EPOCH )T";

/// Extensions of scripts.
const EXTENSIONS: &str = "awk bash cjs js mjs pl pm py rb sh t ts";

/// Functions that return the date, each with texts of the test frameworks that call it for their own reports.
const IMPORTS: [(&str, &[&str]); 2] = [
    ("time", &["N5Catch", "N7doctest", "N5boost9unit_test"]),
    ("_ZNSt6chrono3_V212system_clock3nowEv", &["N5Catch", "N7doctest", "N7testing"]),
];

/// Follows the programs of one command.
#[derive(Default)]
pub(super) struct DateFinder {
    /// Directory of the command. Programs in other places are tools.
    directory: Option<PathBuf>,
    interpreters: BTreeSet<Pid>,
}

impl DateFinder {
    /// Returns the fact about a process that executes a file, through this interpreter if it is a script.
    pub(super) fn execute(
        &mut self,
        pid: Pid,
        file: &Path,
        interpreter: Option<&Path>,
        words: &[&[u8]],
    ) -> Option<Fact> {
        let cwd = || fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        let is_own = file.starts_with(self.directory.get_or_insert_with(cwd));
        let name = interpreter.unwrap_or(file).file_name()?.to_string_lossy();
        self.interpreters.remove(&pid);
        if Language::of(&name).is_none() {
            return (is_own && !is_installed(file) && imports_date(file)?).then(|| fact_of(file));
        }
        if words.iter().any(|word| sends_facts(OsStr::from_bytes(word))) {
            return None;
        }
        self.interpreters.insert(pid);
        words.iter().any(|word| has_call(word)).then(|| Fact::Date(format!("the script of {name}")))
    }

    /// Returns the fact about a process that reads a regular file.
    pub(super) fn read(&self, pid: Pid, file: &Path) -> Option<Fact> {
        let is_script =
            || file.extension().is_none_or(|own| EXTENSIONS.split(' ').any(|it| own == it));
        let is_run = self.interpreters.contains(&pid) && is_script() && !is_installed(file);
        (is_run && has_call(&text_of(file))).then(|| fact_of(file))
    }
}

fn fact_of(file: &Path) -> Fact {
    Fact::Date(file.display().to_string())
}

fn has_call(text: &[u8]) -> bool {
    CALLS.split_whitespace().any(|call| memmem::find(text, call.as_bytes()).is_some())
}

fn imports_date(program: &Path) -> Option<bool> {
    let cache = ReadCache::new(File::open(program).ok()?);
    let file = ElfFile64::<Endianness, _>::parse(&cache).ok()?;
    let (endian, symbols) = (file.endian(), file.elf_dynamic_symbol_table());
    let is_imported = |name: &str| {
        symbols.iter().any(|it| it.name(endian, symbols.strings()) == Ok(name.as_bytes()))
    };
    let mut imported = IMPORTS.iter().filter(|(name, _)| is_imported(name)).peekable();
    imported.peek()?;
    let bytes = files::read(program, SEARCHED_BYTES_MAX).ok()?;
    let has = |text: &&str| memmem::find(&bytes, text.as_bytes()).is_some();
    Some(imported.any(|(_, frameworks)| !frameworks.iter().any(has)))
}
