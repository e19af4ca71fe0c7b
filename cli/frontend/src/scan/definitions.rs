//! The definitions that a scan has reached, which decide about [conditions](crate::lex::conditions).

use std::sync::Arc;

use foldhash::HashMap;

use crate::lex::Directives;
use crate::lex::conditions::{Clause, Fact};

/// Texts with definitions.
pub(super) struct Definitions {
    texts: Vec<Arc<Directives>>,
    /// For each fact that was asked for, the number of texts at the beginning that do not imply it.
    searched: HashMap<Fact, usize>,
    /// False if macros may also come from elsewhere, so that any condition may be true.
    pub(super) are_complete: bool,
}

impl Definitions {
    /// Begins with the predefined macros. Without them, any condition may be true.
    pub(super) fn new(predefined: Option<&Arc<Directives>>) -> Self {
        let texts = Vec::from_iter(predefined.cloned());
        Self { texts, searched: HashMap::default(), are_complete: predefined.is_some() }
    }

    pub(super) fn add(&mut self, text: &Arc<Directives>) {
        self.texts.push(Arc::clone(text));
    }

    /// Returns true if the texts so far may make a condition true.
    pub(super) fn allow(&mut self, condition: &[Clause]) -> bool {
        !self.are_complete || condition.iter().all(|it| it.iter().any(|fact| self.imply(*fact)))
    }

    fn imply(&mut self, fact: Fact) -> bool {
        let searched = self.searched.entry(fact).or_default();
        *searched += self.texts[*searched..].iter().take_while(|it| !it.facts.imply(fact)).count();
        *searched < self.texts.len()
    }
}
