//! Finds out whether the code of a crate can see the [paths that rustc replaces](super::paths).

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use serde::{Deserialize, Serialize};

use crate::context::Context;

/// Paths that the code of a crate, or a procedural macro in it, can compute with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sights {
    pub(super) root: bool,
    pub(super) installation: bool,
    pub(super) caller: bool,
}

impl Sights {
    pub(super) fn has_path(self) -> bool {
        self.root || self.installation
    }

    /// Examines the expanded code of a crate, and the variables that procedural macros have read.
    pub(super) fn of(context: &Context<'_>, code: &str, variables: &BTreeSet<String>) -> Self {
        let texts = || variables.iter().filter_map(|name| context.variable(name)).chain([code]);
        Self {
            root: context.view.root().is_some_and(|root| texts().any(|it| it.contains(root))),
            installation: texts().any(|it| context.view.installations().are_in(it)),
            caller: may_ask_for_caller(code),
        }
    }
}

/// Returns false if code has `::caller` only in comments and literals.
fn may_ask_for_caller(code: &str) -> bool {
    if !code.contains("::caller") {
        return false;
    }
    let Ok(tokens) = code.parse::<TokenStream>() else { return true };
    let mut waiting = vec![tokens];
    while let Some(tokens) = waiting.pop() {
        let mut colons = 0;
        for token in tokens {
            match &token {
                TokenTree::Ident(name) if colons >= 2 && name == "caller" => return true,
                TokenTree::Group(group) => waiting.push(group.stream()),
                _ => {}
            }
            colons = if matches!(token, TokenTree::Punct(it) if it.as_char() == ':') {
                colons + 1
            } else {
                0
            };
        }
    }
    false
}

fn is_of_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Returns false for a source that has no [`Sights`], if it reads no variable and calls only standard macros.
pub(super) fn may_see(source: &str) -> bool {
    source.split(|it| !is_of_word(it)).any(|word| ["caller", "dbg", "file"].contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_asks_for_its_caller() {
        let asks = may_ask_for_caller;
        assert!(asks("fn f() { g(Location::caller()) }") && asks("fn f() { \"::caller"));
        assert!(!asks("/// Location::caller()\nfn f() { g(\"Location::caller()\", a::callers) }"));
    }
}
