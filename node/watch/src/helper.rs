//! Starts this program again, as a helper process that recognises itself by its name.
#![allow(unsafe_code)] // execve(2) between fork and exec.

use std::collections::BTreeMap;
use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

const PROGRAM: &std::ffi::CStr = c"/proc/self/exe";

/// Variable that names libraries to load first (ld.so(8)).
const PRELOAD: &str = "LD_PRELOAD";

/// Variables that a helper gets besides those of its command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Environment {
    /// Those of this process.
    Inherited,
    /// None.
    Empty,
}

/// Returns a command for [`spawn`].
pub fn command() -> Command {
    Command::new(OsStr::from_bytes(PROGRAM.to_bytes()))
}

/// Starts a [`command`] with `name` in `argv[0]`.
///
/// Wrappers such as bear preload a library that replaces the functions of libc for starting programs. It would start a
/// program of the wrapper, for which `/proc/self/exe` is another file. Helpers therefore start without libc's help then,
/// and without the library.
pub fn spawn(command: &mut Command, name: &str, environment: Environment) -> io::Result<Child> {
    let own = command.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into())));
    let inherited = std::env::vars_os().filter(|_| environment == Environment::Inherited);
    let mut variables: BTreeMap<OsString, OsString> = inherited.chain(own).collect();
    variables.remove(OsStr::new(PRELOAD));
    command.arg0(name).env_clear().envs(&variables);
    if std::env::var_os(PRELOAD).is_some() {
        let words = std::iter::once(name.as_ref()).chain(command.get_args());
        let words = Texts::new(words.map(|word| word.as_bytes().to_vec()))?;
        let assign = |(name, value): (&OsString, &OsString)| {
            [name.as_bytes(), b"=", value.as_bytes()].concat()
        };
        let variables = Texts::new(variables.iter().map(assign))?;
        // SAFETY: one system call between fork and exec. The closure owns both lists.
        unsafe {
            command.pre_exec(move || {
                libc::syscall(libc::SYS_execve, PROGRAM.as_ptr(), words.list(), variables.list());
                Err(io::Error::last_os_error())
            });
        }
    }
    command.spawn()
}

/// A list of texts in the form that execve(2) takes.
struct Texts {
    _texts: Vec<CString>,
    /// Addresses of the texts, and a zero.
    addresses: Vec<usize>,
}

impl Texts {
    fn new(texts: impl Iterator<Item = Vec<u8>>) -> io::Result<Self> {
        let texts = texts.map(CString::new).collect::<Result<Vec<_>, _>>()?;
        let addresses =
            texts.iter().map(|text| text.as_ptr().expose_provenance()).chain([0]).collect();
        Ok(Self { _texts: texts, addresses })
    }

    fn list(&self) -> *const usize {
        self.addresses.as_ptr()
    }
}
