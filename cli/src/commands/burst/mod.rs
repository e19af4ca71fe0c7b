//! `mesh burst`: drives [`mesh_protocol::sched::burst`] with the backlog of this machine's node and real commands.

mod credentials;
mod inquiry;
mod invocation;
mod kubernetes;
mod launch;
mod order;
mod output;
mod slurm;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::{Duration, Instant};

use mesh_node::control::Request;
use mesh_protocol::sched::burst::{
    Burst, BurstEnd, BurstPolicy, Effect, Input, POLL_INTERVAL, WorkerId,
};
use mesh_protocol::time::{Span, Time};
use serde_json::json;

use self::credentials::Credentials;
use self::launch::{Launch, News};
use self::order::Order;
use super::invite;
use super::runtime::{self, Termination};
use crate::args::{Budget, BurstArgs, Target};
use crate::error::CliError;
use crate::node::{members, no_node_error, node_status, request_node};
use crate::output::{print_data, print_line};
use crate::text::counted;
use crate::ui::JobLine;
use crate::ui::Verbosity;
use crate::{exit, stderr};

const HOUR: Span = Span::from_s(60 * 60);

/// Interval of the lines with the cost so far, for logs.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of reasons that are remembered so as not to repeat them.
const NOTED_MAX: usize = 256;

pub(crate) fn run(args: &BurstArgs) -> Result<(), CliError> {
    if args.memory.is_some() && matches!(args.target, Target::Functions(_)) {
        return Err(CliError::new(exit::USAGE, "--memory does not apply to functions")
            .hint("set the memory in the configuration of the function"));
    }
    let burst = Burst::new(policy(args)?);
    if burst.is_budget_spent() {
        return Err(CliError::new(
            exit::USAGE,
            "the budget does not pay for the start of one worker",
        ));
    }
    if args.dry_run {
        return print_commands(args);
    }
    // Fails now rather than in the middle of a build.
    let credentials = Credentials::find(args)?;
    let tried = invite::worker_ticket(1, Span::from_s(1), args.address.as_ref())?;
    request_node(&Request::Withdraw(tried.secret.id()))?;
    let mut run = Run {
        args,
        credentials,
        burst,
        name: format!("burst-{:08x}", RandomState::new().hash_one(()) as u32),
        launches: Vec::new(),
        line: JobLine::new(Verbosity::Normal),
        began: Instant::now(),
        logged: Instant::now(),
        last_work: None,
        peak: 0,
        failure: None,
        noted: BTreeSet::new(),
        places: vec![Place { failures: 0, busy_until: Instant::now() }; args.target.places()],
        requests_memory: true,
    };
    let ended = runtime::start()?.block_on(run.serve());
    run.line.close();
    stderr::note!(
        "{}, at most {} at a time, {}",
        counted(run.burst.started(), "start"),
        counted(run.peak, "worker"),
        run.cost()
    );
    if args.json {
        let (hours, started) = (run.core_hours(), run.burst.started());
        print_line(
            json!({"started": started, "peak": run.peak, "core_hours": hours, "usd": args.price.map(|it| it * hours)}),
        )?;
    }
    match ended? {
        BurstEnd::Failed => {
            let reason = run
                .failure
                .as_deref()
                .unwrap_or("they did not join, lack what the steps demand, or end before a step does (--max-lifetime, or the timeout of a function)");
            Err(CliError::new(exit::UNAVAILABLE, format_args!("the workers of three attempts ended without a result: {reason}"))
                .hint("--dry-run prints the command that starts them; they must be able to reach this machine (--address)"))
        }
        BurstEnd::BudgetSpent | BurstEnd::Interrupted => Ok(()),
    }
}

fn policy(args: &BurstArgs) -> Result<BurstPolicy, CliError> {
    let hours = match (args.budget, args.price) {
        (Some(Budget { is_money: true, .. }), None) => {
            return Err(CliError::new(
                exit::USAGE,
                "a budget in USD needs the price of the workers",
            )
            .hint("--price 0.05 means 0.05 USD for one core and one hour"));
        }
        (Some(Budget { is_money: true, amount, .. }), Some(price)) => Some(amount / price),
        (budget, _) => budget.map(|it| it.amount),
    };
    Ok(BurstPolicy {
        workers_max: args.max,
        slots: args.slots,
        start_time: args.start_time.unwrap_or(args.target.start_time()),
        idle_time: args.idle_exit,
        is_priced: args.price.is_some() || args.budget.is_some(),
        core_time_max: hours.map(|hours| Span::from_us((hours * HOUR.us() as f64) as u64)),
        budget_period: args.budget.filter(|it| it.is_hourly).map(|_| HOUR),
    })
}

/// Divides workers among commands.
fn groups(args: &BurstArgs, workers: Range<WorkerId>) -> Vec<Range<WorkerId>> {
    if args.target.has_arrays() {
        vec![workers]
    } else {
        workers.map(|worker| worker..worker + 1).collect()
    }
}

fn print_commands(args: &BurstArgs) -> Result<(), CliError> {
    let (ticket, credentials) = ("TICKET", &Credentials::hidden(args));
    let accepted = target::accepted_isolation()?;
    groups(args, 0..args.max.into()).into_iter().try_for_each(|Range { start, end }| {
        let (name, place) = (format!("burst-{start}"), start as usize % args.target.places());
        let count = end - start;
        let order = Order {
            name: &name,
            count,
            place,
            ticket,
            credentials,
            requests_memory: true,
            accepted,
        };
        print_data(order.command(args))
    })
}

/// A URL, a host, or the only platform of a target.
#[derive(Clone)]
struct Place {
    /// Number of its commands in a row that have failed.
    failures: usize,
    /// Time before which it does not want to be asked.
    busy_until: Instant,
}

struct Run<'a> {
    args: &'a BurstArgs,
    credentials: Credentials,
    burst: Burst,
    /// Beginning of the names of all workers.
    name: String,
    launches: Vec<Launch<'a>>,
    line: JobLine,
    began: Instant,
    logged: Instant,
    last_work: Option<Instant>,
    /// Largest number of workers that were connected at the same time.
    peak: usize,
    /// Reason why the last worker failed.
    failure: Option<String>,
    /// Reasons that were printed in this period of work.
    noted: BTreeSet<String>,
    places: Vec<Place>,
    /// False once Slurm has refused the usual request for memory.
    requests_memory: bool,
}

impl Run<'_> {
    async fn serve(&mut self) -> Result<BurstEnd, CliError> {
        let termination = Termination::listen()?;
        self.note("waiting for work; Ctrl-C stops the workers");
        loop {
            let is_done =
                self.last_work.is_some_and(|at| at.elapsed() >= self.args.idle_exit.into());
            if termination.is_requested() || self.args.once && is_done {
                self.handle(Input::Interrupt)?;
            }
            self.poll()?;
            if let Some(end) = self.burst.end().filter(|_| self.launches.is_empty()) {
                return Ok(end);
            }
            tokio::time::sleep(POLL_INTERVAL.into()).await;
        }
    }

    fn poll(&mut self) -> Result<(), CliError> {
        let (status, members) =
            (node_status()?.ok_or_else(no_node_error)?, members::peers()?.members);
        let members =
            members.iter().filter(|it| it.is_ephemeral).map(|it| (it.name.as_str(), it)).collect();
        let peers: BTreeMap<_, _> = status.peers.iter().map(|it| (it.peer, it)).collect();
        let (mut backlog, mut inputs, mut connected, mut all) = (status.backlog, Vec::new(), 0, 0);
        let mut updates = Vec::new();
        for launch in &mut self.launches {
            let mut news = Vec::new();
            let ended = launch.update(&members, &mut news);
            updates.push((launch.place, ended, news));
            for (id, worker) in &launch.workers {
                (connected, all) = (connected + usize::from(worker.is_connected), all + 1);
                let Some(peer) = peers.get(&worker.peer) else { continue };
                backlog.slots = backlog.slots.saturating_sub(peer.slots);
                if peer.succeeded > 0 {
                    inputs.push(Input::Delivered(*id));
                } else if peer.works.is_some_and(|(leases, _)| leases > 0) {
                    inputs.push(Input::Working(*id));
                }
            }
        }
        for (place, ended, news) in updates {
            let delay = news.into_iter().filter_map(|it| self.on_news(place, it)).max();
            inputs.extend(ended.into_iter().map(|worker| match delay {
                Some(delay) => Input::Deferred(worker, delay.into()),
                None => Input::Ended(worker),
            }));
        }
        for ended in self.launches.extract_if(.., |it| it.has_ended()) {
            let count = &mut self.places[ended.place].failures;
            *count = if ended.has_failed { *count + 1 } else { 0 };
        }
        if backlog.thunks == 0 && all == 0 {
            self.noted.clear();
        }
        self.peak = self.peak.max(connected);
        self.last_work = (backlog.thunks > 0).then(Instant::now).or(self.last_work);
        let state = format!(
            "{connected} of {} connected, {} left, {}",
            counted(all, "worker"),
            counted(backlog.thunks, "step"),
            self.cost()
        );
        self.line.draw(&state);
        if all > 0 && self.logged.elapsed() > LOG_INTERVAL {
            self.note(state);
        }
        inputs.into_iter().chain([Input::Backlog(backlog)]).try_for_each(|input| self.handle(input))
    }

    /// Reports news of a place. Returns the time until some place may be asked again, if its workers were only deferred.
    fn on_news(&mut self, place: usize, news: News) -> Option<Duration> {
        let (text, delay) = match news {
            News::Waiting(reason) => (format!("a worker waits: {reason}"), None),
            News::Unknown(reason) => (format!("cannot ask for the workers: {reason}"), None),
            News::Failed(reason) => {
                (format!("a worker failed: {}", self.failure.insert(reason)), None)
            }
            News::Throttled(delay, reason) => {
                (format!("the platform is busy, and will be asked again: {reason}"), Some(delay))
            }
            News::MemoryRefused => {
                self.requests_memory = false;
                let text = "Slurm refuses the request for memory; workers get its default instead";
                (text.to_owned(), Some(Duration::ZERO))
            }
        };
        if self.noted.len() >= NOTED_MAX {
            self.noted.clear();
        }
        if self.noted.insert(text.clone()) {
            self.note(text);
        }
        let now = Instant::now();
        let busy_until = &mut self.places[place].busy_until;
        *busy_until = (now + delay?).max(*busy_until);
        self.places.iter().map(|it| it.busy_until.saturating_duration_since(now)).min()
    }

    fn handle(&mut self, input: Input) -> Result<(), CliError> {
        let (mut effects, was_spent) = (Vec::new(), self.burst.is_budget_spent());
        self.burst.handle(Time::ZERO + self.began.elapsed().into(), input, &mut effects);
        if self.burst.is_budget_spent() && !was_spent {
            self.note("the budget is spent; builds continue without its workers");
        }
        for effect in effects {
            match effect {
                Effect::Start(workers) => self.start(workers)?,
                Effect::Stop(worker) => self.launches.iter_mut().for_each(|it| it.stop(worker)),
            }
        }
        Ok(())
    }

    fn start(&mut self, workers: Range<WorkerId>) -> Result<(), CliError> {
        self.note(format_args!(
            "starting {}; {} so far",
            counted(workers.end - workers.start, "worker"),
            self.cost()
        ));
        self.credentials.renew()?;
        for workers in groups(self.args, workers) {
            let load = |place| self.launches.iter().filter(|it| it.place == place).count();
            let now = Instant::now();
            let places = self.places.iter().enumerate();
            let best =
                places.min_by_key(|(at, it)| (it.busy_until.max(now), it.failures + load(*at)));
            let place = best.map_or(0, |(at, _)| at);
            let name = format!("{}-{}", self.name, workers.start);
            let launch = Launch::start(
                self.args,
                name,
                workers,
                place,
                self.requests_memory,
                &self.credentials,
            )?;
            self.launches.push(launch);
        }
        Ok(())
    }

    fn note(&mut self, text: impl std::fmt::Display) {
        self.logged = Instant::now();
        self.line.hide_for(|| stderr::note!("{text}"));
    }

    fn core_hours(&self) -> f64 {
        self.burst.core_time().us() as f64 / HOUR.us() as f64
    }

    fn cost(&self) -> String {
        let hours = self.core_hours();
        let money = self.args.price.map(|price| format!(", {:.4} USD", price * hours));
        format!("{hours:.4} core-hours{}", money.unwrap_or_default())
    }
}
