//! Compresses pieces for slow streams: each piece only once, however many peers request it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;

use super::cache::WeightedCache;

/// Decision whether to compress a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Packing {
    /// Use a compressed piece only if it is cached, because the speed of the stream is unknown.
    IfDone,
    /// Do not compress, because the stream is faster.
    Never,
    /// Compress with this level of Zstandard.
    Level(i32),
}

impl Packing {
    /// Returns bytes as one Zstandard frame, if there is a level and compression pays. Blocks.
    pub(super) fn pack(self, bytes: &[u8]) -> Packed {
        let Self::Level(level) = self else { return None };
        // Saving less than a tenth does not pay for decompression.
        let pays = |packed: &Vec<u8>| packed.len() < bytes.len() - bytes.len() / 10;
        zstd::bulk::compress(bytes, level).ok().filter(pays).map(Arc::new)
    }
}

/// Measured speed of a stream.
#[derive(Default)]
pub(super) struct Pace {
    bytes_per_s: Option<f64>,
    /// Speed that the receiver expects. Buffers hide a slow line from the sender.
    expected_bytes_per_s: Option<f64>,
}

impl Pace {
    pub(super) fn expect(&mut self, bytes_per_s: Option<u64>) {
        self.expected_bytes_per_s = bytes_per_s.map(|it| it as f64);
    }

    pub(super) fn note(&mut self, bytes: usize, took: Duration) {
        // Smaller writes may only fill a buffer, so their duration does not show the speed.
        if bytes >= limits::TRANSFER_PIECE_BYTES as usize / 4 {
            self.bytes_per_s = Some(bytes as f64 / took.as_secs_f64().max(1e-9));
        }
    }

    /// Returns the level that minimises the total time; none on streams faster than a gigabit per
    /// second. Compressing and sending alternate. Measured with pieces of a compiler's executable:
    /// level 1 compresses 398 MB/s to 1/2.45, level 3 211 MB/s to 1/2.65, level 9 60 MB/s to
    /// 1/2.81.
    pub(super) fn packing(&self) -> Packing {
        match self.bytes_per_s.into_iter().chain(self.expected_bytes_per_s).reduce(f64::min) {
            None => Packing::IfDone,
            Some(slow) if slow < 2e6 => Packing::Level(9),
            Some(slow) if slow < 14e6 => Packing::Level(3),
            Some(slow) if slow < 120e6 => Packing::Level(1),
            Some(_) => Packing::Never,
        }
    }
}

/// Object of a piece, its start and its length.
type Key = (Digest, u64, usize);

/// Approximate memory for one cache entry without its bytes.
const KEY_BYTES: usize = 128;

/// Compressed piece, or `None` if compression does not pay.
pub(super) type Packed = Option<Arc<Vec<u8>>>;

/// Cache of compressed pieces.
pub(super) struct Packer(WeightedCache<Key, Packed>);

impl Packer {
    pub(super) fn new() -> Self {
        let weigh = |packed: &Packed| KEY_BYTES + packed.as_ref().map_or(0, |bytes| bytes.len());
        Self(WeightedCache::new(limits::TRANSFER_PACKED_BYTES, weigh))
    }

    /// Returns a piece as one Zstandard frame, if that pays. Blocks if it has to compress.
    pub(super) fn pack(&self, key: (Digest, u64), bytes: &[u8], packing: Packing) -> Packed {
        let key = (key.0, key.1, bytes.len());
        match packing {
            Packing::Never => None,
            Packing::IfDone => self.0.get(key).flatten(),
            Packing::Level(_) => self.0.get_or_make(key, || packing.pack(bytes)),
        }
    }
}

/// Decompresses a piece. Fails unless it has exactly this length.
pub(super) fn unpack(packed: &[u8], length: usize) -> io::Result<Vec<u8>> {
    // The buffer has the expected size, so the length that the frame declares allocates nothing.
    let mut bytes = vec![0; length];
    match zstd::bulk::decompress_to_buffer(packed, &mut bytes)? {
        unpacked if unpacked == length => Ok(bytes),
        _ => Err(io::Error::other("a piece is shorter than declared")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slower_streams_get_higher_compression() {
        let mut pace = Pace::default();
        let mut packing = |kib: usize, millis| {
            pace.note(kib * 1024, Duration::from_millis(millis));
            pace.packing()
        };
        assert_eq!(packing(1, 1), Packing::IfDone, "a few bytes do not show the speed");
        assert_eq!(packing(256, 10), Packing::Level(1));
        assert_eq!(packing(1, 0), Packing::Level(1));
        assert_eq!(packing(256, 50), Packing::Level(3));
        assert_eq!(packing(256, 500), Packing::Level(9));
        assert_eq!(packing(256, 1), Packing::Never);
        assert_eq!(packing(256, 0), Packing::Never);
    }

    #[test]
    fn compressed_pieces_are_cached_and_decompress_to_the_declared_length_only() {
        let text = b"all work and no play ".repeat(100);
        let (packer, digest) = (Packer::new(), Digest::of(&text));
        let pack = |packing| packer.pack((digest, 0), &text, packing);
        assert_eq!(pack(Packing::IfDone), None);
        let packed = pack(Packing::Level(1)).unwrap();
        assert!(packed.len() < text.len() / 10);
        assert_eq!(pack(Packing::IfDone).as_ref(), Some(&packed));
        assert_eq!(pack(Packing::Never), None);
        assert_eq!(packer.pack((digest, 5), b"no", Packing::Level(9)), None, "it gets no shorter");

        assert_eq!(unpack(&packed, text.len()).unwrap(), text);
        for wrong in [text.len() - 1, text.len() + 1] {
            assert!(unpack(&packed, wrong).is_err());
        }
        assert!(unpack(&[0xff; 50], 100).is_err());
    }
}
