//! Commands of a pool as thunks of a submitted job.

use std::time::SystemTime;

use mesh_protocol::name::OutputRef;
use mesh_protocol::thunk::Thunk;
use mesh_recorder::{
    OnlyHere, Prediction, RecordOptions, RecordedEnd, Use, command_of, occurrence_of,
};

use super::item::Items;
use super::{Finished, Pool, Task};
use crate::commands::submissions::deferred::Deferred;
use crate::error::CliError;
use crate::exit;
use crate::ui::stderr;

/// Name that stands for the unknown worker of a submitted command.
const MEMBER: &str = "submitted";

impl<T: Send + 'static> Pool<T> {
    /// Runs the first command of a job here. Returns nothing if it is interrupted.
    pub(in crate::commands) async fn learn_from(
        &mut self,
        task: Task<T>,
    ) -> Result<Option<Finished<T>>, CliError> {
        if self.others.is_none() {
            return Err(CliError::new(
                exit::USAGE,
                "with --local, the setting `local` or -j 1, no other member runs commands",
            ));
        }
        stderr::write_line(
            "mesh: running the first command here, to learn which files the others need",
        );
        self.start_here(task);
        let mut finished = None;
        while !self.is_idle() {
            finished = self.next(true).await?;
        }
        if let Some(Finished {
            end: Ok(RecordedEnd { doubt: Some(doubt), footprint: None, .. }),
            ..
        }) = &finished
        {
            stderr::write_line(format_args!("mesh: it can only run here: {doubt}"));
        }
        Ok(finished.filter(|_| !self.is_halted))
    }

    /// Stores a command as a thunk that needs nothing more from this machine. The caller knows it by `items`.
    pub(in crate::commands) fn defer(
        &self,
        task: Task<T>,
        items: Items,
    ) -> Result<Deferred, CliError> {
        let failed = |reason: &str| {
            CliError::new(exit::DATA, format_args!("cannot submit the other commands: {reason}"))
        };
        let others = self.others.as_ref().filter(|it| !it.experience.is_empty());
        let others = others.ok_or_else(|| {
            failed("the files of the first one are not known")
                .hint("`mesh submit -i IN -o OUT -- CMD` runs any command")
        })?;
        let prediction = others
            .experience
            .predict(&task.items, self.recorder.last_footprint(&task.command, task.options));
        let prediction = Prediction {
            is_final: true,
            ..prediction.ok_or_else(|| failed("they change the same file"))?
        };
        // Nobody can offer it again if it turns out to depend on chance.
        let options = RecordOptions { is_new: true, ..task.options };
        let planned = others.elsewhere().planner.plan(task.command, &prediction, options);
        let planned = planned.map_err(|OnlyHere(reason)| failed(&reason))?;
        let written = prediction.own.into_iter().filter(|(_, used)| *used >= Use::Written);
        let environment = planned.environment().to_vec();
        let output = OutputRef { thunk: planned.name, tag: planned.tag };
        Ok(Deferred {
            items,
            output,
            written: written.map(|(path, _)| path.into()).collect(),
            result: None,
            thunk: None,
            environment,
        })
    }

    /// Makes the changes of a command that a job has run. Returns the command if it has to run again.
    pub(in crate::commands) fn adopt(
        &mut self,
        task: Task<T>,
        deferred: Deferred,
    ) -> Result<Result<Finished<T>, Task<T>>, CliError> {
        let (Some(others), Some(result)) = (&mut self.others, deferred.result) else {
            return Ok(Err(task));
        };
        let own = deferred.written.into_iter().map(|path| (path.into(), Use::Written)).collect();
        let prediction = Prediction { own, ..Prediction::default() };
        let adopted = match others.elsewhere().planner.plan(
            task.command.clone(),
            &prediction,
            task.options,
        ) {
            Ok(planned)
                if !deferred.thunk.is_some_and(|it| is_same_command(&it, &planned.thunk)) =>
            {
                Err(OnlyHere("the job has run another command".to_owned()))
            }
            Ok(planned) => self.recorder.adopt(&planned, &result, false)?,
            Err(reason) => Err(reason),
        };
        let (started, member) = (SystemTime::now(), Some(MEMBER.to_owned()));
        Ok(match adopted {
            Ok(end) => Ok(Finished { task, started, time: end.remote_time, end: Ok(end), member }),
            Err(reason) => {
                others.note(reason);
                Err(task)
            }
        })
    }
}

/// Compares two thunks, apart from their files. Another version of mesh may have read the command line differently.
fn is_same_command(one: &Thunk, other: &Thunk) -> bool {
    command_of(one) == command_of(other) && occurrence_of(one) == occurrence_of(other)
}
