//! Reads the action that a client asks for.

use std::time::Duration;

use mesh_protocol::limits::{ARGUMENT_BYTES, PATH_BYTES, PATH_COMPONENT_BYTES};
use mesh_protocol::name::Digest;
use mesh_recorder::{Action, ActionImage};
use prost::Message;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::blobs::Blobs;
use crate::inputs::Inputs;
use crate::{api, digest, limits};

/// Header with an `api::RequestMetadata`.
const METADATA: &str = "build.bazel.remote.execution.v2.requestmetadata-bin";

/// Property of a platform that names an image.
const IMAGE: &str = "container-image";

/// `PATH` of an action that sets none.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The client's description of an action.
pub(crate) struct Description {
    /// Its target and its kind, if the client names any.
    pub(crate) label: String,
    kind: String,
    invocation: String,
}

impl Description {
    pub(crate) fn of(headers: &MetadataMap) -> Self {
        let bytes = headers.get_bin(METADATA).and_then(|it| it.to_bytes().ok()).unwrap_or_default();
        let told = api::RequestMetadata::decode(bytes).unwrap_or_default();
        let label = shown(format!("{} {}", told.target_id, told.action_mnemonic).trim());
        Self { label, kind: shown(&told.action_mnemonic), invocation: told.tool_invocation_id }
    }
}

fn shown(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { ' ' } else { it }).take(limits::LABEL).collect()
}

/// Reads an action and checks all its parts. `image_of` returns an imported image.
#[expect(deprecated, reason = "clients of versions before 2.2 use these fields")]
pub(crate) fn read(
    (blobs, inputs): (&Blobs, &Inputs),
    (name, description): (Digest, &Description),
    image_of: impl Fn(&str) -> Option<ActionImage>,
) -> Result<Action, Status> {
    let asked: api::Action = blobs.message(name)?;
    let command: api::Command = blobs.message(digest::parse(asked.command_digest.as_ref())?)?;
    let is_impossible = |text: &String| text.contains('\0') || text.len() > ARGUMENT_BYTES;
    if command.arguments.first().is_none_or(String::is_empty)
        || command.arguments.iter().any(is_impossible)
        || command.environment_variables.iter().any(|it| {
            it.name.is_empty() || it.name.contains(['=', '\0']) || is_impossible(&it.value)
        })
    {
        return Err(Status::invalid_argument("no program can have these arguments and variables"));
    }
    let directory = below("", &command.working_directory)?;
    let spellings = match command.output_paths.is_empty() {
        true => [command.output_files, command.output_directories].concat(),
        false => command.output_paths,
    };
    let outputs = spellings.into_iter().map(|it| below(&directory, &it).map(|path| (it, path)));
    let outputs = outputs.collect::<Result<_, _>>()?;
    let timeout = asked.timeout.map(|it| {
        let parts = u64::try_from(it.seconds).ok().zip(u64::try_from(it.nanos).ok());
        let (seconds, nanos) =
            parts.ok_or_else(|| Status::invalid_argument("the timeout is negative"))?;
        Ok::<_, Status>(Duration::from_secs(seconds) + Duration::from_nanos(nanos))
    });
    let timeout = timeout.transpose()?.filter(|it| !it.is_zero());
    let properties = asked.platform.iter().chain(&command.platform).flat_map(|it| &it.properties);
    properties.clone().try_for_each(check_property)?;
    let image = properties.into_iter().find(|it| it.name == IMAGE).map(|it| {
        let name = it.value.trim_prefix("docker://");
        image_of(name).ok_or_else(|| {
            let name = shown(name);
            Status::failed_precondition(format!(
                "no image {name}; `mesh image import --name {name} FILE` adds it"
            ))
        })
    });
    let image = image.transpose()?;
    let tree = inputs.tree(digest::parse(asked.input_root_digest.as_ref())?)?;
    let mut action = Action::new(name, command.arguments, tree);
    action.environment =
        command.environment_variables.into_iter().map(|it| (it.name, it.value)).collect();
    (action.directory, action.outputs, action.timeout) = (directory, outputs, timeout);
    action.is_cached = !asked.do_not_cache;
    action.kind = match (&*description.kind, &image) {
        (kind, Some(image)) => format!("{kind} in {}", image.root),
        ("", None) => action.words[0].clone(),
        (kind, None) => kind.to_owned(),
    };
    if image.is_none() {
        // Pants asks the worker for it. Programs assume much the same without it.
        action.environment.entry("PATH".to_owned()).or_insert_with(|| PATH.to_owned());
    }
    action.image = image;
    action.invocation.clone_from(&description.invocation);
    action.label = match &*description.label {
        "" => shown(&action.words.join(" ")),
        label => label.to_owned(),
    };
    Ok(action)
}

/// Refuses a property that asks for another system or processor, or for instructions that not every member has.
fn check_property(property: &api::platform::Property) -> Result<(), Status> {
    let own: &[&str] = match (&*property.name.to_ascii_lowercase(), std::env::consts::ARCH) {
        ("osfamily" | "os", _) => &["linux"],
        ("isa" | "arch", "aarch64") => &["arm-a64", "aarch64", "arm64", "arm-neon"],
        ("isa" | "arch", _) => &["x86-64", "x86_64", "amd64"],
        _ => return Ok(()),
    };
    if property.value.is_empty() || own.iter().any(|it| property.value.eq_ignore_ascii_case(it)) {
        return Ok(());
    }
    let (name, value) = (shown(&property.name), shown(&property.value));
    Err(Status::failed_precondition(format!(
        "it requires {name}={value}, and mesh offers {}",
        own[0]
    )))
}

/// Returns a path below the root, without `.` and `..`. It is relative to a directory of that form.
fn below(directory: &str, path: &str) -> Result<String, Status> {
    let wrong = |text: &str| Status::invalid_argument(format!("the path {} {text}", shown(path)));
    let leaves = || wrong("leaves the input root");
    let mut steps = Vec::from_iter(directory.split('/').filter(|it| !it.is_empty()));
    for step in path.split('/') {
        match step {
            "" if path.starts_with('/') => return Err(leaves()),
            "" | "." => {}
            ".." => drop(steps.pop().ok_or_else(leaves)?),
            _ if step.len() > PATH_COMPONENT_BYTES || step.contains('\0') => {
                return Err(wrong("has an impossible name"));
            }
            _ => steps.push(step),
        }
    }
    let joined = steps.join("/");
    match steps.len() <= limits::DEPTH && joined.len() < PATH_BYTES {
        true => Ok(joined),
        false => Err(wrong("is too long")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_below_the_root() {
        for (path, wanted) in [
            ("", Some("a/b")),
            ("./c//d/", Some("a/b/c/d")),
            ("../../c", Some("c")),
            ("../../../c", None),
            ("c/../../../..", None),
            ("/a/b", None),
            ("c\0", None),
            (&"c/".repeat(limits::DEPTH), None),
        ] {
            assert_eq!(below("a/b", path).ok().as_deref(), wanted, "{path}");
        }
    }
}
