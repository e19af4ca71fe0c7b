//! The commands that serve Remote Execution.

pub(crate) mod bazel;
pub(crate) mod executor;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesh_executor::Executor;
use mesh_runner::{Actions, Reach, workers};
use mesh_store::Store;
use tokio::runtime::Runtime;

use super::{image, pool, runtime};
use crate::args::{ActionArgs, PoolArgs, VariableArgs};
use crate::config::BuildSettings;
use crate::error::CliError;
use crate::journal::summary::Unit;
use crate::text::escaped;
use crate::views::{Account, summary_text};

/// Files at the root of a workspace of Bazel, Pants or Buck2.
const MARKS: [&str; 6] =
    ["MODULE.bazel", "REPO.bazel", "WORKSPACE.bazel", "WORKSPACE", "pants.toml", ".buckconfig"];

/// Time in which the actions that were ended remove their files.
const CLEANING: Duration = Duration::from_secs(5);

/// A server for the workspace around the working directory.
struct Server {
    executor: Executor,
    runtime: Runtime,
    account: Account,
    workspace: PathBuf,
    /// Numbers of the actions that can run here, and on other members.
    slots: (usize, usize),
}

impl Server {
    /// All its actions come from the call of Bazel with these words, or else from clients that others start.
    fn start(
        store: &Store,
        args: &ActionArgs,
        line: Option<&[OsString]>,
    ) -> Result<Self, CliError> {
        let here = std::env::current_dir().map_err(CliError::io("."))?;
        let is_root = |it: &&Path| MARKS.iter().any(|mark| it.join(mark).is_file());
        let workspace = here.ancestors().find(is_root).unwrap_or(&here).to_owned();
        let share = args.share.iter().map(|it| here.join(it)).collect();
        let variables = VariableArgs { env: args.env.clone(), env_only: false };
        let pool = PoolArgs { work: args.work.clone(), share, variables, ..PoolArgs::default() };
        let (mut options, account) = pool::options(&workspace, &pool, Unit::Commands, line)?;
        Arc::make_mut(&mut options.rule).has_other_callers = line.is_none();
        if options.policy.reach != Reach::Here {
            // A client makes some files itself, so that nobody knows which inputs come from an inner project.
            let mut inquiry = store.privacy().inquiry();
            let owners = inquiry.projects_at(&workspace);
            if let Err(refusal) = inquiry.check(&owners, false) {
                pool::note_all([escaped(&format!("all actions run here, because {refusal}"))]);
                options.policy.reach = Reach::Here;
            }
        }
        account.list_in(options.home.clone());
        let settings = BuildSettings::here(&args.work)?;
        let runtime = runtime::start()?;
        let _entered = runtime.enter();
        let engine = settings.start_engine(store)?;
        let is_local = options.policy.reach == Reach::Here;
        let elsewhere = if is_local { 0 } else { workers::slots(&options.home, &options.audience) };
        let slots = (options.policy.jobs, elsewhere as usize);
        let of_images = store.clone();
        let images = Arc::new(move |name: &str| image::for_actions(&of_images, name));
        let actions = Actions::new(store, options, Arc::new(engine), images);
        Ok(Self {
            executor: Executor::new(store.clone(), actions),
            runtime,
            account,
            workspace,
            slots,
        })
    }

    /// Ends all actions.
    fn finish(self, store: &Store, code: u8) -> Result<(), CliError> {
        let stopped = async { tokio::time::timeout(CLEANING, self.executor.stop()).await };
        // An action that hangs in the file system must not keep this process.
        let _ = self.runtime.block_on(stopped);
        self.runtime.shutdown_timeout(CLEANING);
        sum_up(&self.account, store, code)
    }
}

/// Ends the record, and prints its summary if it has actions.
fn sum_up(account: &Account, store: &Store, code: u8) -> Result<(), CliError> {
    if !account.is_open() {
        return Ok(());
    }
    let summary = account.finish(store, code)?;
    if summary.steps().run + summary.steps().reused > 0 {
        pool::note_all(summary_text::of_commands(&summary, Some(code)));
    }
    Ok(())
}
