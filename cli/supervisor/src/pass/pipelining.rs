//! Gives Cargo the [metadata](mesh_sandbox::early) of a crate while its step generates code, as rustc does.
//!
//! Cargo accepts one notice for each crate, and other crates record the hash of these metadata. After the notice, the
//! caller can therefore not become the real tool, which would announce other ones.

use std::fs::File;
use std::io::Write as _;
use std::process::{Command, Stdio};

use mesh_frontend::{Call, JOBSERVER, PlannedOutput};
use mesh_node::driver::restore_outputs;
use mesh_protocol::name::ValueName;
use mesh_protocol::relocation::{RUST_METADATA, Relocation};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk, Usage};
use mesh_sandbox::early::{self, NOTICE_END};
use mesh_watch::Pid;

use super::saving::this_thread;
use super::{Pass, Reduced};
use crate::interpose::protocol::{Done, Streams};
use crate::step::Step;

/// Beginning of each line with which rustc announces a file.
const NOTICE_START: &str = r#"{"$message_type":"artifact","artifact":"#;

/// Returns the stream on which a caller expects notices of files, if it has asked for them.
pub(super) fn notices_of(call: &Call, [.., stderr]: &Streams) -> Option<File> {
    let mut options = call.arguments.iter().filter_map(|it| it.strip_prefix("--json="));
    let has_asked = options.any(|all| all.split(',').any(|it| it == "artifacts"));
    has_asked.then(|| stderr.try_clone().ok())?.map(File::from)
}

/// The step of a library, whose caller expects notices.
pub(super) struct Library<'a> {
    pub(super) pass: &'a Pass,
    pub(super) call: &'a Call,
    pub(super) step: &'a Step,
    pub(super) thunk: &'a Thunk,
    pub(super) relocation: Option<&'a Relocation>,
    pub(super) notices: &'a File,
    pub(super) umask: u32,
    pub(super) pid: Pid,
}

impl Library<'_> {
    /// Waits for the step. Also returns the metadata, if they were announced meanwhile.
    pub(super) fn reduce(&self) -> (Reduced, Option<ValueName>) {
        let pass = self.pass;
        pass.runtime.block_on(pass.slot_manager.begin_wait(self.pid));
        let announced = self.wait_for_metadata().and_then(|it| self.announce(it));
        let reduced = pass.runtime.block_on(pass.reduce(self.step));
        pass.runtime.block_on(pass.slot_manager.end_wait(self.pid));
        (reduced, announced)
    }

    /// Returns the outputs that remain to be written, or the answer if the step has ended with other metadata.
    pub(super) fn rest(
        &self,
        reduced: &Reduced,
        announced: ValueName,
    ) -> Result<Vec<PlannedOutput>, Done> {
        let is_metadata = |output: &PlannedOutput| output.tag.as_str() == RUST_METADATA;
        match reduced
            .iter()
            .flatten()
            .any(|(it, object)| is_metadata(it) && object.object() != announced)
        {
            true => Err(self.failure("two runs of it gave different metadata; build again")),
            // Cargo would take a newer file for a change.
            false => Ok(self.step.outputs.iter().filter(|it| !is_metadata(it)).cloned().collect()),
        }
    }

    fn metadata(&self) -> Option<&PlannedOutput> {
        self.step.outputs.iter().find(|it| it.tag.as_str() == RUST_METADATA)
    }

    /// Returns `None` if the step ends first.
    fn wait_for_metadata(&self) -> Option<ValueName> {
        let pass = self.pass;
        let relocated = self.relocation.and_then(|it| it.thunk(self.thunk)?.encode().ok());
        let running = relocated.map_or(self.step.name, |it| it.0);
        pass.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = pass.reduce(self.step) => None,
                found = early::metadata_of(&pass.context.store, running) => Some(found),
            }
        })
    }

    /// Writes the metadata and their notice, unless the step has to run again at the path of its project.
    fn announce(&self, name: ValueName) -> Option<ValueName> {
        let Self { pass, step, mut notices, .. } = *self;
        let store = &pass.context.store;
        let output = self.metadata()?;
        let mut part = Reduction {
            thunk: step.name,
            outputs: [(output.tag.clone(), OutputObject::File { name, executable: false })].into(),
            stdout: ValueName::of(&[]),
            stderr: ValueName::of(&[]),
            usage: Usage::default(),
            executor: Reduction::PRIVATE.to_owned(),
            finished_at_s: 0,
        };
        if let Some(relocation) = self.relocation {
            let streams = [&mut part.stdout, &mut part.stderr];
            restore_outputs(store, relocation, &mut part.outputs, streams).ok()?.then_some(())?;
        }
        store.steps().own_result(step.name, &part);
        let notice =
            format!("{NOTICE_START}{},{NOTICE_END}", serde_json::to_string(&output.path).ok()?);
        let result =
            pass.results().result(&step.outputs, &part, self.umask, step.output_rules).ok()?;
        let written = pass.results().write_outputs(result, self.pid);
        pass.transaction.iter().for_each(|it| it.undo.settle(this_thread()));
        written.ok()?;
        notices.write_all(notice.as_bytes()).ok().map(|()| name)
    }

    /// Runs the tool outside of a sandbox with the arguments of the thunk, which give the crate the announced hash.
    pub(super) fn run_here(&self, announced: ValueName, reason: &str) -> Done {
        let (pass, call) = (self.pass, self.call);
        pass.runtime.block_on(pass.quiesce(reason));
        let metadata = self.metadata().map(|it| &it.path);
        let written = metadata.and_then(|it| it.metadata().ok()?.modified().ok());
        let variables = call.environment.iter().filter(|it| !JOBSERVER.contains(&it.0.as_str()));
        let mut tool = Command::new(&call.program);
        tool.args(self.thunk.spec().function.arguments.iter().skip(1)).env_clear().envs(variables);
        match pass
            .on_own_core(|| tool.current_dir(&call.working_directory).stdin(Stdio::null()).output())
        {
            Ok(ended) => {
                if ended.status.success() {
                    // The crates that have read the same metadata meanwhile are up to date.
                    if let Some((path, time)) = metadata.zip(written)
                        && std::fs::read(path).is_ok_and(|it| ValueName::of(&it) == announced)
                    {
                        let _ = File::open(path).and_then(|it| it.set_modified(time));
                    }
                    pass.context.console.note(&format_args!(
                        "{}: succeeded locally, but {reason}",
                        self.step.description
                    ));
                }
                let status = ended.status.code().and_then(|it| it.try_into().ok()).unwrap_or(1);
                Done { stdout: ended.stdout, stderr: ended.stderr, status }
            }
            Err(error) => self.failure(&error.to_string()),
        }
    }

    fn failure(&self, reason: &str) -> Done {
        let stderr = format!("mesh: {}: {reason}\n", self.step.description).into_bytes();
        Done { stdout: vec![], stderr, status: 1 }
    }
}

/// Removes the notice of the metadata from an answer.
pub(super) fn without_notice(done: Done) -> Done {
    let is_notice = |line: &&[u8]| {
        line.starts_with(NOTICE_START.as_bytes()) && line.ends_with(NOTICE_END.as_bytes())
    };
    let lines = done.stderr.split_inclusive(|byte| *byte == b'\n');
    Done { stderr: lines.filter(|line| !is_notice(line)).flatten().copied().collect(), ..done }
}
