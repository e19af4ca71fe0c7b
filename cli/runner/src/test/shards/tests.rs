//! Suites on simulated cores. The name of a test is its duration in ms.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn time_of(test: &Test) -> Duration {
    ms(test.name.parse().unwrap())
}

fn suite(files: &[(usize, u64)]) -> Vec<Test> {
    let file = |(nth, (count, time)): (usize, &(usize, u64))| {
        let test = Test { file: Some(nth.to_string()), ..Test::named(time.to_string()) };
        Vec::from_iter((0..*count).map(|at| Test { is_tied: at > 0, ..test.clone() }))
    };
    files.iter().enumerate().flat_map(file).collect()
}

/// Returns the time at which the last test ends, and the tests that each shard has run.
fn simulate(
    tests: &[Test],
    is_known: bool,
    start: Duration,
    width: usize,
) -> (Duration, Vec<Vec<usize>>) {
    let all = Vec::from_iter(0..tests.len());
    let mut shards = Shards::new(tests, &all, Some(start), |it| is_known.then(|| time_of(it)));
    let (mut now, mut running, mut ran) = (Duration::ZERO, BTreeSet::new(), Vec::new());
    loop {
        while running.len() < width
            && let Some(Batch { tests: shard, patience }) = shards.take(now, width)
        {
            let (mut time, mut count) = (Duration::ZERO, 0);
            for at in &shard {
                if !tests[*at].is_tied && patience.is_some_and(|it| time > it) {
                    break;
                }
                (time, count) = (time + time_of(&tests[*at]), count + 1);
            }
            running.insert((now + start + time, shard, count));
        }
        let Some((end, shard, count)) = running.pop_first() else { return (now, ran) };
        now = end;
        shards.end(&shard);
        shard[..count].iter().for_each(|at| shards.measure(time_of(&tests[*at])));
        shards.put_back(tests, &shard[count..]);
        ran.push(shard[..count].to_vec());
    }
}

#[test]
fn slow_tests_need_one_wave_of_shards_in_their_first_run() {
    for time in [1000, 6000] {
        let (end, shards) = simulate(&suite(&[(4, time); 64]), false, ms(500), 66);
        assert_eq!((end, shards.len()), (ms(500 + 4 * time), 64));
    }
}

#[test]
fn slow_files_among_quick_ones_are_spread_again() {
    let files = [vec![(25, 1); 100], vec![(1, 3000); 8], vec![(25, 1); 100]].concat();
    let (end, _) = simulate(&suite(&files), false, ms(300), 64);
    assert!(end <= ms(15_000), "{end:?}");
}

#[test]
fn quick_tests_need_few_starts() {
    let tests = suite(&[(25, 5); 26]);
    assert_eq!([false, true].map(|it| simulate(&tests, it, ms(500), 2).1.len()), [4, 2]);
}

#[test]
fn long_tests_come_first() {
    let mut tests = vec![Test::named("10"); 10_000];
    tests[7] = Test::named("60000");
    let (end, shards) = simulate(&tests, true, ms(300), 4);
    assert_eq!((end, shards.last()), (ms(60_300), Some(&vec![7])));
    assert!(shards.len() < 25, "{}", shards.len());
}

#[test]
fn a_large_file_makes_a_long_start() {
    let start = |files| start_of(&suite(&vec![(1, 0); files]), ms(4000)).as_millis();
    assert_eq!([0, 1, 2, 100].map(start), [500, 4000, 4000, 4000]);
}

proptest! {

    #[test]
    fn each_test_runs_once_and_with_those_that_it_is_tied_to(
        tests in prop::collection::vec((0..3000_u64, 0..3_u8, any::<bool>()), 0..60),
        (is_known, start, width) in (any::<bool>(), 0..200_u64, 1..9_usize),
    ) {
        let test = |(time, file, is_tied): (u64, u8, bool)| {
            Test { file: Some(file.to_string()), is_tied, ..Test::named(time.to_string()) }
        };
        let tests = Vec::from_iter(tests.into_iter().map(test));
        let (_, shards) = simulate(&tests, is_known, ms(start), width);
        let mut all = shards.concat();
        all.sort_unstable();
        prop_assert_eq!(all, Vec::from_iter(0..tests.len()));
        for shard in &shards {
            prop_assert!(shard.iter().all(|at| *at == 0 || !tests[*at].is_tied || shard.contains(&(at - 1))));
        }
    }

    #[test]
    fn equal_tests_take_little_longer_than_an_equal_division(
        (files, count, time) in (1..9_usize, 1..60_usize, 500..10_000_u64),
        (is_known, start, width) in (any::<bool>(), 5..500_u64, 1..100_usize),
    ) {
        let (end, _) = simulate(&suite(&vec![(1, time); files * count]), is_known, ms(start), width);
        let ideal = (files * count).div_ceil(width) as u64 * time;
        prop_assert!(end <= ms(ideal + ideal / 8 + 2 * time + 4 * start), "{:?} for {}", end, ideal);
    }
}
