//! `mesh stats`: the statistics of this home, the size of its store, its credit, and those of its team.

use super::credit::CreditReport;
use crate::args::{JoinArgs, StatsArgs};
use crate::config::{Config, JoinSettings};
use crate::error::CliError;
use crate::home;
use crate::output::print_line;
use crate::store::with_store;
use crate::views::statistics::{Statistics, StoreSize, update};
use crate::views::team_use::TeamUse;

pub(crate) fn run(args: &StatsArgs) -> Result<(), CliError> {
    if args.zero {
        return update(|statistics| *statistics = Statistics::default());
    }
    let statistics = Statistics::read(&home::directory()?);
    let (config, join) = (Config::of_home()?, JoinArgs::default());
    let config = config.clone().with_choices(&join).unwrap_or(config);
    let cap_bytes = JoinSettings::of(&config, &join).disk.value.0.unwrap_or(u64::MAX);
    let store = with_store(|store| {
        let stats = store.health().stats()?;
        let bytes = stats.blob_bytes + stats.derived_bytes;
        Ok(StoreSize { bytes, quota_bytes: store.space().quota_bytes().min(cap_bytes) })
    })?;
    let credit = CreditReport::of(&home::directory()?);
    let team = TeamUse::of(&home::directory()?);
    if args.json {
        let mut json = serde_json::json!(statistics);
        json["store"] = serde_json::json!(store);
        json["credit"] = credit.json();
        json["credit"]["saved_ms"] = statistics.saved_ms.into();
        json["team"] = team.map(|it| it.json()).into();
        return print_line(json);
    }
    statistics
        .lines(store)
        .into_iter()
        .chain(credit.lines())
        .chain(team.iter().flat_map(TeamUse::lines))
        .try_for_each(print_line)
}
