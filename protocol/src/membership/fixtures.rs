//! Registries for tests, with keys whose signatures are hashes.

use super::*;
use crate::name::Digest;
use crate::wire::admission::Credentials;

pub(crate) const DAY_S: u64 = 24 * 60 * 60;

pub(crate) const fn day(number: u64) -> u64 {
    1_800_000_000 + number * DAY_S
}

#[derive(Clone, Debug)]
pub(crate) struct TestKey(pub(crate) u8);

impl Verifier for TestKey {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        Self(key[0]).sign(message) == *signature
    }
}

impl SigningKey for TestKey {
    fn public(&self) -> [u8; 32] {
        [self.0; 32]
    }

    fn sign(&self, message: &[u8]) -> Signature {
        [Digest::of(message).sha256, self.public()]
    }
}

pub(crate) type Node = Registry<TestKey>;

pub(crate) fn founder() -> Node {
    Registry::found(TestKey(0), TestKey(255), "founder", day(0)).unwrap()
}

pub(crate) fn own(node: &Node) -> Certificate {
    node.certificate().unwrap().clone()
}

pub(crate) fn ticket(issuer: &mut Node, roles: Roles, now_s: u64) -> Ticket {
    let secret = Secret([issuer.state.issued.len() as u8; 32]);
    issuer.invite(secret, (roles, 1, Span::MAX), vec!["/new".to_owned()], now_s).unwrap()
}

pub(crate) fn redeem(node: &mut Node, issuer: &mut Node, now_s: u64) {
    let Some(Credentials::Ticket { secret, name, lifetime }) = node.credentials(issuer.own, now_s)
    else {
        panic!("the node shows its ticket")
    };
    let granted = issuer.redeem(secret.id(), node.own, (&name, lifetime), now_s).unwrap();
    issuer.add_connected(granted.clone(), now_s);
    node.add_connected(own(issuer), now_s);
    node.accept_grant(issuer.own, granted, now_s);
}

pub(crate) fn admit(issuer: &mut Node, key: u8, roles: Roles) -> Node {
    let mut new = Registry::invited(TestKey(key), ticket(issuer, roles, day(0)), "new", None);
    redeem(&mut new, issuer, day(0));
    new
}

/// Returns the founder and two other admins.
pub(crate) fn admins() -> [Node; 3] {
    let mut founder = founder();
    let [one, two] = [1, 2].map(|key| admit(&mut founder, key, Roles::ADMIN));
    [founder, one, two]
}
