//! The records of release 0.1.0 about commands, here and on other members, keep their meaning.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::process::Command;

use mesh_protocol::codec::Message;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::Usage;
use mesh_sandbox::query::JobRequest;
use mesh_store::{Store, StoreOptions};

use super::layout::Settings;
use super::view::{Answer, Query, View};
use crate::formats::objects::{encode_manifest, read_manifest, read_observed};
use crate::model::change::Change;
use crate::model::footprint::Use;
use crate::model::report::Report;
use crate::replay::memo::Manifests;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released");

fn sample(name: &str) -> Vec<u8> {
    fs::read(format!("{RELEASED}/formats/{name}")).unwrap()
}

fn writes_out(change: Option<&Change>) -> bool {
    matches!(change, Some(Change::File { content, .. }) if *content == Digest::of(b"file\n"))
}

/// The key of a command has the limits and processors of its machine, so only a lookup by the
/// stored key can find it.
#[test]
fn a_remembered_command_is_read() {
    let place = tempfile::tempdir().unwrap();
    let archive = format!("{RELEASED}/0.1.0.tar.gz");
    let mut tar = Command::new("tar");
    assert!(tar.args(["-xzf", &archive]).current_dir(&place).status().unwrap().success());
    let home = place.path().join("home");
    let only = |directory| fs::read_dir(directory).unwrap().next().unwrap().unwrap();
    let directory = only(home.join("commands"));
    let (first, rest) = (directory.file_name(), only(directory.path()).file_name());
    let key = format!("{}{}-0", first.display(), rest.display()).parse().unwrap();

    let store = Store::open(StoreOptions::new(home.join("store"))).unwrap();
    let manifest = Manifests::new(&home).all(&store, key).next().unwrap();
    assert_eq!((manifest.stdout, manifest.stderr), (Digest::of(b"hello\n"), Digest::of(b"")));
    assert_eq!(manifest.code, 0);
    assert_eq!(manifest.usage, Usage::default());
    let rewritten = store.put_bytes(&encode_manifest(&manifest).unwrap()).unwrap();
    assert_eq!(read_manifest(&store, rewritten).as_ref(), Some(&manifest), "nothing is lost");
    assert!(writes_out(manifest.changes.get(OsStr::new("/mnt/project/out"))), "{manifest:?}");
}

#[test]
fn all_stored_observations_and_manifests_are_read() {
    let place = tempfile::tempdir().unwrap();
    let archive = format!("{RELEASED}/0.4.0.tar.gz");
    assert!(
        Command::new("tar")
            .args(["-xzf", &archive])
            .current_dir(&place)
            .status()
            .unwrap()
            .success()
    );
    let store = Store::open(StoreOptions::new(place.path().join("home/store"))).unwrap();
    let directories = fs::read_dir(store.root().join("blobs")).unwrap();
    let (mut paths, mut manifests) = (0, 0);
    for file in directories.flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap()) {
        let bytes = fs::read(file.unwrap().path()).unwrap();
        if bytes.starts_with(b"\x89MSEEN") {
            paths += read_observed(&store, Digest::of(&bytes)).unwrap().seen.len();
        } else if bytes.starts_with(b"\x89MMANIF") {
            manifests +=
                usize::from(!read_manifest(&store, Digest::of(&bytes)).unwrap().changes.is_empty());
        }
    }
    assert!(paths > 0 && manifests > 0, "{paths} {manifests}");
}

#[test]
fn the_files_of_a_command_on_another_member_are_read() {
    let settings = Settings::decode(&sample("settings")).unwrap();
    assert_eq!((settings.words, settings.umask), (vec!["./greet".into(), "b".into()], 0o22));
    let view = View::decode(&sample("view")).unwrap();
    assert_eq!(Vec::from_iter(view.contents.keys()), ["/mnt/p/greet"]);
    let report = Report::decode(&sample("report")).unwrap();
    assert!(writes_out(report.changes.get(OsStr::new("/mnt/p/out"))), "{report:?}");
    assert!(report.observed.seen.contains_key(OsStr::new("/mnt/p/greet")), "{report:?}");
}

#[test]
fn queries_and_answers_have_the_released_bytes() {
    let uses = [Use::Exists, Use::Read, Use::Listed, Use::Written, Use::Changed];
    for (used, number) in uses.into_iter().zip(0..) {
        let query = Query { path: "/a".into(), used, has_neighbours: true };
        let released = [b"\x89MPATH\0\x01\0\x02/a".as_slice(), &[number, 1]].concat();
        assert_eq!(query.encode().unwrap(), released);
    }
    let digest = Digest { sha256: [7; 32], length: 1 };
    let name = [[7; 32].as_slice(), &[1]].concat();
    let answer = Answer { view: View::default(), inline: BTreeMap::from([(digest, vec![b'x'])]) };
    let released = [b"\x2d\0\0\0\x89MANSWR\x01\0\0\0\x01".as_slice(), &name, b"x"].concat();
    assert_eq!(answer.encode().unwrap(), released);
    for (request, body) in [
        (JobRequest::Ask(vec![9]), vec![0, 1, 9]),
        (JobRequest::Fetch([ValueName(digest)].into()), [&[1, 1], &name[..]].concat()),
        (JobRequest::Read(ValueName(digest)), [&[2], &name[..]].concat()),
    ] {
        assert_eq!(request.encode().unwrap(), [b"\x89MQUERY\x01", &body[..]].concat());
    }
}
