//! Details of a membership for people: why members are away, and warnings about certificates, clocks and clones.

use mesh_protocol::peer::PeerId;
use serde::{Deserialize, Serialize};

use super::super::membership::{Member, Membership, Validity, now_s};
use super::ReachReport;

/// Details of a node and the members that it knows.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MembershipDetails {
    /// Expiry of this node's certificate, in seconds since 1970; `None` before it has one.
    pub expires_s: Option<u64>,
    /// True if the members refuse this node's certificate.
    pub is_cut_off: bool,
    /// True if the certificate should have been renewed long ago.
    pub is_expiring: bool,
    /// Problems of the membership, each with its remedy.
    pub warnings: Vec<String>,
    /// The listed members, then the absent ones.
    pub members: Vec<MemberDetails>,
    /// Relays and routes; `None` unless a node runs.
    pub reach: Option<ReachReport>,
}

/// Details of another member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberDetails {
    /// Id of the member.
    pub peer: PeerId,
    /// Its display name.
    pub name: String,
    /// Its state.
    pub presence: Presence,
    /// Reason why it is away or absent.
    pub reason: Option<String>,
    /// Expiry of its certificate, in seconds since 1970.
    pub expires_s: u64,
    /// True if its certificate should have been renewed long ago.
    pub is_expiring: bool,
    /// Seconds by which its clock is ahead of this machine's, if that is more than members tolerate.
    pub clock_offset_s: Option<i64>,
    /// True if two machines use its key.
    pub is_cloned: bool,
}

/// State of a member, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    /// It is connected.
    Connected,
    /// It is not connected, because this node has no work with it and enough other connections.
    Idle,
    /// It should be connected, and is not.
    Away,
    /// It is no longer listed. This node still dials it now and then.
    Absent,
}

/// Formats a duration in seconds, rounded to its largest unit.
pub fn rough(span_s: u64) -> String {
    let rounded = |unit_s: u64| span_s.saturating_add(unit_s / 2) / unit_s;
    match span_s {
        0..120 => format!("{span_s} s"),
        120..7200 => format!("{} minutes", rounded(60)),
        7200..169_200 => format!("{} hours", rounded(3600)),
        _ => format!("{} days", rounded(86_400)),
    }
}

/// Describes the clock of another machine.
pub(super) fn offset_text(offset_s: i64) -> String {
    let direction = if offset_s > 0 { "ahead" } else { "behind" };
    format!("{} {direction}", rough(offset_s.unsigned_abs()))
}

/// Returns the problem of this node's certificate, if it has one. `failure` is the reason of the last failed renewal.
pub fn certificate_warning(
    validity: Validity,
    failure: Option<&str>,
    now_s: u64,
) -> Option<String> {
    const TICKET: &str = "run `mesh join TICKET` with a new ticket from `mesh invite`";
    let failure = failure.map_or_default(|why| format!(" ({why})"));
    Some(match validity {
        // A revocation has its own report.
        Validity::Joining | Validity::Valid | Validity::Revoked => return None,
        Validity::Expiring(at_s) => format!(
            "the certificate of this machine expires in {} and has not been renewed{failure}; \
             this node must meet an admin before then",
            rough(at_s - now_s)
        ),
        Validity::Expired(at_s) => format!(
            "the certificate of this machine expired {} ago; if its clock is right, {TICKET}",
            rough(now_s - at_s)
        ),
        Validity::NotYetValid(from_s) => format!(
            "the clock of this machine is behind: its certificate begins only in {}; set the \
             clock, or if it is right, {TICKET}",
            rough(from_s.saturating_sub(now_s))
        ),
        Validity::Void => format!(
            "the admin that renewed the certificate of this machine was revoked{failure}; members \
             refuse this node until it meets another admin"
        ),
        Validity::Left => format!(
            "a clone of this machine, with the same key, has left the mesh for both; {TICKET}"
        ),
    })
}

impl MemberDetails {
    pub(super) fn new(
        member: &Member,
        presence: Presence,
        reason: Option<String>,
        now_s: u64,
    ) -> Self {
        let certificate = &member.certificate;
        Self {
            peer: certificate.peer(),
            name: member.name().to_owned(),
            presence,
            reason,
            expires_s: certificate.expires_s(),
            is_expiring: certificate.is_expiring(now_s),
            clock_offset_s: None,
            is_cloned: false,
        }
    }

    /// Returns the remarks for the line of this member in a list.
    pub fn remarks(&self, now_s: u64) -> Vec<String> {
        let left_s = self.expires_s.checked_sub(now_s).filter(|_| self.is_expiring);
        let remarks = [
            left_s.map(|left_s| format!("certificate expires in {}", rough(left_s))),
            self.clock_offset_s.map(|offset_s| format!("clock {}", offset_text(offset_s))),
            self.is_cloned.then(|| "cloned: two machines have the same key".to_owned()),
        ];
        remarks.into_iter().flatten().collect()
    }
}

impl MembershipDetails {
    /// Returns the details that a home has while its node is not running.
    pub fn at_rest(membership: &Membership) -> Self {
        Self::saved(membership, "the node of this machine is not running")
    }

    fn saved(membership: &Membership, why: &str) -> Self {
        let now_s = now_s();
        let away = |(_, it)| MemberDetails::new(it, Presence::Away, Some(why.to_owned()), now_s);
        let own = certificate_warning(membership.validity(now_s), Some(why), now_s);
        let warnings = own.into_iter().chain(expiry_of_others(membership, now_s)).collect();
        Self::new(membership, membership.members().map(away).collect(), warnings, now_s)
    }

    pub(super) fn new(
        membership: &Membership,
        mut members: Vec<MemberDetails>,
        warnings: Vec<String>,
        now_s: u64,
    ) -> Self {
        members.extend(membership.absent().map(|(_, member)| {
            let reason = match now_s.checked_sub(member.certificate.expires_s()) {
                Some(since_s) => format!("its certificate expired {} ago", rough(since_s)),
                None => format!(
                    "no member has met it for {}",
                    rough(now_s.saturating_sub(member.seen_s))
                ),
            };
            MemberDetails::new(member, Presence::Absent, Some(reason), now_s)
        }));
        let validity = membership.validity(now_s);
        Self {
            expires_s: membership.certificate().map(|own| own.expires_s()),
            is_cut_off: !validity.is_good() || membership.revoked_by().is_some(),
            is_expiring: matches!(validity, Validity::Expiring(_)),
            warnings,
            members,
            reach: None,
        }
    }
}

/// Returns the warnings that need no connection, unless a ticket is about to repair their cause.
pub(super) fn warnings_at_start(membership: &Membership) -> Vec<String> {
    let now_s = now_s();
    let validity = membership.validity(now_s);
    let is_shown = !validity.is_good() && membership.issuer().is_none();
    Vec::from_iter(certificate_warning(validity, None, now_s).filter(|_| is_shown))
}

/// Returns a warning if the certificates of other members are not being renewed.
pub(super) fn expiry_of_others(membership: &Membership, now_s: u64) -> Option<String> {
    let members = membership.members().map(|(_, member)| member);
    let expiring =
        members.filter(|it| it.certificate.is_expiring(now_s) && it.certificate.is_current(now_s));
    let expiring: Vec<&Member> = expiring.collect();
    let first = expiring.iter().min_by_key(|it| it.certificate.expires_s())?;
    let more = match expiring.len() - 1 {
        0 => String::new(),
        others => format!(", and `mesh peers` shows {others} more"),
    };
    Some(format!(
        "the certificate of {} expires in {}{more}; a member renews it when it meets an admin",
        first.name(),
        rough(first.certificate.expires_s() - now_s)
    ))
}
