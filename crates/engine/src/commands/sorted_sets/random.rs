//! ZRANDMEMBER and ZSCAN.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_values::{Entry, SortedSet};
use redoubt_wire::resp::double::DoubleText;
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::super::collection_scan::{Scan, cursor, empty};
use super::super::lists::reply_entry;
use super::super::random::{Draws, draw, repeat};
use super::super::work::READ_AT_ONCE;
use super::{reply_member, reply_members};
use crate::error::{Handled, OUT_OF_RANGE, SYNTAX};
use crate::typed::as_sorted_set;

/// ZRANDMEMBER key [count [WITHSCORES]].
pub(super) fn zrandmember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(cx.rng().random());
    let Some(count) = args.get(2) else {
        match cx.read(args[1]).map(as_sorted_set).transpose()?.and_then(|set| set.random(&mut rng)) {
            Some((member, _)) => reply_entry(member, reply),
            None => reply.null(),
        }
        return Ok(());
    };
    let draws = Draws::parse(count)?;
    let with_scores = match args[3..] {
        [] => false,
        [option] if is(option, "withscores") => true,
        _ => return Err(SYNTAX),
    };
    if with_scores && args::int(count)?.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(OUT_OF_RANGE);
    }
    let Some(set) = cx.read(args[1]).map(as_sorted_set).transpose()? else {
        reply.array(0);
        return Ok(());
    };
    let count = draws.count(set.len());
    let write = move |set: &SortedSet, reply: &mut Reply| {
        let (mut rng, start) = (rng.clone(), reply.buf.len());
        match draws {
            Draws::Distinct(_) if count == set.len() => reply_members(set.iter(), count, with_scores, reply),
            Draws::Distinct(_) => {
                reply_members(set.random_distinct(count, &mut rng), count, with_scores, reply)
            }
            Draws::Repeated(_) => {
                // Write only the array's header; the draws append the members.
                reply_members(std::iter::empty(), count, with_scores, reply);
                let write = |drawn, reply: &mut Reply| reply_member(drawn, with_scores, reply);
                repeat(count, start, reply, draw(set.len(), set.by_rank(count), rng, write));
            }
        }
    };
    if count <= READ_AT_ONCE {
        write(set, reply);
    } else {
        let set = set.clone();
        cx.read_all(set, count, write, reply);
    }
    Ok(())
}

/// ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES].
pub(super) fn zscan(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let cursor = cursor(args[2])?;
    let Some(set) = cx.read(args[1]).map(as_sorted_set).transpose()? else { return empty(reply) };
    let (scan, with_scores) = Scan::parse_with(&args[3..], "noscores")?;
    scan.answer(reply, |scan, reply| {
        set.scan(cursor, scan.count, |member, score| {
            if !with_scores {
                return scan.visit(member, reply);
            }
            if !scan.wants(member) {
                return;
            }
            let mut visit = |text: &str| scan.add(member, &[Entry::Str(text.as_bytes())], reply);
            // Redis prints a score as it is stored in a listpack, and any other score with 17 digits.
            match set.as_listpack() {
                Some(_) => visit(DoubleText::new(score).as_str()),
                None => visit(&seventeen_digits(score)),
            }
        })
    })
}

/// Formats a number as `%.17g` does.
fn seventeen_digits(value: f64) -> String {
    if value.is_infinite() || value == 0.0 {
        return format!("{value}");
    }
    if value.fract() == 0.0 && value.abs() < 1e17 {
        return itoa::Buffer::new().format(value as i64).into();
    }
    let scientific = format!("{value:.16e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let trim = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_string(),
        false => text.to_string(),
    };
    if (-4..17).contains(&exponent) {
        return trim(&format!("{value:.*}", (16 - exponent) as usize));
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", trim(mantissa), exponent.abs())
}

#[cfg(test)]
mod tests {
    use super::seventeen_digits;

    #[test]
    fn digits_are_those_of_printf() {
        for (value, text) in [
            (0.1, "0.10000000000000001"),
            (1.5, "1.5"),
            (-3.0, "-3"),
            (1e16, "10000000000000000"),
            (1e17, "1e+17"),
            (0.00012345, "0.00012344999999999999"),
            (0.00001, "1.0000000000000001e-05"),
            (1.7976931348623157e308, "1.7976931348623157e+308"),
            (f64::NEG_INFINITY, "-inf"),
            (-0.0, "-0"),
        ] {
            assert_eq!(seventeen_digits(value), text);
        }
    }
}
