//! The system calls that the broker answers.

use mesh_watch::calls::{self, BrokerCall};
use mesh_watch::notify::{JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, jump, restart, statement};

pub(super) fn kind_of(number: i64) -> Option<BrokerCall> {
    calls::describe(number)?.broker_call()
}

/// Returns a filter that reports these calls and the `proxied` ones. Another filter kills other architectures.
pub(super) fn filter(proxied: impl Iterator<Item = i64>) -> Vec<libc::sock_filter> {
    let mut program = vec![statement(LOAD, NUMBER_AT)];
    program.extend(restart::filter());
    for number in calls::brokered().chain(proxied) {
        program.push(jump(JUMP_EQUAL, number as u32, 0, 1));
        program.push(statement(RETURN, libc::SECCOMP_RET_USER_NOTIF));
    }
    program.push(statement(RETURN, libc::SECCOMP_RET_ALLOW));
    program
}
