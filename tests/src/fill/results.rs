//! Results of steps that nobody has run.

use std::error::Error;

use mesh_node::net::membership::{Membership, now_s};
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_protocol::time::Span;
use mesh_protocol::wire::copies::Attestation;
use mesh_store::Store;

/// Returns a member's attestation of the result with this number, whose objects the stores then have.
pub(crate) fn attested(
    builder: &Membership,
    number: u64,
    stores: &[Store],
) -> Result<Attestation, Box<dyn Error>> {
    let (object, nothing) = (format!("object {number}"), ValueName::of(b""));
    let output = OutputObject::File { name: ValueName::of(object.as_bytes()), executable: false };
    let time = Span::from_us(1_000_000 + number);
    let reduction = Reduction {
        thunk: ThunkName::of(format!("step {number}").as_bytes()),
        outputs: [("out".parse()?, output)].into(),
        stdout: nothing,
        stderr: nothing,
        usage: Usage { wall_time: time, cpu_time: time, memory_peak_bytes: 0 },
        executor: builder.own().to_string(),
        finished_at_s: now_s(),
    };
    let mut copy = Attestation {
        builder: builder.certificate().ok_or("no certificate")?.clone(),
        reduction,
        readers: Default::default(),
        bytes: object.len() as u64,
        made_s: now_s(),
        signature: [[0; 32]; 2],
    };
    copy.signature = builder.key().sign(&copy.signed_bytes()?);
    for store in stores {
        store.put_bytes(b"")?;
        store.put_bytes(object.as_bytes())?;
    }
    Ok(copy)
}
