//! The fixed environment of a project whose members share the results of watched commands.

use std::ffi::OsStr;
use std::path::PathBuf;

use super::{Environment, Names, is_of_session, matches};

/// Variables with directories that differ between members. Commands get them, and their values are no part of a shared
/// key: the files that a command finds there are compared instead.
pub const LOCATING_VARIABLES: [&str; 4] = ["CARGO_HOME", "HOME", "PATH", "RUSTUP_HOME"];

/// Variable with the root of the project. Only a command with a fixed environment has it.
pub const ROOT_VARIABLE: &str = "MESH_PROJECT_ROOT";

/// Variable that a test runner may set to the value that it has already.
const HASH_SEED: &str = "PYTHONHASHSEED";

/// Values of variables that the project neither sets nor passes. Without `SHELL`, bash looks the user up.
const DEFAULTS: [(&str, &str); 3] = [("LANG", "C.UTF-8"), ("SHELL", "/bin/sh"), ("TZ", "UTC")];

/// Variables that describe the user, the shell, an active environment or mesh. Members always differ in them.
const OF_USERS: &str = "_CE_* COLORTERM CONDA_* HOSTNAME LANGUAGE LC_* LESS* LOGNAME LS_COLORS MAIL MESH MESH_* \
    PWD TERM TMPDIR USER USERNAME VIRTUAL_ENV* XDG_*";

/// Returns true for a variable that a fixed environment lacks even for a program that looks for it.
pub(super) fn is_left_out_on_purpose(name: &str) -> bool {
    is_of_session(name) || OF_USERS.split(' ').any(|pattern| matches(pattern, name))
}

/// Section `[team]` of a project's settings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TeamRule {
    /// Name that separates the results of the project from those of others.
    pub project: String,
    /// Root directory of the project, without links.
    pub root: PathBuf,
    /// Inherited variables that commands get.
    pub passed: Names,
    /// Variables that the project sets.
    pub set: Environment,
    /// True if no result is published or fetched.
    pub is_local: bool,
}

impl TeamRule {
    /// Returns true if commands get a variable with this name, in one way or another.
    pub(super) fn provides(&self, name: &OsStr) -> bool {
        self.passes(name) || self.set.contains_key(name) || DEFAULTS.iter().any(|it| name == it.0)
    }

    fn passes(&self, name: &OsStr) -> bool {
        LOCATING_VARIABLES.iter().chain([&HASH_SEED]).any(|it| name == *it)
            || self.passed.contains(&name.to_string_lossy())
    }

    /// Makes an environment the fixed one. It keeps the variables that `is_wanted` selects.
    pub(super) fn fix(
        &self,
        environment: &mut Environment,
        is_wanted: impl Fn(&OsStr, &OsStr) -> bool,
    ) {
        let is_passed = |name: &OsStr| self.passes(name) && !self.set.contains_key(name);
        // Each shell sets `PWD` anew.
        environment
            .retain(|name, value| name != "PWD" && (is_passed(name) || is_wanted(name, value)));
        let defaults = DEFAULTS.map(|(name, value)| (name.into(), value.into()));
        for (name, value) in self.set.clone().into_iter().chain(defaults) {
            environment.entry(name).or_insert(value);
        }
        environment.insert(ROOT_VARIABLE.into(), self.root.clone().into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disclosure::Rule;

    fn environment(text: &str) -> Environment {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    #[test]
    fn a_command_gets_the_variables_of_the_project_and_those_of_its_build() {
        let inherited = "PATH=/own HOME=/h USER=a LANG=de TZ=CET MY_A=1 MY_B=1 PWD=/p";
        let team = TeamRule {
            root: "/p".into(),
            passed: Names(vec!["MY_*".to_owned(), "TZ".to_owned()]),
            set: environment("MY_B=2 PATH=/bin"),
            ..TeamRule::default()
        };
        let inherited = environment(inherited);
        let rule = Rule { team: Some(team), inherited: Some(inherited.clone()), ..Rule::default() };
        let mut all = inherited;
        all.extend(environment("MAKELEVEL=1 PWD=/p/sub"));
        rule.prepare(&mut all);
        let fixed = "PATH=/bin HOME=/h LANG=C.UTF-8 SHELL=/bin/sh TZ=CET MY_A=1 MY_B=2 MAKELEVEL=1";
        assert_eq!(all, environment(&format!("{fixed} {ROOT_VARIABLE}=/p")));

        Rule::default().prepare(&mut all);
        assert_eq!(all, environment(fixed));
    }
}
