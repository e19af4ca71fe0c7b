//! The members that may run the work of a project, keep its results, and supply them.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::is_harmless;
use crate::model::readers::is_in;
pub use crate::model::readers::{Readers, names_member};
use crate::peer::PeerId;
use crate::relocation::common_root;
use crate::thunk::Thunk;
use crate::wire::admission::Cohort;

/// Choice of workers by a project. The default admits all trusted members and no volunteer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Audience {
    /// Names or ids of the only trusted members that get work; `None` for all.
    pub allowed: Option<Vec<String>>,
    /// Names or ids of members and volunteers that get no work.
    pub denied: Vec<String>,
    /// True if volunteers get work.
    pub has_volunteers: bool,
    /// True if a trusted member computes each result of a volunteer again.
    pub confirms_all: bool,
    /// Directory of the project, without links.
    pub project: PathBuf,
    /// Directories in which a thunk must run to go to a volunteer; `None` for any.
    pub directories: Option<Vec<PathBuf>>,
    /// Names, ids or tickets of the only members whose stored results count; `None` for all that get work.
    pub builders: Option<Vec<String>>,
}

impl Audience {
    /// Returns true if some trusted members get no work.
    pub fn has_lists(&self) -> bool {
        self.allowed.is_some() || !self.denied.is_empty()
    }

    /// Returns true if the stored results of some trusted members do not count.
    pub fn chooses_builders(&self) -> bool {
        self.has_lists() || self.builders.is_some()
    }

    /// Returns true if the project uses results that no trusted member has computed.
    pub fn accepts_unconfirmed(&self) -> bool {
        self.has_volunteers && !self.confirms_all
    }

    /// Returns true if the thunks for volunteers are steps of a build, which the models of tools have made.
    pub fn is_of_build(&self) -> bool {
        self.directories.is_some()
    }

    /// Returns true if a member may get work.
    pub fn admits(&self, peer: PeerId, name: &str, is_volunteer: bool) -> bool {
        !is_in(&self.denied, peer, name)
            && match is_volunteer {
                true => self.has_volunteers,
                false => self.allowed.as_ref().is_none_or(|list| is_in(list, peer, name)),
            }
    }

    /// Returns the trusted members that may get work, and so copies of results.
    pub fn readers(&self) -> Readers {
        Readers { allowed: self.allowed.clone(), denied: self.denied.clone() }
    }

    /// Returns true if the project uses the stored results of a trusted member, which has joined with this ticket.
    pub fn accepts_results_of(&self, peer: PeerId, name: &str, ticket: Option<Cohort>) -> bool {
        let Some(builders) = &self.builders else { return self.admits(peer, name, false) };
        let has_ticket = ticket.is_some_and(|ticket| builders.iter().any(|id| ticket.has_id(id)));
        !is_in(&self.denied, peer, name) && (has_ticket || is_in(builders, peer, name))
    }

    /// Returns true if a volunteer may see a thunk, and another run can confirm its result.
    pub fn is_public(&self, thunk: &Thunk) -> bool {
        let spec = thunk.spec();
        let place = Path::new(spec.function.working_directory.as_str());
        self.has_volunteers
            && self.directories.as_ref().is_none_or(|all| all.iter().any(|it| place.starts_with(it)))
            && spec.limits.devices.is_empty()
            // A false result could be a thunk that reads any object.
            && !spec.outputs.values().any(|output| output.dynamic)
            // The user has allowed any other variable for the team, not for strangers.
            && spec.function.environment.iter().all(|(name, value)| is_harmless(name, value))
    }

    /// Returns the audience for the steps of a build with this root. A build command can enter the directory of
    /// another project, as `make -C` does, and the steps there must not go to volunteers.
    pub fn of_build(&self, root: &Path) -> Self {
        let relocated = match self.project.strip_prefix(root) {
            Ok(below) => Some(Path::new(common_root()).join(below)),
            Err(_) => root.starts_with(&self.project).then(|| common_root().into()),
        };
        let directories = Some(relocated.into_iter().chain([self.project.clone()]).collect());
        Self { directories: directories.filter(|_| self.has_volunteers), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_match_names_and_ids_and_no_list_admits_a_volunteer() {
        let (lab, other) = (PeerId([0xab; 32]), PeerId([1; 32]));
        let texts = |text: &str| vec![text.to_owned()];
        let only = Audience { allowed: Some(texts("lab")), ..Audience::default() };
        assert!(only.admits(lab, "lab", false) && !only.admits(other, "lab2", false));
        assert!(!only.admits(other, "lab", true) && !Audience::default().admits(other, "x", true));
        let open = Audience { denied: texts("abababab"), has_volunteers: true, ..only };
        assert!(!open.admits(lab, "lab", false) && !open.admits(lab, "x", true));
        assert!(open.admits(other, "x", true));
        assert!(!names_member("abab", lab, "lab"), "too few digits");
    }

    #[test]
    fn named_builders_replace_the_workers_as_the_source_of_results() {
        let peer = PeerId([1; 32]);
        let list = |texts: &[&str]| Some(texts.iter().map(|it| (*it).to_owned()).collect());
        let workers = Audience { allowed: list(&["lab"]), ..Audience::default() };
        assert!(workers.accepts_results_of(peer, "lab", None));
        assert!(!workers.accepts_results_of(peer, "ci", None));
        let named = Audience { builders: list(&["ci", "1f0c9a3e77"]), ..workers };
        for (name, ticket, is_accepted) in [
            ("ci", 0, true),
            ("job", 0x1f0c_9a3e, true),
            ("lab", 0, false),
            ("ci@1f0c9a3e", 0, false),
        ] {
            let ticket = Some(Cohort(ticket));
            assert_eq!(named.accepts_results_of(peer, name, ticket), is_accepted, "{name}");
        }
    }

    #[test]
    fn only_directories_of_the_project_are_public_in_a_build() {
        let project = PathBuf::from("/src/all/open");
        let audience = Audience { has_volunteers: true, project, ..Audience::default() };
        let of = |root: &str| audience.of_build(root.as_ref()).directories.unwrap();
        let (common, own) = (Path::new(common_root()), audience.project.as_path());
        assert_eq!(of("/src/all/open"), [common, own]);
        assert_eq!(of("/src/all/open/part"), [common, own]);
        assert_eq!(of("/src/all"), [&common.join("open"), own]);
        assert_eq!(of("/src/all/closed"), [own]);
    }
}
