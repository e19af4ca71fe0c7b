//! The function that a detour calls before each system call.

use super::calls::{self, Arguments};
use super::lookups;
use super::names::{MAPPED, PASSED};
use super::sys::Failure;
use super::{decline, job, treatment_of};

/// The registers of a call, as the gate has pushed them.
#[repr(C)]
struct Call {
    /// Becomes the result.
    number: usize,
    arguments: Arguments,
}

/// Takes the registers of a system call, and changes only those that the kernel would. Sets `rcx` to zero if the kernel
/// has to get the call. Otherwise `rax` has its result.
#[unsafe(naked)]
pub(super) unsafe extern "C" fn gate() {
    core::arch::naked_asm!(
        "pushfq; cld; push rbp",
        "push r9; push r8; push r10; push rdx; push rsi; push rdi; push rax",
        "mov rbp, rsp; and rsp, -16; sub rsp, 256",
        // This library is compiled for SSE2, which leaves the rest of the vector registers alone.
        ".irp n,0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15",
        "movaps [rsp + 16 * \\n], xmm\\n",
        ".endr",
        "mov rdi, rbp; call {enter}; movzx ecx, al",
        ".irp n,0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15",
        "movaps xmm\\n, [rsp + 16 * \\n]",
        ".endr",
        "mov rsp, rbp",
        "pop rax; pop rdi; pop rsi; pop rdx; pop r10; pop r8; pop r9",
        "pop rbp; popfq; ret",
        enter = sym enter,
    )
}

unsafe fn answer(number: usize, arguments: Arguments) -> calls::Answer {
    // SAFETY: the caller ensures the conditions of the call.
    unsafe {
        if job().logs_lookups {
            let (number, arguments) = calls::modern(number, arguments);
            lookups::record(job(), number, arguments)?;
        }
        calls::answer(job(), number, arguments)
    }
}

/// Returns true if it has answered the call.
unsafe extern "C" fn enter(call: &mut Call) -> bool {
    // The kernel ignores the upper half.
    let number = call.number as u32 as usize;
    let answer = match treatment_of(number) {
        PASSED => return false,
        // SAFETY: the program ensures the conditions of its call.
        MAPPED => unsafe { answer(number, call.arguments) },
        error => Err(Failure::Errno(error.into())),
    };
    call.number = match answer {
        Ok(result) => result,
        Err(Failure::Errno(error)) => -error as usize,
        Err(Failure::Unmapped(what)) => decline(what),
    };
    true
}
