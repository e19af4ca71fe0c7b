//! Arguments of `mesh sim`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub(crate) enum SimCommand {
    /// Simulate a scenario with several seeds, and print means with 95 % confidence intervals
    #[command(after_help = "Examples:
  mesh sim run team.toml
  mesh sim run team.toml --set platform.hosts.0.count=64 --seeds 20 --out results")]
    Run(SimRunArgs),
    /// Simulate a recorded build on other machines
    ///
    /// Reads a file that mesh build --trace or mesh force --trace wrote. The simulated mesh consists
    /// of the machines in the recording, and of --hosts further machines. These are like the first
    /// one that executed steps, but start without sources and tools. Transfers share links, and
    /// policies do not know run times in advance. Use --set to change these settings, as in a
    /// scenario: platform.hosts.0 is the recording machine, and platform.hosts.1 are the further ones.
    #[command(after_help = "Example:
  mesh build --trace trace.json -- make && mesh sim replay trace.json --hosts 8")]
    Replay(SimReplayArgs),
    /// Measure how much CPU time mesh itself needs per step, and print it as part of a scenario
    ///
    /// Reads a file that mesh force --trace wrote. The recording must be of steps that do nothing,
    /// on a mesh whose nodes all run on one machine. The rate at which such steps run then depends
    /// only on the machine.
    #[command(after_help = "Example:\n  mesh sim calibrate trace.json")]
    Calibrate(SimCalibrateArgs),
    /// Simulate a scenario for every combination of settings, on all cores
    ///
    /// Prints the path of the table, which has one row per combination and seed. An interrupted
    /// sweep resumes where it stopped.
    #[command(after_help = "Example:
  mesh sim sweep team.toml --over platform.hosts.0.count=1,2,4 --over policy.name=fifo,heft --out sweep")]
    Sweep(SimSweepArgs),
    /// Simulate two scenarios with the same seeds, and report whether one finishes earlier than the
    /// other
    #[command(after_help = "Example:
  mesh sim compare team.toml team.toml --set-a policy.name=heft --set-b policy.name=fifo")]
    Compare(SimCompareArgs),
    /// Check a scenario without simulating it, and print its size
    ///
    /// Builds the workload for the first seed. Reports unknown keys, values out of range, missing
    /// values, and tasks that fit on no host.
    #[command(after_help = "Example:\n  mesh sim validate team.toml")]
    Validate(SimValidateArgs),
}

#[derive(Args, Debug)]
pub(crate) struct SimRunArgs {
    /// Scenario, a TOML file; - for the standard input
    pub(crate) scenario: PathBuf,
    #[command(flatten)]
    pub(crate) settings: Settings,
    #[command(flatten)]
    pub(crate) output: SimOutput,
}

#[derive(Args, Debug)]
pub(crate) struct SimReplayArgs {
    /// Recording from mesh build --trace
    pub(crate) trace: PathBuf,
    /// Number of additional machines
    #[arg(long, value_name = "N", default_value_t = 4,
        value_parser = clap::value_parser!(u64).range(0..1_000_000))]
    pub(crate) hosts: u64,
    /// Bandwidth of each machine's link in each direction (default: as recorded, or 1 Gbit/s)
    #[arg(long, value_name = "RATE")]
    pub(crate) bandwidth: Option<String>,
    /// Latency of each machine's link, and of leases and receipts (default: as recorded, or 1 ms)
    #[arg(long, value_name = "TIME")]
    pub(crate) latency: Option<String>,
    /// Scheduling policy of the simulator
    #[arg(long, value_name = "NAME", default_value = "critical-path")]
    pub(crate) policy: String,
    #[command(flatten)]
    pub(crate) settings: Settings,
    #[command(flatten)]
    pub(crate) output: SimOutput,
}

#[derive(Args, Debug)]
pub(crate) struct SimCalibrateArgs {
    /// Recording from mesh force --trace
    pub(crate) trace: PathBuf,
    /// Number of cores of the machine (default: from the recording)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) cores: Option<u32>,
    /// CPU time of the user's command per step, in milliseconds, if known
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    pub(crate) submit: f64,
    /// CPU time of the requester's node per step, in milliseconds, if known
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    pub(crate) lease: f64,
}

#[derive(Args, Debug)]
pub(crate) struct SimSweepArgs {
    /// Scenario, a TOML file; - for the standard input
    pub(crate) scenario: PathBuf,
    /// Key of the scenario, with the values to simulate; repeat the option to simulate all combinations
    #[arg(long, value_name = "KEY=VALUE,VALUE…", required = true)]
    pub(crate) over: Vec<String>,
    #[command(flatten)]
    pub(crate) settings: Settings,
    /// Directory for summary.csv, report.html, its figures as SVG, run.json and the files from which a sweep resumes
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
    /// Print run.json in place of the path of the table
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SimCompareArgs {
    /// First scenario, a TOML file
    pub(crate) first: PathBuf,
    /// Second scenario; may be the same file, with --set-a and --set-b
    pub(crate) second: PathBuf,
    #[command(flatten)]
    pub(crate) settings: Settings,
    /// Set a key of the first scenario only
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set_a: Vec<String>,
    /// Set a key of the second scenario only
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set_b: Vec<String>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SimValidateArgs {
    /// Scenario, a TOML file; - for the standard input
    pub(crate) scenario: PathBuf,
    /// Set a key of the scenario, such as policy.name=heft or platform.hosts.0.count=64
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Settings {
    /// Set a key of the scenario, such as policy.name=heft or platform.hosts.0.count=64
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Number of seeds (default: from the scenario)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) seeds: Option<u32>,
    /// First of the consecutive seeds
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    pub(crate) first_seed: u32,
}

#[derive(Args, Debug)]
pub(crate) struct SimOutput {
    /// Directory for report.html, its figures as SVG, run.json and summary.csv (one row per seed); and for the
    /// tasks, hosts, transfers and outages of the first seed, as CSV and as trace.json (for Perfetto)
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}
