//! Keeps requests for random bytes visible.
//!
//! Since Linux 6.11, the vDSO answers getrandom(2) from a generator in the process, which glibc 2.41 and Go 1.24 use. Only
//! the request for the key of that generator is a system call. If it fails, the vDSO makes the caller's own request instead.

use std::collections::BTreeSet;

use crate::Pid;
use crate::notify::Call;

/// Size of the key.
const KEY_BYTES: u64 = 32;

/// The keys of generators, by thread and address. Each request asks for its key again.
#[derive(Debug, Default)]
pub(super) struct FastPath(BTreeSet<(Pid, u64)>);

impl FastPath {
    /// Returns true for the request of such a key.
    pub(super) fn refuses(&mut self, call: &Call) -> bool {
        let [address, bytes, flags, ..] = call.arguments;
        if call.number != libc::SYS_getrandom || (bytes, flags as u32) != (KEY_BYTES, 0) {
            return false;
        }
        let is_key = self.0.contains(&(call.pid, address))
            || std::fs::read(format!("/proc/{}/smaps", call.pid))
                .is_ok_and(|text| is_droppable(&String::from_utf8_lossy(&text), address));
        self.0.extend(is_key.then_some((call.pid, address)));
        is_key
    }
}

/// Returns true if proc_pid_smaps(5) shows an address in memory of the kind that the vDSO asks for (`MAP_DROPPABLE`).
fn is_droppable(mappings: &str, address: u64) -> bool {
    let contains_it = |line: &&str| {
        let mut ends = line.split(['-', ' ']).map_while(|it| u64::from_str_radix(it, 16).ok());
        ends.next().zip(ends.next()).is_some_and(|(start, end)| (start..end).contains(&address))
    };
    let mut lines = mappings.lines().skip_while(|line| !contains_it(line));
    let flags = lines.find_map(|line| line.strip_prefix("VmFlags:"));
    flags.is_some_and(|flags| flags.split(' ').any(|flag| flag == "dp"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mapping_of_an_address_counts() {
        let mappings = "1000-2000 rw-p 0 00:00 0\nSize: 4 kB\nVmFlags: rd wr\n\
                        2000-3000 rw-p 0 00:00 0\nSize: 4 kB\nVmFlags: rd wr wf dp \n";
        let found = [0x1fff, 0x2000, 0x3000].map(|address| is_droppable(mappings, address));
        assert_eq!(found, [false, true, false]);
    }
}
