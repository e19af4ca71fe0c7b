//! Comparison of steps with those of other members, for `mesh explain` and for the end of a build.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use mesh_node::control::{Reply, Request, ask};
use mesh_protocol::codec::Message as _;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk, Usage};
use mesh_store::Store;
use mesh_store::privacy::{Cleared, Privacy};
use mesh_supervisor::FinishedStep;

use super::fingerprints::{Difference, Fingerprints, Project, Step};
use super::packages;
use crate::journal::Summary;
use crate::node::members;
use crate::views::statistics;
use crate::{config, home};

/// Number of steps that the end of a build describes in any case. Each costs about half a millisecond.
const STEPS_MIN: usize = 256;

/// Number of parts of a build's time of which further steps may take one.
const TIME_PARTS: u32 = 100;

/// Time after which a build that is not the first in its directory asks for fingerprints. Small edits need none.
const LATER_BUILD: Duration = Duration::from_secs(2);

/// Time for which the end of a first build waits for them.
const PATIENCE: Duration = Duration::from_millis(200);

/// Minimum number of misses that a build explains.
const MISSES_MIN: u64 = 2;

/// A member that has shared its fingerprints.
struct Builder {
    name: String,
    /// True if the project uses its results.
    is_accepted: bool,
}

/// Members, each with the object that has its fingerprints.
type Published = Vec<(Builder, Digest)>;

/// The step of another member that differs least from one of this machine.
pub(super) struct Colleague {
    pub(super) member: String,
    differences: Vec<Difference>,
}

impl Colleague {
    /// Returns true if the member has the result, and the project does not use it.
    pub(super) fn is_unlisted(&self) -> bool {
        self.differences == [Difference::Unlisted]
    }

    /// Returns the packages of this machine that have the differing files.
    pub(super) fn packages(&self) -> BTreeSet<String> {
        packages::of(self.differences.iter().filter_map(Difference::file))
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.differences.iter().map(|it| it.text(&self.member)).collect()
    }
}

fn project(root: &Path) -> Option<Project> {
    let here = std::env::current_dir().ok()?;
    let sources = config::sources_beside(&here).unwrap_or_else(|| mesh_recorder::root_of(&here));
    Project::of(root, root).or_else(|| Project::of(root, &sources))
}

/// Returns the name of the fingerprints of the project with this root, if other members may learn of that.
fn name_of(privacy: &Privacy, project: &Project, root: &Path) -> Option<Cleared<ThunkName>> {
    let mut inquiry = privacy.inquiry();
    let owners = inquiry.of_path(root).projects();
    Some(inquiry.check(&owners, false).ok()?.with(project.name()))
}

fn look_up(home: &Path, name: Cleared<ThunkName>, audience: &Audience) -> Published {
    let Ok(Some(Reply::Results(all))) = ask(home, &Request::FindResults(name, audience.readers()))
    else {
        return Vec::new();
    };
    let shown = all.into_iter().filter_map(|it| {
        let is_accepted = audience.accepts_results_of(it.builder, &it.name, it.ticket);
        let is_shown = is_accepted || audience.admits(it.builder, &it.name, false);
        is_shown.then_some((Builder { is_accepted, name: it.name }, it.object))
    });
    shown.collect()
}

fn read(store: &Store, object: Digest) -> Option<Fingerprints> {
    Fingerprints::decode(&store.read(object, limits::SHARED_RESULT_BYTES).ok()?).ok()
}

fn read_all(store: &Store, published: Published) -> Vec<(Builder, Fingerprints)> {
    published.into_iter().filter_map(|(member, it)| Some((member, read(store, it)?))).collect()
}

fn nearest(others: &[(Builder, Fingerprints)], step: &Step) -> Option<Colleague> {
    let compared = others.iter().filter_map(|(member, theirs)| {
        let differences = match theirs.compare(step)? {
            all if member.is_accepted => all,
            all => all.is_empty().then(|| vec![Difference::Unlisted])?,
        };
        Some(Colleague { member: member.name.clone(), differences })
    });
    compared.min_by_key(|it| it.differences.len())
}

/// Compares a step of the project with this root with those of other members.
pub(super) fn compare(store: &Store, root: &Path, thunk: &Thunk) -> Option<Colleague> {
    let project = project(root)?;
    let published = look_up(
        &home::directory().ok()?,
        name_of(store.privacy(), &project, root)?,
        config::audience(),
    );
    nearest(&read_all(store, published), &project.step(store, thunk))
}

/// Returns the name of a member that has the result of a thunk.
pub(super) fn holder_of(thunk: Cleared<ThunkName>) -> Option<String> {
    let request = Request::FindStep(thunk, Box::new(config::audience().clone()));
    let Reply::Whereabouts(found) = ask(&home::directory().ok()?, &request).ok()?? else {
        return None;
    };
    let (_, holder) = found.reduction?;
    let known = members::peers().ok()?;
    let other = known.members.into_iter().find(|it| it.peer == holder);
    Some(other.map_or(known.name, |it| it.name))
}

/// The part of a build that shares its fingerprints, and explains its misses.
pub(crate) struct Misses {
    home: PathBuf,
    root: PathBuf,
    project: Project,
    name: Cleared<ThunkName>,
    audience: Audience,
    is_first: bool,
    published: mpsc::Receiver<Published>,
}

impl Misses {
    /// Begins to ask for the fingerprints of others, so that the end of the build need not wait for them.
    pub(crate) fn begin(root: &Path, audience: &Audience) -> Option<Self> {
        let (home, project) = (home::directory().ok()?, project(root)?);
        let is_first = !crate::history::exists(root);
        let (sender, published) = mpsc::sync_channel(1);
        let name = name_of(&Privacy::of_store(&home.join("store")), &project, root)?;
        let (place, choice) = (home.clone(), audience.clone());
        let look = move || {
            std::thread::sleep(if is_first { Duration::ZERO } else { LATER_BUILD });
            // The build may have ended.
            let _ = sender.send(look_up(&place, name, &choice));
        };
        std::thread::Builder::new().name("fingerprints".to_owned()).spawn(look).ok()?;
        Some(Self {
            home,
            root: root.to_owned(),
            project,
            name,
            audience: audience.clone(),
            is_first,
            published,
        })
    }

    /// Shares the fingerprints of the steps that have run, and returns a line with the main reason why they had to.
    pub(crate) fn finish(
        self,
        store: &Store,
        steps: &[FinishedStep],
        summary: &Summary,
    ) -> Option<String> {
        let has_run =
            |step: &&FinishedStep| !step.reused && !summary.reused_thunks.contains(&step.thunk);
        let mut inquiry = store.privacy().inquiry();
        let may_leave = |step: &&FinishedStep| {
            inquiry.check(&store.steps().owners_of_step(step.thunk, None), false).is_ok()
        };
        let ran = Vec::from_iter(steps.iter().filter(has_run).filter(may_leave));
        (!ran.is_empty()).then_some(())?;
        let patience = if self.is_first { PATIENCE } else { Duration::ZERO };
        let others = read_all(store, self.published.recv_timeout(patience).unwrap_or_default());
        let earlier = store.find_reduction(self.project.name()).ok().flatten();
        let earlier =
            earlier.and_then(|it| read(store, it.outputs.values().next()?.object().digest()));
        let (mut own, mut reasons) = (earlier.unwrap_or_default(), BTreeMap::<_, u64>::new());
        let (begun, mut described, mut causes) = (Instant::now(), 0, Vec::new());
        for step in &ran {
            if described >= STEPS_MIN && begun.elapsed() > summary.elapsed / TIME_PARTS {
                break;
            }
            described += 1;
            let Ok(thunk) = store.read_thunk(step.thunk) else { continue };
            let step = self.project.step(store, &thunk);
            own.add(&step);
            let Some(Colleague { member, differences }) = nearest(&others, &step) else { continue };
            causes.extend(differences.iter().map(Difference::cause).min());
            for difference in differences.into_iter().filter(|it| self.is_news(it)) {
                *reasons.entry((difference, member.clone())).or_default() += 1;
            }
        }
        // Without them, other members only get no explanation.
        let _ = self.share(store, &own);
        if !causes.is_empty() {
            // They would count as not compared.
            let _ = statistics::update(|all| {
                causes.into_iter().for_each(|it| *all.misses.entry(it).or_default() += 1)
            });
        }
        let most = reasons.into_iter().min_by_key(|(_, count)| Reverse(*count));
        let ((difference, member), count) = most.filter(|(_, count)| *count >= MISSES_MIN)?;
        let bound = if described < ran.len() { "at least " } else { "" };
        Some(format!("{bound}{count} misses: {}", difference.text(&member)))
    }

    /// Returns false for a file of the project that the user has probably just edited.
    fn is_news(&self, difference: &Difference) -> bool {
        self.is_first || difference.file().is_none_or(|path| path.starts_with('/'))
    }

    fn share(&self, store: &Store, own: &Fingerprints) -> Option<()> {
        let name = ValueName(store.put_bytes(&own.encode().ok()?).ok()?);
        let empty = ValueName(store.put_bytes(&[]).ok()?);
        let reduction = Reduction {
            thunk: self.project.name(),
            outputs: [("steps".parse().ok()?, OutputObject::File { name, executable: false })]
                .into(),
            stdout: empty,
            stderr: empty,
            usage: Usage::default(),
            executor: Reduction::LOCAL.to_owned(),
            finished_at_s: UNIX_EPOCH.elapsed().ok()?.as_secs(),
        };
        store.steps().own_results_of(reduction.thunk, &self.root);
        store.record(&reduction).ok()?;
        ask(&self.home, &Request::ShareResults(self.name, self.audience.readers())).ok().map(drop)
    }
}
