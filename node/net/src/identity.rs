//! Keys: of a node, and of a mesh on the machine that created it.
//!
//! A key file contains the 32 bytes of an ed25519 secret key (RFC 8032) in hexadecimal, so that
//! people can copy it by hand. Only its owner may read it.

use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use libp2p::identity::{Keypair, PublicKey, ed25519};
use mesh_protocol::membership::SigningKey;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Signature, Verifier};
use mesh_store::files;
use thiserror::Error;

use crate::fault::{self, FaultPoint};

/// An ed25519 key pair.
#[derive(Clone)]
pub struct Key(ed25519::Keypair);

/// Formats the public key only.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:?})", PeerId(self.public()))
    }
}

/// Error of reading or writing a key.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// A file cannot be read or written.
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// The failed operation.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// Other users can read the key.
    #[error(
        "other users can read {} (mode {mode:o}); run `chmod 600` on it, or create a new identity",
        path.display()
    )]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Permissions of the file.
        mode: u32,
    },
    /// The file does not contain a key.
    #[error("{} does not contain a key, which has 64 hexadecimal digits", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
    },
}

impl IdentityError {
    pub(super) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { what, path, source }
    }
}

/// Maximum size of a key file, in bytes. A key needs 65.
const KEY_BYTES_MAX: u64 = 4096;

impl Key {
    /// Returns a new random key.
    pub fn generate() -> Result<Self, IdentityError> {
        Self::from_secret(random().map_err(IdentityError::io("read", Path::new("/dev/random")))?)
    }

    /// Reads the key in a file; `None` if the file does not exist.
    pub fn load(path: &Path) -> Result<Option<Self>, IdentityError> {
        let text = match files::read(path, KEY_BYTES_MAX) {
            Ok(bytes) => String::from_utf8_lossy_owned(bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(IdentityError::io("read", path)(error)),
        };
        let metadata = std::fs::metadata(path).map_err(IdentityError::io("read", path))?;
        let mode = metadata.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(IdentityError::Exposed { path: path.to_owned(), mode });
        }
        let malformed = || IdentityError::Malformed { path: path.to_owned() };
        let secret = from_hex(text.trim()).ok_or_else(malformed)?;
        Self::from_secret(secret).map(Some)
    }

    /// Reads the key in a file, or creates the file with a new key. Processes that do this at the
    /// same time get the same key.
    pub fn load_or_create(path: &Path) -> Result<Self, IdentityError> {
        if let Some(key) = Self::load(path)? {
            return Ok(key);
        }
        let key = Self::generate()?;
        let text = format!("{}\n", PeerId(secret_bytes(&key.0)));
        let made = write_private(path, text.as_bytes(), Replace::Never);
        match made {
            Ok(()) => Ok(key),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let malformed = || IdentityError::Malformed { path: path.to_owned() };
                Self::load(path)?.ok_or_else(malformed)
            }
            Err(error) => Err(IdentityError::io("write", path)(error)),
        }
    }

    /// Returns the public key.
    pub fn public(&self) -> [u8; 32] {
        self.0.public().to_bytes()
    }

    /// Signs a message.
    pub fn sign(&self, message: &[u8]) -> Signature {
        let bytes = self.0.sign(message);
        let half =
            |from: usize| std::array::from_fn(|at| bytes.get(from + at).copied().unwrap_or(0));
        [half(0), half(32)]
    }

    /// Returns the key in the form that libp2p needs.
    pub fn keypair(&self) -> Keypair {
        self.0.clone().into()
    }

    fn from_secret(secret: [u8; 32]) -> Result<Self, IdentityError> {
        // Fails only for a wrong length.
        let malformed = |_| IdentityError::Malformed { path: PathBuf::new() };
        let secret = ed25519::SecretKey::try_from_bytes(secret).map_err(malformed)?;
        Ok(Self(secret.into()))
    }
}

impl Verifier for Key {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        Ed25519.verify(key, message, signature)
    }
}

impl SigningKey for Key {
    fn public(&self) -> [u8; 32] {
        Key::public(self)
    }

    fn sign(&self, message: &[u8]) -> Signature {
        Key::sign(self, message)
    }
}

fn secret_bytes(keypair: &ed25519::Keypair) -> [u8; 32] {
    let bytes = keypair.to_bytes();
    std::array::from_fn(|at| bytes[at])
}

fn from_hex(text: &str) -> Option<[u8; 32]> {
    let digits = text.as_bytes();
    if digits.len() != 64 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(bytes)
}

/// Returns random bytes that nobody can predict.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while filled < N {
        let flags = rustix::rand::GetRandomFlags::empty();
        filled += rustix::rand::getrandom(&mut bytes[filled..], flags)?;
    }
    Ok(bytes)
}

/// Treatment of an existing file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replace {
    /// The new file takes its place.
    Always,
    /// It stays, and the write fails.
    Never,
}

/// Prefix of the names of files that are being written.
const UNFINISHED: &str = ".new-";

/// Writes a file that only its owner can read. The file is complete and on the disk, or not there.
pub fn write_private(path: &Path, bytes: &[u8], replace: Replace) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    files::create_private_directory(directory)?;
    let unique: [u8; 8] = random()?;
    let unique = u64::from_le_bytes(unique);
    let temporary = directory.join(format!("{UNFINISHED}{unique:016x}"));
    let mut options = std::fs::OpenOptions::new();
    fault::at(FaultPoint::Create)?;
    let file = options.write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = fault::write(FaultPoint::Write, &file, bytes)
        .and_then(|()| fault::at(FaultPoint::Sync))
        .and_then(|()| file.sync_all());
    let placed =
        written.and_then(|()| fault::at(FaultPoint::Rename)).and_then(|()| match replace {
            Replace::Always => std::fs::rename(&temporary, path),
            Replace::Never => link_or_rename(&temporary, path),
        });
    if replace == Replace::Never || placed.is_err() {
        let _ = std::fs::remove_file(&temporary);
    }
    placed?;
    fault::at(FaultPoint::Renamed)?;
    std::fs::File::open(directory)?.sync_all()
}

/// Gives a file another name, and fails if that exists. Without hard links, another process may
/// create the name between the check and the rename; the lock of the home prevents that.
fn link_or_rename(from: &Path, to: &Path) -> io::Result<()> {
    match std::fs::hard_link(from, to) {
        Err(error) if files::lacks_hard_links(&error) => match std::fs::symlink_metadata(to) {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => std::fs::rename(from, to),
        },
        linked => linked,
    }
}

/// Removes files of a node's identity that a dead process did not finish, because they contain
/// secrets. The caller must have the lock of the home.
pub fn remove_unfinished(home: &Path) -> io::Result<()> {
    remove_unfinished_in(&home.join("identity"))
}

/// Removes the files in a directory that [`write_private`] did not finish.
pub fn remove_unfinished_in(directory: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(UNFINISHED.as_bytes()) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Checks ed25519 signatures.
#[derive(Clone, Copy, Debug)]
pub struct Ed25519;

impl Verifier for Ed25519 {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        let key = ed25519::PublicKey::try_from_bytes(key);
        key.is_ok_and(|key| key.verify(message, &signature.concat()))
    }
}

/// Returns libp2p's id of a peer; `None` if its bytes are not a key.
pub(super) fn to_libp2p(peer: PeerId) -> Option<libp2p::PeerId> {
    let key = ed25519::PublicKey::try_from_bytes(&peer.0).ok()?;
    Some(PublicKey::from(key).to_peer_id())
}

/// Returns the peer with this libp2p id; `None` if its key is not an ed25519 key.
pub(super) fn from_libp2p(peer: &libp2p::PeerId) -> Option<PeerId> {
    // Short keys are part of the id.
    let hash = peer.as_ref();
    let key = (hash.code() == 0).then(|| PublicKey::try_decode_protobuf(hash.digest()))?;
    Some(PeerId(key.ok()?.try_into_ed25519().ok()?.to_bytes()))
}

/// The key of a node, which also verifies the signatures of others.
pub type NodeKey = dyn SigningKey + Send + Sync;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_created_once_and_only_its_owner_can_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity/node.key");
        assert!(Key::load(&path).unwrap().is_none());
        let key = Key::load_or_create(&path).unwrap();
        assert_eq!(Key::load_or_create(&path).unwrap().public(), key.public());
        let mode = |mode| std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        mode(0o640);
        std::assert_matches!(Key::load(&path), Err(IdentityError::Exposed { mode: 0o640, .. }));
        mode(0o600);
        std::fs::write(&path, "12ab").unwrap();
        std::assert_matches!(Key::load(&path), Err(IdentityError::Malformed { .. }));
        let left = std::fs::read_dir(path.parent().unwrap()).unwrap().count();
        assert_eq!(left, 1, "no temporary file is left");
    }

    #[test]
    fn a_signature_is_valid_for_one_key_and_one_message() {
        let (key, other) = (Key::generate().unwrap(), Key::generate().unwrap());
        let signature = key.sign(b"message");
        assert!(Ed25519.verify(&key.public(), b"message", &signature));
        assert!(!Ed25519.verify(&key.public(), b"massage", &signature));
        assert!(!Ed25519.verify(&other.public(), b"message", &signature));
        assert!(!Ed25519.verify(&[255; 32], b"message", &signature));
    }

    #[test]
    fn a_libp2p_id_converts_to_its_peer_and_back() {
        let key = Key::generate().unwrap();
        let peer = PeerId(key.public());
        let name = to_libp2p(peer).unwrap();
        assert_eq!(name, key.keypair().public().to_peer_id());
        assert_eq!(from_libp2p(&name), Some(peer));
        assert_eq!(from_libp2p(&libp2p::PeerId::random()), None);
    }
}
