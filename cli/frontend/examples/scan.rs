//! Measures the cost of planning compiles. Each source file becomes a thunk, which is not run.
//!
//! `cargo run --release -p mesh-frontend --example scan -- FILE… [-- OPTION…]`
//!
//! The files are planned as `gcc OPTION… -c FILE` in the working directory, in four passes: *cold*
//! (empty caches and store), *restarted* (empty caches, store of the first pass), *warm* (caches
//! of the second pass) and *parallel* (as the second, on all cores). Each output line has tab-separated columns: pass, number of files, wall
//! time and CPU time of the pass in milliseconds. A call that would run locally is an error.

use std::path::{Path, PathBuf};
use std::time::Instant;

use mesh_frontend::{Call, Frontends, Plan, Settings, StoreFiles};
use mesh_store::{Store, StoreOptions};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Error> {
    let mut arguments = std::env::args().skip(1);
    let units: Vec<String> = arguments.by_ref().take_while(|word| word != "--").collect();
    let options: Vec<String> = arguments.collect();
    let calls = calls(&units, &options)?;

    let directory = tempfile::tempdir()?;
    let store = Store::open(StoreOptions::new(directory.path().join("store")))?;
    let first = Planner::new(&store);
    first.pass("cold", &calls, 1)?;
    let second = Planner::new(&store);
    second.pass("restarted", &calls, 1)?;
    second.pass("warm", &calls, 1)?;
    Planner::new(&store).pass("parallel", &calls, std::thread::available_parallelism()?.get())
}

fn calls(units: &[String], options: &[String]) -> Result<Vec<Call>, Error> {
    let program = gcc().ok_or("no gcc in PATH")?;
    let working_directory = std::env::current_dir()?;
    let environment = std::env::vars().collect();
    let call = Call { program, arguments: Vec::new(), working_directory, environment, input: None };
    let call_of = |unit: &String| {
        let object = format!("{}.o", Path::new(unit).file_stem()?.to_str()?);
        let mut arguments = vec!["gcc".to_owned()];
        arguments.extend_from_slice(options);
        arguments.extend(["-c".to_owned(), unit.clone(), "-o".to_owned(), object]);
        Some(Call { arguments, ..call.clone() })
    };
    units
        .iter()
        .map(|unit| call_of(unit).ok_or_else(|| format!("not a source file: {unit}").into()))
        .collect()
}

fn gcc() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|directory| directory.join("gcc")).find(|file| file.is_file())
}

struct Planner {
    frontends: Frontends,
    files: StoreFiles,
}

impl Planner {
    fn new(store: &Store) -> Self {
        Self {
            frontends: Frontends::new(Settings::default()),
            files: StoreFiles::new(store.clone()),
        }
    }

    #[allow(clippy::disallowed_macros)] // A benchmark prints its figures.
    fn pass(&self, name: &str, calls: &[Call], threads: usize) -> Result<(), Error> {
        let began = Instant::now();
        let cpu = std::thread::scope(|scope| {
            let part =
                |first| scope.spawn(move || self.plan(calls.iter().skip(first).step_by(threads)));
            let parts = Vec::from_iter((0..threads).map(part));
            parts
                .into_iter()
                .map(|it| it.join().map_err(|_| "a thread panicked")?)
                .sum::<Result<f64, _>>()
        })?;
        let wall = began.elapsed().as_secs_f64() * 1e3;
        println!("{name}\t{}\t{wall:.3}\t{cpu:.3}", calls.len());
        Ok(())
    }

    /// Returns the CPU time that the calls take, in milliseconds.
    fn plan<'c>(&self, calls: impl Iterator<Item = &'c Call>) -> Result<f64, Error> {
        let before = cpu_ms()?;
        for call in calls {
            match self.frontends.plan(call, &self.files) {
                Plan::Thunk(planned) => drop(planned.thunk.encode()?),
                Plan::Local(reason) => return Err(format!("{:?}: {reason}", call.arguments).into()),
                Plan::NeedsContent(paths) => return Err(format!("placeholders: {paths:?}").into()),
            }
        }
        Ok(cpu_ms()? - before)
    }
}

/// Returns the CPU time of this thread in milliseconds (`schedstat` in proc(5)).
/// The time of compilers that it runs is not included.
fn cpu_ms() -> Result<f64, Error> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    let ns: f64 = text.split(' ').next().unwrap_or_default().parse()?;
    Ok(ns / 1e6)
}
