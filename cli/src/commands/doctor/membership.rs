//! Checks of this machine's membership, and of its connections to the other members.

use mesh_node::control::{Details, Presence};
use mesh_node::doctor::{Check, Status};

use super::check;
use crate::node::{members, node_status};
use crate::text::{counted, time_until};

/// Number of members whose reasons a check shows.
const REASONS_SHOWN: usize = 3;

pub(super) fn checks() -> Vec<Check> {
    match members::details() {
        Ok(Some(details)) => {
            let reach = super::reach::check(&details);
            [membership(&details), network(&details)].into_iter().chain(reach).collect()
        }
        Ok(None) => vec![check(
            "membership",
            Status::Works,
            "none; builds run on this machine".to_owned(),
            "",
        )],
        Err(error) => vec![check("membership", Status::Broken, error.to_string(), "")],
    }
}

fn membership(details: &Details) -> Check {
    let revoked = members::saved_membership().as_ref().and_then(members::revocation_warning);
    let problems = revoked.into_iter().chain(details.membership.warnings.iter().cloned());
    let problems = problems.collect::<Vec<_>>().join(". Also, ");
    let (status, detail) = match details.membership.expires_s {
        None => {
            (Status::Limited, "the ticket is not redeemed yet; `mesh join` does that".to_owned())
        }
        Some(_) if details.membership.is_cut_off => (Status::Broken, problems),
        Some(_) if !problems.is_empty() => (Status::Limited, problems),
        Some(at_s) => (Status::Works, format!("the certificate is valid for {}", time_until(at_s))),
    };
    check("membership", status, detail, "")
}

fn network(details: &Details) -> Check {
    if !matches!(node_status(), Ok(Some(_))) {
        let hint = "`mesh join` starts it; until then, builds run on this machine";
        return check("network", Status::Limited, "no node runs on this machine".to_owned(), hint);
    }
    let with =
        |presence| details.membership.members.iter().filter(move |it| it.presence == presence);
    let (connected, absent) = (with(Presence::Connected).count(), with(Presence::Absent).count());
    let listed = counted(details.membership.members.len() - absent, "other member");
    let mut detail = format!("connected to {connected} of {listed}");
    let is_alone = connected == 0 && !details.membership.members.is_empty();
    let missing = with(Presence::Away).chain(with(Presence::Absent).filter(|_| is_alone));
    for member in missing.take(REASONS_SHOWN) {
        detail += &format!("; {}: {}", member.name, member.reason.as_deref().unwrap_or_default());
    }
    let hint =
        "if the others run at new addresses, `mesh join TICKET` with a new ticket finds them";
    super::feature("network", !is_alone, &detail, hint)
}
