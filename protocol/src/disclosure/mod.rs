//! The rule for what leaves this machine: which variables travel with a command, and which files are private.
//!
//! Builds, single commands, tests, submitted jobs and the Python package all apply this rule.
//!
//! | variable | treatment |
//! |---|---|
//! | named by the user | travels |
//! | inherited, and outside of the user's exact list | the command does not get it |
//! | a known name, a number, a short word, or paths that exist | travels |
//! | set by a build or a test runner | travels, unless it has the value of a secret |
//! | any other one: a *secret* | stays here, with each command that may read it or has its value in an argument |

mod audience;
mod files;
mod restriction;
mod session;
mod team;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::{Path, PathBuf};

use thiserror::Error;

pub use self::audience::{Audience, Readers, names_member};
pub use self::files::{
    assignments, has_credentials, is_closed, is_private, is_secret_name, may_have_credentials,
};
pub use self::restriction::Restriction;
pub use self::session::{is_of_session, leads_to_service};
pub use self::team::{LOCATING_VARIABLES, ROOT_VARIABLE, TeamRule};
use self::variables::is_distinct;
pub use self::variables::{declares_credential, is_harmless};

/// Variables by name.
pub type Environment = BTreeMap<OsString, OsString>;

/// Names of variables. One that ends in `*` stands for all that begin with it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Names(pub Vec<String>);

impl Names {
    /// Returns true if a text can be an entry of such a list.
    pub fn is_valid(entry: &str) -> bool {
        let name = entry.trim_suffix('*');
        !entry.is_empty() && !name.contains(|it: char| it.is_whitespace() || "=*,\0".contains(it))
    }

    /// Returns true if an entry stands for this name.
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|entry| matches(entry, name))
    }
}

/// Returns true if a name is equal to a pattern, or begins with one that ends in `*`.
pub fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

/// Returns true if a word of a command contains the name of a variable.
pub fn is_mentioned(name: &str, words: &[OsString]) -> bool {
    let is_border = |it: &u8| !it.is_ascii_alphanumeric() && *it != b'_';
    words
        .iter()
        .flat_map(|it| it.as_encoded_bytes().split(is_border))
        .any(|it| it == name.as_bytes())
}

/// Returns the reason why a command stays here that may read these secrets, with the options that release it.
fn about_secrets(names: &[String]) -> String {
    let with = |option: &str| format!("{option} {}", names.join(&format!(" {option} ")));
    let (subject, them) = match names {
        [name] => (format!("the variable {name} may be a secret"), "it"),
        _ => (format!("each of the variables {} may be a secret", names.join(", ")), "them"),
    };
    format!(
        "{subject}; allow {them} with {} or the setting send.allow, or remove {them} with env {}",
        with("--env"),
        with("-u")
    )
}

/// Reason why a command stays on this machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
pub enum Withheld {
    /// It may read the secrets with these names.
    #[error("{}", about_secrets(.0))]
    Secret(Vec<String>),
    /// An argument or an input contains the value of a secret.
    #[error(
        "{place} contains {name}, which may be a secret; allow it with --env {name} or the setting send.allow"
    )]
    Copied {
        /// Description of the argument, or path of the input.
        place: String,
        /// Name of the variable.
        name: String,
    },
    /// The tool reads this variable, and the exact list does not have it.
    #[error("the variable {0} is not among those to send; add it to --env or the setting send.env")]
    Unlisted(String),
    /// The work may go to volunteers, and may use files of the other project with this root.
    #[error("volunteers must not get files of the other project in {}", .0.display())]
    Project(PathBuf),
}

/// Names of secrets by their values.
pub struct Secrets<'a>(pub BTreeMap<&'a str, &'a str>);

impl Secrets<'_> {
    /// Checks that no argument of a command contains a secret.
    pub fn check_arguments(&self, arguments: &[impl AsRef<OsStr>]) -> Result<(), Withheld> {
        let is_used =
            |value: &str| arguments.iter().any(|it| it.as_ref().to_string_lossy().contains(value));
        let Some((_, name)) = self.0.iter().find(|(value, _)| is_used(value)) else {
            return Ok(());
        };
        Err(Withheld::Copied { place: "an argument".to_owned(), name: (*name).to_owned() })
    }
}

/// Choices of the user about what may leave this machine.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Rule {
    /// The only inherited variables that commands get besides `PATH`; `None` for all.
    pub exact: Option<Names>,
    /// Variables that travel even if they may be secrets. Commands get them despite an exact list.
    pub allowed: Names,
    /// Variables that the user sets for the commands.
    pub given: Environment,
    /// Environment of mesh itself. A variable with another value was set by a build or a test runner, which needs it.
    /// With `None`, all variables count as inherited.
    pub inherited: Option<Environment>,
    /// The inherited values, and the entries of their lists, that are paths which exist.
    pub paths: BTreeSet<OsString>,
    /// True if the variables of commands may come from another environment than that of mesh, unseen.
    pub has_other_callers: bool,
    /// Directories, without links, in which permissions make no file private.
    pub public: Vec<PathBuf>,
    /// Set if the project fixes the environment of its watched commands, so that members can share their results.
    pub team: Option<TeamRule>,
    /// Members that may run the work.
    pub audience: Audience,
}

/// Leaves out the values of variables.
impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { exact, allowed, public, .. } = self;
        let mut rule = f.debug_struct("Rule");
        rule.field("exact", exact).field("allowed", allowed).field("public", public);
        rule.finish_non_exhaustive()
    }
}

impl Rule {
    /// Makes an environment that of a command, wherever it runs: applies the exact list and the rule of the team,
    /// and sets the given variables.
    pub fn prepare(&self, environment: &mut Environment) {
        environment.retain(|name, value| !self.is_unlisted(name, value) && name != ROOT_VARIABLE);
        if let Some(team) = &self.team {
            let is_allowed = |name: &OsStr| self.allowed.contains(&name.to_string_lossy());
            team.fix(environment, |name, value| {
                let is_of_build = !self.is_inherited(name, value);
                is_allowed(name) || is_of_build && !is_of_session(&name.to_string_lossy())
            });
        }
        environment.extend(self.given.clone());
    }

    /// Checks that a command with these words may travel with all of its variables.
    pub fn check_command(
        &self,
        variables: &Environment,
        words: &[OsString],
    ) -> Result<(), Withheld> {
        let names = self.secret_names(variables);
        if !names.is_empty() {
            return Err(Withheld::Secret(names));
        }
        variables.iter().try_for_each(|(name, value)| self.check(name, value))?;
        self.secrets([]).check_arguments(words)
    }

    /// Returns the names of the variables that are secrets, or contain the value of one.
    pub fn secret_names(&self, variables: &Environment) -> Vec<String> {
        let all = Vec::from_iter(variables.iter().map(|it| (it.0.to_string_lossy(), it.1)));
        let known = self.secrets(all.iter().filter_map(|(name, it)| Some((&**name, it.to_str()?))));
        let is_secret = |name: &str, value: &OsStr| {
            self.is_secret(name.as_ref(), value)
                || !self.is_named(name.as_ref()) && known.check_arguments(&[value]).is_err()
        };
        all.iter().filter(|(name, it)| is_secret(name, it)).map(|it| it.0.to_string()).collect()
    }

    /// Returns true if a variable may be a credential, and the user has not named it.
    pub fn is_secret(&self, name: &OsStr, value: &OsStr) -> bool {
        let (label, text) = (name.to_string_lossy(), value.to_string_lossy());
        let is_of_project = !self.has_other_callers && !self.is_inherited(name, value)
            || self.team.as_ref().is_some_and(|team| team.provides(name));
        let exists = |path: &str| path.is_empty() || self.paths.contains(OsStr::new(path));
        !(is_harmless(&label, &text)
            || self.is_named(name)
            || exists(&text)
            || text.split(':').all(exists)
            || is_of_project && !declares_credential(&label, &text))
    }

    /// Returns the inherited variables that a command lacks because its team fixes the environment, except for those of
    /// the session and those that describe the user.
    pub fn withheld_by_team(&self, environment: &Environment) -> Environment {
        let inherited = self.inherited.iter().flatten().filter(|_| self.team.is_some());
        let withheld = inherited.filter(|(name, _)| {
            !environment.contains_key(*name)
                && !team::is_left_out_on_purpose(&name.to_string_lossy())
        });
        withheld.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// Returns the secrets among these variables and the inherited ones that can be recognised in other data.
    pub fn secrets<'a>(
        &'a self,
        variables: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Secrets<'a> {
        let inherited = self.inherited.iter().flatten();
        let inherited = inherited.filter_map(|(name, value)| name.to_str().zip(value.to_str()));
        self.secrets_among(variables.into_iter().chain(inherited))
    }

    /// Returns those of [`Rule::secrets`] that are among these variables.
    pub fn secrets_among<'a>(
        &self,
        variables: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Secrets<'a> {
        // The name of the project or of a target is often a variable too, and it is in each path.
        let places = ["PATH", "PWD"].map(|it| self.inherited.as_ref()?.get(OsStr::new(it)));
        let is_in_path = |value: &str| {
            let mut all = self.paths.iter().chain(places.into_iter().flatten());
            all.any(|path| path.to_string_lossy().contains(value))
        };
        let found = BTreeSet::from_iter(variables).into_iter().filter(|(name, value)| {
            is_distinct(value)
                && self.is_secret(name.as_ref(), value.as_ref())
                && (declares_credential(name, value) || !is_of_session(name) && !is_in_path(value))
        });
        Secrets(found.map(|(name, value)| (value, name)).collect())
    }

    /// Checks that a variable which a modelled tool reads may travel. Every tool reads its locale.
    pub fn check_read(&self, name: &str, value: &str) -> Result<(), Withheld> {
        let is_locale = ["LANG", "LANGUAGE", "LC_*"].iter().any(|it| matches(it, name));
        match self.check(name.as_ref(), value.as_ref()) {
            Err(Withheld::Unlisted(_)) if is_locale || value.is_empty() => Ok(()),
            checked => checked,
        }
    }

    /// Checks that a variable may travel.
    pub fn check(&self, name: &OsStr, value: &OsStr) -> Result<(), Withheld> {
        let text = name.to_string_lossy();
        if self.is_unlisted(name, value) {
            Err(Withheld::Unlisted(text.into_owned()))
        } else if self.is_secret(name, value) {
            Err(Withheld::Secret(vec![text.into_owned()]))
        } else {
            Ok(())
        }
    }

    /// Returns true if the user has named a variable.
    pub fn is_named(&self, name: &OsStr) -> bool {
        let mut lists = self.exact.iter().chain([&self.allowed]);
        self.given.contains_key(name) || lists.any(|it| it.contains(&name.to_string_lossy()))
    }

    /// Returns true if the permissions of a path do not matter.
    pub fn is_public(&self, place: &Path) -> bool {
        self.public.iter().any(|directory| place.starts_with(directory))
    }

    fn is_unlisted(&self, name: &OsStr, value: &OsStr) -> bool {
        self.exact.is_some()
            && name != "PATH"
            && !self.is_named(name)
            && !self.team.as_ref().is_some_and(|team| team.provides(name))
            && self.is_inherited(name, value)
    }

    fn is_inherited(&self, name: &OsStr, value: &OsStr) -> bool {
        self.inherited.as_ref().is_none_or(|all| all.get(name).is_some_and(|it| it == value))
    }
}
