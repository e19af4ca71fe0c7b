//! Tests every fault at every point where a membership is written. The file must be as before a
//! change or as after it, memory must never be ahead of the file, and confirmed changes must stay.
//!
//! A child process creates a mesh, admits a member, revokes it, and withdraws its ticket. Its
//! output is compared with what is on the disk, as in `store/src/fault/tests.rs`.

use super::*;
use crate::fault::{FaultKind, Met, begin, home, meet};
use crate::identity::{random, remove_unfinished};

const NOW_S: u64 = 1_800_000_000;
const PEER: PeerId = PeerId([1; 32]);

/// Steps of the child, in order. All other changes are written by the same [`Membership::commit`].
const STEPS: [&str; 5] = ["found", "invite", "redeem", "revoke", "withdraw"];

/// Performs a step. Returns true if it is confirmed.
fn step(name: &str, founder: &mut Membership) -> bool {
    let ticket =
        |it: &Membership| it.state().issued.keys().next().copied().unwrap_or(TicketId([0; 16]));
    let before = file::seal(file::FILE_FORMAT, founder.state()).unwrap();
    let done = match name {
        "invite" => {
            let secret = Secret(random().unwrap());
            let terms = (Roles::WORKER, 2, Span::from_s(100));
            founder.commit(|it| it.invite(secret, terms, vec![], NOW_S)).map(drop)
        }
        "redeem" => {
            let ticket = ticket(founder);
            let redeemed = founder.commit(|it| it.redeem(ticket, PEER, ("a", None), NOW_S));
            redeemed.map(drop).map_err(|_| MembershipError::UnknownTicket)
        }
        "revoke" => founder.commit(|it| it.revoke(PEER, NOW_S)).map(drop),
        _ => {
            let ticket = ticket(founder);
            founder.commit(|it| it.withdraw(ticket))
        }
    };
    if let Err(error) = &done {
        assert!(!error.to_string().is_empty());
        assert_eq!(
            file::seal(file::FILE_FORMAT, founder.state()).unwrap(),
            before,
            "{name}: changed nothing"
        );
    }
    done.is_ok()
}

#[test]
fn child() {
    begin(|home| {
        let Ok(mut founder) = Membership::found(home, "founder", NOW_S) else { return };
        println!("\nconfirmed found {}", founder.mesh());
        for name in &STEPS[1..] {
            if step(name, &mut founder) {
                println!("\nconfirmed {name}");
            }
        }
    });
}

/// Returns true if the file contains the result of this step.
fn is_done(name: &str, founder: &Membership) -> bool {
    let issued = founder.state().issued.values().next();
    match name {
        "invite" => issued.is_some(),
        "redeem" => issued.is_some_and(|issued| issued.redeemed.contains_key(&PEER)),
        "revoke" => founder.is_revoked(PEER),
        _ => issued.is_some_and(|issued| issued.uses_left == 0),
    }
}

fn check(home: &Path, met: &Met) {
    remove_unfinished(home).unwrap();
    let context = &met.context;
    let founder = Membership::open(home).unwrap_or_else(|error| panic!("{context}: {error}"));
    let Some(mut founder) = founder else {
        assert!(met.confirmed.is_empty(), "{context}: the mesh is gone");
        // It can be created now, with the key that may exist.
        return drop(Membership::found(home, "founder", NOW_S).unwrap());
    };
    for confirmed in &met.confirmed {
        match confirmed.split_once(' ') {
            Some((_, mesh)) => assert_eq!(founder.mesh().to_string(), mesh, "{context}"),
            None => assert!(is_done(confirmed, &founder), "{context}: {confirmed}"),
        }
    }
    assert!(founder.has_mesh_key() && founder.certificate().is_some(), "{context}");
    let left = std::fs::read_dir(home.join("identity")).unwrap().count();
    assert_eq!(left, 3, "{context}: two keys and the membership");
    // All steps succeed now.
    for name in &STEPS[1..] {
        // An unconfirmed change may have reached the disk, and a withdrawn ticket cannot be
        // redeemed.
        let is_over = is_done("revoke", &founder) || is_done("withdraw", &founder);
        assert!(
            step(name, &mut founder) || *name == "redeem" && is_over,
            "{context}: {name} again"
        );
    }
}

#[test]
fn every_fault_leaves_a_valid_membership() {
    for place in [
        FaultPoint::Create,
        FaultPoint::Write,
        FaultPoint::Sync,
        FaultPoint::Rename,
        FaultPoint::Renamed,
    ] {
        for strike in FaultKind::ALL {
            // Two keys, the file, and four changes of it.
            for passes in 0..7 {
                let home = home();
                let child = "membership::fault_tests::child";
                let met = meet(child, home.path(), place, strike, passes);
                assert!(met.has_struck, "{}: the fault did not occur", met.context);
                check(home.path(), &met);
            }
        }
    }
}

#[test]
fn leaver() {
    begin(|home| {
        if Membership::leave(home).is_ok() {
            println!("\nconfirmed leave");
        }
    });
}

/// Revocations stay, unless the mesh is gone together with its key.
#[test]
fn a_partly_removed_mesh_is_not_recreated_without_its_revocations() {
    for strike in FaultKind::ALL {
        for passes in 0..2 {
            let home = home();
            let mut founder = Membership::found(home.path(), "founder", NOW_S).unwrap();
            founder.commit(|it| it.revoke(PEER, NOW_S)).unwrap();
            let child = "membership::fault_tests::leaver";
            let met = meet(child, home.path(), FaultPoint::Aside, strike, passes);
            assert!(met.has_struck && met.confirmed.is_empty(), "{met:?}");
            match Membership::open(home.path()).unwrap() {
                Some(left) => assert!(left.is_revoked(PEER), "{}", met.context),
                None => {
                    let new = Membership::found(home.path(), "founder", NOW_S).unwrap();
                    assert_ne!(new.mesh(), founder.mesh(), "{}", met.context);
                }
            }
            assert!(Membership::leave(home.path()).unwrap());
            assert!(Membership::open(home.path()).unwrap().is_none());
        }
    }
}
