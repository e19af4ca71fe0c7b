//! Outputs are lost at random moments, and every run makes other bytes.

use super::*;
use crate::random::Random;

/// A world whose runs end only when the test ends them.
struct Lossy {
    world: World,
    runs: BTreeMap<RunId, (ThunkName, Arc<Thunk>)>,
    /// Values that a machine has.
    present: BTreeSet<ValueName>,
    made: u64,
}

impl Lossy {
    /// Applies an input and the answers of memo and store, as a driver does.
    fn apply(&mut self, input: Input) {
        self.world.pending.push(input);
        while let Some(input) = self.world.pending.pop() {
            let mut effects = Vec::new();
            self.world.force.handle(input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Start { run, name, thunk, .. } => {
                        self.runs.insert(run, (name, thunk));
                    }
                    Effect::Stop(run) => assert!(self.runs.remove(&run).is_some()),
                    Effect::Answer(demand, answer) => {
                        assert!(self.present.contains(&answer.as_ref().unwrap().object()));
                        assert!(self.world.answers.insert(demand, answer).is_none());
                    }
                    other => self.world.perform(other),
                }
            }
        }
        let inputs = self.runs.values().flat_map(|(_, thunk)| thunk.values());
        assert!(
            inputs.into_iter().all(|name| self.present.contains(&name)),
            "a run reads a lost value"
        );
    }

    fn end_run(&mut self, at: usize) {
        let run = *self.runs.keys().nth(at).unwrap();
        let (name, _) = self.runs.remove(&run).unwrap();
        self.made += 1;
        let object = file(&self.made.to_string());
        self.present.insert(object.object());
        let outputs: Outputs = Arc::new(BTreeMap::from([(out(), object)]));
        self.world.memo.insert(name, Arc::clone(&outputs));
        self.apply(Input::Ended(run, Ok(outputs)));
    }

    fn lose(&mut self, lost: BTreeSet<ValueName>) {
        self.present.retain(|name| !lost.contains(name));
        self.world
            .memo
            .retain(|_, outputs| outputs.values().all(|it| !lost.contains(&it.object())));
        self.apply(Input::Lost(lost));
    }
}

#[test]
fn lost_outputs_are_made_again_and_no_run_reads_one() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let slots = 1 + random.below(4) as u32;
        let world = World::new(slots, ForcePolicy::default(), concatenate());
        let mut lossy = Lossy { world, runs: BTreeMap::new(), present: BTreeSet::new(), made: 0 };
        let mut names: Vec<ThunkName> = Vec::new();
        for label in 0..2 + random.below(10) {
            let earlier = names.iter().filter(|_| random.permille(400));
            let sources: Vec<Source> = earlier.copied().map(of).collect();
            names.push(lossy.world.add(thunk(&label.to_string(), &sources)));
        }
        for (id, thunk) in (0..2).zip(names.iter().rev()) {
            lossy.apply(Input::Demand(DemandId(id), OutputRef { thunk: *thunk, tag: out() }));
        }
        let mut losses = 0;
        while !lossy.runs.is_empty() {
            if losses < 5 && random.permille(300) {
                losses += 1;
                lossy
                    .lose(lossy.present.iter().copied().filter(|_| random.permille(500)).collect());
            } else {
                lossy.end_run(random.below(lossy.runs.len() as u64) as usize);
            }
        }
        assert_eq!(lossy.world.answers.len(), 2, "{seed}");
        assert!(lossy.made <= (1 + losses) * names.len() as u64, "{seed}");
    }
}
