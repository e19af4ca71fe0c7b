//! System calls of x86-64 without libc, and texts without a heap.

use super::numbers::{CLOSE, OPENAT, PREAD, READLINKAT, WRITE};

/// Longest path, with its terminating zero. The kernel allows more, but a child of posix_spawn(3) has a stack of 32 KiB.
const PATH_BYTES: usize = 768;

pub(crate) const AT_FDCWD: i32 = -100;

pub(crate) const EACCES: Failure = Failure::Errno(13);
pub(crate) const EINVAL: Failure = Failure::Errno(22);
pub(crate) const ERANGE: Failure = Failure::Errno(34);
const TOO_LONG: Failure = Failure::Unmapped("uses a very long path");

const O_CLOEXEC: usize = 0o2_000_000;
/// `O_WRONLY`, `O_CREAT` and `O_APPEND`.
const APPENDING: usize = 0o2101;
/// `O_PATH` and `O_NOFOLLOW`.
const LOCATING: usize = 0o10_400_000;

/// Reason why a call has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// The error that a sandbox would give too.
    Errno(i32),
    /// The job does this, which cannot be mapped.
    Unmapped(&'static str),
}

/// Makes a system call with up to six arguments.
///
/// # Safety
///
/// The conditions of that call apply.
pub(crate) unsafe fn call(number: usize, arguments: &[usize]) -> Result<usize, Failure> {
    let [a, b, c, d, e, f] = core::array::from_fn(|at| arguments.get(at).copied().unwrap_or(0));
    let result: isize;
    // SAFETY: the caller ensures the conditions. The kernel changes only these registers.
    unsafe {
        core::arch::asm!(
            "syscall", inlateout("rax") number => result,
            in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d, in("r8") e, in("r9") f,
            lateout("rcx") _, lateout("r11") _, options(nostack),
        );
    }
    match result {
        -4095..0 => Err(Failure::Errno(-result as i32)),
        _ => Ok(result as usize),
    }
}

/// Returns the text at an address, without its terminating zero.
///
/// # Safety
///
/// There must be one, and it must outlive the result.
pub(crate) unsafe fn text_at<'a>(address: usize) -> &'a [u8] {
    let start = core::ptr::with_exposed_provenance::<u8>(address);
    // SAFETY: the caller ensures the conditions.
    unsafe {
        let length = (0..usize::MAX).find(|at| *start.add(*at) == 0).unwrap_or(0);
        core::slice::from_raw_parts(start, length)
    }
}

/// A path, which a zero follows.
#[derive(Clone)]
pub(crate) struct Text {
    bytes: [u8; PATH_BYTES],
    length: usize,
}

impl Text {
    pub(crate) const EMPTY: Self = Self { bytes: [0; PATH_BYTES], length: 0 };

    pub(crate) fn of(parts: &[&[u8]]) -> Result<Self, Failure> {
        let mut text = Self::EMPTY;
        parts.iter().try_for_each(|part| text.push(part)).map(|()| text)
    }

    /// Returns the text that a system call writes to a buffer, given by its address and size, if it returns the length.
    pub(crate) fn filled(
        fill: impl FnOnce(usize, usize) -> Result<usize, Failure>,
    ) -> Result<Self, Failure> {
        let mut text = Self::EMPTY;
        text.length = fill(text.bytes.as_mut_ptr().expose_provenance(), PATH_BYTES - 1)
            .map_err(|it| if it == ERANGE { TOO_LONG } else { it })?;
        if text.length < PATH_BYTES - 1 { Ok(text) } else { Err(TOO_LONG) }
    }

    pub(crate) fn push(&mut self, part: &[u8]) -> Result<(), Failure> {
        let end = self.length + part.len();
        *self.bytes.get_mut(end).ok_or(TOO_LONG)? = 0;
        self.bytes[self.length..end].copy_from_slice(part);
        self.length = end;
        Ok(())
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        self.length = length.min(self.length);
        self.bytes[self.length] = 0;
    }

    pub(crate) fn address(&self) -> usize {
        self.bytes.as_ptr().expose_provenance()
    }
}

impl core::ops::Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Returns a path without its last component and the slash before it.
pub(crate) fn parent_of(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|it| *it == b'/').unwrap_or(0)]
}

pub(crate) fn read_link(directory: i32, path: &Text) -> Result<Text, Failure> {
    // SAFETY: the path is a text, and the buffer has this size.
    Text::filled(|to, size| unsafe {
        call(READLINKAT, &[directory as usize, path.address(), to, size])
    })
}

/// An open file.
pub(crate) struct File(pub(crate) usize);

impl File {
    pub(crate) fn open(path: &Text) -> Result<Self, Failure> {
        Self::with_flags(AT_FDCWD as usize, path, 0)
    }

    /// Opens only the place of a file or a link.
    pub(crate) fn locate(directory: usize, path: &Text) -> Result<Self, Failure> {
        Self::with_flags(directory, path, LOCATING)
    }

    fn with_flags(directory: usize, path: &Text, flags: usize) -> Result<Self, Failure> {
        // SAFETY: the path is a text.
        unsafe { call(OPENAT, &[directory, path.address(), flags | O_CLOEXEC, 0o600]) }.map(Self)
    }

    /// Adds a text to the end of a file, in one piece.
    pub(crate) fn append(path: &Text, text: &Text) -> Result<(), Failure> {
        let file = Self::with_flags(AT_FDCWD as usize, path, APPENDING)?;
        // SAFETY: the text has this length.
        let written = unsafe { call(WRITE, &[file.0, text.address(), text.len()]) }?;
        if written == text.len() { Ok(()) } else { Err(Failure::Unmapped("fills the disk")) }
    }

    /// Returns the bytes at an offset. Those behind the end are zero.
    pub(crate) fn read<const N: usize>(&self, offset: usize) -> Result<[u8; N], Failure> {
        let mut bytes = [0; N];
        // SAFETY: the buffer has this size.
        unsafe { call(PREAD, &[self.0, bytes.as_mut_ptr().expose_provenance(), N, offset]) }?;
        Ok(bytes)
    }

    /// Returns the text at an offset.
    pub(crate) fn text(&self, offset: usize) -> Result<Text, Failure> {
        let bytes = self.read::<PATH_BYTES>(offset)?;
        Text::of(&[bytes.split(|it| *it == 0).next().unwrap_or_default()])
    }
}

impl Drop for File {
    fn drop(&mut self) {
        // SAFETY: nothing else has this descriptor.
        let _ = unsafe { call(CLOSE, &[self.0]) };
    }
}

/// Returns the little-endian number in some bytes.
pub(crate) fn number(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
}
