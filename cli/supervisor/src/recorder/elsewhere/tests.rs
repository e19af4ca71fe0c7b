//! Reports of members, honest and dishonest ones.

use std::fs;

use mesh_protocol::thunk::Usage;
use mesh_protocol::tree::Tree;
use mesh_store::StoreOptions;
use mesh_tests::Fuzz;

use super::*;
use crate::recorder::changes::Change;

/// A command `sort in > out`, and a member that may report anything about it.
struct Bench {
    place: tempfile::TempDir,
    store: Store,
    recorder: Recorder,
    command: RemoteCommand,
}

impl Bench {
    fn new() -> Self {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("work");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("in"), "b\na\n").unwrap();
        fs::write(place.path().join("other"), "other").unwrap();
        let home = place.path().join("home");
        let store = Store::open(StoreOptions::new(home.join("store"))).unwrap();
        let planner = RemotePlanner::new(store.clone(), &home, &directory, &[]).unwrap();
        let command = RecordedCommand {
            words: ["sh", "-c", "sort in > out"].map(OsString::from).to_vec(),
            directory: directory.clone(),
            environment: BTreeMap::new(),
            compares_times: false,
        };
        let own = [(directory.join("in"), Use::Read), (directory.join("out"), Use::Written)];
        let own = own.map(|(path, used)| (path, used.into()));
        let prediction = Prediction { common: Arc::default(), own: own.into() };
        let command = planner.plan(command, &prediction, RecordOptions::default()).unwrap();
        Self { recorder: Recorder::new(store.clone(), &home), place, store, command }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.place.path().join(path)
    }

    /// Returns the report of a member that did what the command says.
    fn report(&self) -> Report {
        let seen = Observation::of(&self.path("work/in")).with_content(Digest::of(b""));
        let content = self.store.put_bytes(b"a\nb\n").unwrap();
        Report {
            seen: [(self.path("work/in").into(), seen)].into(),
            changes: [(self.path("work/out").into(), Change::of_new_file(content, 0o644))].into(),
            ..Report::default()
        }
    }

    fn adopt(&self, report: &Report) -> Result<RecordedEnd, OnlyHere> {
        let bytes = codec::encode(REPORT_FORMAT, report).unwrap();
        let name = ValueName(self.store.put_bytes(&bytes).unwrap());
        let entry = TreeEntry::File { name, executable: false };
        let tree = Tree::new([(REPORT.to_owned(), entry)].into()).unwrap();
        let empty = ValueName(self.store.put_bytes(b"").unwrap());
        let reduction = Reduction {
            thunk: self.command.name,
            outputs: [(
                self.command.tag.clone(),
                OutputObject::Tree(self.store.put_tree_value(&tree).unwrap()),
            )]
            .into(),
            stdout: empty,
            stderr: empty,
            usage: Usage::default(),
            executor: "other".to_owned(),
            finished_at_s: 0,
        };
        self.recorder.adopt(&self.command, &reduction, false).unwrap()
    }
}

#[test]
fn an_honest_report_has_the_effect_of_the_command() {
    let bench = Bench::new();
    bench.adopt(&bench.report()).unwrap();
    assert_eq!(fs::read(bench.path("work/out")).unwrap(), b"a\nb\n");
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
    refuse("another file", &|report| {
        let change = Change::of_new_file(content, 0o644);
        report.changes.insert(bench.path("other").into(), change);
    });
    refuse("a way up", &|report| {
        let change = Change::of_new_file(content, 0o644);
        report.changes.insert(bench.path("work/out/../../other").into(), change);
    });
    refuse("the rights of another user", &|report| {
        report.changes.insert(out.clone(), Change::of_new_file(content, 0o4755));
    });
    refuse("another input", &|report| {
        let seen = Observation::of(&bench.path("other")).with_content(Digest::of(b""));
        report.seen.insert(bench.path("other").into(), seen);
    });
    refuse("a file that is here", &|report| {
        report.seen.insert(bench.path("other").into(), Observation::Absent);
    });
    refuse("a refused change", &|report| report.refused.push(bench.path("other").into()));
    refuse("a doubt", &|report| report.doubt = Some("the moon".to_owned()));
}

#[test]
fn damaged_reports() {
    let report = codec::encode(REPORT_FORMAT, &Bench::new().report()).unwrap();
    Fuzz::new("report")
        .with([report])
        .run(|bytes| codec::decode::<Report>(REPORT_FORMAT, bytes).is_ok());
}
