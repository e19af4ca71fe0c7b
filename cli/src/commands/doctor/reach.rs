//! Check of the ways in which members reach this node.

use mesh_node::control::Details;
use mesh_node::doctor::Check;

use crate::text::counted;

/// Returns the check; `None` if no node runs.
pub(super) fn check(details: &Details) -> Option<Check> {
    let reach = details.membership.reach.as_ref()?;
    let relays = details.membership.members.iter().filter(|it| reach.relays.contains(&it.peer));
    let relays: Vec<&str> = relays.map(|it| it.name.as_str()).collect();
    let hidden = match &reach.seen_at {
        Some(ip) => format!("behind NAT at {ip}"),
        None => "some members cannot dial this node".to_owned(),
    };
    let mut detail = match (reach.is_hidden, &relays[..]) {
        (None, _) => "not tried from another machine yet".to_owned(),
        (Some(false), _) => "members can dial this node".to_owned(),
        (Some(true), []) => format!("{hidden}, and no member relays for it"),
        (Some(true), [relay]) => format!("{hidden}; reached through the relay {relay}"),
        (Some(true), _) => format!("{hidden}; reached through the relays {}", relays.join(" and ")),
    };
    match reach.relaying {
        None => detail += "; does not relay",
        Some((0, 0)) => (),
        Some((members, circuits)) => {
            let (members, circuits) = (counted(members, "member"), counted(circuits, "circuit"));
            detail += &format!("; relays for {members}, {circuits}");
        }
    }
    let hint = "let a public member relay, or forward a port and use `mesh join --announce`";
    Some(super::feature(
        "reach",
        reach.is_hidden != Some(true) || !relays.is_empty(),
        &detail,
        hint,
    ))
}
