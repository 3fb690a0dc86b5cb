//! The option `--slots`, and the slots in which the keys of a pattern can lie.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use redoubt_admin::terminal::joined;
use redoubt_wire::slot_set::{SlotSet, parse_ranges, ranges_text};
use redoubt_wire::slots::{SLOT_COUNT, hash_tag, key_slot};

/// Reads slots such as `0-5460,7000`.
pub fn parse(text: &str) -> Result<Box<SlotSet>, &'static str> {
    let range = |word: &str| if word.contains('-') { word.to_owned() } else { format!("{word}-{word}") };
    let slots = parse_ranges(&joined(text.split(',').map(range), " "));
    slots.map(Box::new).ok_or("write slots from 0 to 16383, each once, as in 0-5460,7000")
}

/// The slots as [`parse`] reads them.
pub fn text(slots: &SlotSet) -> String {
    ranges_text(slots).replace(' ', ",")
}

/// The slots that can have a key which matches one of the patterns. Without patterns, all keys match.
pub fn of_patterns(patterns: &[OsString]) -> SlotSet {
    match patterns.iter().map(|pattern| only_slot(pattern.as_bytes())).collect::<Option<SlotSet>>() {
        Some(slots) if !slots.is_empty() => slots,
        _ => SlotSet::full(),
    }
}

/// The first and last slot of the widest range without keys, if chance can hardly have left it empty. Keys of a whole
/// dataset fall into any slot alike.
pub fn unlikely_gap(used: &SlotSet) -> Option<(u16, u16)> {
    let gaps = SlotSet::full().without(used).ranges();
    let (first, last) = gaps.into_iter().max_by_key(|(first, last)| last - first)?;
    let (share, count) = (f64::from(last - first) / f64::from(SLOT_COUNT), used.len() as f64);
    // Similar names fill the slots in patterns, with gaps that chance would not leave. Those are narrow.
    let is_unlikely = share > 0.125 && (count + 1.0) * (1.0 - share).powf(count) < 1e-9;
    is_unlikely.then_some((first, last))
}

/// The slot of a pattern that has no wildcard, or none before the end of its hash tag.
fn only_slot(pattern: &[u8]) -> Option<u16> {
    match pattern.iter().position(|byte| br"*?[\".contains(byte)) {
        Some(wildcard) if hash_tag(&pattern[..wildcard]).is_none() => None,
        _ => Some(key_slot(pattern)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_one_slot_only_if_no_wildcard_can_change_it() {
        for pattern in ["b", "{b}*", "cart:{b}:?"] {
            assert_eq!(text(&of_patterns(&[pattern.into()])), "3300-3300");
        }
        for pattern in ["b*", "*{b}", "{b*}", "{}{b}*", "[{]b}", r"{\b}"] {
            assert_eq!(of_patterns(&["b".into(), pattern.into()]), SlotSet::full(), "{pattern}");
        }
    }

    #[test]
    fn the_keys_of_one_shard_leave_a_gap_that_those_of_a_whole_dataset_do_not() {
        for start in ["", "n", "key:", "user:{", "session:0000"] {
            let slots = |count| (0..count).map(move |number| key_slot(format!("{start}{number}").as_bytes()));
            for count in [0, 1, 3, 10, 30, 100, 300, 1000, 30_000] {
                assert_eq!(unlikely_gap(&slots(count).collect()), None, "{start}, {count}");
            }
            let (first, last) = unlikely_gap(&slots(1000).filter(|slot| *slot > 8191).collect()).unwrap();
            assert!(first == 0 && last >= 8191);
        }
    }

    #[test]
    fn slots_are_single_or_ranges() {
        assert_eq!(text(&parse("7,0-5").unwrap()), "0-5,7-7");
        assert!(["", "16384", "5-1", "1,1", "a"].iter().all(|text| parse(text).is_err()));
    }
}
