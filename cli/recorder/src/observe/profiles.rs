//! The profile of each process of a command.

use std::collections::BTreeMap;

use mesh_watch::Pid;
use mesh_watch::process::ancestors::{parent_of, process_of};

use crate::programs::profile::{Profile, Times};

/// Profiles by thread.
pub(super) struct Profiles {
    /// The profile of all programs, if the user has set it.
    forced: Option<Profile>,
    programs: BTreeMap<Pid, Profile>,
}

impl Profiles {
    pub(super) fn new(compares_times: bool) -> Self {
        Self { forced: compares_times.then_some(Profile::STRICT), programs: BTreeMap::new() }
    }

    pub(super) fn forced(&self) -> Option<Profile> {
        self.forced
    }

    /// Returns the threads that have a profile.
    pub(super) fn threads(&self) -> impl Iterator<Item = Pid> + Clone {
        self.programs.keys().copied()
    }

    pub(super) fn set(&mut self, thread: Pid, profile: Profile) {
        self.programs.insert(thread, profile);
    }

    /// Returns the profile of a thread's program. A process has the program of its parent until it executes
    /// another one.
    pub(super) fn of(&mut self, thread: Pid) -> Profile {
        if let Some(profile) = self.forced.or_else(|| self.programs.get(&thread).copied()) {
            return profile;
        }
        let mut pid = thread;
        let profile = loop {
            let process = process_of(pid);
            let next = if process == pid { parent_of(pid) } else { Some(process) };
            let Some(next) = next.filter(|next| *next > 1) else { break Profile::STRICT };
            pid = next;
            if let Some(profile) = self.programs.get(&pid) {
                break *profile;
            }
        };
        self.programs.insert(thread, profile);
        profile
    }

    /// Changes the use of times by a thread and its process, if it is `from`.
    pub(super) fn set_times(&mut self, pid: Pid, from: Times, to: Times) {
        let profile = self.of(pid);
        if profile.times == from {
            let process = process_of(pid);
            self.programs.extend([pid, process].map(|it| (it, Profile { times: to, ..profile })));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_the_profile_of_its_parent_unless_the_user_has_set_one() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        for (compares_times, expected) in [(false, Profile::TIMED), (true, Profile::STRICT)] {
            let mut profiles = Profiles::new(compares_times);
            profiles.set(std::process::id(), Profile::TIMED);
            assert_eq!(profiles.of(child.id()), expected);
        }
        child.wait().unwrap();
    }
}
