//! Remote Execution, with a client of the tests and with Bazel.

mod bazel;
mod privacy;
mod protocol;
mod running;
mod team;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use bazel_remote_apis::build::bazel::remote::execution::v2 as api;
use bazel_remote_apis::google::longrunning::{Operation, operation};
use mesh_protocol::name::Digest;
use mesh_tests::MeshHome;
use prost::Message;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use self::api::action_cache_client::ActionCacheClient;
use self::api::content_addressable_storage_client::ContentAddressableStorageClient;
use self::api::execution_client::ExecutionClient;

/// Files by path. A text that begins with `->` is that of a link, and one with `#!` is executable.
type Files = BTreeMap<String, String>;

fn files<const N: usize>(all: [(&str, &str); N]) -> Files {
    all.map(|(path, text)| (path.to_owned(), text.to_owned())).into()
}

/// A `mesh executor` and a connection to it.
struct Client {
    server: Child,
    /// The lines that it has printed.
    printed: Vec<String>,
    runtime: Runtime,
    channel: Channel,
}

impl Drop for Client {
    fn drop(&mut self) {
        let server = rustix::process::Pid::from_child(&self.server);
        let _ = rustix::process::kill_process(server, rustix::process::Signal::TERM);
        let _ = self.server.wait();
    }
}

/// A line of shell as an action.
#[derive(Clone, Default)]
struct Script {
    line: String,
    inputs: Files,
    command: api::Command,
    action: api::Action,
    /// Id of the client's command; empty if it tells none.
    invocation: String,
    skips_cache: bool,
}

impl Script {
    fn new(line: &str, inputs: Files, outputs: &[&str]) -> Self {
        let path = api::command::EnvironmentVariable {
            name: "PATH".into(),
            value: "/usr/bin:/bin".into(),
        };
        let command = api::Command {
            arguments: ["/bin/sh", "-ec", line].map(str::to_owned).into(),
            environment_variables: vec![path],
            output_paths: outputs.iter().map(|it| (*it).to_owned()).collect(),
            ..Default::default()
        };
        Self { line: line.to_owned(), inputs, command, ..Self::default() }
    }
}

fn digest_of(bytes: &[u8]) -> api::Digest {
    api::Digest { hash: Digest::of(bytes).hex(), size_bytes: bytes.len() as i64 }
}

impl Client {
    fn start(user: &MeshHome, workspace: &Path, options: &[&str]) -> Self {
        let mut command = user.command_with_parent([&["executor"], options].concat());
        let mut server = command.current_dir(workspace).stdout(Stdio::piped()).spawn().unwrap();
        let last = if options.contains(&"--port") { "remote_store_headers" } else { "eviction" };
        let mut printed = Vec::<String>::new();
        let mut lines = BufReader::new(server.stdout.as_mut().unwrap()).lines();
        while printed.last().is_none_or(|it| !it.contains(last)) {
            printed.push(lines.next().expect("the executor has ended").unwrap());
        }
        let socket = printed.iter().find_map(|it| it.split_once("--remote_proxy=unix:")).unwrap().1;
        let runtime = Runtime::new().unwrap();
        let endpoint =
            Endpoint::from_shared(format!("unix://{}", socket.trim_end_matches('\''))).unwrap();
        let channel = runtime.block_on(endpoint.connect()).unwrap();
        Self { server, printed, runtime, channel }
    }

    fn storage(&self) -> ContentAddressableStorageClient<Channel> {
        ContentAddressableStorageClient::new(self.channel.clone())
    }

    /// Returns the code of the upload.
    fn put_as(&self, digest: api::Digest, data: Vec<u8>) -> i32 {
        let requests = vec![api::batch_update_blobs_request::Request {
            digest: Some(digest),
            data,
            compressor: 0,
        }];
        let request = api::BatchUpdateBlobsRequest { requests, ..Default::default() };
        let answer = self.runtime.block_on(self.storage().batch_update_blobs(request)).unwrap();
        answer.into_inner().responses.remove(0).status.unwrap().code
    }

    fn put(&self, bytes: impl Into<Vec<u8>>) -> Option<api::Digest> {
        let bytes = bytes.into();
        let digest = digest_of(&bytes);
        assert_eq!(self.put_as(digest.clone(), bytes), 0);
        Some(digest)
    }

    fn get(&self, digest: &Option<api::Digest>) -> Vec<u8> {
        let request = api::BatchReadBlobsRequest {
            digests: vec![digest.clone().unwrap()],
            ..Default::default()
        };
        let answer = self.runtime.block_on(self.storage().batch_read_blobs(request)).unwrap();
        let answer = answer.into_inner().responses.remove(0);
        assert_eq!(answer.status.unwrap().code, 0);
        answer.data
    }

    fn text(&self, digest: &Option<api::Digest>) -> String {
        String::from_utf8_lossy(&self.get(digest)).into_owned()
    }

    fn put_files(&self, files: &Files) -> Option<api::Digest> {
        let (mut directory, mut below) =
            (api::Directory::default(), BTreeMap::<&str, Files>::new());
        for (path, text) in files {
            let (name, node_properties) = (path.clone(), None);
            match (path.split_once('/'), text.strip_prefix("->")) {
                (Some((first, rest)), _) => {
                    _ = below.entry(first).or_default().insert(rest.into(), text.clone())
                }
                (None, Some(target)) => directory.symlinks.push(api::SymlinkNode {
                    name,
                    target: target.into(),
                    node_properties,
                }),
                (None, None) => {
                    let (digest, is_executable) = (self.put(text.clone()), text.starts_with("#!"));
                    directory.files.push(api::FileNode {
                        name,
                        digest,
                        is_executable,
                        node_properties,
                    });
                }
            }
        }
        let node = |(name, files): (&str, Files)| api::DirectoryNode {
            name: name.into(),
            digest: self.put_files(&files),
        };
        directory.directories = below.into_iter().map(node).collect();
        self.put(directory.encode_to_vec())
    }

    fn put_action(&self, script: &Script) -> Option<api::Digest> {
        let mut action = script.action.clone();
        action.command_digest = self.put(script.command.encode_to_vec());
        action.input_root_digest =
            action.input_root_digest.or_else(|| self.put_files(&script.inputs));
        self.put(action.encode_to_vec())
    }

    fn begin(&self, script: &Script) -> Result<Streaming<Operation>, Status> {
        let mut request = Request::new(api::ExecuteRequest {
            action_digest: self.put_action(script),
            skip_cache_lookup: script.skips_cache,
            ..Default::default()
        });
        let told = api::RequestMetadata {
            target_id: "//a:target".into(),
            action_mnemonic: "Script".into(),
            tool_invocation_id: script.invocation.clone(),
            ..Default::default()
        };
        let told = tonic::metadata::MetadataValue::from_bytes(&told.encode_to_vec());
        request
            .metadata_mut()
            .insert_bin("build.bazel.remote.execution.v2.requestmetadata-bin", told);
        Ok(self
            .runtime
            .block_on(ExecutionClient::new(self.channel.clone()).execute(request))?
            .into_inner())
    }

    fn wait(&self, mut states: Streaming<Operation>) -> api::ExecuteResponse {
        loop {
            let state =
                self.runtime.block_on(states.message()).unwrap().expect("it has ended early");
            if let Some(operation::Result::Response(response)) = state.result {
                return api::ExecuteResponse::decode(&*response.value).unwrap();
            }
        }
    }

    fn execute(&self, script: &Script) -> api::ExecuteResponse {
        self.wait(self.begin(script).unwrap())
    }

    /// Runs an action that must succeed in a sandbox. Returns its standard output, and true if that was reused.
    #[track_caller]
    fn said(&self, script: &Script) -> (String, bool) {
        let response = self.execute(script);
        let result =
            response.result.as_ref().unwrap_or_else(|| panic!("{}: {response:?}", script.line));
        assert_eq!(
            (result.exit_code, &*response.message),
            (0, ""),
            "{}",
            self.text(&result.stderr_digest)
        );
        (self.text(&result.stdout_digest), response.cached_result)
    }

    fn cached(&self, script: &Script) -> Option<api::ActionResult> {
        let request = api::GetActionResultRequest {
            action_digest: self.put_action(script),
            ..Default::default()
        };
        match self
            .runtime
            .block_on(ActionCacheClient::new(self.channel.clone()).get_action_result(request))
        {
            Err(error) if error.code() == tonic::Code::NotFound => None,
            found => Some(found.unwrap().into_inner()),
        }
    }

    /// Returns all outputs. A directory has a slash at the end of its path, and an executable file a star.
    fn outputs(&self, result: &api::ActionResult) -> Files {
        let file = |path: &str, digest, is_executable| {
            (format!("{path}{}", if is_executable { "*" } else { "" }), self.text(digest))
        };
        let mut all = Files::from_iter(
            result.output_files.iter().map(|it| file(&it.path, &it.digest, it.is_executable)),
        );
        all.extend(
            result.output_symlinks.iter().map(|it| (it.path.clone(), format!("->{}", it.target))),
        );
        let trees = Vec::from_iter(
            result
                .output_directories
                .iter()
                .map(|it| api::Tree::decode(&*self.get(&it.tree_digest)).unwrap()),
        );
        for (output, tree) in result.output_directories.iter().zip(&trees) {
            let mut left = vec![(format!("{}/", output.path), tree.root.as_ref().unwrap())];
            while let Some((path, directory)) = left.pop() {
                all.extend(
                    directory.files.iter().map(|it| {
                        file(&format!("{path}{}", it.name), &it.digest, it.is_executable)
                    }),
                );
                all.extend(
                    directory
                        .symlinks
                        .iter()
                        .map(|it| (format!("{path}{}", it.name), format!("->{}", it.target))),
                );
                for node in &directory.directories {
                    let inner = tree
                        .children
                        .iter()
                        .find(|it| Some(digest_of(&it.encode_to_vec())) == node.digest);
                    left.push((format!("{path}{}/", node.name), inner.unwrap()));
                }
                all.insert(path, String::new());
            }
        }
        all
    }
}

/// Returns a user without a node, an empty workspace, and a client.
fn alone(options: &[&str]) -> (Client, tempfile::TempDir, MeshHome) {
    let (user, workspace) = (MeshHome::new(), workspace());
    (Client::start(&user, workspace.path(), options), workspace, user)
}

fn workspace() -> tempfile::TempDir {
    let workspace = tempfile::tempdir().unwrap();
    std::fs::create_dir(workspace.path().join(".git")).unwrap();
    workspace
}
