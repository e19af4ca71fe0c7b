//! A command as the user gave it, and the environment that it gets.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::disclosure::{
    Environment, ROOT_VARIABLE, is_mentioned, is_of_session, leads_to_service,
};
use mesh_store::privacy::{Inquiry, Naming, Owners};
use serde::Serialize;

use super::action::Action;
use super::block::InputBlock;

/// Umask of commands with a fixed environment.
const UMASK: u32 = 0o022;

/// A command as the user gave it.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedCommand {
    /// The program and its arguments.
    pub words: Vec<OsString>,
    /// Its working directory; `.` if that was removed.
    #[serde(with = "super::path_bytes")]
    pub directory: PathBuf,
    /// Its environment.
    pub environment: BTreeMap<OsString, OsString>,
    /// True if the result depends on modification times.
    pub compares_times: bool,
    /// Parts of its words that come from a list, such as the output of `find`. They release only files that are merely ignored.
    #[serde(skip)]
    pub listed: Vec<OsString>,
    /// Its standard input, if it is one of many. Without one, it adds no byte to the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<InputBlock>,
    /// Names of further programs whose results depend only on their files and variables.
    #[serde(skip)]
    pub repeatable: Vec<String>,
    /// Set if it is an action, which has a tree instead of the files of its directory.
    #[serde(skip)]
    pub action: Option<Arc<Action>>,
}

impl RecordedCommand {
    /// Returns the owners that it has whatever it reads.
    pub(crate) fn owners(&self, inquiry: &mut Inquiry) -> Owners {
        let spelled = self.environment.get(std::ffi::OsStr::new("PWD"));
        inquiry.of_work_in(&self.directory, spelled.map(AsRef::as_ref))
    }

    /// Returns its words as paths, except for those that come from a list.
    pub(crate) fn typed_paths(&self) -> impl Iterator<Item = PathBuf> {
        let mut next = 0;
        let typed = self.words.iter().filter(move |word| {
            let text = word.to_string_lossy();
            // There may be thousands of items, and words have them in their order.
            let mut items = (next..self.listed.len()).chain(0..next);
            let item = items.find(|at| text.contains(&*self.listed[*at].to_string_lossy()));
            next = item.unwrap_or(next);
            item.is_none()
        });
        typed.map(|word| self.directory.join(word))
    }

    /// Returns its words and their parts as paths, which need not exist.
    pub(crate) fn mentioned_paths(&self) -> impl Iterator<Item = PathBuf> {
        use std::os::unix::ffi::OsStrExt;
        /// Characters that separate paths in a line of a shell, or in an option.
        const SEPARATORS: &[u8] = b" \t\n'\"<>|;&()=,";
        let parts = self.words.iter().map(|it| it.as_bytes()).flat_map(|bytes| {
            let quoted = bytes.split(|byte| b"'\"".contains(byte)).skip(1).step_by(2);
            bytes.split(|byte| SEPARATORS.contains(byte)).chain(quoted).chain([bytes])
        });
        let parts = std::collections::BTreeSet::from_iter(parts.filter(|part| !part.is_empty()));
        parts.into_iter().map(|part| self.directory.join(std::ffi::OsStr::from_bytes(part)))
    }

    /// Releases the private files that the user has named in its words.
    pub(crate) fn name_files(&self, inquiry: &mut Inquiry) {
        let items = self.listed.iter().map(|item| self.directory.join(item));
        self.mentioned_paths().chain(items).for_each(|it| inquiry.name(&it, Naming::Mention));
        self.typed_paths()
            .filter(|it| it.is_file())
            .for_each(|it| inquiry.name(&it, Naming::Exact));
    }

    /// Returns a command with the environment of this process.
    pub fn new(words: Vec<OsString>, directory: PathBuf) -> Self {
        let environment = std::env::vars_os().collect();
        Self {
            words,
            directory,
            environment,
            compares_times: false,
            listed: Vec::new(),
            input: None,
            repeatable: Vec::new(),
            action: None,
        }
    }

    /// Returns an action as a command of the workspace from which its client has taken its inputs.
    pub fn of_action(action: Arc<Action>, workspace: &Path) -> Self {
        let of_image = action.image.iter().flat_map(|it| &it.environment);
        let variables =
            of_image.chain(&action.environment).map(|(name, it)| (name.into(), it.into()));
        let words = Vec::from_iter(action.words.iter().map(OsString::from));
        Self {
            directory: workspace.to_owned(),
            environment: variables.collect(),
            compares_times: false,
            // They come from the files of a project, and so release no private file.
            listed: words.clone(),
            words,
            input: None,
            repeatable: Vec::new(),
            action: Some(action),
        }
    }

    /// Returns the words by which people know it.
    pub fn label(&self) -> Vec<String> {
        match &self.action {
            Some(action) => vec![action.label.clone()],
            None => self.words.iter().map(|it| it.to_string_lossy().into_owned()).collect(),
        }
    }

    /// Returns its umask, if that is fixed.
    pub(crate) fn umask(&self) -> Option<u32> {
        self.environment.contains_key(OsStr::new(ROOT_VARIABLE)).then_some(UMASK)
    }

    /// Returns the variables that are part of its key. Of those of the session that its words do not name, that has
    /// only the names of the services, so that a result holds in each window.
    pub fn lasting_variables(&self) -> Environment {
        let mut variables = self.environment.clone();
        variables.retain(|name, value| {
            let name = name.to_string_lossy();
            if !is_of_session(&name) || is_mentioned(&name, &self.words) {
                return true;
            }
            value.clear();
            leads_to_service(&name)
        });
        variables
    }
}
