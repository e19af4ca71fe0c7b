//! Receives the reports of other members.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::activity::Report;
use mesh_protocol::wire::admission::Roles;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::net::swarm::MemberInfo;
use crate::net::{Network, Service};

/// Maximum delay of the first snapshot.
const FIRST_REPORTS: Span = Span::from_ms(500);

/// The members that this node follows.
pub(crate) struct Followed {
    network: Arc<dyn Network>,
    members: BTreeMap<PeerId, Follower>,
}

/// The task that follows one member, and ends on drop.
struct Follower {
    task: AbortHandle,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    report: Option<Report>,
    /// True once the member has sent a report, or failed to.
    has_answered: bool,
    /// Time between a report and the request for the next.
    pause: Span,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Followed {
    pub(crate) fn new(network: Arc<dyn Network>) -> Self {
        Self { network, members: BTreeMap::new() }
    }

    /// Follows these members and no others. At the beginning, it waits a moment for their reports.
    pub(crate) async fn follow(&mut self, members: &[MemberInfo]) {
        let is_beginning = self.members.is_empty();
        self.select(members);
        let deadline = Instant::now() + FIRST_REPORTS.into();
        while is_beginning && !self.have_answered() && Instant::now() < deadline {
            tokio::time::sleep((FIRST_REPORTS / 100).into()).await;
        }
    }

    /// Keeps a follower for each member that can send reports, the connected ones first.
    fn select(&mut self, members: &[MemberInfo]) {
        // Relays have few circuits, and those are for work.
        let is_direct =
            |it: &MemberInfo| !it.addresses.iter().any(|at| at.contains("/p2p-circuit"));
        let mut wanted = Vec::from_iter(members.iter().filter(|it| {
            it.roles != Roles::VOLUNTEER && (it.is_connected || it.is_available() && is_direct(it))
        }));
        wanted.sort_by_key(|it| !it.is_connected);
        wanted.truncate(limits::ACTIVITY_FOLLOWED);
        let pause = limits::ACTIVITY_PER_MEMBER.saturating_mul(wanted.len() as u64);
        let mut before = std::mem::take(&mut self.members);
        for MemberInfo { peer, .. } in wanted {
            let follower = before.remove(peer).unwrap_or_else(|| {
                let state = Arc::<Mutex<State>>::default();
                let task =
                    tokio::spawn(follow(Arc::clone(&self.network), *peer, Arc::clone(&state)));
                Follower { task: task.abort_handle(), state }
            });
            follower.state.lock().pause = pause;
            self.members.insert(*peer, follower);
        }
    }

    /// Returns the latest reports.
    pub(crate) fn reports(&self) -> BTreeMap<PeerId, Report> {
        let all = self.members.iter();
        all.filter_map(|(peer, it)| Some((*peer, it.state.lock().report.clone()?))).collect()
    }

    /// Returns true if no first report is outstanding.
    pub(crate) fn have_answered(&self) -> bool {
        self.members.values().all(|it| it.state.lock().has_answered)
    }
}

async fn follow(network: Arc<dyn Network>, peer: PeerId, state: Arc<Mutex<State>>) {
    loop {
        if let Err(error) = receive_reports(&*network, peer, &state).await {
            tracing::debug!(%peer, %error, "cannot follow a member");
        }
        {
            let mut state = state.lock();
            (state.report, state.has_answered) = (None, true);
        }
        tokio::time::sleep(limits::LINK_PATIENCE.into()).await;
    }
}

async fn receive_reports(
    network: &dyn Network,
    peer: PeerId,
    state: &Mutex<State>,
) -> io::Result<()> {
    let mut stream = network.open(peer, Service::Activity).await.map_err(io::Error::other)?;
    loop {
        frame::send(&mut stream, &[], limits::LINK_PATIENCE).await?;
        let silence = limits::ACTIVITY_REPEAT + limits::LINK_PATIENCE;
        let Some(bytes) = frame::read(&mut stream, limits::ACTIVITY_BYTES, silence).await? else {
            return Ok(());
        };
        let report = Report::decode(&bytes).map_err(io::Error::other)?;
        let pause = {
            let mut state = state.lock();
            (state.report, state.has_answered) = (Some(report), true);
            state.pause.max(limits::ACTIVITY_SAMPLE / 2)
        };
        tokio::time::sleep(pause.into()).await;
    }
}
