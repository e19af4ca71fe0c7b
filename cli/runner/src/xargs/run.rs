//! The loop that starts commands while there is room, and handles their ends.

use std::collections::{BTreeSet, HashSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, OnceLock};

use mesh_events::Event;
use mesh_protocol::name::Digest;
use mesh_protocol::sched::offload::Need;
use mesh_recorder::{
    BuildError, ErrorKind, InputBlock, ItemStreams, RecordOptions, RecordedCommand, Role,
    occurrence_of,
};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::job::{Job, Started, has_failed, output_of};
use super::occurrences::Occurrences;
use super::records::{JobLog, write_results};
use super::spool::{self, Spool};
use super::template::{Numbers, Template};
use super::waiting::Waiting;
use super::{Batch, Batches, Counts, Feed, Halt, Printer, Xargs, XargsPolicy, refused};
use crate::deferring::{Deferred, Stage};
use crate::item::Items;
use crate::runner::{Runner, Task};

/// Size of the batches that are read ahead, so that a burst knows how much work there is: about 10,000 short items.
const AHEAD_BYTES: u32 = 3 << 20;

/// Memory that a batch needs, and each of its items, besides their bytes.
const BATCH_BYTES: usize = 256;
const ITEM_BYTES: usize = 56;

impl Xargs {
    /// Runs the commands of a stage. They have the directory and the environment of `model`.
    pub async fn execute<E: From<BuildError>>(
        self,
        (runner, stage): (&mut Runner<Started>, &mut Stage),
        model: RecordedCommand,
        log: Option<JobLog>,
        printer: &mut dyn Printer<Error = E>,
    ) -> Result<Counts, E> {
        let Self { template, feed, names, typed, policy, .. } = self;
        let is_block = matches!(feed, Feed::Blocks(_));
        if matches!(stage, Stage::Submit(_))
            && (is_block || !names.is_empty() || template.has_slots())
        {
            let text = "commands with --pipe, --header or {%} cannot be submitted";
            return Err(
                refused(ErrorKind::Usage, text, "run mesh xargs without mesh submit").into()
            );
        }
        let (batches, submitted) = match stage {
            Stage::Resume(commands, _) => {
                let all =
                    commands.iter().map(|it| Ok(Batch { items: it.items.clone(), block: None }));
                (Box::new(Vec::from_iter(all).into_iter()) as Batches, std::mem::take(commands))
            }
            _ => (feed.batches(&template, runner.width()), Vec::new()),
        };
        let counts_first = policy.counts_first && !is_block;
        let mut run = Run {
            runner,
            printer,
            template,
            names,
            typed,
            model: RecordedCommand { compares_times: policy.compares_times, ..model },
            policy,
            log,
            counts: Counts::default(),
            waiting: Waiting::default(),
            occurrences: Occurrences::new(),
            free_slots: BTreeSet::new(),
            slots: 0,
            // The first command of a job has run when it was submitted.
            started: u64::from(!submitted.is_empty()),
            submitted: submitted.into_iter(),
            total: Arc::default(),
        };
        match stage {
            Stage::Submit(commands) => run.submit(batches, commands).await?,
            _ if counts_first => {
                run.all(counted(batches, run.started, Arc::clone(&run.total))).await?
            }
            _ => run.all(batches).await?,
        }
        Ok(run.counts)
    }
}

/// Returns batches that are all read before the first one arrives. `total` then has their number, plus `before`.
fn counted(batches: Batches, before: u64, total: Arc<OnceLock<u64>>) -> Batches {
    let all = std::iter::once_with(move || {
        let (mut spool, mut failure) = (Spool::default(), None);
        let read = batches.map_while(|batch| batch.map_err(|error| failure = Some(error)).ok());
        let filled = spool.fill(read.map(|batch| Ok(batch.items)));
        let count = filled.map_err(|error| failure = Some(error)).unwrap_or(0);
        let _ = total.set(before + count);
        let all = spool.replay(count).map(|items| Ok(Batch { items: items?, block: None }));
        all.chain(failure.map(Err))
    });
    Box::new(all.flatten())
}

/// A batch that was read ahead, with its share of [`AHEAD_BYTES`].
type Ahead = (Result<Batch, BuildError>, OwnedSemaphorePermit);

/// Reads batches on a thread of its own, which ends with the receiver.
fn read_ahead(batches: Batches) -> Result<mpsc::UnboundedReceiver<Ahead>, BuildError> {
    let ((sender, receiver), runtime) = (mpsc::unbounded_channel(), Handle::current());
    let room = Arc::new(Semaphore::new(AHEAD_BYTES as usize));
    let read = move || {
        for batch in batches {
            let items = batch.iter().flat_map(|it| &it.items).map(|it| it.len() + ITEM_BYTES);
            let block = batch.iter().flat_map(|it| &it.block).map(InputBlock::length).sum::<u64>();
            let size = block + (BATCH_BYTES + items.sum::<usize>()) as u64;
            let share = u32::try_from(size).unwrap_or(u32::MAX).min(AHEAD_BYTES);
            let Ok(share) = runtime.block_on(Arc::clone(&room).acquire_many_owned(share)) else {
                break;
            };
            let is_last = batch.is_err();
            if sender.send((batch, share)).is_err() || is_last {
                break;
            }
        }
    };
    std::thread::Builder::new().spawn(read).map_err(BuildError::io("a thread"))?;
    Ok(receiver)
}

struct Run<'a, E> {
    runner: &'a mut Runner<Started>,
    printer: &'a mut dyn Printer<Error = E>,
    template: Template,
    names: Items,
    typed: HashSet<OsString>,
    model: RecordedCommand,
    policy: XargsPolicy,
    log: Option<JobLog>,
    counts: Counts,
    waiting: Waiting,
    occurrences: Occurrences,
    /// Slots that no command has, and the highest one so far.
    free_slots: BTreeSet<u64>,
    slots: u64,
    /// The next commands, if a submitted job has run them.
    submitted: std::vec::IntoIter<Deferred>,
    /// Numbers of the last command that started, and of the last one of all.
    started: u64,
    total: Arc<OnceLock<u64>>,
}

impl<E: From<BuildError>> Run<'_, E> {
    async fn all(&mut self, batches: Batches) -> Result<(), E> {
        let mut ahead = read_ahead(batches)?;
        let (mut is_over, mut read) = (false, Ok(()));
        while !(self.runner.is_idle() && (is_over || self.runner.is_halted())) {
            self.runner.report_backlog(|| ahead.len());
            let has_room = !is_over && self.waiting.has_room() && self.runner.has_room();
            let (is_last, mut arrived) = (ahead.is_empty(), None);
            let arrival = async {
                match has_room {
                    true => arrived = Some(ahead.recv().await),
                    false => std::future::pending().await,
                }
            };
            if let Some(job) = self.runner.next_or(is_last, arrival).await? {
                self.on_end(job).await?;
            }
            match arrived {
                Some(Some((Ok(batch), _))) => self.start(batch).await?,
                // The commands that have started end regularly.
                Some(Some((Err(error), _))) => (is_over, read) = (true, Err(error)),
                Some(None) => is_over = true,
                None => {}
            }
        }
        // After an interruption, some results are missing.
        self.print_waiting(true)?;
        Ok(read?)
    }

    /// Runs the first command, and adds the others to a job.
    async fn submit(
        &mut self,
        mut batches: Batches,
        commands: &mut Vec<Deferred>,
    ) -> Result<(), E> {
        let Some(first) = batches.next().transpose()? else { return Ok(()) };
        let first = self.next_command(&first, 0).map(|next| self.task(first, next))?;
        let Some(mut job) = self.runner.learn_from(first).await? else { return Ok(()) };
        job.task.tag.attempt = self.policy.attempts;
        self.on_end(job).await?;
        if self.counts.failed > 0 {
            return Ok(());
        }
        for batch in batches {
            let batch = batch?;
            let task = self.next_command(&batch, 0).map(|next| self.task(batch, next))?;
            let items = task.items.clone();
            commands.push(self.runner.defer(task, items)?);
        }
        Ok(())
    }

    async fn start(&mut self, batch: Batch) -> Result<(), E> {
        let submitted = self.submitted.next();
        // Only the job knows whether its first command, which has ended long ago, was an equal one.
        let thunk = submitted.as_ref().and_then(|it| it.thunk.as_deref());
        let next = self.next_command(&batch, thunk.map_or(0, occurrence_of))?;
        if self.log.as_ref().is_some_and(|log| log.skips(self.started)) {
            self.free_slots.insert(next.numbers.slot);
            return Ok(());
        }
        let mut task = self.task(batch, next);
        task.tag.place = (!self.policy.is_unordered).then(|| self.waiting.reserve());
        match submitted {
            Some(submitted) => match self.runner.adopt(task, submitted)? {
                Ok(job) => self.on_end(job).await?,
                Err(task) => self.runner.submit(task, Need::Anywhere),
            },
            None => self.runner.submit(task, Need::Anywhere),
        }
        Ok(())
    }

    /// Numbers the next command, before which at least `equal` commands had the same words and input.
    fn next_command(&mut self, batch: &Batch, equal: u64) -> Result<Numbered, BuildError> {
        self.started += 1;
        let slot = self.free_slots.pop_first().unwrap_or(self.slots + 1);
        self.slots = self.slots.max(slot);
        let numbers = Numbers { command: self.started, slot };
        let words = self.template.words(&batch.items, numbers);
        let mut identity = words.join(OsStr::new("\0"));
        identity.extend(batch.block.iter().map(|it| OsString::from(it.digest().to_string())));
        let occurrence = self.occurrences.count(Digest::of(identity.as_bytes()), equal);
        Ok(Numbered { numbers, words, occurrence: occurrence.map_err(spool::failed)? })
    }

    fn task(&self, Batch { items, block }: Batch, next: Numbered) -> Task<Started> {
        let Numbered { numbers, words, occurrence } = next;
        let is_listed = |item: &&OsString| !item.is_empty() && !self.typed.contains(*item);
        let listed = items.iter().filter(is_listed).cloned().collect();
        let command = RecordedCommand { words, listed, input: block, ..self.model.clone() };
        let role = Role::Item(ItemStreams::default());
        let options = RecordOptions { role, occurrence, ..self.policy.record };
        Task { tag: Started { numbers, place: None, attempt: 1 }, command, options, items }
    }

    async fn on_end(&mut self, mut job: Job) -> Result<(), E> {
        if has_failed(&job)
            && job.task.tag.attempt < self.policy.attempts
            && !self.runner.is_halted()
        {
            job.task.tag.attempt += 1;
            self.runner.session.reporter.events.emit(&Event::CommandRetried(job.member));
            self.runner.submit(job.task, Need::Here);
            return Ok(());
        }
        self.counts.add(&job);
        self.free_slots.insert(job.task.tag.numbers.slot);
        if let Some(directory) = &self.policy.results {
            write_results(directory, &self.names, &mut job)?;
        }
        // A command that was interrupted has to run again after `--resume`.
        if let Some(log) =
            self.log.as_mut().filter(|_| !(self.runner.is_stopped() && has_failed(&job)))
        {
            log.add(&job)?;
        }
        match self.policy.halt {
            Halt::Soon(failures) if self.counts.failed >= failures => self.runner.halt(),
            Halt::Now(failures) if self.counts.failed >= failures => self.runner.stop().await,
            _ => {}
        }
        let running = self.runner.running();
        let left = self.total.get().map(|total| total - self.started + running as u64);
        self.printer.refresh(self.counts, running, left)?;
        let (place, output) = (job.task.tag.place, output_of(job).map_err(spool::failed)?);
        let due = match place {
            Some(place) => self.waiting.add(place, output).map_err(spool::failed)?,
            None => Some(output),
        };
        due.map_or(Ok(()), |output| self.printer.print(output))?;
        self.print_waiting(false)
    }

    fn print_waiting(&mut self, skips_gaps: bool) -> Result<(), E> {
        while let Some(output) = self.waiting.pop(skips_gaps).map_err(spool::failed)? {
            self.printer.print(output)?;
        }
        Ok(())
    }
}

/// A command that has its numbers, although it may not run.
struct Numbered {
    numbers: Numbers,
    words: Vec<OsString>,
    occurrence: u64,
}
