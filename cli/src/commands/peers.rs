//! `mesh peers`

use std::collections::BTreeMap;

use mesh_node::control::{MemberInfo, Peers, Reply, Request, ServeError};
use mesh_node::net::membership::Membership;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::wire::roster::Profile;

use super::{node_status, print_line, short, try_node};
use crate::args::JsonArgs;
use crate::config::home;
use crate::error::CliError;
use crate::ui::stderr;

pub(crate) fn run(args: &JsonArgs) -> Result<(), CliError> {
    let peers = match try_node(&Request::Peers)? {
        Some(Reply::Peers(peers)) => peers,
        Some(_) => return Err(super::unexpected_reply()),
        None => {
            let membership = Membership::open(&home::directory()?)?.ok_or(ServeError::NoMember)?;
            Peers::at_rest(&membership)
        }
    };
    let suspicions = suspicions()?;
    if args.json {
        return print_line(json(&peers, &suspicions));
    }
    if peers.listening.is_empty() {
        stderr::write_line(
            "mesh: no node runs for this home; the list is from its last run (`mesh join` starts it)",
        );
    }
    print_line(format_args!("self       {}  {}", short(peers.own), peers.name))?;
    peers.members.iter().try_for_each(|member| print_line(line(member, &suspicions)))
}

type Suspicions = BTreeMap<PeerId, String>;

/// Returns the members that this machine's node suspects, with the reasons.
fn suspicions() -> Result<Suspicions, CliError> {
    let known = node_status()?.map(|status| status.peers).unwrap_or_default();
    Ok(known.into_iter().filter_map(|peer| Some((peer.peer?, peer.suspicion?))).collect())
}

fn line(member: &MemberInfo, suspicions: &Suspicions) -> String {
    let state = if member.is_connected { "connected" } else { "away" };
    let round_trip = member.round_trip.filter(|_| member.is_connected);
    let round_trip =
        round_trip.map_or(String::new(), |span| format!("  {:.1} ms", span.us() as f64 / 1000.0));
    let (peer, name, roles) = (short(member.peer), &member.name, member.roles);
    let suspicion = suspicions.get(&member.peer);
    let suspicion = suspicion.map_or(String::new(), |what| format!("  suspect: {what}"));
    let ephemeral = if member.is_ephemeral { "  ephemeral" } else { "" };
    let profile = member.profile.as_ref().map(peculiarities).unwrap_or_default();
    let incompatibility = member.incompatibility.map(|why| format!("  {why}")).unwrap_or_default();
    format!(
        "{state:9}  {peer}  {name}  {roles}{round_trip}{ephemeral}{profile}{incompatibility}{suspicion}"
    )
}

/// Formats whatever differs from a node of this version with sandboxes and without devices.
pub(super) fn peculiarities(Profile { version, isolation, devices }: &Profile) -> String {
    let version = (version != env!("CARGO_PKG_VERSION")).then(|| format!("  version {version}"));
    let isolation = (*isolation != Isolation::Sandbox).then(|| format!("  isolation {isolation}"));
    let devices = devices.iter().map(|(name, count)| format!("  {name}={count}"));
    version.into_iter().chain(isolation).chain(devices).collect()
}

fn json(peers: &Peers, suspicions: &Suspicions) -> serde_json::Value {
    let member = |member: &MemberInfo| {
        serde_json::json!({
            "peer": member.peer.to_string(),
            "name": member.name,
            "role": member.roles.to_string(),
            "connected": member.is_connected,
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
    serde_json::json!({
        "mesh": peers.mesh.to_string(),
        "peer": peers.own.to_string(),
        "name": peers.name,
        "listening": peers.listening,
        "members": peers.members.iter().map(member).collect::<Vec<_>>(),
    })
}
