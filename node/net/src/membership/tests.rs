//! Tests of a membership: its state after crashes, and invalid statements.

use mesh_protocol::codec::CodecError;
use mesh_protocol::limits::{self, ADMIN_LIFE, CERTIFICATE_LIFE, FORGOTTEN_AFTER};
use mesh_protocol::wire::admission::{MeshId, Refusal};

use super::*;
use crate::identity::Ed25519;

const NOW_S: u64 = 1_800_000_000;
const PEER: PeerId = PeerId([1; 32]);
const OTHER: PeerId = PeerId([2; 32]);

/// Issues a ticket with these terms: roles, number of machines, and validity in seconds.
fn invite(
    issuer: &mut Membership,
    (roles, uses, life_s): (Roles, u32, u64),
    now_s: u64,
) -> Result<Ticket, MembershipError> {
    let secret = Secret(super::super::identity::random().unwrap());
    let terms = (roles, uses, Span::from_s(life_s));
    issuer.commit(|issuer| issuer.invite(secret, terms, vec![], now_s))
}

fn redeem(
    issuer: &mut Membership,
    ticket: TicketId,
    peer: PeerId,
    name: &str,
    now_s: u64,
) -> Result<Certificate, Refusal> {
    issuer.commit(|issuer| issuer.redeem(ticket, peer, (name, None), now_s))
}

fn reopen(home: &Path) -> Membership {
    Membership::open(home).unwrap().unwrap()
}

#[test]
fn a_use_of_a_ticket_is_counted_for_good_and_once_for_each_peer() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::WORKER, 1, 100), NOW_S).unwrap();
    let id = ticket.secret.id();
    let first = redeem(&mut founder, id, PEER, "a\u{7}", NOW_S).unwrap();
    assert_eq!((first.member.grant.name.as_str(), first.peer()), ("a", PEER));
    first.verify(founder.mesh(), PEER, NOW_S, &Ed25519).unwrap();
    // The node crashes, and the newcomer loses the answer.
    let mut founder = reopen(home.path());
    assert_eq!(redeem(&mut founder, id, PEER, "b", NOW_S + 50), Ok(first));
    assert_eq!(redeem(&mut founder, id, OTHER, "c", NOW_S), Err(Refusal::TicketUsedUp));
    assert_eq!(redeem(&mut founder, id, OTHER, "c", NOW_S + 100), Err(Refusal::TicketExpired));
    assert_eq!(
        redeem(&mut founder, TicketId([0; 16]), OTHER, "c", NOW_S),
        Err(Refusal::UnknownTicket)
    );
}

#[test]
fn only_a_current_admin_can_admit_members() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut founder = Membership::found(homes[0].path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::ADMIN, 1, 100), NOW_S).unwrap();
    let mut admin = Membership::invited(homes[1].path(), ticket.clone(), "admin", None).unwrap();
    let early = invite(&mut admin, (Roles::MEMBER, 1, 100), NOW_S);
    std::assert_matches!(early, Err(MembershipError::NotAdmin));
    let own = redeem(&mut founder, ticket.secret.id(), admin.own(), "admin", NOW_S).unwrap();
    admin.join_granted(own.clone());
    founder.learn_member(own, &[], (NOW_S, NOW_S));
    let ticket = invite(&mut admin, (Roles::MEMBER, 9, 2 * ADMIN_LIFE.s()), NOW_S).unwrap();
    let member = redeem(&mut admin, ticket.secret.id(), PEER, "member", NOW_S).unwrap();
    member.verify(founder.mesh(), PEER, NOW_S, &Ed25519).unwrap();
    assert!(founder.learn_member(member.clone(), &[], (NOW_S, NOW_S)));
    // The admin's certificate expires before the ticket.
    let late = redeem(&mut admin, ticket.secret.id(), OTHER, "late", NOW_S + ADMIN_LIFE.s());
    assert_eq!(late, Err(Refusal::NotGranted));
    // Revoking an admin also revokes the members that it admitted.
    let revocation = founder.commit(|founder| founder.revoke(admin.own(), NOW_S)).unwrap();
    revocation.verify(founder.mesh(), NOW_S, &Ed25519).unwrap();
    let mut founder = reopen(homes[0].path());
    assert_eq!(founder.members().count(), 0);
    assert!(!founder.learn_member(member, &[], (NOW_S, NOW_S)));
    // Its own revocations are void from then on.
    let revenge = admin.revoke(founder.own(), NOW_S).unwrap();
    revenge.verify(founder.mesh(), NOW_S, &Ed25519).unwrap();
    assert!(!founder.learn_revocation(&revenge));
    assert_eq!(founder.roles(founder.own(), NOW_S), Some(Roles::ADMIN));
}

/// Admits a new node in this home. Both then know each other.
fn admit(issuer: &mut Membership, home: &Path, roles: Roles) -> Membership {
    let ticket = invite(issuer, (roles, 1, 100), NOW_S).unwrap();
    let mut new = Membership::invited(home, ticket.clone(), "new", None).unwrap();
    let own = redeem(issuer, ticket.secret.id(), new.own(), "new", NOW_S).unwrap();
    new.join_granted(own.clone());
    issuer.add_connected(own, NOW_S);
    new.add_connected(issuer.certificate().unwrap().clone(), NOW_S);
    new
}

#[test]
fn a_refused_node_avoids_its_admin_while_the_refuser_is_credible() {
    let homes: [_; 5] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let mut founder = Membership::found(homes[0].path(), "founder", NOW_S).unwrap();
    let mut admin = admit(&mut founder, homes[1].path(), Roles::ADMIN);
    let refuser = admit(&mut founder, homes[2].path(), Roles::MEMBER);
    let sibling = admit(&mut admin, homes[3].path(), Roles::MEMBER);
    let mut node = admit(&mut admin, homes[4].path(), Roles::MEMBER);
    for other in [&founder, &refuser, &sibling] {
        node.add_connected(other.certificate().unwrap().clone(), NOW_S);
    }
    let peers = [&founder, &refuser, &admin, &sibling].map(|it| it.own());
    let trusted = |node: &Membership| peers.map(|peer| node.roles(peer, NOW_S).is_some());
    assert!(node.record_refusal(refuser.own()));
    SharedMembership::new(node).save().unwrap();
    let node = reopen(homes[4].path());
    assert_eq!(node.revoked_by(), Some(RevokedBy::Word(refuser.own())));
    assert_eq!(trusted(&node), [true, true, false, false]);

    let mut accepted = node.clone();
    accepted.record_acceptance(refuser.own());
    assert_eq!((accepted.revoked_by(), trusted(&accepted)), (None, [true; 4]));

    let mut cleared = node.clone();
    cleared.learn_revocation(&founder.revoke(refuser.own(), NOW_S).unwrap());
    assert_eq!((cleared.revoked_by(), trusted(&cleared)), (None, [true, false, true, true]));

    let mut deceived = node;
    deceived.learn_revocation(&admin.revoke(refuser.own(), NOW_S).unwrap());
    assert_eq!(trusted(&deceived), [true, false, false, false]);
}

#[test]
fn a_home_can_join_another_mesh_only_after_leaving() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut founder = Membership::found(homes[0].path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::MEMBER, 1, 100), NOW_S).unwrap();
    let again = Membership::found(homes[0].path(), "again", NOW_S);
    std::assert_matches!(again, Err(MembershipError::Already(_)));
    // A ticket that was not redeemed can be replaced.
    let one = Membership::invited(homes[1].path(), ticket.clone(), "one", None).unwrap();
    let two = Membership::invited(homes[1].path(), ticket, "two", None).unwrap();
    assert_eq!((one.own(), two.name()), (two.own(), "two"));
    assert!(Membership::leave(homes[0].path()).unwrap());
    assert!(!Membership::leave(homes[0].path()).unwrap());
    let fresh = Membership::found(homes[0].path(), "fresh", NOW_S).unwrap();
    assert_ne!(fresh.mesh(), founder.mesh());
    assert_eq!(fresh.own(), founder.own(), "the node keeps its key");
}

/// Makes all writes fail, also for root.
fn break_disk(home: &Path) {
    std::fs::rename(home.join("identity"), home.join("aside")).unwrap();
    std::fs::write(home.join("identity"), "in the way").unwrap();
}

fn mend_disk(home: &Path) {
    std::fs::remove_file(home.join("identity")).unwrap();
    std::fs::rename(home.join("aside"), home.join("identity")).unwrap();
}

#[test]
fn a_change_that_cannot_be_written_has_no_effect() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::WORKER, 1, 100), NOW_S).unwrap().secret.id();
    break_disk(home.path());
    assert_eq!(redeem(&mut founder, ticket, PEER, "a", NOW_S), Err(Refusal::NotGranted));
    assert!(invite(&mut founder, (Roles::WORKER, 1, 100), NOW_S).is_err());
    assert!(founder.commit(|founder| founder.revoke(PEER, NOW_S)).is_err());
    assert!(founder.commit(|founder| founder.withdraw(ticket)).is_err());
    assert!(!founder.is_revoked(PEER));
    assert_eq!(founder.tickets(NOW_S).len(), 1, "unchanged");
    assert_eq!(founder.tickets(NOW_S)[0].uses_left, 1);
}

#[tokio::test]
async fn facts_that_could_not_be_written_are_written_later() {
    let home = tempfile::tempdir().unwrap();
    let founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let revocation = founder.clone().revoke(PEER, NOW_S).unwrap();
    let shared = SharedMembership::new(founder);
    break_disk(home.path());
    assert!(shared.lock().learn_revocation(&revocation));
    assert!(shared.save().is_err());
    assert!(shared.lock().is_revoked(PEER), "it applies immediately");
    mend_disk(home.path());
    shared.save().unwrap();
    assert!(reopen(home.path()).is_revoked(PEER));
    // A failed change reports its error.
    let withdrawn = shared.commit(|membership| membership.withdraw(TicketId([0; 16]))).await;
    std::assert_matches!(withdrawn, Err(MembershipError::UnknownTicket));
}

#[test]
fn the_ticket_of_a_revoked_member_becomes_invalid() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let [bad, good] = [0, 1].map(|_| {
        let ticket = invite(&mut founder, (Roles::WORKER, 9, 100), NOW_S).unwrap();
        ticket.secret.id()
    });
    redeem(&mut founder, bad, PEER, "a", NOW_S).unwrap();
    redeem(&mut founder, good, OTHER, "b", NOW_S).unwrap();
    founder.commit(|founder| founder.revoke(PEER, NOW_S)).unwrap();
    let new_key = PeerId([3; 32]);
    assert_eq!(redeem(&mut founder, bad, new_key, "a", NOW_S), Err(Refusal::TicketUsedUp));
    assert!(redeem(&mut founder, good, new_key, "c", NOW_S).is_ok());
    let listed = founder.tickets(NOW_S);
    assert_eq!(listed.iter().map(|it| (it.ticket, it.uses_left)).collect::<Vec<_>>(), [(good, 7)]);
    founder.commit(|founder| founder.withdraw(good)).unwrap();
    assert!(founder.tickets(NOW_S).is_empty());
    let late = redeem(&mut reopen(home.path()), good, PeerId([4; 32]), "d", NOW_S);
    assert_eq!(late, Err(Refusal::TicketUsedUp));
}

#[test]
fn a_member_that_left_stays_out_until_it_is_admitted_again() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut founder = Membership::found(homes[0].path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::MEMBER, 2, 100), NOW_S).unwrap();
    let id = ticket.secret.id();
    let mut other = Membership::invited(homes[1].path(), ticket, "other", None).unwrap();
    let old = redeem(&mut founder, id, other.own(), "other", NOW_S).unwrap();
    other.join_granted(old.clone());
    assert!(founder.learn_member(old.clone(), &[], (NOW_S, NOW_S)));
    let farewell = other.farewell(NOW_S).unwrap();
    farewell.verify(founder.mesh(), NOW_S, &Ed25519).unwrap();
    let forged = Farewell { peer: founder.own(), ..farewell.clone() };
    assert_eq!(forged.verify(founder.mesh(), NOW_S, &Ed25519), Err(Refusal::Forged));
    let early = farewell.verify(founder.mesh(), NOW_S - 2 * limits::CLOCK_SKEW.s(), &Ed25519);
    assert_eq!(early, Err(Refusal::NotYet));
    assert!(founder.learn_farewell(&farewell));
    assert!(!founder.learn_farewell(&farewell), "it is known");
    assert_eq!(founder.members().count(), 0);
    assert!(!founder.learn_member(old.clone(), &[], (NOW_S, NOW_S)), "the farewell still applies");
    // The same ticket within the same second gives another certificate, and counts another use.
    let new = redeem(&mut founder, id, other.own(), "other", NOW_S).unwrap();
    assert_ne!(new, old);
    assert!(founder.learn_member(new, &[], (NOW_S, NOW_S)));
    assert_eq!(redeem(&mut founder, id, OTHER, "late", NOW_S), Err(Refusal::TicketUsedUp));
}

#[test]
fn the_oldest_farewells_are_evicted_first() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let farewell = |n: u32, at_s: u64| {
        let mut peer = [9; 32];
        peer[..4].copy_from_slice(&n.to_le_bytes());
        let at_s = NOW_S + at_s;
        Farewell { mesh: MeshId([0; 32]), peer: PeerId(peer), at_s, signature: [[0; 32]; 2] }
    };
    let most = limits::FAREWELLS_KEPT as u32;
    assert!((0..most).all(|n| founder.learn_farewell(&farewell(n, 10 + u64::from(n)))));
    assert!(!founder.learn_farewell(&farewell(most, 10)), "it is older than all others");
    assert!(founder.learn_farewell(&farewell(most, 5_000)));
    assert!(
        !founder.state().has_heard(&farewell(0, 10)) && founder.state().has_heard(&farewell(1, 11))
    );
    founder.forget_absent(NOW_S + 5_000 + CERTIFICATE_LIFE.s());
    assert!(!founder.state().has_heard(&farewell(most, 5_000)), "it is forgotten");
}

#[test]
fn a_member_that_nobody_meets_is_forgotten() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::MEMBER, 1, 100), NOW_S).unwrap().secret.id();
    let other = redeem(&mut founder, ticket, PEER, "other", NOW_S).unwrap();
    assert!(founder.learn_member(other.clone(), &[], (0, NOW_S)), "it is new");
    let absence = FORGOTTEN_AFTER.s();
    let [before, after] = [NOW_S + absence - 1, NOW_S + absence];
    founder.forget_absent(before);
    assert_eq!(founder.members().count(), 1);
    // Another node has met it, and reports that.
    founder.learn_member(other.clone(), &[], (NOW_S + absence / 2, before));
    founder.forget_absent(after);
    assert_eq!(founder.members().count(), 1);
    founder.forget_absent(after + absence / 2);
    assert_eq!(founder.members().count(), 0);
    let now_s = after + absence / 2;
    assert!(!founder.learn_member(other.clone(), &[], (NOW_S, now_s)), "it stays forgotten");
    // A time in the future does not keep it any longer.
    assert!(founder.learn_member(other.clone(), &[], (u64::MAX, now_s)));
    founder.forget_absent(now_s + absence);
    assert_eq!(founder.members().count(), 0);
    // It returns.
    let now_s = now_s + absence;
    assert!(founder.learn_member(other.clone(), &[], (now_s, now_s)));
    // The owner removes it until it returns.
    founder.forget(PEER, now_s).unwrap();
    std::assert_matches!(founder.forget(PEER, now_s), Err(MembershipError::UnknownMember));
    assert!(!founder.learn_member(other.clone(), &[], (now_s, now_s)));
    assert!(founder.learn_member(other, &[], (now_s + 1, now_s + 1)));
}

#[test]
fn an_ephemeral_node_gets_a_short_certificate() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::WORKER, 2, 100), NOW_S).unwrap().secret.id();
    let life = |lifetime| {
        let certificate = founder.clone().redeem(ticket, PEER, ("a", lifetime), NOW_S).unwrap();
        certificate.member.grant.expires_s - NOW_S
    };
    assert_eq!(life(None), CERTIFICATE_LIFE.s());
    assert_eq!(life(Some(Span::MAX)), limits::EPHEMERAL_LIFE.s());
    assert_eq!(life(Some(Span::from_s(900))), 900 + limits::CLOCK_SKEW.s());
    let certificate = founder.redeem(ticket, PEER, ("a", Some(Span::MAX)), NOW_S).unwrap();
    founder.learn_member(certificate, &[], (NOW_S, NOW_S));
    assert_eq!(founder.roster(vec![], NOW_S).members.len(), 1, "others need not know it");
    founder.record_seen(PEER, NOW_S + 100);
    assert_eq!(founder.forget_absent(NOW_S + 109), []);
    assert_eq!(founder.forget_absent(NOW_S + 110), [PEER]);
}

#[test]
fn a_file_of_the_first_version_can_be_read() {
    let home = tempfile::tempdir().unwrap();
    let founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let path = home.path().join("identity/membership");
    let old = migrate::encode(founder.state());
    std::fs::write(&path, &old).unwrap();
    let mut read = reopen(home.path());
    for peer in [PEER, OTHER] {
        read.commit(|read| read.revoke(peer, NOW_S)).unwrap();
    }
    assert_eq!(std::fs::read(path.with_extension("v1")).unwrap(), old, "a copy is kept");
    let read = reopen(home.path());
    assert_eq!((read.mesh(), read.certificate()), (founder.mesh(), founder.certificate()));
    std::fs::write(&path, b"\x89MBOOK\0\x09").unwrap();
    std::assert_matches!(
        Membership::open(home.path()),
        Err(MembershipError::Damaged { source: CodecError::Version(9), .. })
    );
}

#[test]
fn each_flipped_bit_of_the_files_is_noticed() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    founder.commit(|founder| founder.revoke(PEER, NOW_S)).unwrap();
    for name in ["membership", "node.key"] {
        let path = home.path().join("identity").join(name);
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() * 8 {
            let mut bytes = good.clone();
            bytes[at / 8] ^= 1 << (at % 8);
            std::fs::write(&path, &bytes).unwrap();
            // Digits of either case are the same key, and so is another white space at its end.
            let text = |bytes| String::from_utf8_lossy(bytes).trim().to_ascii_lowercase();
            let is_same = name == "node.key" && text(&bytes) == text(&good);
            assert_eq!(Membership::open(home.path()).is_ok(), is_same, "bit {at} of {name}");
        }
        std::fs::write(&path, &good).unwrap();
    }
    assert!(reopen(home.path()).is_revoked(PEER));
}

#[test]
fn an_expired_admin_cannot_revoke() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut founder = Membership::found(homes[0].path(), "founder", NOW_S).unwrap();
    let ticket = invite(&mut founder, (Roles::ADMIN, 1, 100), NOW_S).unwrap();
    let mut admin = Membership::invited(homes[1].path(), ticket.clone(), "admin", None).unwrap();
    let own = redeem(&mut founder, ticket.secret.id(), admin.own(), "admin", NOW_S).unwrap();
    admin.join_granted(own);
    let late = admin.commit(|admin| admin.revoke(PEER, NOW_S + ADMIN_LIFE.s()));
    std::assert_matches!(late, Err(MembershipError::NotAdmin));
    admin.commit(|admin| admin.revoke(PEER, NOW_S)).unwrap();
}

#[test]
fn used_up_tickets_make_place_for_new_ones() {
    let home = tempfile::tempdir().unwrap();
    let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
    let mut issue = |nth: u64| {
        let mut secret = [0; 32];
        secret[..8].copy_from_slice(&nth.to_le_bytes());
        founder.invite(Secret(secret), (Roles::WORKER, 1, Span::from_s(100)), vec![], NOW_S)
    };
    let first = issue(0).unwrap().secret.id();
    for nth in 1..limits::TICKETS_KEPT as u64 {
        issue(nth).unwrap();
    }
    std::assert_matches!(issue(1 << 20), Err(MembershipError::Tickets));
    founder.withdraw(first).unwrap();
    founder.invite(Secret([1; 32]), (Roles::WORKER, 1, Span::from_s(100)), vec![], NOW_S).unwrap();
}
