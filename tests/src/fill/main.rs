//! Fills the stores of members in bulk, as if the first had built many steps and all had kept their copies.
//!
//! Usage: `mesh-tests-fill FIRST END HOME…`, for the results with the numbers from FIRST to before END.

use std::error::Error;
use std::path::Path;

use mesh_node::net::membership::{Membership, now_s};
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_protocol::time::Span;
use mesh_protocol::wire::copies::Attestation;
use mesh_store::{Store, StoreOptions};

fn main() -> Result<(), Box<dyn Error>> {
    let words = Vec::from_iter(std::env::args().skip(1));
    let [first, end, homes @ ..] = &words[..] else {
        return Err("usage: FIRST END HOME…".into());
    };
    let builder =
        Membership::open(Path::new(homes.first().ok_or("no home")?))?.ok_or("no member")?;
    let certificate = builder.certificate().ok_or("no certificate")?;
    let open = |home| Store::open(StoreOptions::new(Path::new(home).join("store")));
    let stores = homes.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    for number in first.parse::<u64>()?..end.parse()? {
        let (object, nothing) = (format!("object {number}"), ValueName::of(b""));
        let output =
            OutputObject::File { name: ValueName::of(object.as_bytes()), executable: false };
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
            builder: certificate.clone(),
            reduction,
            readers: Default::default(),
            bytes: object.len() as u64,
            made_s: now_s(),
            signature: [[0; 32]; 2],
        };
        copy.signature = builder.key().sign(&copy.signed_bytes()?);
        for store in &stores {
            store.put_bytes(b"")?;
            store.put_bytes(object.as_bytes())?;
            store.copies().insert(&copy)?;
        }
        stores[0].record(&copy.reduction)?;
    }
    Ok(stores.iter().try_for_each(Store::close)?)
}
