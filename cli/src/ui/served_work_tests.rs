//! Tests of a node's live block, with virtual time.

use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::thunk::Thunk;

use super::*;

const DESK: PeerId = PeerId([1; 32]);
const LAB: PeerId = PeerId([2; 32]);

fn name(number: u32) -> ThunkName {
    ThunkName::of(&number.to_le_bytes())
}

fn started(peer: PeerId, number: u32) -> NodeNotice {
    let json = r#"{"function": {"executable": "/cc", "arguments": ["cc", "-O2", "-c", "a\u001b[2J.c"]},
        "inputs": {"/a\u001b[2J.c": "Ve3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855-0"},
        "outputs": {"o": "/o"}}"#;
    let thunk = Arc::new(Thunk::from_json(json).unwrap());
    let whose = if peer == DESK { "desk" } else { "lab" };
    NodeNotice::Job(whose.to_owned(), JobEvent::Started { peer, name: name(number), thunk })
}

fn ended(peer: PeerId, number: u32, failure: Option<&str>) -> NodeNotice {
    let failure = failure.map(Arc::from);
    NodeNotice::Job("desk".to_owned(), JobEvent::Ended { peer, name: name(number), failure })
}

fn seen(work: &ServedWork, now: Instant, width: usize) -> String {
    render(work, now, width, false)
}

#[test]
fn the_block_shows_the_oldest_thunks_first_with_their_members() {
    let (mut work, begin) = (ServedWork::default(), Instant::now());
    let at = |ms| begin + Duration::from_millis(ms);
    work.on_event(at(0), &NodeNotice::Node(NodeEvent::Connected(DESK, "desk".to_owned())));
    work.on_event(at(0), &NodeNotice::Node(NodeEvent::Connected(LAB, "lab".to_owned())));
    work.on_event(at(0), &NodeNotice::Node(NodeEvent::Disconnected(LAB)));
    work.on_event(at(2000), &started(LAB, 1));
    work.on_event(at(500), &started(DESK, 1));
    work.on_event(at(500), &started(DESK, 2));
    work.on_event(at(900), &ended(DESK, 2, None));
    let expected = "2 running for others  1 done  1 member connected\n\
                    \u{20} 12.0s desk: cc a [2J.c\n\
                    \u{20} 10.5s lab: cc a [2J.c\n";
    assert_eq!(seen(&work, at(12_500), 80), expected);
    work.on_event(at(13_000), &ended(DESK, 1, Some("it ran out of time")));
    work.on_event(at(13_000), &ended(LAB, 1, None));
    work.on_event(at(13_000), &NodeNotice::Held(Some(SharingLimit::InUse)));
    let rest =
        "  accepts no steps: in use by its owner  2 done  1 without result  1 member connected\n";
    assert_eq!(seen(&work, at(13_000), 120), format!("0 running for others{rest}"));
    assert_eq!(seen(&work, at(13_000), 11), "0 running \n");
    let coloured = render(&work, at(13_000), 11, true);
    assert_eq!(coloured, "\x1b[1;31m0 running\x1b[0m \n");
}

#[test]
fn the_block_counts_all_thunks_and_shows_some() {
    let (mut work, now) = (ServedWork::default(), Instant::now());
    (0..100).for_each(|number| work.on_event(now, &started(DESK, number)));
    let block = seen(&work, now, 80);
    assert!(block.starts_with("100 running for others  0 done"), "{block}");
    assert_eq!(block.lines().count(), 1 + STEPS_SHOWN);
}

#[test]
fn a_blocked_terminal_costs_bounded_memory() {
    let mut work = ServedWork::default();
    (0..NEWS_MAX + 5).for_each(|number| work.queue_line(number.to_string()));
    let news = work.take_news();
    assert_eq!((news.len(), news[0].as_str()), (NEWS_MAX, "5"));
}
