//! The name under which all members file the runs of a command, of a suite of tests or of an action.

use std::os::unix::ffi::OsStrExt;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::disclosure::{LOCATING_VARIABLES, ROOT_VARIABLE};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::records::name_of_results;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::BuildError;
use mesh_store::privacy::Cleared;
use serde::Serialize;

use super::results::Team;
use crate::model::action::ACTION_ROOT;
use crate::model::command::RecordedCommand;
use crate::model::places::Places;
use crate::model::unshared::Unshareable;

/// Encoding of a command. Its version rises with any change of the rules for host dependencies.
const KEY: Format = Format { magic: *b"\x89MTEAM\0\x01", bytes_max: 64 << 20 };

/// Beginning of the bytes that name the runs of an action.
const OF_ACTION: &[u8] = b"\x89MACTN\0\x01";

/// Such a name, with this member's side of the runs: the places to which their paths are relative.
#[derive(Debug)]
pub(crate) struct SharedKey<'a> {
    pub(super) team: &'a Team,
    pub(crate) name: ThunkName,
    /// Set if other members may learn that name.
    pub(super) cleared: Option<Cleared<ThunkName>>,
    pub(super) places: Places,
    pub(super) is_test: bool,
}

impl<'a> SharedKey<'a> {
    /// Returns the key of a command, of which `more` is a part; or the reason why it has none.
    pub(super) fn of_command(
        team: &'a Team,
        command: &RecordedCommand,
        more: impl Serialize,
    ) -> Result<Self, Unshareable> {
        let places = Places::of(&command.environment).ok_or(Unshareable::UnfixedEnvironment)?;
        if !command.directory.starts_with(places.root()) {
            return Err(Unshareable::OutsideProject);
        }
        let mut inquiry = team.store.privacy().inquiry();
        let owners = command.owners(&mut inquiry);
        let cleared = inquiry.check_result(&owners).map_err(Unshareable::of_error)?;
        let checked = team.rule.check_command(&command.environment, &command.words);
        checked.map_err(Unshareable::Withheld)?;
        let variables = command.environment.iter();
        let variables =
            variables.filter(|(name, _)| !LOCATING_VARIABLES.iter().any(|it| name == it));
        let key = (
            (&team.project, std::env::consts::ARCH, command.compares_times, more),
            places.encode(command.directory.as_os_str()),
            Vec::from_iter(command.words.iter().map(|word| places.encode(word))),
            Vec::from_iter(variables.map(|(name, value)| (name.as_bytes(), places.encode(value)))),
        );
        let key = codec::encode(KEY, &key).map_err(Unshareable::of_error)?;
        let name = name_of_results(Digest::of(&key));
        Ok(Self { team, name, cleared: Some(cleared.with(name)), places, is_test: false })
    }

    /// Returns the key of the action to which its client has given this digest. It has the same places everywhere.
    pub(super) fn of_action(team: &'a Team, action: Digest, is_local: bool) -> Self {
        let key = [OF_ACTION, std::env::consts::ARCH.as_bytes(), &action.sha256, &[1]].concat();
        let places = Places::of(&[(ROOT_VARIABLE.into(), ACTION_ROOT.into())].into());
        let places = places.expect("the environment names the root");
        let name = name_of_results(Digest::of(&key));
        let cleared = (!is_local).then(|| team.sharing.check_owners(&team.root).ok()).flatten();
        Self { team, name, cleared: cleared.map(|it| it.with(name)), places, is_test: false }
    }

    /// Returns the time at which a member has last withdrawn its runs, in seconds since 1970.
    pub(crate) fn withdrawn_at(&self) -> Result<Option<u64>, BuildError> {
        self.team.withdrawn_at(self.name)
    }

    /// Withdraws its runs from all members.
    pub(crate) fn withdraw(&self) -> Result<(), BuildError> {
        self.team.withdraw(&[RunMark::named(self.name.digest())])
    }
}
