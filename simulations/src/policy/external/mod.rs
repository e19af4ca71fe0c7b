//! External policy: a program in any language that exchanges JSON lines over its standard input and
//! output, as schedulers do with Batsim (Dutot, Mercier, Poquet, Richard: "Batsim: a realistic
//! language-independent resources and jobs management systems simulator", JSSPP 2016).
//!
//! ```text
//!   simulator                                              program
//!     | {"type":"start","version":1,"seed":7,"ahead":0,"hosts":[…]}  ->
//!     |                                            <- {"version":1}
//!     | {"type":"instant","now":0,"known":[…],"ready":[0,1],"free":[…],…}  ->
//!     |                                            <- {"place":[{"task":0,"host":3}],"wake":null}
//!     |   …                                          once per instant at which something
//!     | end of input  ->                             happened and a host has room
//!     |                                              the program exits
//! ```
//!
//! [`message`] documents every field. An answer is one line. Virtual time stands still until it
//! arrives. The simulation ends with an error that names the instant if the program exits early,
//! does not answer within [`Invocation::timeout`], sends an invalid answer, or makes an invalid
//! placement. The program shares the simulator's standard error. In every case the simulator waits
//! for the program to exit, and kills it after [`GRACE`].
//!
//! The results depend on scenario and seed alone only if the program's answers depend on the
//! messages alone. Each simulation starts a new process, and simulations of several seeds run in
//! parallel.

pub mod message;
mod program;

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use self::message::{
    Answer, Assignment, FreeHost, Host, Instant, Known, Message, Object, StartAnswer,
};
use self::program::Program;
use super::{Placement, Policy};
use crate::kernel::SimTime;
use crate::limits::INPUT_BYTES_MAX;
use crate::oracle::View;
use crate::platform::{HostId, Hosts};
use crate::provenance;
use crate::simulation::Setup;
use crate::workload::{Graph, TaskId};

/// Version of the messages.
pub const VERSION: u32 = 1;
/// Time for the program to exit after its input has ended.
pub const GRACE: Duration = Duration::from_secs(5);

/// Extensions of scripts, which may import the scripts beside them.
const SCRIPTS: [&str; 8] = ["py", "sh", "js", "rb", "pl", "lua", "jl", "R"];

/// Command that starts the program.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Invocation {
    /// Program and arguments; not empty. A program without a slash is looked up in `PATH`.
    pub command: Vec<String>,
    /// Working directory: the directory of the scenario.
    pub directory: PathBuf,
    /// Maximum time for the program to read a message, and to answer it.
    pub timeout: Duration,
}

impl Invocation {
    /// Records the files of the program, as far as its command shows them: the words that name files,
    /// and the files of the same type beside these, which a script may import.
    pub(crate) fn record_files(&self) {
        let named = self.command.iter().map(|word| self.directory.join(word));
        let mut files = BTreeSet::new();
        for path in named.filter(|path| path.is_file()) {
            let is_script =
                path.extension().is_some_and(|it| SCRIPTS.iter().any(|known| it == *known));
            let directory = path.parent().filter(|_| is_script).map(|parent| parent.join("."));
            let beside =
                directory.and_then(|it| fs::read_dir(it).ok()).into_iter().flatten().flatten();
            let beside = beside.map(|entry| path.with_file_name(entry.file_name()));
            files.extend(beside.filter(|other| other.extension() == path.extension()));
            files.insert(path);
        }
        for path in files {
            let is_small =
                fs::metadata(&path).is_ok_and(|it| it.is_file() && it.len() <= INPUT_BYTES_MAX);
            if is_small && let Ok(content) = fs::read(&path) {
                provenance::record(&path, &content);
            }
        }
    }
}

/// Conversation with a program, which starts with the first question.
#[derive(Debug)]
pub(crate) struct Session {
    invocation: Invocation,
    is_protocol: bool,
    program: Option<Program>,
    /// Changes to report in the next message.
    pub(crate) updates: Instant,
    /// Tasks that the program may place, once it has the pending changes.
    pub(crate) open: BTreeSet<TaskId>,
    /// Plans of the last answer.
    plans: Vec<Assignment>,
}

impl Session {
    /// Creates the conversation of the oracle, or of one requester in the protocol.
    pub(crate) fn new(invocation: Invocation, is_protocol: bool) -> Self {
        Self {
            invocation,
            is_protocol,
            open: BTreeSet::new(),
            program: None,
            updates: Instant::default(),
            plans: Vec::new(),
        }
    }

    /// Reports a task as ready, unless the program may place it already.
    pub(crate) fn offer(&mut self, task: TaskId) {
        if self.open.insert(task) {
            self.updates.ready.push(task.0);
        }
    }

    /// Reports that the program may no longer place a task.
    pub(crate) fn withdraw(&mut self, task: TaskId) {
        if !self.open.remove(&task) {
            return;
        }
        // Cancel an unreported change, or report the new one.
        match self.updates.ready.iter().rposition(|&ready| ready == task.0) {
            Some(at) => drop(self.updates.ready.remove(at)),
            None => self.updates.unready.push(task.0),
        }
    }

    /// Sends the changes and the free hosts. Returns the placements, and the time of the next message.
    pub(crate) fn ask(
        &mut self,
        (setup, hosts): (&Setup<'_>, &Hosts),
        now: SimTime,
        free: Vec<FreeHost>,
    ) -> Result<(Vec<Assignment>, Option<SimTime>), String> {
        let program = match &mut self.program {
            Some(program) => program,
            none => none.insert(start(&self.invocation, self.is_protocol, setup, hosts)?),
        };
        let instant = Instant { now: now.seconds(), free, ..std::mem::take(&mut self.updates) };
        let answer: Answer = program.ask(&Message::Instant(&instant))?;
        self.plans = answer.plan;
        Ok((answer.place, answer.wake.map(|at| wake(now, at)).transpose()?))
    }
}

/// External policy.
#[derive(Debug)]
pub struct External {
    session: Session,
    /// Remaining placements of the last answer.
    plan: VecDeque<Assignment>,
    wake: Option<SimTime>,
    /// Whether the program was asked at this instant.
    asked: bool,
    /// Error that ends the simulation.
    error: Option<String>,
}

impl External {
    /// Creates the policy. The program starts with the first question.
    pub fn new(invocation: Invocation) -> Self {
        Self {
            session: Session::new(invocation, false),
            plan: VecDeque::new(),
            wake: None,
            asked: false,
            error: None,
        }
    }

    fn ask(&mut self, view: &View<'_>) -> Result<(), String> {
        let free = view.free_hosts().map(|host| free_host(view, host)).collect();
        let (plan, wake) = self.session.ask(view.world(), view.now(), free)?;
        (self.plan, self.wake) = (plan.into(), wake);
        Ok(())
    }
}

/// Starts the program and sends it the hosts.
fn start(
    invocation: &Invocation,
    protocol: bool,
    setup: &Setup<'_>,
    hosts: &Hosts,
) -> Result<Program, String> {
    let mut program = Program::start(invocation)?;
    let hosts = hosts.ids().map(|host| {
        let group = hosts.group(setup.platform, host);
        Host {
            host: host.0,
            group: &group.name,
            cores: group.cores,
            speed: hosts.speed(host),
            memory: group.memory,
        }
    });
    let Setup { seed, ahead, .. } = *setup;
    let batch = setup.graph.is_batch();
    let start =
        Message::Start { version: VERSION, seed, ahead, batch, protocol, hosts: hosts.collect() };
    let hello: StartAnswer = program.ask(&start)?;
    if hello.version != VERSION {
        let theirs = hello.version;
        return Err(format!("{program} supports version {theirs} of the messages, not {VERSION}"));
    }
    Ok(program)
}

fn wake(now: SimTime, at: f64) -> Result<SimTime, String> {
    let time = SimTime::from_seconds(at);
    if !at.is_finite() || time <= now {
        return Err(format!("its answer sets wake to {at} s, which is not in the future"));
    }
    Ok(time)
}

fn free_host(view: &View<'_>, host: HostId) -> FreeHost {
    let room = view.room(host);
    let idle = room.saturating_sub(view.ahead());
    FreeHost { host: host.0, idle, room, memory: view.memory_free(host) }
}

/// Describes a task with this estimated work, whose user submits from `home`.
pub(crate) fn describe_task(graph: &Graph, task: TaskId, work: f64, home: HostId) -> Known {
    let what = graph.task(task);
    let object =
        |id: crate::workload::ObjectId| Object { object: id.0, bytes: graph.object(id).bytes };
    Known {
        task: task.0,
        name: graph.name(task).to_owned(),
        user: graph.jobs()[what.job.index()].user,
        job: what.job.0,
        class: graph.classes()[usize::from(what.class)].clone(),
        work,
        cores: graph.cores(task),
        memory: what.memory,
        home: home.0,
        inputs: graph.inputs(task).iter().copied().map(object).collect(),
        outputs: graph.outputs(task).map(object).collect(),
    }
}

impl Policy for External {
    fn name(&self) -> &'static str {
        "external"
    }

    fn bytes_per_task(&self) -> u64 {
        600
    }

    fn on_tasks_revealed(&mut self, view: &View<'_>, tasks: &[TaskId]) {
        self.session.updates.known.extend(tasks.iter().map(|&task| {
            describe_task(view.graph(), task, view.estimate_s(task), view.home(task))
        }));
    }

    fn on_task_done(&mut self, _view: &View<'_>, task: TaskId, host: HostId) {
        self.session.updates.done.push(Assignment { task: task.0, host: host.0 });
    }

    fn on_host_lost(&mut self, _view: &View<'_>, host: HostId) {
        self.session.updates.gone.push(host.0);
    }

    fn on_task_unready(&mut self, _view: &View<'_>, task: TaskId) {
        self.session.withdraw(task);
    }

    fn on_task_ready(&mut self, _view: &View<'_>, task: TaskId) {
        self.session.offer(task);
    }

    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement> {
        if !std::mem::replace(&mut self.asked, true)
            && let Err(error) = self.ask(view)
        {
            self.error = Some(error);
        }
        let Assignment { task, host } = self.plan.pop_front()?;
        let placement = Placement { task: TaskId(task), host: HostId(host) };
        self.session.open.remove(&placement.task);
        Some(placement)
    }

    fn end_instant(&mut self) -> Result<(), String> {
        self.asked = false;
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        match self.plan.front() {
            Some(Assignment { task, host }) => {
                Err(format!("it placed task {task} on host {host} when no host had room any more"))
            }
            None => Ok(()),
        }
    }

    fn take_plans(&mut self) -> Vec<Placement> {
        let plans = self.session.plans.drain(..);
        plans.map(|it| Placement { task: TaskId(it.task), host: HostId(it.host) }).collect()
    }

    fn wake_time(&mut self, view: &View<'_>) -> Option<SimTime> {
        self.wake.filter(|&at| at > view.now())
    }
}
