//! Two copies of a project whose recorders publish into the same store.

use std::sync::Arc;

use mesh_protocol::disclosure::{ROOT_VARIABLE, Rule, TeamRule};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_store::privacy::Cleared;
use mesh_store::{Store, StoreOptions};
use tempfile::TempDir;

use super::{Exchange, Published};
use crate::{
    HostDependency, ItemStreams, RecordOptions, RecordedCommand, RecordedEnd, Recorder, Refusal,
    Role, Uncacheable, Unshared,
};

#[derive(Debug)]
struct SameStore(Store);

impl Exchange for SameStore {
    fn find(&self, name: Cleared<ThunkName>) -> Vec<Published> {
        let outputs = self.0.find_recorded(*name).unwrap().into_iter().flat_map(|it| it.outputs);
        let outputs = outputs.filter(|(tag, _)| tag.as_str() != "outputs");
        let published = |object| Published {
            holders: vec![PeerId([1; 32])],
            member: "alice".to_owned(),
            object,
        };
        outputs.map(|(_, output)| published(output.object().digest())).collect()
    }

    fn fetch(&self, _: &Published, objects: &[Digest]) -> bool {
        objects.iter().all(|object| self.0.contains(*object))
    }

    fn announce(&self, _: &Store, _: Cleared<ThunkName>) {}
}

/// Runs a line of the shell in one of the copies.
async fn run(home: &TempDir, copy: &str, line: &str) -> RecordedEnd {
    let root = home.path().canonicalize().unwrap().join(copy);
    std::fs::create_dir_all(&root).unwrap();
    let store = Store::open(StoreOptions::new(home.path().join("store"))).unwrap();
    let team = Some(TeamRule { root: root.clone(), ..TeamRule::default() });
    let rule = Arc::new(Rule { team, ..Rule::default() });
    let recorder =
        Recorder::new(store.clone(), home.path()).sharing(&rule, Box::new(SameStore(store)));
    let mut command =
        RecordedCommand::new(["/bin/sh", "-c", line].map(Into::into).into(), root.clone());
    command.environment = [(ROOT_VARIABLE.into(), root.into())].into();
    let options =
        RecordOptions { role: Role::Item(ItemStreams::default()), ..RecordOptions::default() };
    recorder.run(command, options).await.unwrap()
}

#[tokio::test]
async fn a_repeated_result_has_the_usage_of_the_run_that_made_it() {
    let home = tempfile::tempdir().unwrap();
    let first = run(&home, "alice", "echo a > out").await;
    assert!(first.usage.wall_time.us() > 0 && first.usage.cpu_time.us() > 0, "{first:?}");
    // From the own memo, from the team, and from the memo of the other member.
    for copy in ["alice", "bob", "bob"] {
        let end = run(&home, copy, "echo a > out").await;
        assert_eq!((end.is_reused, end.usage), (true, first.usage), "{copy}: {end:?}");
    }
}

#[tokio::test]
async fn an_end_has_each_reason_as_a_variant_and_as_text() {
    let home = tempfile::tempdir().unwrap();
    let end = run(&home, "alice", "date").await;
    assert_eq!(end.uncacheable, Some(Uncacheable::VolatileProgram("date".into())));
    assert_eq!(end.uncacheable.unwrap().to_string(), "the output of date is a new one each time");

    run(&home, "alice", "pwd").await;
    let end = run(&home, "bob", "pwd").await;
    let evidence = "the script of sh uses pwd".into();
    let refusal = Refusal::Depends(HostDependency::Path, evidence);
    assert_eq!(end.not_shared, Some(Unshared::ResultRefused("alice".to_owned(), refusal)));
    assert_eq!(
        end.not_shared.unwrap().to_string(),
        "the result of alice depends on the path of the project: the script of sh uses pwd"
    );
}
