//! The help on one screen. clap cannot group commands, and lists all of them in `mesh help`.

/// Text of `mesh --help`.
pub(crate) const OVERVIEW: &str = "\
Run builds and other commands on the idle machines of a team, and cache results

Usage: mesh [-C DIR] COMMAND [OPTIONS]

Build     make, bazel, build       run make, Bazel or any build on all members
          ninja, cmake, cargo      the same for these tools, and for meson
          cc, install-links        wrap a compiler, as ccache does
          explain, stats, forget   see why steps ran, and cache hits; rerun one
Run       run, xargs, test         run one command, one per item, or a suite
          submit, attach, result   hand over a job, and fetch its files later
          jobs, cancel             list and stop such jobs
Team      init, invite, join       create a mesh, and add machines to it
          peers, tickets           list the members and the open tickets
          revoke, withdraw, leave  remove a member, a ticket, or this machine
          burst                    start temporary workers
Watch     top, dashboard, status   see the pool, or this machine's node
Machine   pause, resume, stop      control this machine's node
          service, doctor          run it under systemd, and check the set-up
          config, gc               change settings; shrink or empty the cache
Research  sim                      simulate how a workload is scheduled

Start with `mesh make`. For a team: `mesh init --invite`, `mesh join TICKET`.
`mesh help COMMAND` has the options, and `mesh help` all commands.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_fits_on_a_screen_and_has_all_commands_but_the_plumbing() {
        assert!(OVERVIEW.lines().count() < 24 && OVERVIEW.lines().all(|line| line.len() < 80));
        let table = OVERVIEW.split("\n\n").nth(2).unwrap().lines();
        let mut listed = Vec::from_iter(table.flat_map(|line| line[10..35].trim().split(", ")));
        listed
            .extend(["infer", "force", "thunk", "log", "put", "get", "find", "cat", "ls", "store"]);
        listed.extend(["toolchain", "image", "function", "executor", "completions", "manual"]);
        let command = crate::args::definition();
        let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
        let mut all = Vec::from_iter(shown.map(|it| it.get_name()));
        listed.push("meson");
        listed.sort_unstable();
        all.sort_unstable();
        assert_eq!(listed, all);
    }
}
