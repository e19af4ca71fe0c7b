//! The words of other tools, and what mesh has in their place. Spaces separate the words of an entry.

/// Options of mesh, each after its other names. The first one that the command has counts.
pub(super) const OPTIONS: &[(&str, &str)] = &[
    ("j n cores cpus cpu threads workers parallel procs", "jobs"),
    ("j jobs cores cpus cpu threads workers parallel max-jobs", "slots"),
    ("d background daemon daemonize fork", "detach"),
    ("p port bind host address addr", "listen"),
    ("host ip advertise", "address"),
    ("hostname", "name"),
    ("m mem ram max-memory", "memory"),
    ("M size max-size cache-size limit keep-storage", "quota"),
    ("max-size cache-size quota storage", "disk"),
    ("bandwidth bwlimit limit-rate", "upload-rate"),
    ("idle idle-only when-idle", "only-when-idle"),
    ("nice priority", "guest-priority"),
    ("reset", "forget"),
    ("z reset clear zero-stats", "zero"),
    ("a all", "clear"),
    ("f force rerun recache fresh rebuild", "no-cache"),
    ("remote", "remote-only"),
    ("offline local-only no-remote", "local"),
    ("on host node worker", "prefer"),
    ("o format output", "json"),
    ("ttl expiry expiration duration", "expires"),
    ("n count reusable", "uses"),
    ("admin worker volunteer", "role"),
    ("progress", "bar"),
    ("ungroup line-buffer lb", "unordered"),
    ("e", "env"),
    ("gpu gpus", "device"),
];

/// Words for changing or showing a setting.
pub(super) const SETTINGS: &str = "config set settings configure edit limit limits quota slots -M max-size -o set-config -p show-config get-config";

/// Tasks with their advice. The first entry with a word of the command line counts, so verbs precede nouns.
pub(super) const TASKS: &[(&str, &str)] = &[
    (
        "ccache sccache distcc icecc pump",
        "mesh replaces that tool: write `mesh make`, `mesh cargo build`, or CC='mesh cc'",
    ),
    ("clippy bench nextest", "write `mesh cargo {words}`"),
    ("version -v", "`mesh --version` prints the version"),
    ("-z zero zero-stats", "`mesh stats --zero` resets the statistics"),
    (
        "clean clear prune purge flush wipe empty reset cleanup evict -c -C",
        "`mesh gc --clear` empties the cache, and `mesh gc --quota 5G` shrinks it",
    ),
    (
        "restart reload daemon-reload",
        "`mesh stop && mesh join --detach` restarts the node; changed limits need no restart",
    ),
    (
        "start up daemon serve server start-server agent",
        "`mesh join --detach` starts this machine's node; builds work without one",
    ),
    (
        "stop down kill quit exit shutdown stop-server disconnect drain off disable",
        "`mesh stop` ends this machine's node, `mesh pause` stops sharing it, and `mesh cancel JOB` stops a job",
    ),
    ("unpause continue", "`mesh resume` ends a pause"),
    (
        "enable install uninstall autostart systemd",
        "`mesh service install` and `uninstall` manage the systemd unit; `mesh install-links DIR` wraps compilers",
    ),
    (
        "rm remove delete kick logout",
        "`mesh forget FILE` drops a cached result, `mesh revoke NAME` removes another machine for good, and `mesh leave` this one",
    ),
    (
        "add login connect auth authkey auth-key token ticket create new setup register share pair",
        "`mesh init --invite` creates a mesh, `mesh invite` prints a ticket, and `mesh join TICKET` adds the machine that runs it",
    ),
    (
        "log logs journal tail events",
        "a detached node writes to {log}; `mesh explain` describes the last build",
    ),
    (
        "cache store stats -s show-stats show-adv-stats print-stats statistics hits du df size",
        "`mesh stats` shows cache hits, `mesh store stats` the size of the cache in {home}, and `mesh gc --clear` empties it",
    ),
    (
        "ls list node nodes members machines hosts host workers worker peer peers show-hosts dist-status ping ip id whoami -S sshlogin on",
        "`mesh peers` lists the machines, which get work automatically; `mesh jobs` lists submitted jobs",
    ),
    (
        "status ps info show inspect is-active queue monitor mon watch follow",
        "`mesh status` shows this machine's node, and `mesh top` follows the work on all machines",
    ),
    ("ui web gui open", "`mesh dashboard` serves a page with the machines and recent builds"),
    (
        "why history last builds report summary verbose debug",
        "`mesh explain` describes the last build, and `mesh explain FILE` one step; MESH_LOG=debug makes a node log more",
    ),
    (
        "check diagnose health netcheck bugreport",
        "`mesh doctor` checks this machine, `mesh config check` its settings, and `mesh cargo check` a Rust package",
    ),
    (
        "parallel map foreach :::",
        "`mesh xargs gzip ::: *.log` runs a command for each item, like GNU parallel",
    ),
    (
        "exec ssh shell remote",
        "`mesh run -- CMD` runs a command, and with --remote-only on another machine",
    ),
    (
        "wait detach background",
        "`mesh submit -- CMD` hands over a job, and `mesh attach` waits for it",
    ),
    (
        "push pull export import sync",
        "members share their cache automatically; `mesh store save FILE` and `restore` copy it by hand",
    ),
    ("images", "`mesh image list` lists the images"),
    (
        "update upgrade",
        "install the new version as you did this one; then `mesh stop && mesh join --detach`",
    ),
    (
        "man docs doc",
        "`mesh help COMMAND` describes a command; the package has the manual in /usr/share/doc/mesh/docs",
    ),
];

/// Commands and options that remove or end something, which a similar spelling alone must not suggest.
pub(super) const DESTRUCTIVE: &str = "leave revoke withdraw forget cancel gc stop uninstall remove --clear --zero --force --forget --overwrite";

/// Returns true if an entry has this word.
pub(super) fn has(entry: &str, word: &str) -> bool {
    entry.split(' ').any(|it| it == word)
}
