//! The files in which releases up to 0.4.0 kept records beside the store.
//!
//! `records` had the provider records of other members, who publish them again. `copies`, of release 0.3.0, had
//! attestations and withdrawals. After 8 bytes of magic, each of its entries replaces earlier ones of its key and builder:
//!
//! ```text
//!  0  4  CRC-32 of the rest     36 32  builder, or zeros for a withdrawal
//!  4 32  key                    68  8  expiry, in seconds since 1970; 0 removes the entry
//!                               76  4  length of the attestation that follows
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::Path;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::wire::copies::{Attestation, RunMark};
use mesh_store::{Store, StoreError, files};

/// First bytes of the file `copies`.
pub const MAGIC: [u8; 8] = *b"\x89MRCRDS\x01";

/// Time from a withdrawal to its expiry in that file, in seconds.
const LIFE_S: u64 = 90 * 24 * 60 * 60;

/// Moves the copies of a home into its store. The file goes last, so that the next call completes a migration that was
/// killed.
pub fn migrate(home: &Path, store: &Store) -> Result<(), StoreError> {
    // It is usually missing.
    let _ = fs::remove_file(home.join("records"));
    let path = home.join("copies");
    let mut file = match files::open(&path, File::options().read(true)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => BufReader::new(file.map_err(|source| StoreError::Io {
            action: "open",
            path: path.clone(),
            source,
        })?),
    };
    let is_known = read_array(&mut file).is_ok_and(|magic| magic == MAGIC);
    let entries =
        BTreeMap::from_iter(std::iter::from_fn(|| read_entry(&mut file).filter(|_| is_known)));
    for ((key, builder), (expires_s, body)) in entries.into_iter().filter(|(_, it)| it.0 > 0) {
        if builder == [0; 32] {
            let run = RunMark(std::array::from_fn(|at| key[at]));
            store.copies().add_withdrawal(run, expires_s.saturating_sub(LIFE_S))?;
        } else if let Ok(copy) = Attestation::decode(&body) {
            let known = store.copies().of(copy.reduction.thunk)?;
            if !known.iter().any(|it| it.builder.peer().0 == builder && it.made_s >= copy.made_s) {
                store.copies().insert(&copy)?;
            }
        }
    }
    store.flush()?;
    // A file that stays is migrated again, to no effect.
    let _ = fs::remove_file(path);
    Ok(())
}

/// The key and the builder of an entry, then its expiry and its attestation.
type Entry = (([u8; 32], [u8; 32]), (u64, Vec<u8>));

/// Returns the next entry; `None` at the end, or at one that a crash has left unfinished.
fn read_entry(file: &mut impl Read) -> Option<Entry> {
    let (sum, header): ([u8; 4], [u8; 76]) = (read_array(file).ok()?, read_array(file).ok()?);
    let length = u64::from(u32::from_le_bytes(*header.last_chunk()?));
    let mut body = vec![0; (length <= limits::RECORD_BYTES).then_some(length as usize)?];
    file.read_exact(&mut body).ok()?;
    (crc32fast::hash(&[&header, body.as_slice()].concat()) == u32::from_le_bytes(sum))
        .then_some(())?;
    let expires_s = u64::from_le_bytes(*header[64..].first_chunk()?);
    Some(((*header.first_chunk()?, *header[32..].first_chunk()?), (expires_s, body)))
}

fn read_array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes).map(|()| bytes)
}
