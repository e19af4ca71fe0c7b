//! Shards as commands of a submitted job. Each is known by the name of its suite, followed by those of its tests.

use std::collections::BTreeSet;

use mesh_node::driver::Place;

use crate::Deferred;

use super::{Run, Shard, TestError};

/// Number of cores for which the shards of a job are sized.
const WIDTH: usize = 16;

impl Run<'_> {
    /// Runs one test, and adds the others to a job.
    pub(super) async fn submit(&mut self, commands: &mut Vec<Deferred>) -> Result<(), TestError> {
        // Suites that run in one piece are no part of a job.
        self.run_shards(false).await?;
        let mut suites = self.suites.iter_mut().enumerate();
        let Some(first) =
            suites.find_map(|(suite, run)| Some(Shard::new(suite, run.shards.take_shortest()?)))
        else {
            return Ok(());
        };
        let first = self.task_of(first);
        let Some(finished) = self.pool.learn_from(first).await? else { return Ok(()) };
        self.on_end(finished, Place::Here)?;
        while let Some(Shard { suite, tests, .. }) = self.next_shard(WIDTH) {
            let (run, task) = (&self.suites[suite], self.task_of(Shard::new(suite, tests)));
            let names = run.tests(&task.tag.tests).into_iter().map(|test| &test.name);
            let items = [&run.suite.name].into_iter().chain(names).map(Into::into).collect();
            commands.push(self.pool.defer(task, items)?);
        }
        Ok(())
    }

    /// Takes the verdicts of a shard that a job has run, if all its tests are still due and have the same inputs.
    pub(super) fn adopt(&mut self, deferred: Deferred) -> Result<(), TestError> {
        let Some((suite, names)) = deferred.items.split_first() else { return Ok(()) };
        let Some(suite) = self.suites.iter().position(|run| *suite == *run.suite.name) else {
            return Ok(());
        };
        let names = BTreeSet::from_iter(names.iter().filter_map(|name| name.to_str()));
        let run = &mut self.suites[suite];
        let tests = &run.record.tests;
        let shard = Vec::from_iter((0..tests.len()).filter(|at| names.contains(&*tests[*at].name)));
        if shard.len() < names.len() || !run.shards.remove(&shard) {
            return Ok(());
        }
        let shard = Shard { date: Some(deferred.date), ..Shard::new(suite, shard) };
        match self.pool.adopt(self.task_of(shard), deferred)? {
            Ok(finished) => self.on_end(finished, Place::Elsewhere)?,
            Err(task) => self.suites[suite].shards.fixed.push_back(task.tag.tests),
        }
        Ok(())
    }
}
