//! The checker on small histories, and against a search through all orders.

use proptest::prelude::*;

use super::Anomaly::*;
use super::*;

fn request(op: Op, value: u64, sent_ms: u64, done_ms: u64) -> Request {
    let (sent_us, done_us, node) = (sent_ms * 1_000, done_ms * 1_000, ([127, 0, 0, 1], 1).into());
    Request {
        client: 0,
        op,
        key: 0,
        range: 0,
        value,
        due_us: sent_us,
        sent_us,
        done_us,
        outcome: Outcome::Ok,
        node,
        redirected: false,
        error: None,
    }
}

fn write(value: u64, at_ms: u64) -> Request {
    request(Op::Write, value, at_ms, at_ms + 1)
}

fn read(value: u64, at_ms: u64) -> Request {
    request(Op::Read, value, at_ms, at_ms + 1)
}

fn elsewhere(request: Request) -> Request {
    Request { node: ([127, 0, 0, 1], 2).into(), ..request }
}

fn ending(outcome: Outcome, request: Request) -> Request {
    Request { outcome, ..request }
}

fn checked(requests: &[Request], content: &[u64]) -> Findings {
    check(&History { requests: requests.to_vec(), finals: [(0, content.to_vec())].into() })
}

fn anomalies(requests: &[Request], content: &[u64]) -> Vec<Anomaly> {
    checked(requests, content).anomalies.into_keys().collect()
}

#[test]
fn each_anomaly_is_found_under_its_name() {
    assert_eq!(anomalies(&[write(1, 0), write(2, 10)], &[2]), [Lost]);
    assert_eq!(anomalies(&[write(1, 0)], &[1, 1]), [Doubled]);
    assert_eq!(anomalies(&[write(1, 0), read(0, 10)], &[1]), [CameBack, StaleRead]);
    assert_eq!(anomalies(&[ending(Outcome::Failed, write(1, 0))], &[1]), [Unexpected]);
    assert_eq!(anomalies(&[write(1, 0), write(2, 10)], &[2, 1]), [Reordered]);
    assert_eq!(anomalies(&[write(1, 0), elsewhere(read(0, 10))], &[1]), [StaleRead]);
    assert_eq!(anomalies(&[request(Op::Write, 1, 0, 50), read(1, 10), read(0, 20)], &[1]), [BackwardRead]);
    assert_eq!(anomalies(&[ending(Outcome::Unknown, write(1, 0)), read(1, 10)], &[]), [ReadOfLost]);
}

#[test]
fn a_read_of_a_lost_write_may_be_stale_too() {
    let split = |read_ms| anomalies(&[write(1, 0), elsewhere(write(2, 10)), read(1, read_ms)], &[2]);
    assert_eq!((split(5), split(20)), (vec![Lost, ReadOfLost], vec![Lost, StaleRead, ReadOfLost]));
    assert_eq!(anomalies(&[read(7, 0)], &[]), [Unexpected], "nobody has written that");
}

#[test]
fn two_masters_are_found_where_writes_are_rare_and_counted_once() {
    let winner = (1..=10).map(|value| write(value, value * 600));
    let requests =
        Vec::from_iter(winner.chain((11..=15).map(|value| elsewhere(write(value, (value - 10) * 700)))));
    let found = checked(&requests, &Vec::from_iter(1..=10)).two_masters;
    assert_eq!(found, [Period { range: 0, from_us: 700_000, to_us: 3_501_000 }]);
    assert_eq!(covered_ms(&[found[0], Period { range: 1, from_us: 3_000_000, to_us: 4_000_000 }]), 3_300.0);
}

#[test]
fn a_gap_is_open_if_no_acknowledgement_ends_it() {
    let requests = [write(1, 0), ending(Outcome::Failed, write(2, 500))];
    assert_eq!(Vec::from_iter(gaps(requests.iter()).iter().map(|gap| gap.is_open)), [false, true]);
}

#[test]
fn an_unanswered_write_may_take_effect_late_or_never() {
    for content in [&[2][..], &[1, 2], &[2, 1]] {
        assert_eq!(
            anomalies(&[ending(Outcome::Unknown, write(1, 0)), read(0, 10), write(2, 20)], content),
            []
        );
    }
}

#[test]
fn an_outage_needs_a_write_that_was_wanted() {
    let lengths = |requests: &[Request]| {
        checked(requests, &[]).outages.iter().map(Period::length_ms).collect::<Vec<_>>()
    };
    let failed = |value, at_ms| ending(Outcome::Failed, write(value, at_ms));
    assert_eq!(lengths(&[write(1, 0), write(2, 900)]), [0.0; 0]);
    assert_eq!(lengths(&[write(1, 0), failed(2, 5), write(3, 900)]), [900.0]);
    assert_eq!(lengths(&[write(1, 0), request(Op::Write, 2, 5, 301)]), [300.0]);
    assert_eq!(lengths(&[write(1, 0), failed(2, 5), failed(3, 700)]), [700.0], "it lasts to the end");
}

#[test]
fn a_stall_is_an_outage_also_if_the_newest_write_is_answered_first() {
    let requests = [write(1, 0), request(Op::Write, 2, 5, 905), write(3, 900)];
    assert_eq!(checked(&requests, &[]).outages, [Period { range: 0, from_us: 1_000, to_us: 901_000 }]);
}

#[test]
fn a_failover_that_loses_writes_is_not_two_masters() {
    let failover = [write(1, 0), write(2, 10), elsewhere(write(3, 20)), elsewhere(write(4, 60))];
    assert_eq!(checked(&failover, &[1, 3, 4]).two_masters, []);
    let both = [&failover[..], &[write(5, 30), write(6, 49)]].concat();
    assert_eq!(checked(&both, &[1, 3, 4]).two_masters, [Period { range: 0, from_us: 30_000, to_us: 50_000 }]);
}

#[test]
fn a_file_is_read_as_editors_save_it_or_refused_with_the_place() {
    let stored = include_str!("../../tests/stored/history.jsonl");
    let parse = |text: &str| History::parse(text.as_bytes());
    let history = parse(stored).unwrap();
    assert_eq!(check(&history).count(Lost), 1);
    assert_eq!(parse(&format!("\u{feff}{}\r\n", stored.replace('\n', "\r\n"))).unwrap(), history);
    for (text, complaint) in [
        ("", "no request"),
        (stored.lines().next().unwrap(), "cut short"),
        (&stored.repeat(2), "line 5: each write"),
        (&stored.replace("\"due_us\":0", "\"due_us\":999"), "line 1: due_us"),
        (&stored.replace("\"read\"", "\"reed\""), "line 2: unknown variant"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.contains(complaint), "{error}");
    }
}

/// Whether a single server could go from `state` to `content` through the requests that are `left`.
fn linearizable(left: &[Request], state: &[u64], content: &[u64]) -> bool {
    let answered = || left.iter().filter(|request| request.outcome == Outcome::Ok);
    (state == content && answered().count() == 0)
        || left.iter().enumerate().any(|(index, next)| {
            let rest = [&left[..index], &left[index + 1..]].concat();
            next.outcome != Outcome::Failed
                && answered().all(|other| other.done_us >= next.sent_us)
                && match next.op {
                    Op::Write => linearizable(&rest, &[state, &[next.value]].concat(), content),
                    Op::Read => {
                        state.last().unwrap_or(&0) == &next.value && linearizable(&rest, state, content)
                    }
                }
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn the_verdict_is_that_of_a_search_through_all_orders(
        steps in prop::collection::vec((0..8u64, 0..6u64, 0..4u64, 0..6usize), 3..6),
        content in prop::sample::subsequence(vec![1, 2, 3], 2..=3).prop_shuffle(),
    ) {
        let requests: Vec<Request> = (1..).zip(steps).map(|(number, (sent, length, seen, fate))| {
            let (op, value) = if number <= 3 { (Op::Write, number) } else { (Op::Read, seen) };
            let outcome = *[Outcome::Failed, Outcome::Unknown].get(fate).unwrap_or(&Outcome::Ok);
            ending(outcome, request(op, value, sent, sent + length))
        }).collect();
        prop_assert_eq!(checked(&requests, &content).is_clean(), linearizable(&requests, &[], &content));
    }
}

#[test]
fn the_longest_pause_is_that_of_one_client() {
    let acknowledged = |(client, port, done_ms): (usize, u16, u64)| Request {
        client,
        node: ([127, 0, 0, 1], port).into(),
        ..request(Op::Write, done_ms, done_ms, done_ms)
    };
    let writes = [(0, 1, 0), (1, 1, 10), (0, 2, 1_010), (1, 2, 1_020), (1, 2, 5_000)].map(acknowledged);
    assert_eq!(longest_pause_ms(&writes, 0..2_000_000), 1_010.0, "each client's own");
}
