//! `mesh burst`: drives [`mesh_protocol::sched::burst`] with the backlog of this machine's node and real commands.

mod launch;
mod target;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::{Duration, Instant};

use mesh_node::control::Request;
use mesh_protocol::sched::burst::{
    Burst, BurstEnd, BurstPolicy, Effect, Input, POLL_INTERVAL, WorkerId,
};
use mesh_protocol::time::{Span, Time};
use serde_json::json;

use self::launch::Launch;
use self::target::Order;
use super::function::TOKEN_VARIABLE;
use super::runtime::{self, Termination};
use super::{counted, invite, members, no_node_error, node_status, print_line, request_node};
use crate::args::{Budget, BurstArgs};
use crate::error::CliError;
use crate::exit;
use crate::ui::JobLine;
use crate::ui::{Verbosity, stderr};

const HOUR: Span = Span::from_s(60 * 60);

/// Interval of the lines with the cost so far, for logs.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) fn run(args: &BurstArgs) -> Result<(), CliError> {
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
    let tried = invite::worker_ticket(1, Span::from_s(1), args.address.as_ref())?;
    request_node(&Request::Withdraw(tried.secret.id()))?;
    let mut run = Run {
        args,
        burst,
        name: format!("burst-{:08x}", RandomState::new().hash_one(()) as u32),
        launches: Vec::new(),
        line: JobLine::new(Verbosity::Normal),
        began: Instant::now(),
        logged: Instant::now(),
        last_work: None,
        peak: 0,
        failure: None,
        failures: vec![0; args.target.places()],
    };
    let ended = runtime::start()?.block_on(run.serve());
    run.line.close();
    stderr::write_line(format_args!(
        "mesh: {}, at most {} at a time, {}",
        counted(run.burst.started(), "start"),
        counted(run.peak, "worker"),
        run.cost()
    ));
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
                .unwrap_or("they did not join, lack what the thunks demand, or end before a thunk does (--max-lifetime, or the timeout of a function)");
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
    let token = std::env::var_os(TOKEN_VARIABLE).map(|_| "TOKEN");
    groups(args, 0..args.max.into()).into_iter().try_for_each(|Range { start, end }| {
        let (name, place) = (format!("burst-{start}"), start as usize % args.target.places());
        print_line(
            Order { name: &name, count: end - start, place, ticket: "TICKET", token }.command(args),
        )
    })
}

struct Run<'a> {
    args: &'a BurstArgs,
    burst: Burst,
    /// Beginning of the names of all workers.
    name: String,
    launches: Vec<Launch>,
    line: JobLine,
    began: Instant,
    logged: Instant,
    last_work: Option<Instant>,
    /// Largest number of workers that were connected at the same time.
    peak: usize,
    /// Reason why the last command failed.
    failure: Option<String>,
    /// Number of commands in a row that have failed, for each place.
    failures: Vec<usize>,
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
        for launch in &mut self.launches {
            inputs.extend(launch.update(&self.args.target, &members).into_iter().map(Input::Ended));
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
        for ended in Vec::from_iter(self.launches.extract_if(.., |it| it.has_ended())) {
            let (failure, count) = (ended.failure(), &mut self.failures[ended.place]);
            *count = if failure.is_some() { *count + 1 } else { 0 };
            if let Some(reason) = failure.filter(|reason| self.failure.as_ref() != Some(reason)) {
                self.note(format_args!("a worker failed: {reason}"));
                self.failure = Some(reason);
            }
        }
        self.peak = self.peak.max(connected);
        self.last_work = (backlog.thunks > 0).then(Instant::now).or(self.last_work);
        let state = format!(
            "{connected} of {} connected, {} left, {}",
            counted(all, "worker"),
            counted(backlog.thunks, "thunk"),
            self.cost()
        );
        self.line.draw(&state);
        if all > 0 && self.logged.elapsed() > LOG_INTERVAL {
            self.note(state);
        }
        inputs.into_iter().chain([Input::Backlog(backlog)]).try_for_each(|input| self.handle(input))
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
        for workers in groups(self.args, workers) {
            let load = |place| self.launches.iter().filter(|it| it.place == place).count();
            let place =
                (0..self.failures.len()).min_by_key(|place| self.failures[*place] + load(*place));
            let name = format!("{}-{}", self.name, workers.start);
            self.launches.push(Launch::start(self.args, name, workers, place.unwrap_or(0))?);
        }
        Ok(())
    }

    fn note(&mut self, text: impl std::fmt::Display) {
        self.logged = Instant::now();
        self.line.hide_for(|| stderr::write_line(format_args!("mesh: {text}")));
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
