//! The owners of listening sockets.

use std::fs;
use std::path::PathBuf;

use crate::Pid;

/// State of a listening socket in `/proc/net/tcp` (Linux, `proc_net_tcp.rst`).
const LISTEN: &str = "0A";

/// Returns true if a TCP port in the network of `caller` has listeners, and these processes have all of them.
pub fn is_served_by(caller: Pid, port: u16, owners: impl Iterator<Item = Pid>) -> bool {
    let read =
        |table| fs::read_to_string(format!("/proc/{caller}/net/{table}")).unwrap_or_default();
    let (tables, port) = (["tcp", "tcp6"].map(read).concat(), format!(":{port:04X}"));
    let listener = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTEN, _, _, _, _, _, inode, ..] if local.ends_with(&port) => {
            Some(PathBuf::from(format!("socket:[{inode}]")))
        }
        _ => None,
    };
    let listeners: Vec<PathBuf> = tables.lines().filter_map(listener).collect();
    let descriptors =
        owners.filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten();
    let open: Vec<PathBuf> =
        descriptors.filter_map(|it| fs::read_link(it.ok()?.path()).ok()).collect();
    !listeners.is_empty() && listeners.iter().all(|listener| open.contains(listener))
}
