//! Sends rosters to members, and handles theirs.

use std::collections::BTreeMap;
use std::io;

use mesh_protocol::limits;
use mesh_protocol::overlay::differences;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::card::RosterMessage;
use mesh_protocol::wire::roster::{Roster, RosterNote};
use tokio::sync::oneshot;

use super::super::member_stream::MemberStream;
use super::super::membership::now_s;
use super::super::roster_dialogues::{self, DIFFERENCES, Dialogue};
use super::super::roster_exchange::{self, RosterChanges, RosterEvent};
use super::super::streams::{Channel, OpenRequest};
use super::event_loop::{RosterResult, SwarmLoop};

/// Maximum number of rosters received from one member at the same time.
const ROSTERS_PER_PEER: usize = 8;

/// Neighbours whose rosters may have entries that this node lacks.
#[derive(Default)]
pub(super) struct Pulls {
    /// Their totals.
    waiting: BTreeMap<PeerId, u64>,
    under_way: usize,
}

/// Returns the result of an exchange; `None` if it failed or took too long.
pub(super) async fn in_time<T>(exchange: impl Future<Output = io::Result<T>>) -> Option<T> {
    tokio::time::timeout(limits::ROSTER_PATIENCE.into(), exchange).await.ok()?.ok()
}

impl SwarmLoop {
    /// Sends a member this node's card and the total of its roster. A node of release 0.1.0 gets
    /// the whole roster.
    pub(super) fn introduce(&mut self, peer: PeerId) {
        self.update_card(false);
        let note = self.introduction_for(peer);
        let (opened, addresses) = (self.open_dialogue(peer), self.own_addresses());
        self.track_delivery(peer, async move {
            let greeting = async {
                let dialogue = opened.await?;
                let directory = dialogue.directory.clone();
                if dialogue.stream.version() < DIFFERENCES {
                    let roster = directory.membership.lock().roster(addresses, now_s());
                    return roster_exchange::send_roster(
                        dialogue.stream,
                        Roster { note, ..roster },
                    )
                    .await;
                }
                let (note, card) = (Roster { note, ..Roster::default() }, directory.own_card());
                let mut messages = roster_dialogues::messages(note, card.as_slice());
                messages.push(RosterMessage::Total(differences::total(&directory.prints())));
                dialogue.push(messages).await
            };
            in_time(greeting).await.is_some()
        });
    }

    pub(super) fn send_roster(&mut self, peer: PeerId, roster: Roster) {
        let delivery = self.deliver_roster(peer, roster);
        self.track_delivery(peer, delivery);
    }

    fn track_delivery(
        &mut self,
        peer: PeerId,
        delivery: impl Future<Output = bool> + Send + 'static,
    ) {
        self.roster_tasks.spawn(async move {
            if delivery.await {
                return RosterResult::Sent;
            }
            tracing::debug!("{peer} did not receive the roster of this node");
            RosterResult::NotSent(peer)
        });
    }

    /// Sends a member a roster. The future returns true if the member received it.
    pub(super) fn deliver_roster(
        &mut self,
        peer: PeerId,
        roster: Roster,
    ) -> impl Future<Output = bool> + use<> {
        let opened = self.open_dialogue(peer);
        let delivery = async move {
            let dialogue = opened.await?;
            match dialogue.stream.version() {
                DIFFERENCES.. => dialogue.push(roster_dialogues::messages(roster, &[])).await,
                _ => roster_exchange::send_roster(dialogue.stream, roster).await,
            }
        };
        async move { in_time(delivery).await.is_some() }
    }

    /// Opens a roster stream of the latest version that the member knows.
    pub(super) fn open_dialogue(
        &mut self,
        peer: PeerId,
    ) -> impl Future<Output = io::Result<Dialogue>> + use<> {
        let (reply, answer) = oneshot::channel();
        self.open(peer, OpenRequest { channel: Channel::Roster, user: None, reply });
        let (directory, events) = (self.directory.clone(), self.roster_events_sender.clone());
        async move {
            let stream = answer.await.ok().and_then(Result::ok);
            let stream = stream.ok_or(io::ErrorKind::NotConnected)?;
            Ok(Dialogue { stream, peer, directory, events })
        }
    }

    pub(super) fn receive_roster(&mut self, peer: PeerId, stream: MemberStream) {
        let count = self.incoming_rosters.entry(peer).or_default();
        if *count >= ROSTERS_PER_PEER {
            return;
        }
        *count += 1;
        let has_differences = stream.version() >= DIFFERENCES;
        self.connected.entry(peer).and_modify(|it| it.is_upgraded = Some(has_differences));
        let (directory, events) = (self.directory.clone(), self.roster_events_sender.clone());
        self.roster_tasks.spawn(async move {
            let received = if has_differences {
                in_time(Dialogue { stream, peer, directory, events }.serve()).await
            } else {
                in_time(roster_exchange::receive_roster(
                    stream,
                    peer,
                    &directory.membership,
                    &events,
                ))
                .await
            };
            if received.is_none() {
                tracing::debug!("the roster of {peer} was incomplete or malformed");
            }
            RosterResult::Received(peer)
        });
    }

    pub(super) fn on_roster_event(&mut self, event: RosterEvent) {
        match event {
            RosterEvent::Changed(changes) => self.on_roster_changes(changes),
            // Whatever a volunteer knows, it has from trusted members.
            RosterEvent::Total(peer, _) if self.is_volunteer(peer) => {}
            RosterEvent::Total(peer, total) => {
                self.pulls.waiting.insert(peer, total);
                self.pull_due();
            }
            RosterEvent::Release(peer, reply) => drop(reply.send(self.agrees_to_release(peer))),
        }
    }

    /// Lets the neighbours pull news of members that have no card, and so do not announce themselves.
    pub(super) fn spread_silent_news(&mut self) {
        if std::mem::take(&mut self.has_silent_news) {
            let pulling = self.connected.iter().filter(|(_, it)| it.is_upgraded == Some(true));
            let pulling: Vec<PeerId> = pulling.map(|(peer, _)| *peer).collect();
            pulling.into_iter().for_each(|peer| self.introduce(peer));
        }
    }

    pub(super) fn on_pulled(&mut self) {
        self.pulls.under_way -= 1;
        self.pull_due();
    }

    /// Pulls from the neighbours whose totals still differ from this node's.
    fn pull_due(&mut self) {
        if self.pulls.waiting.is_empty() || self.pulls.under_way >= limits::ROSTER_PULLS {
            return;
        }
        let own = differences::total(&self.directory.prints());
        self.pulls.waiting.retain(|peer, total| *total != own && self.connected.contains_key(peer));
        while self.pulls.under_way < limits::ROSTER_PULLS
            && let Some((peer, _)) = self.pulls.waiting.pop_first()
        {
            self.pulls.under_way += 1;
            // Keeps the connection from being released meanwhile.
            let user = self.connected.get(&peer).map(|it| it.usage.user());
            let opened = self.open_dialogue(peer);
            self.roster_tasks.spawn(async move {
                if in_time(async { opened.await?.pull().await }).await.is_none() {
                    tracing::debug!("cannot pull the roster of {peer}");
                }
                drop(user);
                RosterResult::Pulled
            });
        }
    }

    fn on_roster_changes(&mut self, changes: RosterChanges) {
        let RosterChanges { members, revocations, farewells, convictions, note } = changes;
        self.has_unsaved_news |=
            members.len() + revocations.len() + farewells.len() + convictions > 0;
        self.has_silent_news |= members.iter().any(|peer| !self.directory.has_card(*peer));
        note.into_iter().for_each(|(from, note)| self.on_note(from, note));
        self.announce_removals(revocations, farewells);
        if convictions > 0 {
            self.on_convictions();
        }
        self.on_news_of(&members, self.now());
    }

    fn on_note(&mut self, from: PeerId, note: RosterNote) {
        match note {
            RosterNote::Introduction(profile, offer) => {
                self.connected.entry(from).and_modify(|it| it.profile = Some(profile));
                if let Some(offer) = offer {
                    self.on_offer(from, offer);
                }
            }
            RosterNote::Dismissal => {
                let membership = self.parts.membership.lock();
                if membership.is_ephemeral()
                    && membership.ticket().is_some_and(|it| it.issuer == from)
                {
                    self.parts.dismissed.send_replace(true);
                }
            }
        }
    }
}
