//! Simulator for scheduling on a mesh: predicts how long a workload takes on given machines under a
//! given policy.
//!
//! Researchers use it to compare scheduling policies, and developers to evaluate a change of a
//! policy before its release. A simulation is a discrete-event simulation of hosts, a network,
//! faults and a graph of tasks, in virtual time and on one thread. Its result depends on the
//! scenario and the seed alone: it has the same bytes on any machine.
//!
//! ```text
//! scenario.toml --config--> Scenario = Platform + Workload + policy
//!                              | seed
//!      Hosts, Graph  <---------+
//!            \   /
//!       oracle or mesh  <-- kernel (events, random streams), network (transfers), policy (placements)
//!              |
//!           Outcome = Summary + a record per task  --experiment--> sweeps, comparisons --report--> HTML
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`config`] | scenario files, errors with line numbers |
//! | [`platform`], [`network`], [`workload`] | hosts and outages; links and transfers; tasks, objects and jobs |
//! | [`oracle`] | engine in which a [`policy`] knows the whole state |
//! | [`mesh`] | engine that runs the protocol's own state machines |
//! | [`simulation`] | input and output of both engines |
//! | [`experiment`], [`report`] | many seeds, sweeps, comparisons; figures, HTML and traces |
//! | [`provenance`] | version, and hashes of the files on which results depend |
//! | [`kernel`], [`limits`] | virtual time, event queue, random streams; all bounds |
//!
//! A module uses only those before it in this order: `kernel`, `config`, `platform`, `network`, `workload`,
//! `simulation`, `oracle`, `policy`, `mesh`, `experiment`, `report`.
//!
//! [`oracle`] describes the life of a task, and [`policy`] how to add a policy.
//! [`experiment::Scenario`] runs a scenario:
//!
//! ```
//! use mesh_simulations::config::Document;
//! use mesh_simulations::experiment::Scenario;
//!
//! let text = "
//!     title = 'ten tasks on four cores'
//!     [platform]
//!     [[platform.hosts]]
//!     name = 'worker'
//!     count = 2
//!     cores = 2
//!     [workload]
//!     kind = 'bag'
//!     tasks = 10
//!     work = '3 s'
//!     [policy]
//!     name = 'fifo'
//! ";
//! let document = Document::parse(text, "example.toml", std::path::Path::new(""))?;
//! let outcome = Scenario::read(&document)?.run(1)?;
//! assert_eq!(outcome.summary.makespan_s, 9.0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Fidelities
//! - `fast`: a global policy, and a network without contention. Most of the literature uses this
//!   setting.
//! - `flow`: the same with links that are shared by max-min fairness.
//! - `protocol`: the state machines of `mesh_protocol::sched` themselves, with gossip, claims and
//!   leases ([`mesh`]). It shows the cost of a decentralised protocol, while the other two show the
//!   best that one could reach.
//!
//! # Validation
//! Tests verify that:
//!
//! - M/M/c queues wait as long as Erlang's formula predicts, within 1 %, and each job as long as
//!   the recursion of Kiefer and Wolfowitz predicts;
//! - identical tasks, chains and shared links take exactly the time that arithmetic gives;
//! - 54 makespans of three workflows with 1,000 tasks, on three sets of hosts and three networks, with
//!   late and early transfers,
//!   equal SimGrid's within 1e-6 (`validation/`), and so do 12 on platform files under CM02 and LV08;
//! - a thousand sleeps on 33 real nodes, all on one machine, take the measured time within a tenth,
//!   if the cost of the machine is calibrated with a recording of other thunks
//!   ([`experiment::Calibration`]);
//! - three recorded runs of real nodes, on a fast link, on a home line and with a killed worker, replay
//!   within a tenth ([`experiment::Replay`]).

pub mod config;
pub mod experiment;
mod input;
pub mod kernel;
pub mod limits;
mod memory;
pub mod mesh;
pub mod network;
pub mod oracle;
pub mod platform;
mod plural;
pub mod policy;
pub mod provenance;
pub mod report;
pub mod simulation;
pub mod workload;
