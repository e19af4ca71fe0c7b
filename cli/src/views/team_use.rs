//! The use of the cache by the whole team, for `mesh stats` and the dashboard.

use std::path::Path;

use mesh_node::net::membership::now_s;
use mesh_protocol::wire::cache_use::CacheUse;
use mesh_protocol::wire::summaries::day_of;
use serde_json::{Value, json};

use super::statistics::{percent, row};
use crate::text::counted;

pub(crate) struct TeamUse(CacheUse);

impl TeamUse {
    /// Returns `None` unless a node runs.
    pub(crate) fn of(home: &Path) -> Option<Self> {
        mesh_node::control::cache_use(home).map(Self)
    }

    fn age_days(&self) -> Option<u32> {
        self.0.first_day.map(|day| day_of(now_s()).saturating_sub(day))
    }

    fn steps(&self) -> u64 {
        self.0.reused.saturating_add(self.0.executed)
    }

    fn causes(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        self.0.causes().into_iter().filter(|(.., count)| *count > 0)
    }

    pub(crate) fn json(&self) -> Value {
        let CacheUse { members, reused, executed, uncacheable, .. } = self.0;
        let misses = self
            .causes()
            .map(|(key, text, count)| json!({ "cause": key, "text": text, "count": count }));
        json!({
            "members": members, "reused": reused, "executed": executed, "local_count": uncacheable,
            "misses": Vec::from_iter(misses), "oldest_copy_days": self.age_days(),
        })
    }

    /// Returns nothing for a member that is alone and keeps no copy.
    pub(crate) fn lines(&self) -> Vec<String> {
        if self.0.members < 2 && self.0.first_day.is_none() {
            return Vec::new();
        }
        let mut lines = vec![
            row("team: members", self.0.members, 0),
            row("  steps from cache", self.0.reused, self.steps()),
            row("  steps run", self.0.executed, self.steps()),
        ];
        let causes = self
            .causes()
            .map(|(_, text, it)| format!("{it:>28}{:>7}  {text}", percent(it, self.0.executed)));
        lines.extend(causes.chain([row("  not cacheable", self.0.uncacheable, 0)]));
        lines.extend(
            self.age_days()
                .map(|days| format!("{:<20}{:>8}", "  oldest copy", counted(days, "day"))),
        );
        lines
    }
}
