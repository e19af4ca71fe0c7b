//! Counts equal commands exactly, in a hash table whose entries are in a spool.

use std::io::{self, Read, Write};

use mesh_protocol::name::Digest;

use super::spool::Spool;

/// Number of chains. Their heads take at most 1 MiB, and a look-up reads four entries for each million commands.
const CHAINS: usize = 1 << 18;

/// Size of an entry: a count, the number of the next entry, and a hash.
const ENTRY_BYTES: usize = 8 + 4 + 32;

/// Numbers of the commands so far, by their digests.
pub(super) struct Occurrences {
    /// Number of the first entry of each chain. Entries count from 1.
    heads: Vec<u32>,
    entries: Spool,
}

impl Occurrences {
    pub(super) fn new() -> Self {
        Self { heads: vec![0; CHAINS], entries: Spool::default() }
    }

    /// Counts a command. Returns the number of equal ones before it, which is at least `least`.
    pub(super) fn count(&mut self, command: Digest, least: u64) -> io::Result<u64> {
        let hash = command.sha256;
        let chain = u32::from_le_bytes([hash[0], hash[1], hash[2], 0]) as usize % self.heads.len();
        let mut number = self.heads[chain];
        while number > 0 {
            let at = u64::from(number - 1) * ENTRY_BYTES as u64;
            let mut entry = [0; ENTRY_BYTES];
            self.entries.reader(at..at + ENTRY_BYTES as u64).read_exact(&mut entry)?;
            if entry[12..] == hash {
                let before = least.max(u64::from_le_bytes(std::array::from_fn(|n| entry[n])));
                return self.entries.replace(at, &(before + 1).to_le_bytes()).map(|()| before);
            }
            number = u32::from_le_bytes(std::array::from_fn(|n| entry[8 + n]));
        }
        let next = self.heads[chain].to_le_bytes();
        self.entries.write_all(&[&(least + 1).to_le_bytes()[..], &next, &hash].concat())?;
        let number = self.entries.len() / ENTRY_BYTES as u64;
        self.heads[chain] = u32::try_from(number).map_err(io::Error::other)?;
        Ok(least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_exact_in_long_chains_and_in_the_file() {
        let mut table = Occurrences { heads: vec![0; 1000], entries: Spool::default() };
        for (least, expected) in [(0, 0), (0, 1), (5, 5), (2, 6)] {
            for command in 0..7000_u32 {
                assert_eq!(
                    table.count(Digest::of(&command.to_le_bytes()), least).unwrap(),
                    expected
                );
            }
        }
    }
}
