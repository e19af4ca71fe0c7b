//! Limits on scenarios and their files, with the reason for each.

/// Maximum number of hosts. With a timer and a few running tasks each, they fit into the event
/// queue.
pub const HOSTS_MAX: u64 = 1_000_000;
/// Maximum number of cores of a host.
pub const CORES_MAX: u64 = 4_096;
/// Maximum number of tasks of all jobs together. Their records take less than 4 GB.
pub const TASKS_MAX: usize = 16_000_000;
/// Maximum number of objects, and of uses of objects by tasks.
pub const USES_MAX: usize = 64_000_000;
/// Maximum size of a scenario file, in bytes.
pub const SCENARIO_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of a workload file or an outage file, in bytes.
pub const INPUT_BYTES_MAX: u64 = 1 << 30;
/// Maximum size of a build trace, in bytes: 150,000 runs of some 800 bytes each.
pub const TRACE_BYTES_MAX: u64 = 128 << 20;
/// Maximum number of runs in a build trace.
pub const TRACE_RUNS_MAX: usize = 1_000_000;
/// Maximum number of objects visited while a build trace is read, counted once per run that reads
/// them. Reaching it takes seconds.
pub const TRACE_STEPS_MAX: u64 = 500_000_000;
/// Maximum number of combinations in a sweep, each of which keeps its scenario in memory.
pub const CELLS_MAX: usize = 10_000;
/// Maximum size of a message to an external policy, in bytes: a million new tasks with three inputs
/// each.
pub const MESSAGE_BYTES_MAX: usize = 1 << 28;
/// Maximum size of an answer of an external policy, in bytes: half a million placements.
pub const ANSWER_BYTES_MAX: usize = 1 << 24;
/// Maximum number of processes of an external policy in one simulation of the protocol.
pub const PROGRAMS_MAX: usize = 128;
/// Maximum number of words in the command of an external policy.
pub const WORDS_MAX: usize = 1_000;
/// Maximum number of leases that a host accepts beyond its cores. Each costs one bit per host.
pub const AHEAD_MAX: u64 = 64;
/// Maximum number of host groups. Each host that a platform file lists is one, of about 1 kB.
pub const GROUPS_MAX: usize = 100_000;
/// Maximum number of links on a route. A path stores them, and those of the way back, in place.
pub const HOPS_MAX: usize = 64;
/// Maximum number of hosts, routers and zones of a platform file, without the hosts of clusters: a
/// router for each group.
pub const POINTS_MAX: usize = 2 * GROUPS_MAX;
/// Maximum number of links of a platform file, counted per direction. A simulation needs 2 GB for them.
pub const LINKS_MAX: u64 = 16_000_000;
/// Maximum number of elements of an XML file. Their tree takes about 2 GB.
pub const XML_ELEMENTS_MAX: usize = 16_000_000;
/// Maximum size of a line, an XML tag or a string of an input file, in bytes. Readers and their
/// messages copy such pieces whole.
pub const PIECE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of tasks visited in search of the makers of a workflow's files. Reaching it takes
/// seconds.
pub const SEARCH_STEPS_MAX: u64 = 500_000_000;
/// Maximum number of processes of a batch job that communicate. The routes between all their pairs
/// take seconds.
pub const EXCHANGE_PROCESSES_MAX: usize = 4_096;
/// Maximum depth of XML elements and of DOT subgraphs, which readers visit recursively.
pub const NESTING_MAX: usize = 64;
/// Maximum number of edges of a DOT graph, in which one statement can make millions.
pub const EDGES_MAX: usize = 8_000_000;
/// Maximum number of transfers, and of outages, that a simulation records. Together they take 56 MB.
pub const HISTORY_MAX: usize = 1_000_000;

/// Maximum number of workloads in a mix. Their users together then have numbers of 32 bits.
pub(crate) const WORKLOADS_MAX: usize = 1_000;
