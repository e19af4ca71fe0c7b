//! The instructions that execution can reach in a piece of machine code.

use iced_x86::{
    Code, Decoder, DecoderOptions, FlowControl, Instruction, InstructionInfoFactory, Mnemonic,
    OpAccess, Register,
};

use super::super::calls::treatment_of;
use super::super::names::PASSED;

/// Maximum size of an instruction.
const INSTRUCTION_BYTES: u64 = 15;

pub(super) struct Flow<'a> {
    bytes: &'a [u8],
    start: u64,
    /// For each byte, the length of the instruction that begins there, or zero.
    lengths: Vec<u8>,
    /// For each byte, whether execution can come there from elsewhere than the instruction before it.
    targets: Vec<bool>,
    calls: Vec<Instruction>,
    /// Sum of all lengths.
    decoded_bytes: usize,
    has_data: bool,
    /// True if it has a computed jump.
    pub(super) has_switch: bool,
    /// Addresses at which the table of such a jump may begin.
    tables: Vec<u64>,
}

impl<'a> Flow<'a> {
    /// Decodes from each entry and each target, up to the first invalid instruction. That includes what follows a jump
    /// or a return, because a table may lead there.
    pub(super) fn of(bytes: &'a [u8], start: u64, mut entries: Vec<u64>) -> Self {
        let (mut lengths, mut targets) = (vec![0; bytes.len()], vec![false; bytes.len()]);
        let (mut calls, mut decoded_bytes, mut has_data, mut has_switch) =
            (Vec::new(), 0, false, false);
        let (mut it, mut tables) = (Instruction::default(), Vec::new());
        while let Some(entry) = entries.pop() {
            let mut at = entry.wrapping_sub(start) as usize;
            let Some(is_target) = targets.get_mut(at) else { continue };
            *is_target = true;
            if lengths[at] > 0 {
                continue;
            }
            let mut decoder = Decoder::with_ip(64, &bytes[at..], entry, DecoderOptions::NONE);
            while at < bytes.len() && lengths[at] == 0 {
                decoder.decode_out(&mut it);
                match it.code() {
                    Code::INVALID => {
                        has_data = true;
                        break;
                    }
                    Code::Syscall => calls.push(it),
                    Code::Int_imm8 if it.immediate8() == 0x80 => calls.push(it),
                    Code::Jmp_rm64 if !it.is_ip_rel_memory_operand() => {
                        has_switch = true;
                        tables.push(it.memory_displacement64());
                    }
                    Code::Mov_r64_rm64 if it.memory_index_scale() == 8 => {
                        tables.push(it.memory_displacement64())
                    }
                    Code::Lea_r64_m if it.is_ip_rel_memory_operand() => {
                        entries.push(it.ip_rel_memory_address());
                        tables.push(it.ip_rel_memory_address());
                    }
                    _ if it.near_branch_target() != 0 => entries.push(it.near_branch_target()),
                    _ => {}
                }
                let length = it.len();
                lengths[at] = length as u8;
                (at, decoded_bytes) = (at + length, decoded_bytes + length);
            }
        }
        Self { bytes, start, lengths, targets, calls, decoded_bytes, has_data, has_switch, tables }
    }

    /// Adds the targets of computed jumps, given the addresses that a table may contain.
    pub(super) fn with_cases(mut self, cases_of: impl Fn(u64) -> Vec<u64>) -> Self {
        if self.has_switch && !self.calls.is_empty() {
            for case in self.tables.iter().flat_map(|it| cases_of(*it)) {
                if let Some(is_target) =
                    self.targets.get_mut(case.wrapping_sub(self.start) as usize)
                {
                    *is_target = true;
                }
            }
        }
        self
    }

    /// Returns true if each byte belongs to exactly one instruction.
    pub(super) fn is_plain(&self) -> bool {
        !self.has_data && self.decoded_bytes == self.bytes.len()
    }

    /// Returns the system calls that are not known to be harmless.
    pub(super) fn calls(&self) -> impl Iterator<Item = Instruction> {
        self.calls.iter().copied().filter(|it| self.number_of(it).map(treatment_of) != Some(PASSED))
    }

    /// Returns the number of a call, if the only way to it loads a constant.
    fn number_of(&self, call: &Instruction) -> Option<u32> {
        if call.code() != Code::Syscall {
            return None;
        }
        let (mut factory, mut holder) = (InstructionInfoFactory::new(), Register::RAX);
        for it in self.before(call) {
            let mut used = factory.info(&it).used_registers().iter();
            if !used
                .any(|it| it.register().full_register() == holder && it.access() != OpAccess::Read)
            {
                continue;
            }
            let (to, from) = (it.op0_register(), it.op1_register());
            match it.mnemonic() {
                _ if to.size() < 4 => return None,
                Mnemonic::Xor if to == from => return Some(0),
                Mnemonic::Mov if from.is_gpr() => holder = from.full_register(),
                Mnemonic::Mov => return it.try_immediate(1).ok().map(|it| it as u32),
                _ => return None,
            }
        }
        None
    }

    /// Returns the instructions that always run before one, from the last to the first.
    pub(super) fn before(&self, last: &Instruction) -> impl Iterator<Item = Instruction> {
        let previous = |next: &Instruction| {
            let starts = (next.ip().saturating_sub(INSTRUCTION_BYTES)..next.ip())
                .filter_map(|it| self.at(it));
            match Vec::from_iter(starts.filter(|it| it.next_ip() == next.ip()))[..] {
                [only] if !self.is_target(next) && goes_on(&only) => Some(only),
                _ => None,
            }
        };
        std::iter::successors(previous(last), previous)
    }

    /// Returns the instructions that run only after a call.
    pub(super) fn behind(&self, call: &Instruction) -> impl Iterator<Item = Instruction> {
        let next = |it: &Instruction| self.at(it.next_ip()).filter(|it| !self.is_target(it));
        std::iter::successors(next(call), move |it| next(it).filter(|_| goes_on(it)))
    }

    /// Returns true if only an invalid instruction can follow a call. No program works like that, so these are data.
    pub(super) fn is_dead_end(&self, call: &Instruction) -> bool {
        let mut next = call.next_ip();
        while let Some(it) = self.at(next) {
            if it.flow_control() != FlowControl::Next {
                return false;
            }
            next = it.next_ip();
        }
        next + INSTRUCTION_BYTES <= self.start + self.bytes.len() as u64
    }

    pub(super) fn bytes_of(&self, it: &Instruction) -> &[u8] {
        &self.bytes[(it.ip() - self.start) as usize..][..it.len()]
    }

    fn is_target(&self, it: &Instruction) -> bool {
        self.targets[(it.ip() - self.start) as usize]
    }

    fn at(&self, address: u64) -> Option<Instruction> {
        let at = address.checked_sub(self.start)? as usize;
        (*self.lengths.get(at)? > 0).then(|| {
            Decoder::with_ip(64, &self.bytes[at..], address, DecoderOptions::NONE).decode()
        })
    }
}

/// Returns true if the next instruction can follow with no other between them.
fn goes_on(it: &Instruction) -> bool {
    matches!(it.flow_control(), FlowControl::Next | FlowControl::ConditionalBranch)
}
