//! Blobs, access, and requests that are wrong.

use std::os::unix::fs::PermissionsExt;

use bazel_remote_apis::google::bytestream::byte_stream_client::ByteStreamClient;
use bazel_remote_apis::google::bytestream::{ReadRequest, WriteRequest};
use prost::Message;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use super::api::capabilities_client::CapabilitiesClient;
use super::{ActionCacheClient, Client, Script, alone, api, digest_of, files};

#[test]
fn a_blob_is_stored_only_under_its_own_digest() {
    let (client, ..) = &alone(&[]);
    let bytes = Vec::from_iter((0..3_000_000_u32).map(|it| (it % 251) as u8));
    let api::Digest { hash, size_bytes } = digest_of(&bytes);
    let mut streams = ByteStreamClient::new(client.channel.clone());
    let mut write = |name: String, bytes: &[u8]| {
        let pieces = bytes.chunks(1 << 20).enumerate().map(|(at, data)| WriteRequest {
            resource_name: format!("main/uploads/id/{name}"),
            write_offset: (at << 20) as i64,
            finish_write: (at << 20) + data.len() == bytes.len(),
            data: data.into(),
        });
        let written =
            client.runtime.block_on(streams.write(tokio_stream::iter(Vec::from_iter(pieces))));
        written.map(|it| it.get_ref().committed_size).map_err(|it| it.code())
    };
    let name = format!("blobs/{hash}/{size_bytes}");
    for (name, bytes) in [
        (name.clone(), &bytes[1..]),
        (name.clone(), &[&bytes[..], b"x"].concat()),
        (name.clone(), &[b"x", &bytes[1..]].concat()),
        (format!("blobs/{}/{size_bytes}", &hash[..40]), &bytes),
        (format!("blobs/{hash}/{}", i64::MAX), &bytes),
        (format!("compressed-blobs/zstd/{hash}/{size_bytes}"), &bytes),
    ] {
        assert_eq!(write(name.clone(), bytes), Err(Code::InvalidArgument), "{name}");
    }
    assert_eq!([(); 2].map(|()| write(name.clone(), &bytes)), [Ok(size_bytes); 2]);
    let mut read = |name: &str, read_offset, read_limit| {
        let request = ReadRequest { resource_name: name.into(), read_offset, read_limit };
        let all = async {
            let (mut pieces, mut all) = (streams.read(request).await?.into_inner(), Vec::new());
            while let Some(piece) = pieces.message().await? {
                all.extend(piece.data);
            }
            Ok(all)
        };
        client.runtime.block_on(all).map_err(|it: tonic::Status| it.code())
    };
    assert!(read(&name, 0, 0).unwrap() == bytes);
    assert_eq!(read(&name, 2_000_000, 3).unwrap(), bytes[2_000_000..2_000_003]);
    assert_eq!(read(&name, size_bytes + 1, 0), Err(Code::OutOfRange));
    assert_eq!(read(&format!("blobs/{hash}/1"), 0, 0), Err(Code::NotFound));
    assert_eq!(client.put_as(digest_of(b"a"), b"b".into()), Code::InvalidArgument as i32);
    let blob_digests = vec![digest_of(b""), digest_of(b"a"), digest_of(&bytes)];
    let request = api::FindMissingBlobsRequest { blob_digests, ..Default::default() };
    let missing = client.runtime.block_on(client.storage().find_missing_blobs(request)).unwrap();
    assert_eq!(missing.get_ref().missing_blob_digests, [digest_of(b"a")]);
}

fn with_root(client: &Client, root: api::Directory) -> Script {
    let mut script = Script::new("true", files([]), &[]);
    script.action.input_root_digest = client.put(root.encode_to_vec());
    script
}

/// Returns a directory with levels, each of which has the next one under all these names.
fn nested(client: &Client, levels: usize, names: &[&str]) -> api::Directory {
    (0..levels).fold(api::Directory::default(), |inner, _| {
        let digest = client.put(inner.encode_to_vec());
        let node =
            |name: &&str| api::DirectoryNode { name: (*name).into(), digest: digest.clone() };
        api::Directory { directories: names.iter().map(node).collect(), ..Default::default() }
    })
}

#[test]
fn a_tree_has_each_of_its_directories_once() {
    let (client, ..) = &alone(&[]);
    let root_digest = client.put(nested(client, 40, &["a", "b"]).encode_to_vec());
    let request = api::GetTreeRequest { root_digest, ..Default::default() };
    let mut pages = client.runtime.block_on(client.storage().get_tree(request)).unwrap();
    let mut found = Vec::new();
    while let Some(page) = client.runtime.block_on(pages.get_mut().message()).unwrap() {
        found.extend(page.directories);
    }
    let wanted = (0..=40).rev().map(|levels| nested(client, levels, &["a", "b"]));
    assert_eq!(found, Vec::from_iter(wanted));
}

#[test]
fn an_impossible_action_is_refused_at_once() {
    let (client, ..) = &alone(&[]);
    let changed = |change: fn(&mut api::Command)| {
        let mut script = Script::new("true", files([]), &[]);
        change(&mut script.command);
        script
    };
    for (script, text) in [
        (changed(|it| it.output_paths = vec!["../x".into()]), "leaves the input root"),
        (changed(|it| it.output_paths = vec!["/etc/passwd".into()]), "leaves the input root"),
        (changed(|it| it.working_directory = "a/../..".into()), "leaves the input root"),
        (changed(|it| it.arguments.clear()), "no program"),
        (with_root(client, nested(client, 1, &[".."])), "the directory"),
        (with_root(client, nested(client, 1, &["a/b"])), "the directory"),
        (with_root(client, nested(client, 1, &["a", "a"])), "twice"),
        (with_root(client, nested(client, 300, &["a"])), "levels"),
        (with_root(client, nested(client, 60, &["a", "b"])), "entries"),
    ] {
        let error = client.begin(&script).unwrap_err();
        assert!(
            error.code() == Code::InvalidArgument && error.message().contains(text),
            "{text}: {error}"
        );
    }
    client.said(&with_root(client, nested(client, 99, &["a"])));
}

#[test]
fn a_missing_input_is_named_so_that_the_client_can_upload_it() {
    let (client, ..) = &alone(&[]);
    let file =
        api::FileNode { name: "a".into(), digest: Some(digest_of(b"late")), ..Default::default() };
    let script = with_root(client, api::Directory { files: vec![file], ..Default::default() });
    let error = client.begin(&script).unwrap_err();
    let details = String::from_utf8_lossy(error.details());
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(
        details.contains("MISSING")
            && details.contains(&format!("blobs/{}/4", digest_of(b"late").hash))
    );
    client.put("late");
    client.said(&script);
}

#[test]
fn no_client_writes_a_result() {
    let (client, ..) = &alone(&[]);
    let script = Script::new("echo true", files([]), &[]);
    let request = api::UpdateActionResultRequest {
        action_digest: client.put_action(&script),
        action_result: Some(api::ActionResult::default()),
        ..Default::default()
    };
    let updated = client
        .runtime
        .block_on(ActionCacheClient::new(client.channel.clone()).update_action_result(request));
    assert_eq!(updated.unwrap_err().code(), Code::PermissionDenied);
    assert!(client.cached(&script).is_none());
}

#[test]
fn the_socket_is_private_and_the_port_needs_the_token_which_lasts() {
    let (client, workspace, user) = alone(&["--port", "0"]);
    let quoted = |client: &Client, key: &str| {
        let line = client.printed.iter().find(|it| it.starts_with(key)).unwrap();
        line.split('"').nth(1).unwrap().to_owned()
    };
    let (address, header) =
        (quoted(&client, "remote_store_address"), quoted(&client, "remote_store_headers"));
    assert!(address.starts_with("grpc://127.0.0.1:"), "{address}");
    let ask = |headers: &[(&'static str, &str)]| {
        let mut request = Request::new(api::GetCapabilitiesRequest::default());
        headers
            .iter()
            .for_each(|(name, it)| drop(request.metadata_mut().insert(*name, it.parse().unwrap())));
        let channel = client
            .runtime
            .block_on(Endpoint::from_shared(address.replace("grpc", "http")).unwrap().connect());
        let answer = client
            .runtime
            .block_on(CapabilitiesClient::new(channel.unwrap()).get_capabilities(request));
        answer.map_or_else(|it| it.code(), |_| Code::Ok)
    };
    assert_eq!(ask(&[("authorization", &header)]), Code::Ok);
    for headers in [
        &[][..],
        &[("authorization", "Bearer ")],
        &[("authorization", &header), ("origin", "http://localhost")],
    ] {
        assert_eq!(ask(headers), Code::Unauthenticated, "{headers:?}");
    }
    assert_eq!(user.home().join("executors").metadata().unwrap().permissions().mode() & 0o077, 0);
    let second = user.command(["executor"]).current_dir(&workspace).output().unwrap();
    assert_eq!(second.status.code(), Some(69));
    let socket = client.printed[1].clone();
    drop(client);
    let client = Client::start(&user, workspace.path(), &["--port", "0"]);
    assert_eq!((&client.printed[1], quoted(&client, "remote_store_headers")), (&socket, header));
}
