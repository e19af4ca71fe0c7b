//! The credit of this machine in `mesh stats`.

use std::cmp::Reverse;
use std::path::Path;

use mesh_node::control::{Reply, Request, ask};
use mesh_node::net::membership::{Membership, now_s};
use mesh_node::owner::credit;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::credit::{Account, Ledger, Tally};
use mesh_protocol::time::Span;
use serde_json::{Value, json};

use crate::stderr;

/// Number of members that are shown to people.
const MEMBERS_SHOWN: usize = 20;

/// The ledger of a home, for display.
pub(super) struct CreditReport {
    total: Account,
    /// Members with their names, the one with the most work first.
    members: Vec<(PeerId, Option<String>, Account)>,
    now_s: u64,
}

impl CreditReport {
    pub(super) fn of(home: &Path) -> Self {
        let ledger = ledger(home);
        let membership = Membership::open(home).ok().flatten();
        let name = |peer: PeerId| {
            let (_, member) = membership.as_ref()?.members().find(|(id, _)| *id == peer)?;
            Some(member.certificate.member.grant.name.clone())
        };
        let mut members =
            Vec::from_iter(ledger.accounts().iter().map(|(peer, it)| (*peer, name(*peer), *it)));
        members.sort_by_key(|(.., it)| Reverse(it.given.core_time + it.used.core_time));
        Self { total: ledger.total(), members, now_s: now_s() }
    }

    /// Formats the credit as a table, unless there is none.
    pub(super) fn lines(&self) -> Vec<String> {
        let Account { given, used } = self.total;
        if given.thunks == 0 && used.thunks == 0 {
            return Vec::new();
        }
        let row = |name: &str, [a, b, c, d]: [String; 4]| {
            format!("{name:<20}{a:>8}{b:>12}{c:>10}{d:>12}")
        };
        let account = |name: &str, Account { given, used }: Account| {
            let [gave, took] = [given, used].map(|it| it.thunks.to_string());
            row(name, [gave, time(given.core_time), took, time(used.core_time)])
        };
        let [gives, uses] = [given, used].map(|it| time(it.daily(self.now_s)));
        let mut lines = vec![
            row("credit", ["given", "core time", "used", "core time"].map(str::to_owned)),
            account("  all members", self.total),
        ];
        for (peer, name, it) in self.members.iter().take(MEMBERS_SHOWN) {
            lines
                .push(account(&format!("  {}", name.clone().unwrap_or_else(|| peer.short())), *it));
        }
        lines.push(row("  recently, per day", [String::new(), gives, String::new(), uses]));
        lines
    }

    pub(super) fn json(&self) -> Value {
        let tally = |it: &Tally| {
            let daily_ms = it.daily(self.now_s).ms();
            json!({ "thunks": it.thunks, "core_ms": it.core_time.ms(), "daily_core_ms": daily_ms })
        };
        let members = self.members.iter().map(|(peer, name, Account { given, used })| {
            json!({ "peer": peer.to_string(), "name": name, "given": tally(given), "used": tally(used) })
        });
        json!({
            "given": tally(&self.total.given),
            "used": tally(&self.total.used),
            "members": Vec::from_iter(members),
        })
    }
}

/// Returns the ledger of the running node, or else the saved one.
fn ledger(home: &Path) -> Ledger {
    if let Ok(Some(Reply::Credit(ledger))) = ask(home, &Request::Credit) {
        return ledger;
    }
    credit::read(home).unwrap_or_else(|error| {
        stderr::note!("warning: {}: {error}", credit::path(home).display());
        Ledger::default()
    })
}

fn time(time: Span) -> String {
    match time.us() as f64 / 1e6 {
        seconds @ ..60.0 => format!("{seconds:.1} s"),
        seconds @ ..3600.0 => format!("{:.1} min", seconds / 60.0),
        seconds => format!("{:.1} h", seconds / 3600.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_totals_members_and_averages() {
        let (mut ledger, peer) = (Ledger::default(), PeerId([1; 32]));
        ledger.record_given(0, peer, Span::from_s(36_000));
        ledger.record_used(0, peer, Span::from_s(120));
        let members = vec![(peer, Some("desk".to_owned()), ledger.total())];
        let report = CreditReport { total: ledger.total(), members, now_s: 0 };
        let expected = [
            "credit                 given   core time      used   core time",
            "  all members              1      10.0 h         1     2.0 min",
            "  desk                     1      10.0 h         1     2.0 min",
            "  recently, per day             59.4 min                11.9 s",
        ];
        assert_eq!(report.lines(), expected);
    }
}
