use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::ListPack;

const LIMITS: NodeLimits = NodeLimits { bytes: 4096, entries: 5 };

fn id(ms: u64) -> StreamId {
    StreamId { ms, seq: 0 }
}

fn numbered(count: u64) -> Stream {
    let mut stream = Stream::new();
    (1..=count).for_each(|ms| stream.log.push(id(ms), &[b"n", ms.to_string().as_bytes()], &LIMITS));
    stream
}

fn read(entry: StreamEntry<'_>) -> (StreamId, Vec<Vec<u8>>) {
    (entry.id, entry.elements().map(|element| element.to_bytes().into_owned()).collect())
}

#[derive(Clone, Debug)]
enum Step {
    Push { gap: u64, pairs: Vec<Vec<u8>> },
    Delete(u64),
    Trim { to: u64, by_id: bool, whole_nodes: bool, limit: Option<u64> },
    Freeze,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let word = prop_oneof!["[ab]", "-?[0-9]{1,6}", ".{0,70}"].prop_map(String::into_bytes);
    let pairs = prop_oneof![
        word.clone().prop_map(|value| vec![b"f".to_vec(), value]),
        prop::collection::vec((word.clone(), word), 1..4)
            .prop_map(|pairs| pairs.into_iter().flat_map(|(field, value)| [field, value]).collect()),
    ];
    let trim = (0..400u64, any::<bool>(), any::<bool>(), prop::option::of(0..40u64))
        .prop_map(|(to, by_id, whole_nodes, limit)| Step::Trim { to, by_id, whole_nodes, limit });
    let step = prop_oneof![
        12 => (0..3u64, pairs).prop_map(|(gap, pairs)| Step::Push { gap, pairs }),
        4 => (0..400u64).prop_map(Step::Delete),
        1 => trim,
        1 => Just(Step::Freeze),
    ];
    prop::collection::vec(step, 1..250)
}

fn check(stream: &Stream, model: &BTreeMap<StreamId, Vec<Vec<u8>>>) -> Result<(), TestCaseError> {
    prop_assert_eq!(stream.len(), model.len());
    let all: Vec<_> = stream.log.range(StreamId::MIN, StreamId::MAX).map(read).collect();
    prop_assert!(all.iter().map(|(id, pairs)| (id, pairs)).eq(model.iter()), "{all:?} is not {model:?}");
    let mut back: Vec<_> = stream.log.range_back(StreamId::MIN, StreamId::MAX).map(read).collect();
    back.reverse();
    prop_assert_eq!(back, all);
    let (start, end) = (id(20), id(90));
    prop_assert!(stream.log.range(start, end).map(|e| e.id).eq(model.range(start..=end).map(|(id, _)| *id)));
    prop_assert!(
        stream.log.range_back(start, end).map(|e| e.id).eq(model.range(start..=end).rev().map(|(id, _)| *id))
    );
    for node in stream.log.nodes() {
        let bytes = ListPack::from_bytes(node.pack().as_bytes()).unwrap();
        prop_assert!(Node::from_parts(node.id(), bytes).is_ok());
    }
    Ok(())
}

proptest! {
    #[test]
    fn a_stream_is_a_map_in_the_order_of_ids(steps in steps()) {
        let (mut stream, mut model, mut frozen) = (Stream::new(), BTreeMap::new(), Vec::new());
        for step in steps {
            match step {
                Step::Push { gap, pairs } => {
                    let id = StreamId { ms: stream.log.last_id.ms + gap, seq: stream.log.last_id.seq + 1 };
                    let words: Vec<&[u8]> = pairs.iter().map(Vec::as_slice).collect();
                    stream.log.push(id, &words, &LIMITS);
                    model.insert(id, pairs);
                }
                Step::Delete(at) => {
                    let id = model.keys().nth(at as usize).copied().unwrap_or(id(at));
                    prop_assert_eq!(stream.log.delete(id), model.remove(&id).is_some());
                }
                Step::Trim { to, by_id, whole_nodes, limit } => {
                    let limit = limit.filter(|_| whole_nodes);
                    let to = if by_id { TrimTo::Id(id(to)) } else { TrimTo::Len(to) };
                    let goes = |id: StreamId, at: usize, len: usize| match to {
                        TrimTo::Id(least) => id < least,
                        TrimTo::Len(kept) => at + (kept as usize) < len,
                    };
                    let (count, removed) = stream.log.trim(&Trim { to, whole_nodes, limit });
                    prop_assert!(count >= removed.len());
                    let wanted = model.keys().enumerate().filter(|(at, id)| goes(**id, *at, model.len())).count();
                    if whole_nodes {
                        prop_assert!(count <= wanted && count as u64 <= limit.unwrap_or(u64::MAX));
                    } else {
                        prop_assert_eq!(count, wanted);
                    }
                    (0..count).for_each(|_| drop(model.pop_first()));
                }
                Step::Freeze => frozen.push((stream.clone(), model.clone())),
            }
        }
        frozen.push((stream, model));
        for (stream, model) in &frozen {
            check(stream, model)?;
        }
    }
}

#[test]
fn whole_nodes_go_up_to_the_limit() {
    let trim = |to, whole_nodes, limit| {
        let mut stream = numbered(23);
        let (count, _) = stream.log.trim(&Trim { to, whole_nodes, limit });
        (count, stream.log.first_entry_id().map_or(0, |id| id.ms))
    };
    assert_eq!(trim(TrimTo::Len(11), true, None), (10, 11));
    assert_eq!(trim(TrimTo::Len(11), false, None), (12, 13));
    assert_eq!(trim(TrimTo::Len(0), true, Some(9)), (5, 6));
    assert_eq!(trim(TrimTo::Id(id(13)), true, None), (10, 11));
    assert_eq!(trim(TrimTo::Id(id(13)), false, None), (12, 13));
    assert_eq!(trim(TrimTo::Id(id(99)), false, None), (23, 0));
    assert_eq!(trim(TrimTo::Len(23), false, None), (0, 1));
}

#[test]
fn what_a_group_has_still_to_read_is_known_until_a_gap_opens() {
    let mut stream = numbered(5);
    stream.add_group(Group::new(b"g", StreamId::MIN, None));
    let lag = |stream: &Stream| stream.log.lag(stream.group(b"g").unwrap());
    assert_eq!(lag(&stream), Some(5));
    stream.with_group(b"g").unwrap().1.last_id = id(1);
    assert_eq!(lag(&stream), Some(4));
    stream.with_group(b"g").unwrap().1.last_id = id(2);
    assert_eq!(lag(&stream), None, "nobody counted");
    stream.with_group(b"g").unwrap().1.entries_read = Some(2);
    assert_eq!(lag(&stream), Some(3));
    stream.log.delete(id(4));
    assert_eq!(lag(&stream), None);
    stream.log.trim(&Trim { to: TrimTo::Id(id(5)), whole_nodes: false, limit: None });
    assert_eq!(lag(&stream), Some(3), "as Redis has it");
}

#[test]
fn hostile_nodes_are_refused() {
    let stream = numbered(3);
    let good = stream.log.nodes().next().unwrap().pack();
    for index in 0..good.len() {
        let mut bad = good.clone();
        bad.replace(index, b"99999");
        // Some corruptions are harmless: values may be anything, and a changed ID may still be in order.
        let harmless = Node::from_parts(id(1), bad.clone()).is_ok();
        assert_eq!(harmless, matches!(index, 3 | 7 | 8 | 12 | 13 | 16 | 17 | 18), "{index} of {good:?}");
        bad.remove(index);
        assert!(Node::from_parts(id(1), bad).is_err(), "{index}");
    }
    assert!(Node::from_parts(id(1), ListPack::new()).is_err());
}
