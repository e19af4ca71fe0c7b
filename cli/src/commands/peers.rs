//! `mesh peers`

use std::collections::BTreeMap;

use mesh_node::control::{
    Details, MemberDetails, MemberInfo, Peers, Presence, Request, ServeError,
};
use mesh_node::net::membership::{Membership, now_s};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::wire::roster::Profile;

use crate::args::JsonArgs;
use crate::error::CliError;
use crate::node::{members, node_status, query};
use crate::output::print_line;
use crate::text::counted;
use crate::{home, stderr};

pub(crate) fn run(args: &JsonArgs) -> Result<(), CliError> {
    let peers = match query!(Request::Peers => Peers)? {
        Some(peers) => peers,
        None => {
            let membership = Membership::open(&home::directory()?)?.ok_or(ServeError::NoMember)?;
            Peers::at_rest(&membership)
        }
    };
    let suspicions = suspicions()?;
    let details = members::details()?.unwrap_or_default();
    let by_peer: ByPeer =
        details.membership.members.iter().map(|member| (member.peer, member)).collect();
    if args.json {
        return print_line(json(&peers, &details, &by_peer, &suspicions));
    }
    if peers.listening.is_empty() {
        stderr::note!(
            "no node runs on this machine; the list is from its last run (`mesh join` starts it)"
        );
    }
    print_line(format_args!("self       {}  {}", peers.own.short(), peers.name))?;
    for member in &peers.members {
        let own = by_peer.get(&member.peer).copied();
        print_line(line(member, own, route(member, own, &details), &suspicions))?;
    }
    let absent = absent(&details).count();
    if absent > 0 {
        let absent = counted(absent, "absent member");
        stderr::note!("the list omits {absent}; --json has the reasons");
    }
    details.membership.warnings.iter().for_each(|it| stderr::note!("warning: {it}"));
    Ok(())
}

type ByPeer<'a> = BTreeMap<PeerId, &'a MemberDetails>;

fn absent(details: &Details) -> impl Iterator<Item = &MemberDetails> {
    details.membership.members.iter().filter(|member| member.presence == Presence::Absent)
}

/// Returns the state of a member, and the reason if it is away. The details may be a moment younger than the list.
fn state<'a>(
    member: &MemberInfo,
    details: Option<&'a MemberDetails>,
) -> (&'static str, Option<&'a str>) {
    match details {
        _ if member.is_connected => ("connected", None),
        Some(details) if details.presence == Presence::Idle => ("idle", None),
        _ => (
            "away",
            details.and_then(|it| it.reason.as_deref()).or(Some("this node is still dialling it")),
        ),
    }
}

/// Returns the way to a connected member.
fn route(member: &MemberInfo, own: Option<&MemberDetails>, all: &Details) -> Option<&'static str> {
    own.filter(|it| member.is_connected && it.presence == Presence::Connected)?;
    let is_relayed =
        all.membership.reach.as_ref().is_some_and(|it| it.relayed.contains(&member.peer));
    Some(if is_relayed { "relayed" } else { "direct" })
}

type Suspicions = BTreeMap<PeerId, String>;

/// Returns the members that this machine's node suspects, with the reasons.
fn suspicions() -> Result<Suspicions, CliError> {
    let known = node_status()?.map_or_default(|status| status.peers);
    Ok(known.into_iter().filter_map(|peer| Some((peer.peer?, peer.suspicion?))).collect())
}

fn line(
    member: &MemberInfo,
    details: Option<&MemberDetails>,
    route: Option<&str>,
    suspicions: &Suspicions,
) -> String {
    let route = route.map_or_default(|route| format!("  {route}"));
    let (state, reason) = state(member, details);
    let round_trip = member.round_trip.filter(|_| member.is_connected);
    let round_trip =
        round_trip.map_or(String::new(), |span| format!("  {:.1} ms", span.us() as f64 / 1000.0));
    let (peer, name, roles) = (member.peer.short(), &member.name, member.roles);
    let suspicion = suspicions.get(&member.peer);
    let suspicion = suspicion.map_or(String::new(), |what| format!("  suspect: {what}"));
    let ephemeral = if member.is_ephemeral { "  ephemeral" } else { "" };
    let profile = member.profile.as_ref().map_or_default(peculiarities);
    let remarks = details.map_or_default(|it| it.remarks(now_s()));
    let remarks = reason.into_iter().chain(remarks.iter().map(String::as_str));
    let remarks: String = remarks.flat_map(|remark| ["  ", remark]).collect();
    format!(
        "{state:9}  {peer}  {name}  {roles}{round_trip}{route}{ephemeral}{profile}{remarks}{suspicion}"
    )
}

/// Formats whatever differs from a node of this version with sandboxes and without devices.
pub(super) fn peculiarities(Profile { version, isolation, devices }: &Profile) -> String {
    let version = (version != env!("CARGO_PKG_VERSION")).then(|| format!("  version {version}"));
    let isolation = (*isolation != Isolation::Sandbox).then(|| format!("  isolation {isolation}"));
    let devices = devices.iter().map(|(name, count)| format!("  {name}={count}"));
    version.into_iter().chain(isolation).chain(devices).collect()
}

fn json(
    peers: &Peers,
    all: &Details,
    by_peer: &ByPeer,
    suspicions: &Suspicions,
) -> serde_json::Value {
    let gone = |it: &MemberDetails| serde_json::json!({ "peer": it.peer.to_string(), "name": it.name, "reason": it.reason });
    let member = |member: &MemberInfo| {
        let details = by_peer.get(&member.peer).copied();
        let (state, reason) = state(member, details);
        serde_json::json!({
            "peer": member.peer.to_string(),
            "name": member.name,
            "role": member.roles.to_string(),
            "connected": member.is_connected,
            "state": state,
            "route": route(member, details, all),
            "reason": reason,
            "expires_s": details.map(|it| it.expires_s),
            "clock_offset_s": details.and_then(|it| it.clock_offset_s),
            "cloned": details.is_some_and(|it| it.is_cloned),
            "addresses": member.addresses,
            "round_trip_us": member.round_trip.map(Span::us),
            "met_s": member.met_s,
            "seen_s": member.seen_s,
            "ephemeral": member.is_ephemeral,
            "profile": member.profile,
            "incompatibility": member.incompatibility.map(|why| why.to_string()),
            "suspicion": suspicions.get(&member.peer),
        })
    };
    let reach = all.membership.reach.as_ref().map(|reach| {
        serde_json::json!({
            "hidden": reach.is_hidden,
            "seen_at": reach.seen_at,
            "relays": reach.relays.iter().map(PeerId::to_string).collect::<Vec<_>>(),
            "relayed_members": reach.relaying.map(|(members, _)| members),
            "circuits": reach.relaying.map(|(_, circuits)| circuits),
        })
    });
    serde_json::json!({
        "mesh": peers.mesh.to_string(),
        "peer": peers.own.to_string(),
        "name": peers.name,
        "listening": peers.listening,
        "reach": reach,
        "expires_s": all.membership.expires_s,
        "warnings": all.membership.warnings,
        "absent": absent(all).map(gone).collect::<Vec<_>>(),
        "members": peers.members.iter().map(member).collect::<Vec<_>>(),
    })
}
