//! Turns the stored result of a step into the files and messages that its tool would have left.

use std::path::Path;
use std::sync::Arc;

use mesh_frontend::{OverwriteMode, PlannedOutput, manual_links, own_paths};
use mesh_node::ansi::strip_ansi;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::{Reduction, is_cut};
use mesh_recorder::{BuildError, ErrorKind};
use mesh_store::ObjectReader;
use mesh_watch::Pid;

use super::saving::this_thread;
use super::{Pass, file_of};
use crate::interpose::protocol::Done;
use crate::placeholder::materialise::{self, OutputFile};
use crate::step::Step;
use crate::step::streams::{OutputRules, with_plain_quotes};
use crate::undo::{Intent, StepNumber};

use super::answer::CallReply;

/// The writer of results into the tree of a pass.
pub(super) struct Results<'a> {
    pub(super) pass: &'a Pass,
}

impl Results<'_> {
    /// Returns the result of a finished step's thunk.
    pub(super) fn reduction(&self, step: &Step) -> Result<Arc<Reduction>, BuildError> {
        let found = self.pass.context.store.find_reduction(step.name)?;
        found.ok_or_else(|| {
            let text = format!("{}: its result is missing in the store", step.description);
            BuildError::new(ErrorKind::NotFound, text)
        })
    }

    /// Opens and checks the whole result of a step, before any of it is written.
    pub(super) fn result(
        &self,
        outputs: &[PlannedOutput],
        reduction: &Reduction,
        umask: u32,
        rules: OutputRules,
    ) -> Result<StepResult, BuildError> {
        let mut files = Vec::new();
        for output in outputs {
            let Some(object) = reduction.outputs.get(&output.tag) else { continue };
            let (name, executable) = file_of(object)?;
            let is_there =
                || self.pass.context.store.hash_file(&output.path).is_ok_and(|it| it.name == name);
            if may_stay(output) && is_there() {
                continue;
            }
            let (bytes, content) = self.pass.context.open_output(name)?;
            // Decided before the old file is saved, which creates another link to it.
            let mode = materialise::mode_for(output, executable, umask);
            let (path, overwrite) = (output.path.clone(), self.overwrite_mode(output));
            files.push(ResultFile {
                file: OutputFile { path, name, mode, overwrite },
                executable,
                bytes,
                content,
            });
        }
        let (stdout, stderr) = self.tool_output(reduction, rules)?;
        Ok(StepResult { files, removed: vec![], done: Done { stdout, stderr, status: 0 } })
    }

    /// Writes a step's files. The reply contains its output.
    pub(super) fn write_outputs(
        &self,
        result: StepResult,
        pid: Pid,
    ) -> Result<CallReply, BuildError> {
        let saving = self.pass.transaction.as_ref().filter(|transaction| transaction.is_saving());
        let number = saving.and_then(|transaction| {
            transaction.undo.savepoint(|number| self.pass.recipes.step(pid, number)).ok()
        });
        if let Some(reason) = self.save(&result, number) {
            self.pass.runtime.block_on(self.pass.quiesce(&reason));
        }
        let _writing = self.pass.writing()?;
        for PlannedOutput { path, .. } in &result.removed {
            std::fs::remove_file(path).map_err(BuildError::io(path))?;
        }
        for ResultFile { file, executable, mut bytes, content } in result.files {
            let written = materialise::write(&file, &mut bytes)?;
            if let Some(transaction) = saving {
                let noted = transaction.undo.wrote(&file.path, &written, content);
                noted.map_err(BuildError::io("the undo log"))?;
            }
            self.pass.files.stored.record(&written, file.name);
            self.pass.context.record_written(file.name.digest().length);
            if executable {
                mesh_store::wait_for_writers(&file.path)?;
            }
        }
        if let Some((transaction, number)) = saving.zip(number) {
            // Without this record, more than necessary is undone if the build is interrupted.
            let _ = transaction.undo.finished(number);
        }
        Ok(CallReply::Done(result.done))
    }

    /// Saves the files that will be replaced or removed. Returns the reason if that is not
    /// possible.
    fn save(&self, result: &StepResult, number: Option<StepNumber>) -> Option<String> {
        let transaction = self.pass.transaction.as_ref()?;
        let save = |path: &Path, is_into: bool| {
            transaction.save(|undo| {
                undo.change(this_thread(), (path, false), Intent::Output, || match is_into {
                    true => undo.save_content(path),
                    false => undo.save_entry(path, number),
                })
            })
        };
        let removed = result.removed.iter().filter_map(|output| save(&output.path, false));
        let unsaved = result.files.iter().filter_map(|ResultFile { file, .. }| {
            save(&file.path, materialise::is_written_into(&file.path, file.overwrite))
        });
        removed.chain(unsaved).last()
    }

    /// Returns how an output is written. A placeholder is always replaced, because its step may be
    /// about to fill it. While changes are saved, a file is also replaced where the difference is
    /// not visible, because saving the old one then needs no copy.
    fn overwrite_mode(&self, output: &PlannedOutput) -> OverwriteMode {
        let is_saving = self.pass.is_watching_changes();
        match self.is_placeholder(&output.path) || is_saving && !self.keeps_file(output) {
            true => OverwriteMode::Replace,
            false => output.overwrite,
        }
    }

    /// Returns true if an output is written into a file that a placeholder cannot replace, or that
    /// another process has open and may continue to read or write.
    pub(super) fn keeps_file(&self, output: &PlannedOutput) -> bool {
        let is_open = || {
            materialise::is_written_into(&output.path, output.overwrite)
                && !self.is_placeholder(&output.path)
                && mesh_store::is_open_elsewhere(&output.path)
        };
        materialise::keeps_file(output) || is_open()
    }

    fn is_placeholder(&self, path: &Path) -> bool {
        let existing = std::fs::symlink_metadata(path);
        existing.is_ok_and(|metadata| {
            self.pass.files.output_at(path, &metadata).is_ok_and(|found| found.is_some())
        })
    }

    pub(super) fn tool_output(
        &self,
        reduction: &Reduction,
        rules: OutputRules,
    ) -> Result<(Vec<u8>, Vec<u8>), BuildError> {
        let read = |name: ValueName| match name.digest().length {
            0 => Ok(Vec::new()),
            // A build has to see the whole output of its tools, so this call runs as if mesh were
            // absent.
            _ if is_cut(name) => {
                Err(BuildError::new(ErrorKind::Data, "its output is larger than mesh stores"))
            }
            _ => Ok(self.pass.context.store.read(name.digest(), limits::STREAM_BYTES)?),
        };
        let (stdout, stderr) = (read(reduction.stdout)?, read(reduction.stderr)?);
        let stderr = self.at_width(reduction.thunk, stderr, rules.width)?;
        // Linkers take the places in their messages from debug information.
        let root = self.pass.context.mapped_root();
        let stderr = root.and_then(|root| own_paths::in_text(&stderr, root)).unwrap_or(stderr);
        if rules.is_merged && !stdout.is_empty() && !stderr.is_empty() {
            let text = "it prints to both streams, whose order is not recorded";
            return Err(BuildError::new(ErrorKind::Data, text));
        }
        let text = |text: &[u8]| if rules.strip_colour { strip_ansi(text) } else { text.to_vec() };
        let stderr = match rules.links {
            Some(links) => {
                let linked = links
                    .are_missing_in(&stderr)
                    .then(|| self.with_links(reduction.thunk, &stderr));
                manual_links::convert(&linked.flatten().unwrap_or(stderr), links.end, text)
            }
            None => text(&stderr),
        };
        if !rules.has_plain_quotes || stderr.is_ascii() {
            return Ok((stdout, stderr));
        }
        let stderr = with_plain_quotes(&stderr).ok_or_else(|| {
            let text = "its messages have characters that the C locale prints differently";
            BuildError::new(ErrorKind::Data, text)
        })?;
        Ok((stdout, stderr))
    }
}

/// Returns true if the tool may leave an existing file as it is. No placeholder can stand for that.
pub(super) fn may_stay(output: &PlannedOutput) -> bool {
    output.overwrite == OverwriteMode::ReplaceIfChanged
}

/// Files and output of a step, all checked.
pub(super) struct StepResult {
    files: Vec<ResultFile>,
    /// Older files to remove.
    pub(super) removed: Vec<PlannedOutput>,
    pub(super) done: Done,
}

struct ResultFile {
    file: OutputFile,
    executable: bool,
    bytes: ObjectReader,
    content: Digest,
}
