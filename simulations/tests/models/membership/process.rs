//! Drives the state machines that a node runs for its roster and its certificate, and carries their messages.

use mesh_protocol::limits;
use mesh_protocol::membership::Registry;
use mesh_protocol::membership::renewals::{self, Cause, Context, Renewals};
use mesh_protocol::overlay::roster::{self, Dialogue, Directory, Exchange, RosterChanges, Step};
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Certificate, Roles};
use mesh_protocol::wire::card::RosterMessage;
use mesh_protocol::wire::roster::Roster;

use super::{HashKey, Machine, START_S, World};

/// The state that a node loses when it restarts.
pub(super) struct Process {
    directory: Directory,
    exchange: Exchange,
    renewals: Renewals,
    neighbour: Option<PeerId>,
}

impl Process {
    pub(super) fn new(registry: &Registry<HashKey>) -> Self {
        Self {
            directory: Directory::default(),
            exchange: Exchange::default(),
            renewals: Renewals::new(registry),
            neighbour: None,
        }
    }
}

/// Returns the certificates in a message that name the sponsor of their member.
fn sponsored(message: &RosterMessage) -> Vec<Certificate> {
    let all: Vec<&Certificate> = match message {
        RosterMessage::Entries(roster) => roster.members.iter().map(|it| &it.certificate).collect(),
        RosterMessage::Cards(cards) => cards.iter().map(|it| &it.certificate).collect(),
        _ => Vec::new(),
    };
    let is_first = |it: &&Certificate| {
        let grant = &it.member.grant;
        grant.roles == Roles::ADMIN
            || grant.expires_s - grant.issued_s <= limits::CERTIFICATE_LIFE.s()
    };
    all.into_iter().filter(is_first).cloned().collect()
}

impl World {
    pub(super) fn id(&self, number: usize) -> PeerId {
        self.machines[number].registry.own()
    }

    /// Runs a connection between two machines that have admitted each other, until neither has more to send.
    pub(super) fn converse(&mut self, [dialer, listener]: [usize; 2]) {
        let ends = [(dialer, self.id(listener)), (listener, self.id(dialer))];
        // Both ends know of the connection before a message arrives.
        let first = ends.map(|(at, peer)| {
            self.machines[at].process.neighbour = Some(peer);
            (at, self.roster_effects(at, roster::Input::Connected(peer)))
        });
        for (at, effects) in first {
            self.perform(at, effects, &Roster::default());
        }
        for (at, peer) in ends {
            self.renew(at, renewals::Input::Connected(peer), Span::ZERO);
        }
        for (at, peer) in ends {
            self.machines[at].process.neighbour = None;
            self.exchange(at, roster::Input::Disconnected(peer));
        }
    }

    /// Runs as many of a step's ticks as a node needs to try each admin.
    pub(super) fn keep_house(&mut self, at: usize) {
        let now_s = self.clock_s(at);
        let Machine { registry, process, .. } = &mut self.machines[at];
        process.directory.forget_former(registry);
        for tick in 0..registry.renewers(now_s).len().div_ceil(limits::ADMINS_DIALLED).max(1) {
            self.exchange(at, roster::Input::Tick);
            self.renew(
                at,
                renewals::Input::Tick,
                limits::RENEWAL_BACKOFF_MAX.saturating_mul(tick as u64),
            );
        }
    }

    /// Lets a member redeem the ticket that its registry has accepted. Returns true if its certificate is valid then.
    pub(super) fn redeem(&mut self, at: usize) -> bool {
        self.renew(at, renewals::Input::Ticket, Span::ZERO);
        let registry = &self.machines[at].registry;
        registry.issuer().is_none() && registry.validity(self.now_s).is_good()
    }

    /// Passes an input to [`Renewals`] at this time within the step, and performs the effects.
    fn renew(&mut self, at: usize, input: renewals::Input, after: Span) {
        use renewals::{Effect, Input};
        let now = Time::ZERO + Span::from_s(self.now_s - START_S) + after;
        let now_s = self.clock_s(at) + after.s();
        let Machine { registry, process, .. } = &mut self.machines[at];
        let is_connected = &|peer| process.neighbour == Some(peer);
        let mut effects = Vec::new();
        process.renewals.handle(
            &mut Context { registry, is_connected, now, now_s },
            input,
            &mut effects,
        );
        for effect in effects {
            match effect {
                Effect::Ask(peer, request) => {
                    let admin = self.numbers[&peer];
                    let its_now_s = self.clock_s(admin);
                    let old = &request.certificate;
                    let answer =
                        self.machines[admin].registry.renew(old.peer(), &request, its_now_s);
                    self.renew(
                        at,
                        Input::Answer(peer, answer.map(Box::new).map_err(Cause::Declined)),
                        after,
                    );
                    if self.machines[at].registry.certificate() != Some(old) {
                        self.report.renewals += 1;
                        self.report.unaware_renewals +=
                            u64::from(!self.is_honest(at) && self.is_honest(admin));
                    }
                }
                Effect::DialAdmin(peer) if !self.dial(at, peer) => {
                    self.renew(at, Input::Missed(peer, "unreachable".to_owned()), after)
                }
                Effect::DialIssuer(peer) | Effect::SeekIssuer(peer) if !self.dial(at, peer) => {
                    self.renew(at, Input::IssuerMissed, after)
                }
                Effect::Announce => self.exchange(at, roster::Input::OwnCard),
                // Each connection ends with its meeting, and no owner reads reports.
                _ => (),
            }
        }
    }

    fn dial(&mut self, at: usize, peer: PeerId) -> bool {
        let other = self.numbers[&peer];
        self.can_reach(at, other) && self.meet(at, other)
    }

    fn roster_effects(&mut self, at: usize, input: roster::Input<'_>) -> Vec<roster::Effect> {
        let Machine { registry, process, .. } = &mut self.machines[at];
        let mut effects = Vec::new();
        process.exchange.handle(input, &(&*registry, &process.directory), &mut effects);
        effects
    }

    fn exchange(&mut self, at: usize, input: roster::Input<'_>) {
        let effects = self.roster_effects(at, input);
        self.perform(at, effects, &Roster::default());
    }

    fn perform(&mut self, at: usize, effects: Vec<roster::Effect>, removals: &Roster) {
        for effect in effects {
            let mut serving = Dialogue::serve(self.id(at));
            match effect {
                roster::Effect::Introduce(peer) => {
                    let now_s = self.clock_s(at);
                    let Machine { registry, process, .. } = &mut self.machines[at];
                    process.directory.update_own_card(registry, Vec::new(), None, false, now_s);
                    let sent = process.directory.introduction(registry, None, now_s);
                    self.deliver([at, self.numbers[&peer]], &mut serving, sent);
                }
                roster::Effect::PassOn(peer) => {
                    self.deliver(
                        [at, self.numbers[&peer]],
                        &mut serving,
                        roster::messages(removals, &[]),
                    );
                }
                roster::Effect::Pull(peer) => {
                    let other = self.numbers[&peer];
                    let (mut pulling, first) = Dialogue::pull(peer);
                    let mut sent = vec![first];
                    while !sent.is_empty() {
                        let answers = self.deliver([at, other], &mut serving, sent);
                        sent = self.deliver([other, at], &mut pulling, answers);
                    }
                    self.exchange(at, roster::Input::Pulled);
                }
            }
        }
    }

    /// Passes messages to the dialogue of their receiver, and returns its answers.
    fn deliver(
        &mut self,
        [from, to]: [usize; 2],
        dialogue: &mut Dialogue,
        messages: Vec<RosterMessage>,
    ) -> Vec<RosterMessage> {
        let now_s = self.clock_s(to);
        for mut message in messages {
            if let RosterMessage::Entries(roster) = &mut message
                && !self.is_honest(to)
            {
                roster.revocations.clear();
            }
            let mut shown = sponsored(&message);
            let Machine { registry, process, witnessed, .. } = &mut self.machines[to];
            let key = registry.key().clone();
            let step =
                dialogue.handle(now_s, message, (&mut *registry, &mut process.directory), &key);
            shown.retain(|it| {
                registry
                    .member(it.peer())
                    .is_some_and(|known| known.certificate == *it || it.is_current(now_s))
            });
            for certificate in &shown {
                let admissions = witnessed.entry(self.numbers[&certificate.peer()]).or_default();
                admissions.insert(certificate.member.grant.issued_s);
            }
            match step {
                Ok(Step::Changed(changes)) => self.on_changes(to, changes),
                Ok(Step::Total(total)) => {
                    self.exchange(to, roster::Input::Total(self.id(from), total))
                }
                Ok(Step::Reply(answer)) => return vec![answer],
                Ok(Step::Finish(answers)) => return answers,
                Ok(Step::Release) | Err(_) => {
                    self.violate(&format!("machine {from} sends a message out of turn"))
                }
            }
        }
        Vec::new()
    }

    fn on_changes(&mut self, at: usize, changes: RosterChanges) {
        let RosterChanges { members, mut revocations, farewells, .. } = changes;
        self.exchange(at, roster::Input::News(&members));
        if !revocations.is_empty() {
            let now_s = self.clock_s(at);
            let machine = &mut self.machines[at];
            machine.heard.extend(revocations.iter().map(|it| self.numbers[&it.peer]));
            revocations.extend(machine.registry.follow_revocations(now_s));
            self.renew(at, renewals::Input::Revocations, Span::ZERO);
        }
        if !revocations.is_empty() || !farewells.is_empty() {
            let effects = self.roster_effects(at, roster::Input::Removals);
            self.perform(at, effects, &Roster { revocations, farewells, ..Roster::default() });
        }
    }
}
