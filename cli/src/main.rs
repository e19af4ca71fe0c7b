//! The `mesh` command.
//!
//! A module uses only those of earlier rows, and those before it in its own row.
//!
//! | modules | job |
//! |---|---|
//! | `exit`, `environment`, `text`, `logging`, `stderr`, `error` | messages and errors |
//! | `output`, `json`, `programs`, `home` | streams, files and programs |
//! | `args`, `config`, `hints` | what the user has asked for |
//! | `store`, `node`, `call_service` | the cache, and the other processes of this machine |
//! | `record`, `history`, `views`, `ui` | the events of a session, folded once, and all that shows them |
//! | `commands`, `confinement`, `tool_call` | the commands, and the ways into them |

mod args;
mod call_service;
mod commands;
mod config;
mod confinement;
mod environment;
mod error;
mod exit;
mod hints;
mod history;
mod home;
mod journal;
mod json;
mod logging;
mod node;
mod output;
mod programs;
mod stderr;
mod store;
mod text;
mod tool_call;
mod ui;
mod views;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_runner::Stage;
use mesh_store::privacy;
use rustix::process::{Signal, set_parent_process_death_signal};

use args::{
    Args, Command, ConfigCommand, ServiceCommand, StoreCommand, ThunkCommand, ToolchainCommand,
    spelling,
};
use commands::submissions;
use error::CliError;
use store::with_store;

fn main() -> std::process::ExitCode {
    // The sandbox engine executes this binary as its launcher.
    mesh_sandbox::run_launcher_if_asked();
    mesh_watch::process::signal::outlive_file_limit();
    if let Some(code) = mesh_supervisor::run_helper_if_asked() {
        return code;
    }
    privacy::read_settings_with(config::restrictions::read);
    if let Some(error) = tool_call::run_if_asked() {
        error.print();
        return error.code().into();
    }
    mesh_supervisor::unmask_tools();
    let words = words();
    match &words[words.len().min(1)..] {
        [] => {
            stderr::write_line(args::OVERVIEW);
            return exit::USAGE.into();
        }
        [only] if only == "-h" || only == "--help" => {
            // As for all other help, an error of the output does not count.
            let _ = output::print_line(args::OVERVIEW);
            return exit::SUCCESS.into();
        }
        _ => {}
    }
    let args = match args::parse(&words) {
        Ok(args) => args,
        Err(mut error) => {
            // Help and version are data, not errors.
            let code = if error.use_stderr() { exit::USAGE } else { exit::SUCCESS };
            let hint = error.use_stderr().then(|| hints::for_refused(&words, &mut error));
            let _ = error.print();
            print_hint(hint.flatten());
            return code.into();
        }
    };
    if args.with_parent {
        // Fails only for a wrong signal.
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
    }
    match run(args) {
        Ok(code) => {
            print_hint((code != exit::SUCCESS).then(|| spelling::for_failed(&words)).flatten());
            code.into()
        }
        Err(error) => {
            error.print();
            print_hint(spelling::for_error(&words, error.code()));
            error.code().into()
        }
    }
}

fn run(mut args: Args) -> Result<u8, CliError> {
    let start = std::env::current_dir().unwrap_or_default();
    let is_of_job = match &args.command {
        Command::Join(join) => join.detach && commands::join::is_job(join),
        Command::Stop | Command::Status(_) | Command::Store(_) => true,
        Command::Explain(_) | Command::Stats(_) | Command::Forget(_) => true,
        other => other.work().is_some(),
    };
    if is_of_job {
        commands::job_home::enter()?;
    }
    change_directory(&args)?;
    let _temporary_home = confinement::adapt(&mut args.command, &start)?;
    if let Some(work) = args.command.work() {
        if let Some(code) = commands::visit::run(&work, &start)? {
            return Ok(code);
        }
        commands::resume::after_boot();
    }
    dispatch(args.command)
}

fn print_hint(hint: Option<String>) {
    if let Some(hint) = hint {
        stderr::hint!("{hint}");
    }
}

/// Returns the command line. Lambda starts a custom runtime as `bootstrap`, with no arguments that matter.
fn words() -> Vec<OsString> {
    let words: Vec<OsString> = std::env::args_os().collect();
    // It starts the image with the command of a worker, unless the function names another one.
    let is_image = words.get(1..).is_some_and(|rest| rest == ["join", "--ephemeral"])
        && std::env::var_os(commands::function::lambda::API_VARIABLE).is_some()
        && std::env::var_os("MESH_TICKET").is_none();
    match is_image || words.first().is_some_and(|name| Path::new(name).ends_with("bootstrap")) {
        true => vec!["mesh".into(), "function".into()],
        false => words,
    }
}

/// Changes to the directories that the command line names with `-C`.
fn change_directory(args: &Args) -> Result<(), CliError> {
    let directories = args.directory.as_deref().into_iter().chain(args.command.directory());
    // A link can lead out of a project. Only the shell and the command line know that way.
    let is_here = |path: &PathBuf| path.canonicalize().ok() == std::env::current_dir().ok();
    let mut spelled =
        std::env::var_os("PWD").map(PathBuf::from).filter(is_here).unwrap_or_else(|| ".".into());
    spelled.extend(directories.clone());
    privacy::absorb(&spelled);
    directories.into_iter().try_for_each(|directory| {
        std::env::set_current_dir(directory).map_err(CliError::io(directory))
    })
}

/// Runs a command and returns the exit code, which is that of the build command if one ran.
fn dispatch(command: Command) -> Result<u8, CliError> {
    match command {
        Command::Make(args) => return commands::build::make(&args),
        Command::Build(args) => return commands::build::build(&args),
        Command::Infer(args) => return commands::build::infer(&args),
        Command::ServeCalls(args) => return commands::build::serve_calls(&args),
        Command::InstallLinks(args) => commands::install_links::run(&args),
        Command::Run(mut args) => {
            args.no_cache |= config::must_rerun();
            return commands::run::run(&args);
        }
        Command::Xargs(mut args) => {
            args.no_cache |= config::must_rerun();
            return with_store(|store| commands::xargs::run(store, &args, &mut Stage::Whole));
        }
        Command::Test(mut args) => {
            args.no_cache |= config::must_rerun();
            return with_store(|store| commands::test::run(store, &args, &mut Stage::Whole));
        }
        Command::Bazel(args) => {
            return with_store(|store| commands::actions::bazel::run(store, &args));
        }
        Command::Executor(args) => {
            with_store(|store| commands::actions::executor::run(store, &args))
        }
        Command::Submit(args) => return with_store(|store| submissions::submit::run(store, &args)),
        Command::Jobs(args) => with_store(|store| submissions::list(store, &args)),
        Command::Attach(args) => return submissions::result::attach(&args),
        Command::Result(args) => return submissions::result::result(&args),
        Command::Cancel(args) => submissions::cancel(&args),
        Command::Repeatable => commands::run_guards::print_repeatable(),
        Command::Withheld(args) => commands::withheld::run(&args),
        Command::Put(args) => with_store(|store| commands::put::run(store, &args)),
        Command::Get(args) => with_store(|store| commands::get::run(store, &args)),
        Command::Find(args) => commands::find::run(&args),
        Command::Cat(args) => with_store(|store| commands::cat::run(store, &args)),
        Command::Ls(args) => with_store(|store| commands::ls::run(store, &args)),
        Command::Thunk(ThunkCommand::Create(args)) => commands::thunk::create(&args),
        Command::Thunk(ThunkCommand::Show(args)) => {
            with_store(|store| commands::thunk::show(store, &args))
        }
        Command::Thunk(ThunkCommand::Graph(args)) => {
            with_store(|store| commands::graph::run(store, &args))
        }
        Command::Force(args) => with_store(|store| commands::force::run(store, &args)),
        Command::Log(args) => with_store(|store| commands::log::run(store, &args)),
        Command::Gc(args) => commands::gc::run(&args),
        Command::Explain(args) => with_store(|store| commands::explain::run(store, &args)),
        Command::Stats(args) => commands::stats::run(&args),
        Command::Store(StoreCommand::Verify(args)) => {
            with_store(|store| commands::store::verify(store, &args))
        }
        Command::Store(StoreCommand::Stats(args)) => {
            with_store(|store| commands::store::stats(store, &args))
        }
        Command::Store(StoreCommand::Save(args)) => {
            with_store(|store| commands::archive::save(store, &args))
        }
        Command::Store(StoreCommand::Restore(args)) => {
            with_store(|store| commands::archive::restore(store, &args))
        }
        Command::Toolchain(ToolchainCommand::List(args)) => {
            with_store(|store| commands::toolchain::list(store, &args))
        }
        Command::Toolchain(ToolchainCommand::Export(args)) => {
            with_store(|store| commands::toolchain::export(store, &args))
        }
        Command::Toolchain(ToolchainCommand::Import(args)) => {
            with_store(|store| commands::toolchain::import(store, &args))
        }
        Command::Sim(command) => commands::sim::run(&command),
        Command::Init(args) => commands::init::run(&args),
        Command::Invite(args) => commands::invite::run(&args),
        Command::Join(args) => commands::join::run(&args),
        Command::Burst(args) => commands::burst::run(&args),
        Command::Function(args) => commands::function::run(&args),
        Command::Image(command) => commands::image::run(&command),
        Command::Pause(args) => commands::pause::pause(args.time),
        Command::Resume => commands::pause::resume(),
        Command::Stop => commands::stop::run(),
        Command::Status(args) => commands::status::run(&args),
        Command::Top(args) => commands::top::run(&args),
        Command::Dashboard(args) => commands::dashboard::run(&args),
        Command::Peers(args) => commands::peers::run(&args),
        Command::Revoke(args) => commands::revoke::run(&args),
        Command::Tickets(args) => commands::tickets::list(&args),
        Command::Withdraw(args) => commands::tickets::withdraw(&args),
        Command::Forget(args) => commands::forget::run(&args),
        Command::Leave(args) => commands::leave::run(&args),
        Command::Service(ServiceCommand::Install(args)) => commands::service::install(&args),
        Command::Service(ServiceCommand::Uninstall) => commands::service::uninstall(),
        Command::Config(ConfigCommand::Check(args)) => commands::config::check(&args),
        Command::Doctor(args) => commands::doctor::run(&args),
        Command::Completions(args) => commands::completions::run(&args),
        Command::Manual(args) => commands::manual::run(&args),
    }?;
    Ok(exit::SUCCESS)
}
