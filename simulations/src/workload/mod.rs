//! Workloads: `[workload]` of a scenario becomes a [`Graph`].
//!
//! A workload is read once ([`Workload::read`]) and built for each seed ([`Workload::build`]). It
//! consists of one job, or of many that arrive over time (`[workload.arrivals]`). A *mix* has several
//! parts, each with its own kind of jobs, arrivals and users. Data are content-addressed
//! objects: a host fetches the common input of two tasks once.
//!
//! Not modelled: outputs that are thunks of unknown shape (the tasks that a task reveals are
//! drawn when the graph is built, although no policy sees them earlier), and failures of programs.

mod arrivals;
mod fit;
mod generate;
mod graph;
mod jobs;
mod recording;
mod trace;
mod workflow;

use crate::config::{ConfigError, Section};
use crate::kernel::{Purpose, RandomStream};
use crate::limits::{TASKS_MAX, WORKLOADS_MAX};

pub use graph::{Builder, Graph, Job, JobId, Object, ObjectId, ObjectOrigin, Spec, Task, TaskId};
pub use recording::Recording;
pub use trace::{RecordedBuild, RecordedMember, RecordedMesh, Trace};
pub use workflow::Workflow;

use arrivals::Arrivals;
use generate::{Bag, Fan, Fibonacci, Make, Video};
use graph::Demand;
use jobs::Jobs;

/// Contents of a scenario's `[workload]`, or of all its `[[workload]]`.
#[derive(Debug)]
pub struct Workload {
    parts: Vec<Part>,
}

/// Jobs of one kind.
#[derive(Debug)]
struct Part {
    name: String,
    kind: Kind,
    arrivals: Arrivals,
}

#[derive(Debug)]
enum Kind {
    Bag(Bag),
    Fan(Fan),
    Fibonacci(Fibonacci),
    Make(Make),
    Video(Video),
    Recording(Recording),
    Trace(Trace),
    Workflow(Workflow),
    Jobs(Jobs),
}

/// The workload exceeds the limits on tasks or objects.
#[derive(Debug, thiserror::Error)]
#[error(
    "the workload has more than {} tasks or {} objects, or does not fit into the available memory",
    crate::limits::TASKS_MAX,
    crate::limits::USES_MAX
)]
pub struct TooLarge;

type Reader = fn(&Section<'_>) -> Result<Kind, ConfigError>;

const READERS: [(&str, Reader); 9] = [
    ("bag", |section| Bag::read(section).map(Kind::Bag)),
    ("fan", |section| Fan::read(section).map(Kind::Fan)),
    ("fibonacci", |section| Fibonacci::read(section).map(Kind::Fibonacci)),
    ("make", |section| Make::read(section).map(Kind::Make)),
    ("video", |section| Video::read(section).map(Kind::Video)),
    ("recording", |section| Recording::read(section).map(Kind::Recording)),
    ("trace", |section| Trace::read(section).map(Kind::Trace)),
    ("workflow", |section| Workflow::read(section).map(Kind::Workflow)),
    ("jobs", |section| Jobs::read(section).map(Kind::Jobs)),
];

impl Workload {
    /// Reads `[workload]`.
    pub fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        Ok(Self { parts: vec![Part::read(section, 0)?] })
    }

    /// Reads the key `workload` of a scenario: a table, or an array of tables for a mix.
    pub(crate) fn read_key(root: &Section<'_>) -> Result<Self, ConfigError> {
        if !root.is_array("workload") {
            let section = root.section("workload")?;
            return Self::read(&root.need("workload", section, "a table [workload]")?);
        }
        let sections = root.sections("workload")?;
        if !(1..=WORKLOADS_MAX).contains(&sections.len()) {
            let allowed = format!("1 to {WORKLOADS_MAX} [[workload]]");
            return Err(root.wrong("workload", format!("{} tables", sections.len()), allowed));
        }
        let mut parts = Vec::<Part>::new();
        for section in &sections {
            let next_user = parts.iter().map(|it| it.arrivals.next_user()).max();
            let part = Part::read(section, next_user.unwrap_or(0))?;
            if matches!(part.kind, Kind::Jobs(_)) && sections.len() > 1 {
                return Err(section.wrong("kind", "batch jobs cannot be mixed", "another kind"));
            }
            if parts.iter().any(|other| other.name == part.name) {
                let problem = format!("two workloads are called {:?}", part.name);
                return Err(section.wrong("name", problem, "a name of its own"));
            }
            parts.push(part);
        }
        Ok(Self { parts })
    }

    /// Returns true if the scenario has several `[[workload]]`.
    pub fn is_mix(&self) -> bool {
        self.parts.len() > 1
    }

    /// Returns the name of the part at this position.
    pub(crate) fn name(&self, part: u32) -> &str {
        &self.parts[part as usize].name
    }

    /// Returns true for a stream of jobs, and false for a single job.
    pub(crate) fn has_many_jobs(&self) -> bool {
        self.is_batch() || self.parts.iter().map(Part::jobs).sum::<usize>() > 1
    }

    /// Builds the graph for a seed. The jobs of a part do not depend on the parts after it.
    pub fn build(&self, seed: u64) -> Result<Graph, TooLarge> {
        // The builder would notice this only after it has filled gigabytes.
        if self.parts.iter().map(Part::least_tasks).fold(0, usize::saturating_add) > TASKS_MAX {
            return Err(TooLarge);
        }
        let mut jobs = Vec::new();
        for (at, part) in (0..).zip(&self.parts) {
            let drawn = (0..).zip(part.arrivals.draw(seed, at));
            jobs.extend(drawn.map(|(number, (arrival, user))| (arrival, at, number, user)));
        }
        jobs.sort_unstable();
        let mut builder = Builder::default();
        for (arrival, part, number, user) in jobs {
            if builder.is_full() {
                return Err(TooLarge);
            }
            if !self.is_batch() {
                builder.job_of(part, arrival, user);
            }
            let mut rng = RandomStream::of_pair(seed, Purpose::Workload, part, number);
            self.parts[part as usize].generate(&mut builder, &mut rng);
        }
        builder.finish().ok_or(TooLarge)
    }
}

impl Part {
    fn read(section: &Section<'_>, next_user: u32) -> Result<Self, ConfigError> {
        let kind = section.need_choice("kind", &READERS)?(section)?;
        let arrivals = Arrivals::read(section, next_user)?;
        let name = section.text("name")?.or(section.text("kind")?).unwrap_or_default().to_owned();
        section.finish()?;
        Ok(Self { name, kind, arrivals })
    }

    fn jobs(&self) -> usize {
        self.arrivals.count as usize
    }

    /// Returns a lower bound on the number of its tasks.
    fn least_tasks(&self) -> usize {
        let tasks = match &self.kind {
            Kind::Bag(bag) => bag.len(),
            Kind::Workflow(workflow) => workflow.len(),
            Kind::Jobs(jobs) => jobs.len(),
            _ => 1,
        };
        tasks.max(1).saturating_mul(self.jobs())
    }

    /// Adds the tasks of one job.
    fn generate(&self, builder: &mut Builder, rng: &mut RandomStream) {
        match &self.kind {
            Kind::Bag(bag) => bag.generate(builder, rng),
            Kind::Fan(fan) => fan.generate(builder, rng),
            Kind::Fibonacci(fibonacci) => fibonacci.generate(builder, rng),
            Kind::Make(make) => make.generate(builder, rng),
            Kind::Video(video) => video.generate(builder, rng),
            Kind::Recording(recording) => recording.generate(builder, rng),
            Kind::Trace(trace) => trace.generate(builder),
            Kind::Workflow(workflow) => workflow.generate(builder),
            Kind::Jobs(jobs) => jobs.generate(builder),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Document;

    fn build(text: &str) -> Graph {
        let document = Document::parse(text, "a.toml", Path::new("")).unwrap();
        Workload::read(&document.root()).unwrap().build(1).unwrap()
    }

    /// Checks that ids are topological, that consumers mirror inputs, and that only earlier tasks
    /// reveal others.
    fn check(graph: &Graph) {
        for (at, task) in graph.tasks().iter().enumerate() {
            let id = TaskId(at as u32);
            for &input in graph.inputs(id) {
                assert!(graph.consumers(input).contains(&id));
                if let ObjectOrigin::Product(maker) = graph.object(input).origin {
                    assert!(maker < id, "{maker:?} makes an input of {id:?}");
                }
            }
            for output in graph.outputs(id) {
                assert_eq!(graph.object(output).origin, ObjectOrigin::Product(id));
            }
            if let Some(by) = task.revealed_by {
                assert!(by < id && graph.reveals(by).contains(&id));
            }
        }
    }

    fn count(graph: &Graph, class: &str) -> usize {
        let class = graph.classes().iter().position(|name| name == class).unwrap();
        graph.tasks().iter().filter(|task| usize::from(task.class) == class).count()
    }

    #[test]
    fn generators_produce_the_documented_graphs() {
        let graph =
            build("kind = 'make'\nunits = 10\nlibraries = 3\ncompile = 1\nlink = 2\narchive = 0.5");
        check(&graph);
        assert_eq!(
            [count(&graph, "compile"), count(&graph, "archive"), count(&graph, "link")],
            [10, 3, 1]
        );
        assert_eq!(graph.critical_paths(), [3.5]);

        let graph =
            build("kind = 'fan'\nstages = 2\nwidth = 5\nwork = 1\nsplit = 0.25\njoin = 0.5");
        check(&graph);
        assert_eq!(graph.tasks().len(), 2 * (5 + 2));
        assert_eq!(graph.critical_paths(), [3.5]);

        // Chunks 1 and 3 are rebased on 0 and 2.
        let graph = build("kind = 'video'\nchunks = 4\nbatch = 2");
        check(&graph);
        assert_eq!([count(&graph, "encode"), count(&graph, "rebase")], [4, 2]);
        let chain: f64 = 10.0 + 0.3 + 2.0 + 1.0 + 0.1;
        assert!((graph.critical_paths()[0] - chain).abs() < 1e-9);
    }

    #[test]
    fn equal_calls_are_one_task_with_memo() {
        let tree = build("kind = 'fibonacci'\nn = 10\nmemo = false\ncall = 1\nadd = 1");
        check(&tree);
        // fib(11) leaves, and one call and one addition for each inner node.
        assert_eq!([count(&tree, "call"), count(&tree, "add")], [89 + 88, 88]);
        let chain = build("kind = 'fibonacci'\nn = 70\ncall = 1\nadd = 1");
        check(&chain);
        // gg needs the same number of executions, 140.
        assert_eq!([count(&chain, "call"), count(&chain, "add")], [71, 69]);
        // Calls halve the depth: fib(n) reveals fib(n-2) directly. Additions are serial.
        assert_eq!(chain.critical_paths(), [1.0 + 35.0 + 69.0]);
    }

    #[test]
    fn a_recording_has_the_measured_work() {
        let graph = build("kind = 'recording'\nbuild = 'ffmpeg'");
        check(&graph);
        assert_eq!(graph.tasks().len(), 1998);
        let work: f64 = graph.tasks().iter().map(|task| task.work_s).sum();
        assert!((work - 679.251).abs() < 0.01, "{work}");
        // Every object file ends up in an archive, so the links read only archives and the
        // toolchain.
        let link = graph.classes().iter().position(|name| name == "link").unwrap();
        let links = (0..1998).map(TaskId).filter(|t| usize::from(graph.task(*t).class) == link);
        assert!(links.clone().count() == 2);
        links.for_each(|task| assert_eq!(graph.inputs(task).len(), 8));
    }

    const OLD: &str = r#"{"name": "w", "schemaVersion": "VERSION", "workflow": {"tasks": [
        {"name": "b_2", "parents": ["a_1"], "RUNTIME": 2, "files": [
            {"name": "f", "link": "input", "SIZE": 10}, {"name": "g", "link": "output", "SIZE": 7}]},
        {"name": "c_3", "category": "last", "parents": ["a_1", "b_2"], "RUNTIME": 3,
            "files": [{"name": "g", "link": "input", "SIZE": 7}]},
        {"name": "a_1", "RUNTIME": 1, "files": [
            {"name": "s", "link": "input", "SIZE": 5}, {"name": "f", "link": "output", "SIZE": 10}]}]}}"#;
    const NEW: &str = r#"{"name": "w", "schemaVersion": "VERSION", "workflow": {
        "specification": {"tasks": [
            {"name": "b", "id": "b_2", "parents": ["a_1"], "inputFiles": ["f"], "outputFiles": ["g"]},
            {"name": "last", "id": "c_3", "parents": ["a_1", "b_2"], "inputFiles": ["g"]},
            {"name": "a", "id": "a_1", "inputFiles": ["s"], "outputFiles": ["f"]}],
          "files": [{"id": "s", "sizeInBytes": 5}, {"id": "f", "sizeInBytes": 10}, {"id": "g", "sizeInBytes": 7}]},
        "execution": {"tasks": [{"id": "a_1", "runtimeInSeconds": 1}, {"id": "b_2", "runtimeInSeconds": 2},
          {"id": "c_3", "runtimeInSeconds": 3}]}}}"#;

    #[test]
    fn all_versions_of_wfformat_give_the_same_graph() {
        let old = |version: &str, runtime: &str, size: &str| {
            OLD.replace("VERSION", version).replace("RUNTIME", runtime).replace("SIZE", size)
        };
        let texts = [
            old("1.0", "runtime", "size").replace("tasks", "jobs"),
            old("1.2", "runtime", "size").replace("tasks", "jobs"),
            old("1.3", "runtime", "size"),
            old("1.4", "runtimeInSeconds", "sizeInBytes"),
            NEW.replace("VERSION", "1.5"),
            NEW.replace("VERSION", "1.6"),
        ];
        for text in texts {
            let workflow = Workflow::parse(&text, &mut Default::default()).unwrap();
            let mut builder = Builder::default();
            workflow.generate(&mut builder);
            let graph = builder.finish().unwrap();
            check(&graph);
            assert_eq!(graph.classes(), ["a", "b", "last"]);
            assert_eq!(graph.critical_paths(), [6.0]);
            let sizes = |task| {
                graph
                    .inputs(TaskId(task))
                    .iter()
                    .map(|&o| graph.object(o).bytes)
                    .collect::<Vec<_>>()
            };
            // The parent a_1 of c_3 passes no file: a dependency without bytes.
            assert_eq!([sizes(0), sizes(1), sizes(2)], [vec![5], vec![10], vec![7, 0]]);
        }
    }

    #[test]
    fn invalid_workflows_are_rejected() {
        let error = |text: String| Workflow::parse(&text, &mut Default::default()).unwrap_err();
        assert!(error(NEW.replace("VERSION", "2.0")).contains("supported: 1.0 to 1.6"));
        let known = NEW.replace("VERSION", "1.5");
        assert!(error(known.replace("[\"a_1\"]", "[\"c_3\"]")).contains("cycle"));
        assert!(error(known.replace("[\"a_1\"]", "[\"z\"]")).contains("unknown parent"));
        assert!(error(known.replace("{\"id\": \"g\"", "{\"id\": \"h\"")).contains("no size"));
    }

    #[test]
    fn jobs_arrive_over_time_and_share_common_objects() {
        let graph = build(
            "kind = 'bag'\nwork = 1\ncommon = '1 MB'\ninput = 5\n[arrivals]\ncount = 2000\nusers = 3\n\
             every = { distribution = 'exponential', mean = 4 }",
        );
        check(&graph);
        assert_eq!(graph.jobs().len(), 2000);
        assert_eq!(graph.objects().len(), 2001);
        let last = graph.jobs()[1999].arrival.seconds();
        assert!((last / 1999.0 - 4.0).abs() < 0.3, "{last}");
        assert!((0..3).all(|user| graph.jobs().iter().any(|job| job.user == user)));
    }
}
