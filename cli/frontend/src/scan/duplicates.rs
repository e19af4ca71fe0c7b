//! Files with equal contents, which the compiler may take for one.
//!
//! GCC identifies a file that is to be included only once with any other file of the same size,
//! time (in seconds) and content. clang always identifies files by their inodes. In a sandbox, files with the
//! same content have the same time. They have different inodes if they are separate inputs.

use std::os::unix::fs::MetadataExt as _;
use std::rc::Rc;

use foldhash::{HashMap, HashSet};
use mesh_protocol::name::ValueName;

use crate::identity::Inode;
use crate::lex::Directives;
use crate::reason::{LocalReason, PlanResult};
use crate::view::View;

/// The contents that a scan has reached.
#[derive(Debug, Default)]
pub(super) struct Contents {
    files: Vec<(ValueName, Rc<str>)>,
    /// Contents with `#pragma once`.
    once: HashSet<ValueName>,
    once_elsewhere: bool,
    /// True if a file has a `_Pragma` whose operand comes from a macro. If a file also has the word
    /// `once`, the operand may be `once` for any file.
    computed_pragma: bool,
    names_once: bool,
}

impl Contents {
    /// Adds a text, with its content and real path if it is a file.
    pub(super) fn add(&mut self, text: &Directives, file: Option<(ValueName, &Rc<str>)>) {
        self.once_elsewhere |= text.once_elsewhere;
        self.computed_pragma |= text.computed_pragma;
        self.names_once |= text.names_once;
        if let Some((content, real)) = file {
            // GCC does not compare a byte order mark.
            let content = text.after_mark.unwrap_or(content);
            self.once.extend(text.once.then_some(content));
            self.files.push((content, Rc::clone(real)));
        }
    }

    /// Returns the groups of files that the compiler may take for one.
    pub(super) fn groups(mut self, is_clang: bool) -> Vec<Vec<String>> {
        let is_any = is_clang || self.once_elsewhere || self.computed_pragma && self.names_once;
        self.files.retain(|(content, _)| is_any || self.once.contains(content));
        self.files.sort_unstable();
        self.files.dedup();
        let groups = self.files.chunk_by(|one, other| one.0 == other.0).filter(|it| it.len() > 1);
        groups.map(|group| group.iter().map(|(_, real)| real.to_string()).collect()).collect()
    }
}

/// Rejects a group with two files that the compiler takes for one only in a sandbox, or only here.
pub(super) fn check(view: &mut View<'_>, group: &[String], is_clang: bool) -> PlanResult<()> {
    let second = |path: &str| std::fs::metadata(path).ok().map(|it| it.mtime());
    let mut inodes = HashMap::default();
    for path in group {
        let other = if is_clang {
            // In a tree, they would be hard links.
            view.keep_separate(path);
            inodes.insert(Inode::at(path), path)
        } else {
            group.first().filter(|first| second(first) != second(path))
        };
        if let Some(other) = other {
            return Err(LocalReason::DuplicateContent(other.clone(), path.clone()).into());
        }
    }
    Ok(())
}
