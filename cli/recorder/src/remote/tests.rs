//! Queries and reports of members, honest and dishonest ones.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::{OutputObject, Usage};
use mesh_protocol::time::Span;
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::{Store, StoreOptions};
use mesh_tests::Fuzz;
use parking_lot::Mutex;

use super::command::{RemoteCommand, RemoteResult};
use super::layout::REPORT;
use super::plan::RemotePlanner;
use super::prediction::Prediction;
use super::view::{Answer, Query};
use crate::model::change::Change;
use crate::model::command::RecordedCommand;
use crate::model::footprint::Use;
use crate::model::observation::{Observation, Observations};
use crate::model::observed::Section;
use crate::model::only_here::OnlyHere;
use crate::model::report::Report;
use crate::model::uncacheable::Uncacheable;
use crate::observe::options::RecordOptions;
use crate::recorder::Recorder;
use crate::replay::end::RecordedEnd;
use crate::replay::memo::Manifests;

/// A command `sort in > out`, and a member that may report anything about it.
struct Bench {
    place: tempfile::TempDir,
    store: Store,
    recorder: Recorder,
    command: RefCell<RemoteCommand>,
}

impl Bench {
    fn new() -> Self {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("work");
        for path in [
            "work/.git/config",
            "work/secret",
            "work/named",
            "work/closed/a",
            "work/.envs/a",
            "work/sub/.git/config",
            "keys/key",
            "shared/a",
            "shared/open",
            "shared/closed",
            "shared/.env",
            "env/lib/m",
            "env/bin/tool",
        ] {
            let path = place.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "hidden").unwrap();
        }
        fs::write(place.path().join("work/sub/.git/config"), "url = https://u:hidden@h/r").unwrap();
        for path in ["work/secret", "work/named", "work/closed", "shared/a", "shared/closed"] {
            fs::set_permissions(place.path().join(path), PermissionsExt::from_mode(0o700)).unwrap();
        }
        symlink("../keys", directory.join("link")).unwrap();
        fs::write(directory.join("in"), "b\na\n").unwrap();
        fs::write(place.path().join("other"), "other").unwrap();
        let home = place.path().join("home");
        let store = Store::open(StoreOptions::new(home.join("store"))).unwrap();
        let shared = ["../shared".into(), "../shared/a".into()];
        let planner =
            RemotePlanner::new(store.clone(), &home, &directory, &shared, Arc::default()).unwrap();
        let command = RecordedCommand {
            words: ["sh", "-c", "sort in > out", "named", "..", "../env/bin/tool"]
                .map(OsString::from)
                .to_vec(),
            directory: directory.clone(),
            environment: BTreeMap::new(),
            compares_times: false,
            listed: Vec::new(),
            input: None,
            repeatable: Vec::new(),
            action: None,
        };
        let own = [(directory.join("in"), Use::Read), (directory.join("out"), Use::Written)];
        let prediction = Prediction { common: Arc::new(own.into()), ..Prediction::default() };
        let command = planner.plan(command, &prediction, RecordOptions::default()).unwrap();
        Self {
            recorder: Recorder::new(store.clone(), &home),
            place,
            store,
            command: command.into(),
        }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.place.path().join(path)
    }

    fn ask(&mut self, path: &str, used: Use) -> Option<Answer> {
        let query = Query { path: self.path(path).into(), used, has_neighbours: true };
        Answer::decode(&self.command.get_mut().answer(&query.encode().unwrap()))
    }

    /// Returns the report of a member that did what the command says.
    fn report(&self) -> Report {
        let seen = Observation::of(&self.path("work/in")).with_content(Digest::of(b"b\na\n"));
        let content = self.store.put_bytes(b"a\nb\n").unwrap();
        Report {
            observed: Observations::from([(self.path("work/in").into(), seen)]).into(),
            changes: [(self.path("work/out").into(), Change::of_new_file(content, 0o644))].into(),
            ..Report::default()
        }
    }

    fn adopt(&self, report: &Report) -> Result<RecordedEnd, OnlyHere> {
        let bytes = report.encode().unwrap();
        let name = ValueName(self.store.put_bytes(&bytes).unwrap());
        let entry = TreeEntry::File { name, executable: false };
        let tree = Tree::new([(REPORT.to_owned(), entry)].into()).unwrap();
        let empty = ValueName(self.store.put_bytes(b"").unwrap());
        let report = OutputObject::Tree(self.store.trees().put_tree_value(&tree).unwrap());
        self.recorder
            .adopt(
                &mut self.command.borrow_mut(),
                &RemoteResult { report, streams: [empty; 2] },
                false,
            )
            .unwrap()
    }
}

#[test]
fn an_honest_report_has_the_effect_of_the_command() {
    let bench = Bench::new();
    bench.adopt(&bench.report()).unwrap();
    assert_eq!(fs::read(bench.path("work/out")).unwrap(), b"a\nb\n");
}

#[test]
fn the_usage_of_a_member_stays_with_its_result() {
    let bench = Bench::new();
    let usage = Usage { wall_time: Span::from_s(2), cpu_time: Span::from_s(3), ..Usage::default() };
    let report = Report { usage, sections: vec![Section::default()], ..bench.report() };
    assert_eq!(bench.adopt(&report).unwrap().usage, usage);
    let manifests = Manifests::new(&bench.path("home"));
    let manifest = manifests.find(&bench.store, bench.command.borrow().keys, &BTreeMap::new());
    assert_eq!(manifest.unwrap().usage, usage);
}

#[test]
fn a_member_changes_only_files_that_the_command_changes() {
    let bench = Bench::new();
    let refuse = |what: &str, change: &dyn Fn(&mut Report)| {
        let mut report = bench.report();
        change(&mut report);
        assert!(bench.adopt(&report).is_err(), "{what}");
        assert!(!bench.path("work/out").exists(), "{what}");
        assert_eq!(fs::read(bench.path("other")).unwrap(), b"other", "{what}");
    };
    let content = bench.store.put_bytes(b"evil").unwrap();
    let out = OsString::from(bench.path("work/out"));
    for path in [
        "other",
        "new",
        "work/out/../../other",
        "work/secret",
        "work/.git/hook",
        "work/.rc",
        "work/link/new",
        "env/bin/tool",
    ] {
        refuse(path, &|report| {
            drop(
                report.changes.insert(bench.path(path).into(), Change::of_new_file(content, 0o644)),
            )
        });
    }
    for target in ["secret", ".git/config"] {
        let Change::File { attributes, .. } = Change::of_new_file(content, 0o644) else {
            unreachable!()
        };
        refuse(target, &|report| {
            drop(report.changes.insert(out.clone(), Change::Link(target.into(), attributes)))
        });
    }
    refuse("a removal", &|report| {
        drop(report.changes.insert(bench.path("work/secret").into(), Change::Removed))
    });
    refuse("the rights of another user", &|report| {
        report.changes.insert(out.clone(), Change::of_new_file(content, 0o4755));
    });
    refuse("another input", &|report| {
        let seen = Observation::of(&bench.path("other")).with_content(Digest::of(b""));
        report.observed.seen.insert(bench.path("other").into(), seen);
    });
    refuse("a file that is here", &|report| {
        report.observed.seen.insert(bench.path("other").into(), Observation::Absent);
    });
    refuse("a refused change", &|report| report.refused.push(bench.path("other").into()));
    refuse("an uncacheable run", &|report| {
        report.uncacheable = Some(Uncacheable::Reported("the moon".into()))
    });
}

#[test]
fn a_member_gets_only_files_of_the_project_or_named_ones() {
    let mut bench = Bench::new();
    for path in ["work/in", "work/named", "shared/a", "shared/open", "env/lib/m"] {
        let sent = Vec::from_iter(bench.ask(path, Use::Read).unwrap().inline.into_values());
        assert_eq!(sent, [fs::read(bench.path(path)).unwrap()], "{path}");
    }
    let through_proc = format!("/proc/self/root{}", bench.path("keys/key").display());
    for path in ["/proc/self/environ", &through_proc, "/dev/zero"] {
        assert_eq!(bench.ask(path, Use::Read).unwrap().view.entries.len(), 1, "{path}");
    }
    assert!(bench.ask("keys/absent", Use::Read).unwrap().view.listings.is_empty());
    let files = [
        "work/secret",
        "work/closed/a",
        "work/.envs/a",
        "work/sub/.git/config",
        "shared/closed",
        "shared/.env",
        "other",
        "keys/key",
        "work/link/key",
        "work/../keys/key",
    ];
    let others = [("keys", Use::Listed), ("work/closed", Use::Listed), ("keys/key", Use::Exists)];
    for (path, used) in files.map(|path| (path, Use::Read)).into_iter().chain(others) {
        bench.command.get_mut().refusal = None;
        assert!(bench.ask(path, used).is_none(), "{path}");
        assert!(bench.ask("work/in", Use::Read).is_none(), "after {path}");
        assert!(
            bench.adopt(&bench.report()).unwrap_err().to_string().contains("--share"),
            "{path}"
        );
    }
}

#[test]
fn damaged_queries() {
    let command = Mutex::new(Bench::new().command.into_inner());
    let query =
        Query { path: "/usr/../absent/./a".into(), used: Use::Listed, has_neighbours: false };
    Fuzz::new("query").with([query.encode().unwrap()]).run(|bytes| {
        let mut command = command.lock();
        command.refusal = None;
        !command.answer(bytes).is_empty()
    });
}

#[test]
fn damaged_reports() {
    let report = Bench::new().report().encode().unwrap();
    Fuzz::new("report").with([report]).run(|bytes| Report::decode(bytes).is_ok());
}
