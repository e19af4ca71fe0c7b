//! Members that this machine's node knows, by the names that people use.

use std::collections::BTreeMap;

use mesh_node::control::{Details, MemberInfo, Peers, Reply, Request, ask};
use mesh_node::control::{RevokedBy, TicketInfo};
use mesh_node::net::membership::Membership;
use mesh_protocol::disclosure::{Audience, names_member};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::wire::admission::{Cohort, PeerRegistry as _, Roles, TicketId};

use super::{no_node_error, query, unexpected_reply, valid_tickets};
use crate::config::{self, BuildSettings};
use crate::error::CliError;
use crate::text::Names;
use crate::{exit, home};

/// Returns this machine's node and the members that it knows.
pub(crate) fn peers() -> Result<Peers, CliError> {
    query!(Request::Peers => Peers)?.ok_or_else(no_node_error)
}

/// Returns the details of this machine's membership; `None` if it has none.
pub(crate) fn details() -> Result<Option<Details>, CliError> {
    let home = home::directory()?;
    match ask(&home, &Request::Details) {
        Ok(Some(Reply::Details(details))) => Ok(Some(*details)),
        Ok(None) => Ok(Membership::open(&home)?.as_ref().map(Details::at_rest)),
        Ok(Some(_)) => Err(unexpected_reply()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the names of all members.
pub(crate) fn names() -> Result<BTreeMap<PeerId, String>, CliError> {
    Ok(peers()?.members.into_iter().map(|member| (member.peer, member.name)).collect())
}

/// Returns the names that this machine has saved, its own included. Needs no node.
pub(crate) fn saved_names() -> Names {
    let Some(membership) = saved_membership() else { return Names::new() };
    let others = membership.members().chain(membership.absent());
    let others = others.map(|(peer, it)| (peer, it.certificate.member.grant.name.clone()));
    let own = membership.certificate().map(|it| (membership.own(), it.member.grant.name.clone()));
    others.chain(own).map(|(peer, name)| (peer.to_string(), name)).collect()
}

/// Returns the members that run thunks for this project, and are connected or connect on demand.
pub(crate) fn connected_workers() -> Result<Vec<MemberInfo>, CliError> {
    Ok(peers()?.members.into_iter().filter(|it| it.works_for(config::audience())).collect())
}

/// Returns true if a connected member runs thunks. One that cannot isolate advertises the level `bare`.
pub(crate) fn has_isolating_worker() -> bool {
    let isolates =
        |it: &MemberInfo| it.profile.as_ref().is_none_or(|it| it.isolation != Isolation::Bare);
    connected_workers().is_ok_and(|workers| workers.iter().any(isolates))
}

/// Returns the number of slots of the connected workers of this project.
pub(crate) fn remote_slots() -> u32 {
    home::directory().map_or(0, |home| mesh_runner::workers::slots(&home, config::audience()))
}

/// Returns the reason why a member builds without the others, given what its node has answered.
pub(crate) fn why_alone(
    membership: &Membership,
    known: &Result<Peers, CliError>,
) -> Option<&'static str> {
    membership.members().chain(membership.absent()).next()?;
    let roles = membership.certificate()?.member.grant.roles;
    match known {
        Err(error) if error.code() == exit::UNAVAILABLE => {
            Some("the node of this machine is not running; `mesh join --detach` starts it")
        }
        Err(_) => None,
        Ok(_) if !roles.include(Roles::SUBMITTER) => {
            Some("the role of this machine lets it send no work")
        }
        Ok(known) => (!known.members.iter().any(MemberInfo::is_available))
            .then_some("no other member is connected; `mesh peers` says why"),
    }
}

/// Returns the member that the settings prefer. Without a node, there is none.
pub(crate) fn preferred_in(settings: &BuildSettings) -> Result<Option<PeerId>, CliError> {
    match settings.prefer.value.as_deref().filter(|_| !settings.local.value).map(preferred) {
        Some(Err(error)) if error.code() == exit::UNAVAILABLE => Ok(None),
        found => found.unwrap_or(Ok(None)),
    }
}

/// Returns the member that `--prefer` names, or `None` for this machine, which is first anyway.
fn preferred(meant: &str) -> Result<Option<PeerId>, CliError> {
    match find(meant) {
        Err(_) if peers().is_ok_and(|own| names_member(meant, own.own, &own.name)) => Ok(None),
        found => found.map(|member| Some(member.peer)),
    }
}

/// Returns a warning if an entry of the lists in `[workers]` matches no member.
pub(crate) fn unknown_in(audience: &Audience) -> Option<String> {
    let known = (audience.has_lists() || audience.builders.is_some()).then(peers)?.ok()?;
    let all =
        || known.members.iter().map(|it| (it.peer, &it.name)).chain([(known.own, &known.name)]);
    // The jobs of a ticket come and go, and only admins know the tickets.
    let is_admin = saved_membership().is_some_and(|it| {
        it.certificate().is_some_and(|it| it.member.grant.roles.include(Roles::ADMIN))
    });
    let tickets = is_admin.then(|| valid_tickets().ok()).flatten();
    let may_be_ticket = |entry: &String| {
        let is_id = (limits::ID_DIGITS_MIN..=2 * size_of::<TicketId>()).contains(&entry.len())
            && entry.bytes().all(|it| it.is_ascii_hexdigit());
        let is_open =
            |all: &Vec<TicketInfo>| all.iter().any(|it| it.ticket.to_string().starts_with(entry));
        is_id && tickets.as_ref().is_none_or(is_open) || Cohort::in_name(entry).is_some()
    };
    let builders = audience.builders.iter().flatten().filter(|it| !may_be_ticket(it));
    let mut entries = audience.allowed.iter().flatten().chain(&audience.denied).chain(builders);
    let unknown =
        entries.find(|entry| !all().any(|(peer, name)| names_member(entry, peer, name)))?;
    Some(format!(
        "warning: the section [workers] names {unknown:?}, but no member has that name or id; `mesh peers` lists them"
    ))
}

/// Returns the one other member with this name or id.
pub(crate) fn find(meant: &str) -> Result<MemberInfo, CliError> {
    let mut all = peers()?.members;
    all.retain(|member| names_member(meant, member.peer, &member.name));
    only(all, meant)
}

/// Returns the id and the name of the one member with this name or id. An absent member counts if no listed one matches.
pub(crate) fn find_known(meant: &str) -> Result<(PeerId, String), CliError> {
    let mut all: Vec<_> =
        names()?.into_iter().filter(|(peer, name)| names_member(meant, *peer, name)).collect();
    if all.is_empty() {
        let known = details()?
            .unwrap_or_default()
            .membership
            .members
            .into_iter()
            .map(|it| (it.peer, it.name));
        all.extend(known.filter(|(peer, name)| names_member(meant, *peer, name)));
    }
    only(all, meant)
}

fn only<T>(all: Vec<T>, meant: &str) -> Result<T, CliError> {
    let hint = "`mesh peers` lists the members; of an id, the first 8 digits are enough";
    super::only(all, ("member", meant), format!("no member named {meant:?}"))
        .map_err(|it| it.hint(hint))
}

/// Returns a warning for work that should run only on other members, if there are none.
pub(crate) fn warning_without_workers() -> Option<String> {
    match connected_workers() {
        Ok(workers) if workers.is_empty() => Some(format!(
            "no other member is connected; steps run on this machine if none comes within {} s",
            limits::LOCAL_FALLBACK.s()
        )),
        Err(error) if error.code() == exit::UNAVAILABLE => Some(
            "no node runs on this machine, so steps run on this machine; start one with `mesh join`"
                .to_owned(),
        ),
        _ => None,
    }
}

/// Returns the membership that this machine has saved. Needs no node.
pub(crate) fn saved_membership() -> Option<Membership> {
    Membership::open(&home::directory().ok()?).ok()?
}

/// Returns a warning if this machine was revoked. Does not ask the node, for which a build must not wait.
pub(crate) fn revocation_warning(membership: &Membership) -> Option<String> {
    let line = revocation_line(membership.revoked_by()?, Some(membership));
    Some(format!("the mesh takes no work from this machine: it was {line}"))
}

/// Returns the line that reports this machine's revocation, and how it can rejoin.
pub(crate) fn revocation_line(by: RevokedBy, membership: Option<&Membership>) -> String {
    let admin = membership.filter(|it| !it.is_revoked(it.own()));
    let admin = admin.and_then(|it| it.admitted_by());
    let admin = admin.map(|it| format!("{}, the admin that admitted this machine", it.name));
    let cause = match (by, admin) {
        (RevokedBy::Signed, None) => "by an admin".to_owned(),
        (RevokedBy::Signed, Some(admin)) => format!("together with {admin}"),
        (RevokedBy::Word(peer), None) => format!("according to {}", peer.short()),
        (RevokedBy::Word(peer), Some(admin)) => {
            format!("according to {}, perhaps together with {admin}", peer.short())
        }
    };
    format!(
        "revoked {cause}; to rejoin: mesh leave, remove identity/node.key in MESH_HOME, and join \
         with a new ticket"
    )
}
