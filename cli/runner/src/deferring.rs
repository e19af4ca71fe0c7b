//! Commands as thunks of a submitted job.

use std::ffi::OsString;
use std::fmt::Display;
use std::sync::Arc;
use std::time::SystemTime;

use mesh_protocol::name::OutputRef;
use mesh_protocol::sched::offload::Need;
use mesh_protocol::thunk::Thunk;
use mesh_recorder::{
    BuildError, ErrorKind, OnlyHere, Prediction, RecordOptions, RecordedEnd, RemoteResult, RunDate,
    Use, command_of, occurrence_of,
};
use serde::{Deserialize, Serialize};

use crate::item::Items;
use crate::runner::{Finished, Runner, Task};

/// Name that stands for the unknown worker of a submitted command.
const MEMBER: &str = "submitted";

/// One command of a job.
#[derive(Serialize, Deserialize)]
pub struct Deferred {
    /// Words by which the command line recognises it: items, or the names of a suite and its tests.
    pub items: Items,
    /// The output of its thunk that has the report.
    pub output: OutputRef,
    /// Paths that it is expected to change.
    pub written: Vec<OsString>,
    /// Its result, once the job has ended.
    #[serde(skip)]
    pub result: Option<RemoteResult>,
    /// The thunk that the job has run.
    #[serde(skip)]
    pub thunk: Option<Arc<Thunk>>,
    /// The date of the job.
    #[serde(skip)]
    pub date: RunDate,
    /// Its encoded variables, which no other member may store.
    #[serde(skip)]
    pub environment: Vec<u8>,
}

/// Part of its work that a command line does.
pub enum Stage {
    /// It runs all commands.
    Whole,
    /// It runs the first command, and adds the others here.
    Submit(Vec<Deferred>),
    /// It continues with these. The first stage has printed these bytes, which nobody has seen yet.
    Resume(Vec<Deferred>, Vec<u8>),
}

impl<T: Send + 'static> Runner<T> {
    /// Runs the first command of a job here. Returns nothing if it is interrupted.
    pub async fn learn_from(&mut self, task: Task<T>) -> Result<Option<Finished<T>>, BuildError> {
        if !self.session.offers_commands() {
            let text = "with --local, the setting `local` or -j 1, no other member runs commands";
            return Err(BuildError::new(ErrorKind::Usage, text));
        }
        self.session.reporter.learning();
        self.submit(task, Need::Here);
        let mut finished = None;
        while !self.is_idle() {
            finished = self.next(true).await?;
        }
        if let Some(Ok(RecordedEnd { uncacheable: Some(reason), footprint: None, .. })) =
            finished.as_ref().map(|it| &it.end)
        {
            self.session.reporter.not_learned(&reason.to_string());
        }
        Ok(finished.filter(|_| !self.is_halted()))
    }

    /// Stores a command as a thunk that needs nothing more from this machine. The caller knows it by `items`.
    pub fn defer(&self, task: Task<T>, items: Items) -> Result<Deferred, BuildError> {
        let failed = |reason: &dyn Display, hint| BuildError::Other {
            kind: ErrorKind::Data,
            text: format!("cannot submit the other commands: {reason}"),
            hint,
        };
        let elsewhere = self.session.elsewhere.as_ref().filter(|it| it.has_learned());
        let elsewhere = elsewhere.ok_or_else(|| {
            let hint = "`mesh submit -i IN -o OUT -- CMD` runs any command";
            failed(&"the files of the first one are not known", Some(hint))
        })?;
        let prediction =
            elsewhere.predict(&self.recorder, (&task.command, task.options), &task.items);
        let prediction =
            Prediction { is_final: true, ..prediction.map_err(|it| failed(&it, None))? };
        // Nobody can offer it again if it turns out to depend on randomness.
        let options = RecordOptions { is_new: true, ..task.options };
        let planned = elsewhere.plan(task.command, &prediction, options);
        let planned = planned.map_err(|reason| failed(&reason, None))?;
        let written = prediction.own.into_iter().filter(|(_, used)| *used >= Use::Written);
        let environment = planned.environment().to_vec();
        let output = OutputRef { thunk: planned.name, tag: planned.tag };
        Ok(Deferred {
            items,
            output,
            written: written.map(|(path, _)| path.into()).collect(),
            result: None,
            thunk: None,
            date: RunDate::default(),
            environment,
        })
    }

    /// Makes the changes of a command that a job has run. Returns the command if it has to run again.
    pub fn adopt(
        &self,
        task: Task<T>,
        deferred: Deferred,
    ) -> Result<Result<Finished<T>, Task<T>>, BuildError> {
        let (Some(elsewhere), Some(result)) = (&self.session.elsewhere, deferred.result) else {
            return Ok(Err(task));
        };
        let own = deferred.written.into_iter().map(|path| (path.into(), Use::Written)).collect();
        let prediction = Prediction { own, ..Prediction::default() };
        let adopted = match elsewhere.plan(task.command.clone(), &prediction, task.options) {
            Ok(planned)
                if !deferred.thunk.is_some_and(|it| is_same_command(&it, &planned.thunk)) =>
            {
                Err(OnlyHere::OtherCommand)
            }
            Ok(mut planned) => self.recorder.adopt(&mut planned, &result, false)?,
            Err(reason) => Err(reason),
        };
        let end = match adopted {
            Ok(end) => end,
            Err(reason) => {
                self.session.reporter.returned(None, &reason, false);
                return Ok(Err(task));
            }
        };
        let time = end.remote_time;
        self.session.reporter.ended(None, task.command.label(), (&end, Some(MEMBER)), time);
        let (started, member) = (SystemTime::now(), Some(MEMBER.to_owned()));
        Ok(Ok(Finished { task, started, time, end: Ok(end), member }))
    }
}

/// Compares two thunks, apart from their files. Another version of mesh may have read the command line differently.
fn is_same_command(one: &Thunk, other: &Thunk) -> bool {
    command_of(one) == command_of(other) && occurrence_of(one) == occurrence_of(other)
}
