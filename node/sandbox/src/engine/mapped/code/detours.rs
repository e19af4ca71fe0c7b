//! Writes the machine code that leads a system call through the gate of the mapper.
//!
//! A call is shorter than a jump, so the jump replaces some instructions beside it, which move into the detour.

use std::ops::Range;

use iced_x86::{Code, Decoder, DecoderOptions, FlowControl, Instruction};

use super::super::names::{JUMP, JUMP_BYTES};
use super::flow::Flow;

/// `lea rsp, [rsp - 128]`, because a function may keep data below its stack pointer; and `call [rip + …]`.
const BEFORE_GATE: &[u8] = b"\x48\x8d\x64\x24\x80\xff\x15";
/// `lea rsp, [rsp + 128]`.
const BEHIND_GATE: &[u8] = b"\x48\x8d\xa4\x24\x80\0\0\0";
/// `jrcxz` over a long jump.
const SKIP_UNLESS_ANSWERED: &[u8] = b"\xe3\x05";
/// `jrcxz` over a short jump, which leads over `syscall`.
const CALL_UNLESS_ANSWERED: &[u8] = b"\xe3\x02\xeb\x02\x0f\x05";

pub(super) struct Detours {
    /// Address of the mapping.
    start: u64,
    code: Vec<u8>,
    distances: Vec<u64>,
    entrances: Vec<u64>,
    /// Address at which the last detour returns.
    taken: u64,
}

impl Detours {
    pub(super) fn new(start: u64) -> Self {
        Self { start, code: vec![0; 8], distances: Vec::new(), entrances: Vec::new(), taken: start }
    }

    /// Adds the detour of a call behind all earlier ones. Returns `None` if there is no room for its jump.
    pub(super) fn add(&mut self, flow: &Flow<'_>, call: Instruction) -> Option<()> {
        (call.code() == Code::Syscall && call.ip() >= self.taken).then_some(())?;
        // If it can, the call stays in its place, where unwinders and the cancellation of threads expect it. But no
        // computed jump may find it there.
        let mut replaced = call.ip()..if flow.has_switch { call.next_ip() } else { call.ip() };
        let is_short = |it: &Range<u64>| it.end - it.start < JUMP_BYTES as u64;
        let (mut before, mut behind) = (Vec::new(), Vec::new());
        let mut earlier = flow.before(&call);
        while let Some(it) =
            earlier.next().filter(|it| is_short(&replaced) && it.ip() >= self.taken)
        {
            replaced.start = it.ip();
            before.push(it);
        }
        if is_short(&replaced) {
            replaced.end = call.next_ip();
        }
        let mut later = flow.behind(&call);
        while is_short(&replaced) {
            let it = later.next()?;
            replaced.end = it.next_ip();
            behind.push(it);
        }

        self.entrances.extend([
            replaced.start - self.start,
            replaced.end - replaced.start,
            self.code.len() as u64,
        ]);
        before.iter().rev().try_for_each(|it| self.copy(flow.bytes_of(it), it))?;
        self.code.extend(BEFORE_GATE);
        self.code.extend((-4 - i32::try_from(self.code.len()).ok()?).to_le_bytes());
        self.code.extend(BEHIND_GATE);
        if replaced.contains(&call.ip()) {
            self.code.extend(CALL_UNLESS_ANSWERED);
            behind.iter().try_for_each(|it| self.copy(flow.bytes_of(it), it))?;
        } else {
            self.code.extend(SKIP_UNLESS_ANSWERED);
            self.refer(&[JUMP], call.next_ip(), &[])?;
        }
        self.taken = replaced.end.max(call.next_ip());
        self.refer(&[JUMP], replaced.end, &[])
    }

    /// Adds an instruction that does the same as one in the mapping.
    fn copy(&mut self, bytes: &[u8], it: &Instruction) -> Option<()> {
        match it.flow_control() {
            FlowControl::UnconditionalBranch => self.refer(&[JUMP], it.near_branch_target(), &[]),
            FlowControl::ConditionalBranch if it.is_jcc_short_or_near() => {
                let condition = bytes[bytes.len() - if it.is_jcc_short() { 2 } else { 5 }] & 0xf;
                self.refer(&[0x0f, 0x80 | condition], it.near_branch_target(), &[])
            }
            FlowControl::Next if it.is_ip_rel_memory_operand() => {
                let mut decoder = Decoder::new(64, bytes, DecoderOptions::NONE);
                let decoded = decoder.decode();
                let at = decoder.get_constant_offsets(&decoded).displacement_offset();
                self.refer(&bytes[..at], it.ip_rel_memory_address(), &bytes[at + 4..])
            }
            FlowControl::Next | FlowControl::Return | FlowControl::Exception => {
                self.code.extend(bytes);
                Some(())
            }
            _ => None,
        }
    }

    /// Adds an instruction that has the distance to an address between two parts.
    fn refer(&mut self, head: &[u8], target: u64, tail: &[u8]) -> Option<()> {
        let at = (self.code.len() + head.len()) as u64;
        let distance = target.wrapping_sub(self.start + at + 4 + tail.len() as u64) as i64;
        self.code.extend([head, &i32::try_from(distance).ok()?.to_le_bytes(), tail].concat());
        self.distances.push(at);
        Some(())
    }

    /// Returns the plan of a mapping that is executable at these addresses.
    pub(super) fn encode(self, executable: &Range<u64>) -> Vec<u8> {
        let encode =
            |numbers: &[u64]| Vec::from_iter(numbers.iter().flat_map(|it| it.to_le_bytes()));
        let lists = [self.code, encode(&self.distances), encode(&self.entrances)];
        let ends = [executable.start, executable.end].map(|it| it - self.start);
        [encode(&ends), encode(&lists.each_ref().map(|it| it.len() as u64)), lists.concat()]
            .concat()
    }
}
