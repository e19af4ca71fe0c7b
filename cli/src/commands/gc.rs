//! `mesh gc`

use mesh_store::gc::{GcOptions, GcReport, RELEASE_TIMEOUT};

use crate::args::GcArgs;
use crate::config::{self, Config};
use crate::error::CliError;
use crate::output::print_line;
use crate::store::open_store;
use crate::text::{counted, size};
use crate::{call_service, stderr};

pub(crate) fn run(args: &GcArgs) -> Result<(), CliError> {
    let quota = if args.clear { Some(0) } else { args.quota };
    let settings = config::store(&Config::of_home()?, quota);
    config::warn_of_tiny_sizes(&settings.rows());
    let quota = settings.quota_bytes;
    let quota_bytes = quota.value;
    // Not closed by `Store::close`, which would collect garbage down to the home's own quota.
    let store = open_store()?;
    let options = GcOptions { quota_bytes, dry_run: args.dry_run };
    let results = match args.clear {
        true => store.space().clear_memo(args.dry_run)?,
        false => 0,
    };
    let mut report = store.space().gc(&options)?;
    if !args.dry_run && report.excess_bytes > 0 && store.space().wait_for_space(RELEASE_TIMEOUT)? {
        let more = store.space().gc(&options)?;
        report = GcReport {
            removed: report.removed + more.removed,
            removed_bytes: report.removed_bytes + more.removed_bytes,
            leftovers: report.leftovers + more.leftovers,
            ..more
        };
    }
    if args.json {
        return print_line(serde_json::json!({
            "removed": report.removed,
            "removed_bytes": report.removed_bytes,
            "removed_results": results,
            "kept": report.kept,
            "kept_bytes": report.kept_bytes,
            "held_bytes": report.held_bytes,
            "dry_run": args.dry_run,
        }));
    }
    let verb = if args.dry_run { "would remove" } else { "removed" };
    let results = match args.clear {
        true => format!("{} and ", counted(results, "result")),
        false => String::new(),
    };
    print_line(format_args!(
        "{verb} {results}{} ({}), kept {} ({}, of which {} pinned or in use)",
        counted(report.removed, "object"),
        size(report.removed_bytes),
        report.kept,
        size(report.kept_bytes),
        size(report.held_bytes),
    ))?;
    if report.excess_bytes > 0 {
        stderr::hint!(
            "objects are in use while a command runs, and for {} s after a call such as `mesh cc`; \
             repeat this afterwards. `mesh store stats` counts the pinned ones",
            call_service::IDLE.as_secs()
        );
    }
    Ok(())
}
