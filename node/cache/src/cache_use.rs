//! Adds up how this member and the connected ones use the cache.

use std::collections::BTreeMap;

use libp2p::futures::future::join_all;
use mesh_node_net::in_place::in_place;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use mesh_protocol::wire::cache_use::{CacheUse, MissCause};
use mesh_store::{Store, files};
use serde::Deserialize;

use crate::copies::summary_of;
use crate::{CHECK_PATIENCE, TeamCache};

/// File in a home in which its commands keep their totals, as JSON.
pub const STATISTICS_FILE: &str = "statistics.json";

/// Maximum size of that file, in bytes.
pub const STATISTICS_BYTES: u64 = 1 << 20;

/// The part of it that other members get.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Totals {
    reused: u64,
    executed: u64,
    local_count: u64,
    misses: BTreeMap<MissCause, u64>,
    commands: Commands,
    tests: Commands,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Commands {
    reused: u64,
    here: u64,
    elsewhere: u64,
}

/// Returns the use by this member. Blocks.
pub(crate) fn own(store: &Store) -> CacheUse {
    let bytes = files::read(&store.root().with_file_name(STATISTICS_FILE), STATISTICS_BYTES);
    let totals: Totals = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
    let mut own = CacheUse::default();
    (own.members, own.reused, own.executed) = (1, totals.reused, totals.executed);
    for Commands { reused, here, elsewhere } in [totals.commands, totals.tests] {
        own.reused = own.reused.saturating_add(reused);
        own.executed = own.executed.saturating_add(here).saturating_add(elsewhere);
    }
    own.misses = MissCause::ALL.map(|(cause, ..)| totals.misses.get(&cause).copied().unwrap_or(0));
    own.uncacheable = totals.local_count;
    own.first_day = summary_of(store).days().find(|(_, it)| it.steps > 0).map(|(day, _)| day);
    own
}

impl TeamCache {
    /// Returns the use by this member and by the trusted ones that answer.
    pub async fn cache_use(&self) -> CacheUse {
        let mut all = in_place(|| own(&self.state.store));
        let members = self.state.members.peers().await.into_iter();
        let asked = members.filter(|it| it.is_connected && it.roles != Roles::VOLUNTEER);
        let ask = |peer| self.state.client.ask(peer, &CacheRequest::Use, CHECK_PATIENCE);
        for answer in join_all(asked.map(|it| ask(it.peer))).await {
            if let Ok(CacheResponse::Use(other)) = answer {
                all.include(&other);
            }
        }
        all
    }
}
