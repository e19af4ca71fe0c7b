//! A library that gives GCC transparent huge pages. The loader adds it to the programs of a compile or link.
//!
//! GCC's garbage collector maps its memory in chunks of 2 MiB, and touches all of it. With pages of 4 KiB, the
//! faults take a tenth of a compile. Many systems give huge pages only to a program that asks for them
//! (madvise(2)), which GCC does not. This library therefore replaces `mmap`, and asks for such chunks. Other
//! mappings stay as they are, and so does the heap of a program that maps no chunk.
#![no_std]
#![no_builtins]
#![allow(unsafe_code)] // Functions of libc.

use core::ffi::{c_int, c_long};
use core::sync::atomic::{AtomicUsize, Ordering};

#[cfg(target_arch = "x86_64")]
const SYS_MMAP: c_long = 9;
#[cfg(target_arch = "aarch64")]
const SYS_MMAP: c_long = 222;

const PROT_READ_WRITE: c_int = 0x1 | 0x2;
const MAP_PRIVATE_ANONYMOUS: c_int = 0x2 | 0x20;
const MAP_FAILED: usize = usize::MAX;
const MADV_HUGEPAGE: c_int = 14;
const M_TOP_PAD: c_int = -2;

/// Size of a huge page, and of a chunk of the garbage collector.
const HUGE_PAGE: usize = 2 << 20;

/// Number of bytes by which the heap grows at least. Only a range that is still untouched can get a huge page.
const HEAP_STEP: c_int = 32 << 20;

/// Address up to which the heap has the advice; 0 before the first chunk.
static ADVISED_HEAP: AtomicUsize = AtomicUsize::new(0);

// Addresses of mappings are numbers here, because this library reads and writes none of their memory.
unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
    fn syscall(number: c_long, ...) -> usize;
    fn munmap(address: usize, length: usize) -> c_int;
    fn madvise(address: usize, length: usize, advice: c_int) -> c_int;
    fn sbrk(increment: isize) -> usize;
    fn mallopt(parameter: c_int, value: c_int) -> c_int;
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

/// Defines functions like mmap(2).
macro_rules! mmap_functions {
    ($($name:ident),*) => {$(
        /// # Safety
        ///
        /// The conditions of mmap(2) apply.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(
            address: usize,
            length: usize,
            protection: c_int,
            flags: c_int,
            file: c_int,
            offset: c_long,
        ) -> usize {
            let [a, b, c] = [protection, flags, file].map(c_long::from);
            // SAFETY: the caller ensures the conditions. Only a mapping without an address gets another length.
            let map = |length: usize| unsafe { syscall(SYS_MMAP, address, length, a, b, c, offset) };
            let chunk = (0, HUGE_PAGE, PROT_READ_WRITE, MAP_PRIVATE_ANONYMOUS);
            if (address, length, protection, flags) == chunk { map_chunk(map) } else { map(length) }
        }
    )*};
}

mmap_functions!(mmap, mmap64);

/// Returns a new chunk that one huge page can fill. `map` maps that many bytes anywhere.
fn map_chunk(map: impl Fn(usize) -> usize) -> usize {
    // Linux aligns such a mapping by itself only since 6.7.
    let start = map(2 * HUGE_PAGE);
    if start == MAP_FAILED {
        return map(HUGE_PAGE);
    }
    // The last one that fits, which adjoins the previous chunk, so that the kernel merges their mappings.
    let (chunk, end) = (round_down(start + HUGE_PAGE), start + 2 * HUGE_PAGE);
    // SAFETY: all ranges are parts of the new mapping, which nothing uses yet. An empty one is only an error,
    // which the caller does not see. libc returns a valid pointer to the error number of this thread.
    unsafe {
        let error = *__errno_location();
        munmap(start, chunk - start);
        munmap(chunk + HUGE_PAGE, end - chunk - HUGE_PAGE);
        madvise(chunk, HUGE_PAGE, MADV_HUGEPAGE);
        advise_heap();
        *__errno_location() = error;
    }
    chunk
}

/// Asks for huge pages for what the heap of `malloc` has gained since the last chunk.
fn advise_heap() {
    // SAFETY: this only reads the end of the heap.
    let end = round_down(unsafe { sbrk(0) });
    // SAFETY: neither the parameter nor the advice changes the content of any memory.
    unsafe {
        match ADVISED_HEAP.swap(end, Ordering::Relaxed) {
            0 => mallopt(M_TOP_PAD, HEAP_STEP),
            start if start < end => madvise(start, end - start, MADV_HUGEPAGE),
            _ => 0,
        };
    }
}

fn round_down(address: usize) -> usize {
    address & !(HUGE_PAGE - 1)
}
