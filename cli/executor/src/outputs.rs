//! Describes the end of an action to its client.

use std::collections::{BTreeMap, HashSet};

use mesh_protocol::name::Digest;
use mesh_recorder::ActionOutput;
use mesh_runner::ActionRun;
use mesh_store::Store;
use prost::Message;
use tonic::Status;

use crate::{api, digest, failure, limits};

type Outputs = BTreeMap<String, ActionOutput>;

/// Returns the result of a run. Stores the descriptions of its directories.
#[expect(deprecated, reason = "clients of versions before 2.1 use this field")]
pub(crate) fn result(store: &Store, run: &ActionRun) -> Result<api::ActionResult, Status> {
    let (end, worker) = (&run.end, run.member.clone().unwrap_or_default());
    let mut result = api::ActionResult {
        exit_code: end.code.into(),
        stdout_digest: digest::encode(end.streams[0]),
        stderr_digest: digest::encode(end.streams[1]),
        execution_metadata: Some(api::ExecutedActionMetadata { worker, ..Default::default() }),
        ..Default::default()
    };
    for (spelling, place) in &end.names {
        let path = spelling.clone();
        match end.outputs.get(place) {
            Some(&ActionOutput::File(content, is_executable)) => {
                let file = api::OutputFile {
                    path,
                    digest: digest::encode(content),
                    is_executable,
                    ..Default::default()
                };
                result.output_files.push(file);
            }
            Some(ActionOutput::Link(target)) => {
                let link =
                    api::OutputSymlink { path, target: target.clone(), node_properties: None };
                result.output_file_symlinks.push(link.clone());
                result.output_symlinks.push(link);
            }
            Some(ActionOutput::Directory) => {
                let mut tree = TreeWriter {
                    store,
                    outputs: &end.outputs,
                    children: Vec::new(),
                    known: HashSet::new(),
                };
                let (root, name) = tree.directory(place, limits::DEPTH)?;
                let whole = api::Tree { root: Some(root), children: tree.children };
                result.output_directories.push(api::OutputDirectory {
                    path,
                    tree_digest: digest::encode(
                        store.put_bytes(&whole.encode_to_vec()).map_err(failure::of)?,
                    ),
                    is_topologically_sorted: false,
                    root_directory_digest: digest::encode(name),
                });
            }
            _ => {}
        }
    }
    Ok(result)
}

struct TreeWriter<'a> {
    store: &'a Store,
    outputs: &'a Outputs,
    /// The different directories below the first one, and their names.
    children: Vec<api::Directory>,
    known: HashSet<Digest>,
}

impl TreeWriter<'_> {
    /// Stores the description of a directory that may have this number of levels.
    fn directory(
        &mut self,
        place: &str,
        levels: usize,
    ) -> Result<(api::Directory, Digest), Status> {
        let too_deep = || {
            Status::failed_precondition(format!("an output has more than {} levels", limits::DEPTH))
        };
        let levels = levels.checked_sub(1).ok_or_else(too_deep)?;
        let start = if place.is_empty() { String::new() } else { format!("{place}/") };
        let below = self.outputs.range(start.clone()..);
        let below = below.map_while(|(path, it)| Some((path, path.strip_prefix(&start)?, it)));
        let mut directory = api::Directory::default();
        for (path, name, output) in
            below.filter(|(_, name, _)| !name.contains('/') && !["", ".", ".."].contains(name))
        {
            let (name, node_properties) = (name.to_owned(), None);
            match output {
                &ActionOutput::File(content, is_executable) => {
                    directory.files.push(api::FileNode {
                        name,
                        digest: digest::encode(content),
                        is_executable,
                        node_properties,
                    });
                }
                ActionOutput::Link(target) => {
                    directory.symlinks.push(api::SymlinkNode {
                        name,
                        target: target.clone(),
                        node_properties,
                    });
                }
                _ => {
                    let (inner, blob) = self.directory(path, levels)?;
                    self.children.extend(self.known.insert(blob).then_some(inner));
                    directory
                        .directories
                        .push(api::DirectoryNode { name, digest: digest::encode(blob) });
                }
            }
        }
        let name = self.store.put_bytes(&directory.encode_to_vec()).map_err(failure::of)?;
        Ok((directory, name))
    }
}
