//! Tests of renewals, sponsors and absences. Tickets and farewells are tested with their files, in the node.

use proptest::prelude::*;

use super::fixtures::*;
use super::*;
use crate::name::Digest;
use crate::wire::admission::{Credentials, Revocation};
use crate::wire::upkeep::{Declined, RenewalRequest};

fn renew(node: &mut Node, admin: &mut Node, now_s: u64) -> Result<(), Declined> {
    let request = node.renewal_request(now_s).ok_or(Declined::NotDue)?;
    node.accept_renewal(admin.renew(node.own, &request, now_s)?, now_s)
}

#[test]
fn the_signer_renews_after_a_month_and_other_admins_after_three() {
    let [_, mut sponsor, mut other] = admins();
    let mut node = admit(&mut sponsor, 3, Roles::WORKER);
    node.add_connected(own(&other), day(0));
    assert_eq!(renew(&mut node, &mut sponsor, day(29)), Err(Declined::NotDue));
    assert_eq!(node.renewers(day(30)), [sponsor.own]);
    assert_eq!(renew(&mut node, &mut other, day(30)), Err(Declined::NotDue));
    assert_eq!(renew(&mut node, &mut sponsor, day(30)), Ok(()));
    assert_eq!(node.renewers(day(120)), [sponsor.own, other.own]);
    assert_eq!(renew(&mut node, &mut other, day(120)), Ok(()));
    assert_eq!(
        (own(&node).expires_s(), node.roles(node.own, day(400))),
        (day(485), Some(Roles::WORKER))
    );
    let standings = [305, 306, 485].map(|number| node.validity(day(number)));
    assert_eq!(
        standings,
        [Validity::Valid, Validity::Expiring(day(485)), Validity::Expired(day(485))]
    );
    assert_eq!(node.renewal_request(day(485)), None);
}

#[test]
fn the_short_chain_of_a_released_admin_grows_when_it_meets_the_founder() {
    let [mut founder, mut admin, mut other] = admins();
    let short = founder.grant(admin.own, Roles::ADMIN, "old", day(0), Span::from_s(200 * DAY_S));
    admin.join_granted(founder.certify(short, day(0)).unwrap());
    let mut node = admit(&mut admin, 3, Roles::MEMBER);
    assert_eq!(own(&node).expires_s(), day(200));
    assert_eq!(renew(&mut node, &mut admin, day(1)), Err(Declined::NoLonger));
    assert_eq!(renew(&mut admin, &mut other, day(1)), Err(Declined::NotAdmin));
    assert_eq!(renew(&mut admin, &mut founder, day(1)), Ok(()));
    assert_eq!(renew(&mut node, &mut admin, day(1)), Ok(()));
    assert_eq!((own(&node).expires_s(), own(&admin).expires_s()), (day(366), day(3651)));
}

#[test]
fn an_admin_that_has_not_heard_cannot_hide_a_revoked_sponsor() {
    let [mut founder, mut sponsor, mut unaware] = admins();
    let [mut known, mut unknown] = [3, 4].map(|key| admit(&mut sponsor, key, Roles::MEMBER));
    founder.add_connected(own(&known), day(0));
    let revocation = founder.revoke(sponsor.own, day(1)).unwrap();
    assert_eq!(founder.follow_revocations(day(1)), [], "their certificates name the sponsor");
    for node in [&mut known, &mut unknown] {
        assert_eq!(renew(node, &mut founder, day(100)), Err(Declined::Revoked));
        assert_eq!(renew(node, &mut unaware, day(100)), Ok(()));
        assert_eq!(renew(node, &mut founder, day(200)), Err(Declined::Revoked));
    }
    assert!(founder.excludes(&own(&known)));
    // Without its first certificate, a machine gets nothing either.
    let mut request = unknown.renewal_request(day(200)).unwrap();
    request.origin = own(&unknown);
    assert_eq!(founder.renew(unknown.own, &request, day(200)), Err(Declined::Invalid));
    unaware.learn_revocation(&revocation);
    let followed: Vec<PeerId> =
        unaware.follow_revocations(day(200)).iter().map(|it| it.peer).collect();
    assert_eq!(followed, [known.own, unknown.own]);
    unknown.learn_revocation(&revocation);
    assert!(unknown.validity(day(200)) == Validity::Revoked && unknown.avoids(founder.own));
}

#[test]
fn a_member_survives_the_revocation_of_the_admin_that_renewed_it() {
    let [mut founder, mut renewer, mut other] = admins();
    let mut node = admit(&mut founder, 3, Roles::MEMBER);
    node.add_connected(own(&other), day(0));
    renew(&mut node, &mut renewer, day(300)).unwrap();
    let revocation = founder.revoke(renewer.own, day(500)).unwrap();
    assert!(node.learn_revocation(&revocation) && other.learn_revocation(&revocation));
    assert_eq!((node.validity(day(500)), node.revoked_by()), (Validity::Void, None));
    let Some(Credentials::Renewal(request)) = node.credentials(other.own, day(500)) else {
        panic!("the node asks for another signer")
    };
    node.accept_grant(other.own, other.readmit(node.own, &request, day(500)).unwrap(), day(500));
    assert!(node.validity(day(500)) == Validity::Valid && !founder.excludes(&own(&node)));
}

#[test]
fn a_machine_that_left_or_got_another_role_cannot_renew_its_old_certificate() {
    let mut founder = founder();
    let [mut left, mut demoted] = [1, 2].map(|key| admit(&mut founder, key, Roles::ADMIN));
    founder.learn_farewell(&left.farewell(day(1)).unwrap());
    let mut old = demoted.clone();
    assert!(demoted.repair(ticket(&mut founder, Roles::WORKER, day(0)), None, day(0)).unwrap());
    redeem(&mut demoted, &mut founder, day(0));
    assert_eq!(founder.roles(demoted.own, day(0)), Some(Roles::WORKER), "even within one second");
    for node in [&mut left, &mut old] {
        assert_eq!(renew(node, &mut founder, day(40)), Err(Declined::Invalid));
    }
    assert_eq!(renew(&mut demoted, &mut founder, day(40)), Ok(()));
}

#[test]
fn an_ephemeral_certificate_is_never_renewed() {
    let mut founder = founder();
    let ticket = ticket(&mut founder, Roles::WORKER, day(0));
    let mut node = Registry::invited(TestKey(1), ticket, "brief", Some(Span::MAX));
    redeem(&mut node, &mut founder, day(0));
    assert_eq!((node.renewal_request(day(6)), node.validity(day(6))), (None, Validity::Valid));
    let request = RenewalRequest { certificate: own(&node), origin: own(&node), now_s: day(6) };
    assert_eq!(founder.renew(node.own, &request, day(6)), Err(Declined::Invalid));
}

#[test]
fn a_renewal_with_a_wrong_clock_is_refused_by_both_ends() {
    let mut founder = founder();
    let mut node = admit(&mut founder, 1, Roles::MEMBER);
    let request = node.renewal_request(day(40)).unwrap();
    assert_eq!(founder.renew(node.own, &request, day(300)), Err(Declined::Clock));
    let early =
        founder.renew(node.own, &node.renewal_request(day(300)).unwrap(), day(300)).unwrap();
    assert_eq!(node.accept_renewal(early.clone(), day(40)), Err(Declined::Clock));
    // If both clocks were ahead, the certificate is valid once they are set.
    node.accept_renewal(early, day(300)).unwrap();
    assert_eq!(node.validity(day(40)), Validity::Valid);
}

#[test]
fn a_founder_whose_clock_was_ahead_can_admit_members() {
    let mut founder = Registry::found(TestKey(0), TestKey(255), "founder", day(9000)).unwrap();
    assert_eq!(founder.validity(day(0)), Validity::NotYetValid(day(9000)));
    admit(&mut founder, 1, Roles::MEMBER);
    assert_eq!(founder.validity(day(0)), Validity::Valid);
}

#[test]
fn a_revocation_outlasts_the_admin_that_signed_it() {
    let [mut founder, mut admin, mut newcomer] = admins();
    let victim = PeerId([9; 32]);
    let first = admin.revoke(victim, day(1)).unwrap();
    first.verify(founder.mesh(), day(9000), &founder).unwrap();
    founder.learn_revocation(&first);
    newcomer.learn_revocation(&founder.revoke(admin.own, day(2)).unwrap());
    assert!(!newcomer.learn_revocation(&first));
    assert!(newcomer.learn_revocation(&founder.follow_revocations(day(2))[0]));
    assert!(newcomer.is_revoked(victim) && founder.follow_revocations(day(2)).is_empty());
    founder.assert_invariants();
}

#[test]
fn an_admin_cannot_fill_the_list_of_revocations_against_the_others() {
    let [mut founder, mut rogue, mut other] = admins();
    let sample = rogue.revoke(PeerId([9; 32]), day(1)).unwrap();
    let learned = (0..=limits::REVOCATIONS_KEPT).filter(|number| {
        let peer = PeerId(Digest::of(&number.to_le_bytes()).sha256);
        founder.learn_revocation(&Revocation { peer, ..sample.clone() })
    });
    assert_eq!(learned.count(), limits::REVOCATIONS_KEPT);
    assert!(founder.learn_revocation(&other.revoke(PeerId([8; 32]), day(1)).unwrap()));
    founder.revoke(rogue.own, day(1)).unwrap();
    assert!(founder.is_revoked(rogue.own));
}

#[test]
fn the_same_ticket_is_redeemed_again_only_after_the_expiry() {
    let mut founder = founder();
    let ticket =
        founder.invite(Secret([1; 32]), (Roles::MEMBER, 2, Span::MAX), vec![], day(0)).unwrap();
    let mut node = Registry::invited(TestKey(1), ticket.clone(), "node", None);
    redeem(&mut node, &mut founder, day(0));
    assert!(!node.repair(ticket.clone(), None, day(1)).unwrap());
    let foreign = Ticket { mesh: MeshId([7; 32]), ..ticket.clone() };
    std::assert_matches!(node.repair(foreign, None, day(1)), Err(Denied::OtherMesh(_)));
    assert!(node.repair(ticket, None, day(400)).unwrap());
    redeem(&mut node, &mut founder, day(400));
    assert_eq!(
        (node.validity(day(400)), node.name(), node.issuer()),
        (Validity::Valid, "node", None)
    );
}

#[test]
fn the_backoff_of_renewals_is_bounded_and_ends_with_a_jump_of_the_clock() {
    let mut timer = RenewalTimer::default();
    let attempts = (day(9)..day(10)).filter_map(|now_s| timer.poll(now_s)).count() as u64;
    assert!(attempts.abs_diff(DAY_S / limits::RENEWAL_BACKOFF_MAX.s()) < 12, "{attempts}");
    assert!(timer.poll(day(1)).is_some() && timer.poll(day(1)).is_none());
}

proptest! {
    #[test]
    fn no_jumps_of_the_clock_destroy_the_list(days in proptest::collection::vec(0..60_000_u64, 1..8)) {
        let [mut founder, mut admin, _] = admins();
        let mut node = admit(&mut admin, 3, Roles::MEMBER);
        founder.learn_member(own(&node), &["/home".to_owned()], (day(0), day(0)));
        for node in [&mut founder, &mut node] {
            let list = |it: &Node| Vec::from_iter(it.members().map(|(peer, it)| (peer, it.addresses.clone())));
            let before = list(node);
            for number in &days {
                node.forget_absent(number * DAY_S);
                node.assert_invariants();
            }
            node.forget_absent(day(1));
            prop_assert_eq!(list(node), before);
        }
        prop_assert!(founder.annex().has_sponsor(node.own, admin.own));
    }

    #[test]
    fn renewals_in_any_order_keep_the_sponsor(steps in proptest::collection::vec((0..3_usize, 0..150_u64), 1..12)) {
        let mut admins = admins();
        let mut node = admit(&mut admins[1], 3, Roles::MEMBER);
        let mut witness = admit(&mut admins[0], 4, Roles::ADMIN);
        witness.add_connected(own(&node), day(0));
        let mut now_s = day(0);
        for (admin, days) in steps {
            now_s += days * DAY_S;
            let before_s = own(&node).expires_s();
            let is_renewed = renew(&mut node, &mut admins[admin], now_s).is_ok();
            prop_assert_eq!(is_renewed, own(&node).expires_s() > before_s);
            prop_assert!(node.validity(now_s) == Validity::Valid, "it meets an admin often enough");
        }
        witness.learn_revocation(&admins[0].clone().revoke(admins[1].own, now_s).unwrap());
        prop_assert!(witness.excludes(&own(&node)));
        prop_assert!(!witness.learn_member(own(&node), &[], (now_s, now_s)));
        witness.assert_invariants();
    }
}

#[test]
fn a_name_can_show_only_the_ticket_that_has_admitted_it() {
    let mut founder = founder();
    let names = ["ci@", "ci@00000000", "ci@0000\u{200b}0000", "me@home"];
    for (key, requested) in (1..).zip(names) {
        let ticket = ticket(&mut founder, Roles::MEMBER, day(0));
        let id = ticket.secret.id().to_string();
        let mut new = Registry::invited(TestKey(key), ticket, requested, None);
        redeem(&mut new, &mut founder, day(0));
        let wanted = if key < 4 { format!("ci@{}", &id[..8]) } else { requested.to_owned() };
        assert_eq!(new.name(), wanted);
    }
}

/// Returns the certificate as it is signed without a ticket.
fn unbound(founder: &Node, certificate: &Certificate) -> Certificate {
    founder.certify(Grant { ticket: None, ..certificate.member.grant.clone() }, day(0)).unwrap()
}

#[test]
fn the_revocation_of_a_ticket_reaches_all_that_came_by_it_whatever_their_names() {
    let [mut founder, mut witness, _] = admins();
    let kinds = [Roles::WORKER, Roles::SUBMITTER, Roles::MEMBER, Roles::ADMIN, Roles::VOLUNTEER];
    let lifetimes = [None, Some(Span::from_s(3600))];
    let all = kinds.into_iter().flat_map(|roles| lifetimes.map(|lifetime| (roles, lifetime)));
    for (key, (roles, lifetime)) in (10..).zip(all) {
        let ticket = ticket(&mut founder, roles, day(0));
        let cohort = Cohort::of_ticket(ticket.secret.id());
        let mut new = Registry::invited(TestKey(key), ticket, "runner7", lifetime);
        redeem(&mut new, &mut founder, day(0));
        let mut shown = vec![own(&new)];
        if let Some(request) = new.renewal_request(day(100)) {
            shown.push(founder.renew(new.own, &request, day(100)).unwrap());
        }
        if roles == Roles::ADMIN {
            shown.push(own(&admit(&mut new, key + 100, Roles::MEMBER)));
        }
        assert!(shown.iter().all(|it| !witness.excludes(it)));
        let revocation = founder.revoke(cohort.as_peer(), day(1)).unwrap();
        witness.learn_revocation(&revocation);
        new.learn_revocation(&revocation);
        assert!(shown.iter().all(|it| witness.excludes(it)), "{roles} {lifetime:?}");
        assert_eq!(new.revoked_by(), Some(RevokedBy::Signed));
        let request = new.renewal_request(day(100));
        assert!(request.is_none_or(|it| founder.renew(new.own, &it, day(100)).is_err()));
    }
}

#[test]
fn the_holders_of_a_ticket_are_known_to_its_issuer_and_suspects_for_other_admins() {
    let [mut founder, mut other, _] = admins();
    let terms = (Roles::MEMBER, 9, Span::MAX);
    let leaked = founder.invite(Secret([99; 32]), terms, vec![], day(0)).unwrap();
    let (id, job) = (leaked.secret.id(), Some(Span::from_s(3600)));
    let joiners = [("lab", None), ("job", job), ("old", None), ("old job", job), ("moved", None)];
    for (key, (name, lifetime)) in (10..).zip(joiners) {
        let mut granted = founder.redeem(id, PeerId([key; 32]), (name, lifetime), day(0)).unwrap();
        if name.starts_with("old") {
            granted = unbound(&founder, &granted);
            let issued = founder.state.issued.get_mut(&id).unwrap();
            issued.redeemed.insert(granted.peer(), granted.clone());
        } else if name == "moved" {
            let next = ticket(&mut founder, Roles::MEMBER, day(0)).secret.id();
            granted = founder.redeem(next, granted.peer(), (name, None), day(1)).unwrap();
        }
        founder.add_connected(granted.clone(), day(0));
        other.add_connected(granted, day(0));
    }
    let names = |admin: &Node| {
        let Holders { known, unknown } = Holders::of(admin, Cohort::of_ticket(id), day(0));
        [known, unknown].map(|it| Vec::from_iter(it.into_values()).join(", "))
    };
    assert_eq!(names(&founder), ["lab, old, old job", ""]);
    assert_eq!(names(&other), ["lab", "old, old job"]);
}

#[test]
fn a_conviction_of_a_trusted_member_excludes_only_a_volunteer() {
    let mut founder = founder();
    let roles =
        [(1, Roles::MEMBER), (2, Roles::WORKER), (3, Roles::VOLUNTEER), (4, Roles::VOLUNTEER)];
    let [mut judge, mut worker, mut liar, other] =
        roles.map(|(key, it)| admit(&mut founder, key, it));
    assert_ne!(own(&liar).member.grant.cohort(), own(&other).member.grant.cohort());
    assert!(!founder.record_refusal(liar.own), "the word of a volunteer counts");
    let mesh = founder.mesh();
    let is_valid = |conviction: &Conviction| conviction.verify(mesh, day(900), &TestKey(0)).is_ok();
    assert!(!is_valid(&liar.convict(other.own, day(1)).unwrap()));
    assert!(!is_valid(&worker.convict(other.own, day(1)).unwrap()));
    for peer in [worker.own, liar.own] {
        let conviction = judge.convict(peer, day(1)).unwrap();
        assert!(is_valid(&conviction) && founder.learn_conviction(&conviction));
        assert!(!is_valid(&Conviction { peer: other.own, ..conviction }));
    }
    founder.assert_invariants();
    let listed =
        [worker.own, liar.own, other.own].map(|peer| founder.roles(peer, day(1)).is_some());
    assert_eq!(listed, [true, false, true]);
    assert!(
        founder
            .roster(Vec::new(), day(1))
            .members
            .iter()
            .all(|it| it.certificate.peer() != other.own)
    );
}

#[test]
fn a_public_ticket_outlasts_convictions_and_revocations_and_its_issuer_learns_of_liars() {
    let (mut founder, secret) = (founder(), Secret([9; 32]));
    let terms = (Roles::VOLUNTEER, 5, Span::from_s(30 * DAY_S));
    founder.invite(secret, terms, Vec::new(), day(0)).unwrap();
    let join = |founder: &mut Node, key| {
        founder.redeem(secret.id(), PeerId([key; 32]), ("v", None), day(1))
    };
    let [liar, revoked] = [1, 2].map(|key| join(&mut founder, key).unwrap());
    founder.convict(liar.peer(), day(1)).unwrap();
    founder.revoke(revoked.peer(), day(1)).unwrap();
    assert!(join(&mut founder, 1).is_err() && join(&mut founder, 3).is_ok());
    assert_eq!(founder.abused_tickets(day(2)), [(secret.id(), vec![&*liar.member.grant.name])]);
    assert_eq!(founder.abused_tickets(day(9)), []);
    founder.withdraw(secret.id()).unwrap();
    assert_eq!(founder.abused_tickets(day(2)), []);
}
