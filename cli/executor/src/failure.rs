//! Errors in the form of the protocol.

use bazel_remote_apis::google::protobuf::Any;
use bazel_remote_apis::google::rpc;
use mesh_protocol::name::Digest;
use mesh_store::{BuildError, ErrorKind};
use prost::Message;
use tonic::{Code, Status};

/// `google.rpc.PreconditionFailure`.
#[derive(Clone, PartialEq, Message)]
struct PreconditionFailure {
    #[prost(message, repeated, tag = "1")]
    violations: Vec<Violation>,
}

#[derive(Clone, PartialEq, Message)]
struct Violation {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    subject: String,
}

/// Maximum number of missing blobs that an error names. It travels in a header, which has little room.
const MISSING_MAX: usize = 32;

pub(crate) fn packed(name: &str, message: &impl Message) -> Any {
    Any { type_url: format!("type.googleapis.com/{name}"), value: message.encode_to_vec() }
}

/// Returns the error after which a client uploads these blobs, and tries again.
pub(crate) fn missing(blobs: impl IntoIterator<Item = Digest>) -> Status {
    let violation = |it: Digest| Violation {
        kind: "MISSING".to_owned(),
        subject: format!("blobs/{}/{}", it.hex(), it.length),
    };
    let violations = blobs.into_iter().take(MISSING_MAX).map(violation).collect();
    let (code, message) = (Code::FailedPrecondition, "the store lacks blobs of the action");
    let details =
        vec![packed("google.rpc.PreconditionFailure", &PreconditionFailure { violations })];
    let status = rpc::Status { code: code.into(), message: message.to_owned(), details };
    Status::with_details(code, message, status.encode_to_vec().into())
}

pub(crate) fn of(error: impl Into<BuildError>) -> Status {
    let error = error.into();
    let code = match error.kind() {
        _ if error.is_missing() => Code::NotFound,
        ErrorKind::Full => Code::ResourceExhausted,
        ErrorKind::Data | ErrorKind::Unavailable => Code::FailedPrecondition,
        _ => Code::Internal,
    };
    Status::new(code, error.to_string())
}

/// Returns an outcome as a part of a message.
pub(crate) fn embedded(error: Option<&Status>) -> Option<rpc::Status> {
    Some(error.map_or_else(rpc::Status::default, |it| {
        let bare = || rpc::Status {
            code: it.code().into(),
            message: it.message().to_owned(),
            details: Vec::new(),
        };
        rpc::Status::decode(it.details()).ok().filter(|it| it.code != 0).unwrap_or_else(bare)
    }))
}
