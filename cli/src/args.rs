//! Definition of the command line, with one file for each command that has options of its own.

mod build;
mod burst;
mod completions;
mod config;
mod dashboard;
mod executor;
mod find;
mod force;
mod forget;
mod function;
mod gc;
mod get;
mod image;
mod init;
mod invite;
mod jobs;
mod join;
mod leave;
mod log;
mod ls;
mod manual;
mod overview;
mod owner;
mod pool;
mod put;
mod reach;
mod revoke;
mod run;
mod send;
mod service;
mod sim;
pub(crate) mod spelling;
mod store;
mod submit;
mod test;
mod thunk;
mod toolchain;
mod values;
mod withdraw;
mod work;
mod xargs;

use std::borrow::Cow;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub(crate) use build::{BuildArgs, InferArgs, MakeArgs};
pub(crate) use burst::{Budget, BurstArgs, Target};
use clap::{Args as ClapArgs, CommandFactory, FromArgMatches, Parser, Subcommand};
pub(crate) use completions::CompletionsArgs;
pub(crate) use config::{ConfigCheckArgs, ConfigCommand};
pub(crate) use dashboard::DashboardArgs;
pub(crate) use executor::{ActionArgs, BazelArgs, ExecutorArgs};
pub(crate) use find::FindArgs;
pub(crate) use force::ForceArgs;
pub(crate) use forget::ForgetArgs;
pub(crate) use function::FunctionArgs;
pub(crate) use gc::GcArgs;
pub(crate) use get::GetArgs;
pub(crate) use image::{ImageBuildArgs, ImageCommand, ImageImportArgs};
pub(crate) use init::InitArgs;
pub(crate) use invite::InviteArgs;
pub(crate) use jobs::Jobs;
pub(crate) use join::{ENGINES, IdleExit, JoinArgs, Metrics, parse_idle_exit};
pub(crate) use leave::LeaveArgs;
pub(crate) use log::LogArgs;
pub(crate) use ls::LsArgs;
pub(crate) use manual::ManualArgs;
pub(crate) use overview::OVERVIEW;
pub(crate) use owner::{Cap, GuestPriority, OwnerArgs, PauseArgs, parse_disk_cap, parse_rate_cap};
pub(crate) use pool::PoolArgs;
pub(crate) use put::PutArgs;
pub(crate) use reach::{ANNOUNCED, CIRCUITS, RELAYED_MEMBERS, ReachArgs, parse_relay_cap};
pub(crate) use revoke::RevokeArgs;
pub(crate) use run::{RunArgs, SandboxArgs};
pub(crate) use send::{VariableArgs, WithheldArgs};
pub(crate) use service::{ServiceCommand, ServiceInstallArgs};
pub(crate) use sim::{
    Settings, SimCalibrateArgs, SimCommand, SimCompareArgs, SimOutput, SimReplayArgs, SimRunArgs,
    SimSweepArgs, SimValidateArgs,
};
pub(crate) use store::{RestoreArgs, SaveArgs, StoreCommand};
pub(crate) use submit::{CancelArgs, ResultArgs, SubmitArgs};
pub(crate) use test::TestArgs;
pub(crate) use thunk::{ThunkCommand, ThunkCreateArgs, ThunkGraphArgs, ThunkShowArgs};
pub(crate) use toolchain::{ToolchainCommand, ToolchainExportArgs, ToolchainImportArgs};
pub(crate) use values::{PERCENT_MAX, SLOTS, multiaddress, parse_size, parse_span};
pub(crate) use withdraw::WithdrawArgs;
pub(crate) use work::WorkArgs;
pub(crate) use xargs::XargsArgs;

/// Run builds and other commands on the idle machines of a team, and cache their results
///
/// A step is one piece of work with all its inputs, such as a compile. It runs in a sandbox, on this machine
/// or on another member of the mesh. A member is a machine that has joined the mesh, and its node is the `mesh
/// join` that runs on it.
///
/// mesh keeps its state in one directory, its home: MESH_HOME if that is set, otherwise $XDG_DATA_HOME/mesh.
/// Commands write data to standard output, and messages to standard error.
///
/// The file config.toml sets defaults for options. It is in MESH_HOME if that is set, otherwise in
/// $XDG_CONFIG_HOME/mesh. Flags override the file, and `mesh config check` prints the values in effect.
///
/// `mesh make`, `build`, `infer` and `run` end with the exit status of the command that they run. Exit codes
/// of mesh itself: 0 success, 1 a check or a step failed, 64 wrong command line, 65 wrong data, 66 not found,
/// 69 not possible on this machine, 70 a bug in mesh, 73 disk full, 74 file system error.
#[derive(Parser, Debug)]
#[command(name = "mesh", version, max_term_width = 100)]
#[command(after_help = "Examples:
  mesh make -j4                   run make with cached, distributed compiles
  mesh ninja -C build             the same for ninja, cmake, meson and cargo
  make CC='mesh cc'               the same for one compiler, as with ccache
  mesh init --invite              create a mesh, start its node, and print a ticket
  mesh join TICKET                join the mesh on another machine")]
pub(crate) struct Args {
    /// Change to this directory first, as for git and make
    #[arg(short = 'C', value_name = "DIR")]
    pub(crate) directory: Option<PathBuf>,
    /// Set by another process of mesh, with which this one ends
    #[arg(long, hide = true)]
    pub(crate) with_parent: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Returns the definition of the command line, with the short forms.
pub(crate) fn definition() -> clap::Command {
    Args::command().subcommands(spelling::short_forms())
}

/// Parses a command line.
pub(crate) fn parse(words: &[OsString]) -> Result<Args, clap::Error> {
    Args::from_arg_matches_mut(&mut definition().try_get_matches_from(spelling::expanded(words))?)
}

// Building the options of all commands would take a tenth of the time of a remembered `mesh run`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Run make, with cached and distributed compiles and links
    ///
    /// All options go to make; for options of mesh, use `mesh build [OPTIONS] -- make`
    #[command(disable_help_flag = true, after_help = "Example:\n  mesh make -j4 all")]
    Make(MakeArgs),
    /// Run a build command, with cached and distributed compiles and links
    ///
    /// Each run of a compiler, linker or archiver is a step, which does not run again if its result is cached.
    /// The build continues before the step has run, with placeholders for the outputs. A placeholder is a small file that
    /// stands for an output until its step has run. A program that opens a placeholder waits for the real
    /// file. When the build has ended, no placeholders remain, except with --targets-only. Files, errors and
    /// exit status are the same as without mesh.
    ///
    /// Steps run in parallel even if make has no -j. --slots limits how many cores of this machine they use,
    /// and -j lets make run its other commands in parallel too, on the same cores.
    ///
    /// If mesh does not know a tool or an option, the step is not cacheable, and runs on this machine.
    /// The summary counts these steps, and --report gives the reason for each.
    ///
    /// With --no-cache or MESH_RECACHE=1, every step runs again and replaces the cached result.
    #[command(after_help = "Examples:
  mesh build -- ./build.sh
  mesh build -- cargo build --release      options of the build follow its command
  mesh build -C src --report report.json -- make -k
  mesh build --prefer lab -- make          run steps on the member lab first
  mesh build --slots 0 -- make             run steps on other members only")]
    Build(BuildArgs),
    /// Run a build command, but write placeholders instead of running its tools
    ///
    /// A placeholder is a small file that stands for an output until its step has run. All placeholders
    /// remain after this command, except those that a program of the build has opened. `mesh force FILE…`
    /// replaces placeholders with the real files, and runs every step that they depend on.
    #[command(after_help = "Example:\n  mesh infer -- make && mesh force program")]
    Infer(InferArgs),
    /// Run one command and cache its result
    ///
    /// The command runs on this machine as usual, and mesh learns from its system calls what it depends on. As
    /// long as that stays the same, mesh repeats the cached result and runs nothing.
    ///
    /// With -i or -o, the command runs in a sandbox instead, here or on another member. The sandbox contains
    /// the program, the libraries that it loads, and the inputs that you name with -i, at the same paths as on
    /// this machine.
    #[command(after_help = "Examples:
  mesh run -- sh -c 'sort data.txt | uniq -c > counts'
  mesh run -i data.csv -o sorted.csv -- sort -o sorted.csv data.csv
  mesh run -i page.py -i templates -o site/ -- python3 page.py site")]
    Run(RunArgs),
    /// Run one command for many items, several at a time, and cache the results
    ///
    /// The items are the lines of standard input, those of files (-a), or the words after `:::`. In the
    /// command, {} stands for the item, {.} for the item without extension, {/} for its file name, {//} for its
    /// directory, {/.} for its file name without extension, {#} for the number of the command, {%} for the lowest
    /// number that no running command has, and {1}, {2.} … for one of several items. Without any of them, the item
    /// follows at the end. If the command is one word with spaces or other special characters, a shell runs it.
    /// Without a command, a shell runs each item.
    ///
    /// The exit status is the number of commands that failed, and 101 if there were more than 100.
    #[command(after_help = "Examples:
  mesh xargs gzip -k ::: *.log
  find . -name '*.wav' | mesh xargs ffmpeg -y -i {} {.}.flac
  mesh xargs 'sort {} | uniq -c > {.}.counts' ::: *.txt
  mesh xargs --pipe --block 10M grep -c error < big.log
  mesh xargs < commands.txt")]
    Xargs(XargsArgs),
    /// Run a test suite on all cores of the mesh, without the tests that have passed with the same inputs
    ///
    /// mesh learns which files the tests look at. After an edit, only those that looked at a changed file run again.
    /// A pass lasts a day at most. A file of pytest runs as a whole.
    /// The first word may name the kind of suite, which mesh otherwise finds by itself: ctest (build directories of
    /// CMake), gtest (programs with GoogleTest), libtest (Cargo packages, or their test programs), pytest, or lines
    /// (files with one shell command on each line).
    ///
    /// Options that mesh does not have go to Cargo, pytest, CTest or the test program. Write paths before them.
    #[command(after_help = "Examples:
  mesh test
  mesh test --workspace --release
  mesh test --junit report.xml build/unit_tests
  mesh test --explain pytest tests/ -- -m 'not slow'")]
    Test(TestArgs),
    /// Run Bazel, with its actions on all members and their results in the cache of the team
    ///
    /// The workspace needs no change, and other members need none of its tools. Write the options of mesh first; all
    /// later words go to Bazel. The exit status is that of Bazel.
    #[command(after_help = "Examples:
  mesh bazel build //...
  mesh bazel --remote-only test //... --test_output=errors")]
    Bazel(BazelArgs),
    /// Serve Remote Execution for the project here, at an address that stays the same, until Ctrl-C
    ///
    /// This is for Pants, and for an IDE that starts Bazel itself. It prints the lines for their configuration.
    #[command(after_help = "Examples:
  mesh executor               on a socket that only you can open
  mesh executor --port 8980   also on loopback, with a token")]
    Executor(ExecutorArgs),
    /// Hand a command or a build to the mesh, which finishes it even if this machine is switched off
    ///
    /// Up to three members keep a copy of the job with all its inputs. One of them leads it, and another takes over
    /// if that one is lost. This command prints the id of the job when they have it.
    #[command(after_help = "Examples:
  mesh submit -i in.mkv -o out.webm -- ffmpeg -i in.mkv out.webm
  mesh infer -- make && mesh submit .")]
    Submit(SubmitArgs),
    /// List the jobs that this machine has submitted, or keeps for others
    Jobs(JsonArgs),
    /// Wait for a submitted job, and then do the same as `mesh result`; Ctrl-C leaves the job running
    Attach(ResultArgs),
    /// Write the files and the output of a submitted job that has ended, and remove the job
    ///
    /// The exit status is 75 if the job has not ended.
    Result(ResultArgs),
    /// Stop submitted jobs, and drop their results
    ///
    /// For another member's job, this only removes the copy on this machine.
    Cancel(CancelArgs),
    /// Store files or directories, and print the names of the stored objects
    #[command(after_help = "Examples:\n  mesh put notes.txt src\n  tar c src | mesh put -")]
    Put(PutArgs),
    /// Write a stored object to a file, or a stored directory (tree) to a directory
    ///
    /// If the object is not in the store, this machine's node fetches it from another member.
    #[command(after_help = "Examples:\n  mesh get V… notes.txt\n  mesh get T…#out program")]
    Get(GetArgs),
    /// List the members that have an object, or show the cached result of a thunk
    #[command(after_help = "Example:\n  mesh find V…")]
    Find(FindArgs),
    /// Write stored objects to standard output, one after the other
    #[command(after_help = "Example:\n  mesh cat V… | less")]
    Cat(NamesArgs),
    /// List the entries of a stored directory (tree)
    #[command(after_help = "Example:\n  mesh ls --recursive V…")]
    Ls(LsArgs),
    /// Create, show and draw thunks: steps of work with all their inputs
    #[command(subcommand)]
    Thunk(ThunkCommand),
    /// Run thunks, or replace placeholders with real files, and print the names of the results
    ///
    /// A placeholder is a small file that stands for an output until its thunk has run; `mesh infer` writes
    /// them. This command replaces only the placeholders that you name, and all others remain.
    ///
    /// A thunk with a cached result does not run again. `mesh force -` reads thunks in the JSON form, one per
    /// line, and writes one line of JSON for each as soon as it is done: {"line": 1, "thunk": "T…", "outputs":
    /// {"out": {"file": {"name": "V…", "executable": false}}}}, or "error" in place of "outputs".
    #[command(after_help = "Examples:
  mesh force T…
  mesh force --keep-going program tests/runner
  mesh force - < thunks.jsonl")]
    Force(ForceArgs),
    /// Print what a thunk wrote to standard output and standard error
    #[command(after_help = "Example:\n  mesh log T…")]
    Log(LogArgs),
    /// Shrink the cache to its quota, or empty it with --clear
    ///
    /// The least recently used objects go first. The setting store.quota limits the cache permanently.
    ///
    /// Pinned objects always stay, and so do objects that another mesh process may be using. The cache may
    /// therefore remain above its quota.
    #[command(
        after_help = "Examples:\n  mesh gc --dry-run\n  mesh gc --quota 5G\n  mesh gc --clear"
    )]
    Gc(GcArgs),
    /// Create links to mesh with the names of compilers, linkers and archivers in a directory
    ///
    /// If this directory comes first in PATH, mesh caches and distributes the compiles of programs that do not run
    /// under `mesh build`, such as an IDE. To do this for one tool, write mesh before the name of the tool.
    #[command(after_help = "Examples:
  mesh install-links ~/.local/lib/mesh && export PATH=~/.local/lib/mesh:$PATH
  make CC='mesh cc'
  cmake -DCMAKE_C_COMPILER_LAUNCHER=mesh -DCMAKE_CXX_COMPILER_LAUNCHER=mesh .")]
    InstallLinks(InstallLinksArgs),
    /// Answer single calls of tools for one project, until none has come for a minute
    #[command(hide = true)]
    ServeCalls(ServeCallsArgs),
    /// Print the values and the files that must not leave this machine, as JSON for the Python package
    #[command(hide = true)]
    Withheld(WithheldArgs),
    /// Read command lines as JSON from the Python package, and print which are calls of repeatable tools
    #[command(hide = true)]
    Repeatable,
    /// Explain the last build, or why a step ran or was not cacheable
    ///
    /// Without arguments, mesh lists why the steps of the last build ran, and where its time went.
    /// For a file, mesh compares the step that made or compiled it with the previous one, and lists the changed inputs,
    /// arguments and variables. For a command, mesh predicts what a build would do with it now, and runs
    /// nothing.
    #[command(after_help = "Examples:
  mesh explain
  mesh explain src/main.c
  mesh explain -- gcc -O2 -c src/main.c")]
    Explain(ExplainArgs),
    /// Show cache hits and misses of all builds: how many steps ran, were cached, or ran without mesh, and why
    #[command(
        after_help = "Examples:\n  mesh stats\n  mesh stats --zero && mesh make && mesh stats"
    )]
    Stats(StatsArgs),
    /// Check the cache on this machine, show its size, and save or restore its results
    #[command(subcommand)]
    Store(StoreCommand),
    /// List the compilers that builds have used, or copy one to another machine
    ///
    /// Members send each other the compilers that a build needs. With an exported file, a machine has one before
    /// the first build, for example if its connection is slow.
    #[command(subcommand)]
    Toolchain(ToolchainCommand),
    /// Simulate how a workload is scheduled on the machines that a scenario describes
    ///
    /// docs/simulator.md explains how to write scenarios.
    #[command(subcommand)]
    Sim(SimCommand),
    /// Create a mesh, with this machine as its first member and admin
    ///
    /// This also creates the key of the mesh, in MESH_HOME/identity/mesh.key. Only the machine that has this
    /// key can appoint other admins. Keep a copy of the file in a safe place.
    #[command(after_help = "Examples:\n  mesh init --invite\n  mesh init --name desk && mesh join")]
    Init(InitArgs),
    /// Print a ticket that lets another machine join: `mesh join TICKET`
    ///
    /// Only the node of an admin can issue a ticket. This node must be running when the other machine joins.
    /// Anybody who has the ticket can join, so send it as you would send a password.
    #[command(after_help = "Examples:
  mesh invite
  mesh invite --uses 4 --expires 7d
  mesh invite --role worker")]
    Invite(InviteArgs),
    /// Join a mesh, and share cores with its members until interrupted
    ///
    /// With a ticket (or MESH_TICKET), this machine first becomes a member. The command then runs as the node
    /// of this machine: it runs steps from other members, and lets builds in this MESH_HOME use their cores.
    /// It accepts steps at any time, unless you use --only-when-idle. After an interrupt (Ctrl-C), running
    /// steps have half a minute to finish. A second interrupt ends the node at once.
    ///
    /// If the node already runs, this command changes its limits, and running steps continue: --slots, --memory,
    /// --files, --disk, --download-rate, --upload-rate, --only-when-idle, --hours, --freeze-grace,
    /// --guest-priority and --fair-share. Other options need `mesh stop` first.
    #[command(after_help = "Examples:
  mesh join TICKET                         become a member, the first time
  mesh join --detach                       run in the background
  mesh join --slots 2 --only-when-idle     share two cores while you are away
  mesh join --slots 1                      change a limit of the running node")]
    Join(JoinArgs),
    /// Start temporary workers while builds of this machine have more work than the members can take
    ///
    /// This runs beside the node of an admin until it is interrupted. It starts a worker only if work is expected to
    /// be left when the worker arrives, shows the cost so far, and stops the workers when nothing is left to do.
    #[command(after_help = "Examples:
  mesh burst podman --max 8
  mesh burst slurm --max 50 --slots 4 --budget 100core-hours -- --partition=short
  mesh burst http://functions.example.org/ --max 64 --price 0.05 --budget 0.10USD/h
  mesh burst ssh:spare1,spare2 --max 2 --slots 16 --dry-run")]
    Burst(BurstArgs),
    /// Run steps in the invocations of a function: as a custom runtime of Lambda, or over HTTP
    ///
    /// The event {"ticket": "…"} joins a mesh, and works until it is idle or the deadline is near. The event
    /// {"thunks": […]} runs thunks in the JSON form and returns their outputs, without a connection. A link to mesh
    /// with the name `bootstrap` runs this command.
    #[command(
        after_help = "Example:\n  MESH_FUNCTION_TOKEN=SECRET mesh function --listen 0.0.0.0:8080 --concurrency 4"
    )]
    Function(FunctionArgs),
    /// Write the container image of a worker, or import images in which commands can run
    #[command(subcommand)]
    Image(ImageCommand),
    /// Stop this machine's node, and return when it has ended
    ///
    /// Steps that run for other members have half a minute to finish.
    Stop,
    /// Accept no more steps from other members, for a time or until `mesh resume`
    ///
    /// The pause survives a restart. Running steps continue, unless the machine is shared only when idle: then they
    /// are frozen, and move to other machines.
    #[command(after_help = "Examples:\n  mesh pause\n  mesh pause 2h")]
    Pause(PauseArgs),
    /// Accept steps from other members again after `mesh pause`
    Resume,
    /// Show busy cores, running builds, and the work exchanged with each member
    Status(JsonArgs),
    /// Watch the pool in the terminal: whose work runs where, queues, transfers, and why steps wait
    ///
    /// The arrow keys scroll, and q ends the command. With --json, or if the output is no terminal, it prints the
    /// state once.
    Top(JsonArgs),
    /// Serve a read-only page with the pool, contributions and recent builds, and print its address
    ///
    /// Only this machine can reach the page, and only with the secret that is part of the address. The command runs
    /// until it is interrupted.
    #[command(after_help = "Examples:\n  mesh dashboard\n  mesh dashboard --listen 127.0.0.1:9475")]
    Dashboard(DashboardArgs),
    /// List the members of the mesh
    Peers(JsonArgs),
    /// Revoke a member permanently and announce it to the mesh
    ///
    /// The ticket with which it joined becomes invalid too, but other machines that joined with this ticket
    /// stay members. If the revoked member was an admin, the machines that it admitted are excluded too.
    #[command(after_help = "Example:\n  mesh revoke attic")]
    Revoke(RevokeArgs),
    /// List the tickets of this node that are still valid
    Tickets(JsonArgs),
    /// Invalidate a ticket; machines that it has admitted stay members
    #[command(after_help = "Example:\n  mesh withdraw 5f3a")]
    Withdraw(WithdrawArgs),
    /// Drop the cached result of a step, so that it runs again; or hide an absent member
    ///
    /// For a file, mesh forgets the step that has made it, and everything that was made from its result. All members
    /// erase their copies of it. The file stays, but gets an old modification time, so that make and ninja make it again.
    ///
    /// A forgotten member stays a member, and is listed again when it comes back; `mesh revoke` excludes one.
    /// After 30 days without contact with any node, a member leaves the list automatically.
    ///
    /// `mesh join --forget` is unrelated: it resets options of the node.
    #[command(after_help = "Examples:
  mesh forget src/main.o      run the step that made this file again
  mesh forget T…              the same for the id of a step
  mesh gc --clear             drop all cached results
  mesh forget attic           omit attic from `mesh peers` until it returns")]
    Forget(ForgetArgs),
    /// End this machine's membership, notify the other members, and remove their data
    Leave(LeaveArgs),
    /// Show the settings, and the file in which you change them
    #[command(
        subcommand,
        after_help = "To change a setting, edit config.toml. `mesh config check` prints its path, and all settings in \
the form that it takes:
  store.quota = \"50G\"     # size of the cache
  join.slots = 2          # cores for other members

A running node follows changed limits within seconds. `mesh join --slots 2` changes one at once."
    )]
    Config(ConfigCommand),
    /// Run this machine's node as a systemd service
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Check which features of mesh this machine supports, and print how to enable the others
    Doctor(DoctorArgs),
    /// Print completions for a shell
    #[command(after_help = "Example:
  mesh completions bash > ~/.local/share/bash-completion/completions/mesh")]
    Completions(CompletionsArgs),
    /// Write the manual pages, one for each command, to a directory
    #[command(after_help = "Example:\n  mesh manual ~/.local/share/man/man1 && man mesh-build")]
    Manual(ManualArgs),
}

#[derive(ClapArgs, Debug)]
pub(crate) struct NamesArgs {
    /// Names of objects (V…) or of thunks' outputs (T… or T…#TAG)
    ///
    /// T… alone means the only output of the thunk, or the one with the tag `out`. A tag is the name of an
    /// output within its thunk; `mesh thunk show T…` lists the tags.
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

#[derive(ClapArgs, Clone, Default, Debug)]
pub(crate) struct StartArgs {
    /// Change to this directory first; all relative paths begin there
    #[arg(short = 'C', long = "directory", value_name = "DIR")]
    pub(crate) directory: Option<PathBuf>,
}

impl Command {
    /// Returns the directory in which the command starts, if it has an option for that.
    pub(crate) fn directory(&self) -> Option<&Path> {
        let start = match self {
            Self::Build(args) => &args.start,
            Self::Infer(args) => &args.start,
            Self::Run(args) => &args.start,
            Self::Xargs(args) => &args.start,
            Self::Test(args) => &args.start,
            Self::Force(args) => &args.start,
            Self::Submit(args) => &args.start,
            _ => return None,
        };
        start.directory.as_deref()
    }

    /// Returns the options of a command whose work other members may run, and whose results they may know.
    pub(crate) fn work(&self) -> Option<Cow<'_, WorkArgs>> {
        Some(Cow::Borrowed(match self {
            Self::Make(_) => return Some(Cow::Owned(WorkArgs::default())),
            Self::Build(args) => &args.work,
            Self::Run(args) => &args.work,
            Self::Xargs(args) => &args.pool.work,
            Self::Test(args) => &args.pool.work,
            Self::Force(args) => &args.work,
            Self::Bazel(args) => &args.actions.work,
            Self::Executor(args) => &args.actions.work,
            _ => return None,
        }))
    }
}

#[derive(ClapArgs, Debug)]
pub(crate) struct JsonArgs {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct DoctorArgs {
    /// Also list the checks that have passed, as for a pipe or a file
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Print one line of JSON for each check
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct InstallLinksArgs {
    /// Directory for the links; created if it does not exist
    pub(crate) directory: PathBuf,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ServeCallsArgs {
    /// Root directory of the project
    pub(crate) root: PathBuf,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ExplainArgs {
    /// A source, a file that a build or a command has made, or a target of Bazel
    #[arg(conflicts_with = "command")]
    pub(crate) file: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Call of a compiler, linker or archiver
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<String>,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct StatsArgs {
    /// Set all totals to zero
    #[arg(long, conflicts_with = "json")]
    pub(crate) zero: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        definition().debug_assert();
    }
}
