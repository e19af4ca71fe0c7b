//! Fills the stores of members in bulk, as if the first had built many steps and all had kept their copies.
//!
//! Usage: `mesh-tests-fill FIRST END HOME…`, for the results with the numbers from FIRST to before END.

mod results;

use std::error::Error;
use std::path::Path;

use mesh_node::net::membership::Membership;
use mesh_store::{Store, StoreOptions};

fn main() -> Result<(), Box<dyn Error>> {
    let words = Vec::from_iter(std::env::args().skip(1));
    let [first, end, homes @ ..] = &words[..] else {
        return Err("usage: FIRST END HOME…".into());
    };
    let builder =
        Membership::open(Path::new(homes.first().ok_or("no home")?))?.ok_or("no member")?;
    let open = |home| Store::open(StoreOptions::new(Path::new(home).join("store")));
    let stores = homes.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    for number in first.parse::<u64>()?..end.parse()? {
        let copy = results::attested(&builder, number, &stores)?;
        stores.iter().try_for_each(|store| store.copies().insert(&copy))?;
        stores[0].record(&copy.reduction)?;
    }
    Ok(stores.iter().try_for_each(Store::close)?)
}
