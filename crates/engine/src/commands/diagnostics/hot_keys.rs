//! HOTKEYS, with the options and the replies of Redis 8.8.

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use crate::commands::args::{self, is};
use crate::commands::{Cx, cluster};
use crate::error::{CommandError, Handled, SYNTAX};
use crate::hot_keys::{HotKeys, Tally};

pub(super) const HELP: &[&str] = &[
    "START METRICS <count> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
    "    Begin to look for the keys (10 by default) that take the most time or traffic. SAMPLE looks at",
    "    only one in so many commands, and SLOTS only at those of some slots.",
    "STOP",
    "    Stop looking, and keep the results.",
    "GET",
    "    Show the results so far.",
    "RESET",
    "    Forget the results, after STOP.",
];

fn refusal(text: &str) -> CommandError {
    CommandError::new(format!("ERR {text}"))
}

/// Parses a number from 1 to `most`.
fn positive(arg: &[u8], most: i64, error: &str) -> Result<usize, CommandError> {
    args::int_within(arg, 1..=most).map(|number| number as usize).map_err(|_| refusal(error))
}

fn is_active(cx: &Cx<'_>) -> bool {
    cx.hot_keys().is_some_and(|run| run.is_active(cx.now_ms()))
}

/// `HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot …]`.
pub(super) fn start(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if is_active(cx) {
        return Err(refusal("hotkey tracking session already in progress"));
    }
    let (began_ms, cpu_before) = (cx.now_ms(), (cx.facts().cpu)());
    let mut run =
        HotKeys { count: 10, sample_ratio: 1, began_ms, ends_ms: i64::MAX, cpu_before, ..HotKeys::default() };
    let mut words = choose_metrics(&mut run, &args[2..])?;
    while !words.is_empty() {
        let [option, value, rest @ ..] = words else { return Err(SYNTAX) };
        words = rest;
        if is(option, "count") {
            run.count = positive(value, 64, "COUNT must be between 1 and 64")?;
        } else if is(option, "duration") {
            run.ends_ms = began_ms
                + 1000 * positive(value, 1_000_000, "DURATION must be between 1 and 1000000")? as i64;
        } else if is(option, "sample") {
            run.sample_ratio = positive(value, i32::MAX.into(), "SAMPLE ratio must be positive")? as u32;
        } else if is(option, "slots") {
            words = choose_slots(cx, &mut run, value, rest)?;
        } else {
            return Err(SYNTAX);
        }
    }
    *cx.hot_keys_mut() = Some(Box::new(run));
    reply.ok();
    Ok(())
}

/// Parses `METRICS count metric …`, and returns the words behind that.
fn choose_metrics<'w>(run: &mut HotKeys, words: &'w [&'w [u8]]) -> Result<&'w [&'w [u8]], CommandError> {
    let (count, rest) = match words {
        [word, count, rest @ ..] if is(word, "metrics") => (count, rest),
        _ => return Err(refusal("METRICS parameter is required")),
    };
    let count = positive(count, 2, "METRICS count must be > 0 and <= 2")?;
    let (metrics, rest) = rest
        .split_at_checked(count)
        .ok_or_else(|| refusal("METRICS count does not match number of metric types provided"))?;
    for (name, tally) in [("CPU", &mut run.by_time), ("NET", &mut run.by_traffic)] {
        match metrics.iter().filter(|metric| metric.eq_ignore_ascii_case(name.as_bytes())).count() {
            0 => {}
            1 => *tally = Some(Tally::default()),
            _ => return Err(refusal(&format!("METRICS {name} defined more than once!"))),
        }
    }
    if run.by_time.is_none() && run.by_traffic.is_none() {
        return Err(refusal("METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    Ok(rest)
}

/// Parses the `count` slots at the start of `words`, and returns the words behind them.
fn choose_slots<'w>(
    cx: &Cx<'_>,
    run: &mut HotKeys,
    count: &[u8],
    words: &'w [&'w [u8]],
) -> Result<&'w [&'w [u8]], CommandError> {
    let map = &cx.member().map_err(|_| refusal("SLOTS parameter cannot be used in non-cluster mode"))?.map;
    if run.slots.is_some() {
        return Err(refusal("SLOTS parameter already specified"));
    }
    let count = positive(count, SLOT_COUNT.into(), "SLOTS count must be between 1 and 16384")?;
    let (listed, rest) =
        words.split_at_checked(count).ok_or_else(|| refusal("not enough slot numbers provided"))?;
    let slots = run.slots.insert(Box::default());
    for word in listed {
        let slot = cluster::slot(word)?;
        if !map.is_of_my_shard(slot) {
            return Err(refusal(&format!("slot {slot} not handled by this node")));
        } else if !slots.insert(slot) {
            return Err(refusal("duplicate slot number"));
        }
    }
    Ok(rest)
}

/// HOTKEYS STOP.
pub(super) fn stop(cx: &mut Cx<'_>, _: &[&[u8]], reply: &mut Reply) -> Handled {
    let now_ms = cx.now_ms();
    match cx.hot_keys_mut() {
        Some(run) if run.is_active(now_ms) => {
            run.ends_ms = now_ms;
            reply.ok();
        }
        _ => reply.null(),
    }
    Ok(())
}

/// HOTKEYS RESET.
pub(super) fn reset(cx: &mut Cx<'_>, _: &[&[u8]], reply: &mut Reply) -> Handled {
    if is_active(cx) {
        return Err(refusal("hotkey tracking session in progress, stop tracking first"));
    }
    *cx.hot_keys_mut() = None;
    reply.ok();
    Ok(())
}

/// HOTKEYS GET.
pub(super) fn get(cx: &mut Cx<'_>, _: &[&[u8]], reply: &mut Reply) -> Handled {
    let (now_ms, cpu) = (cx.now_ms(), (cx.facts().cpu)());
    let is_own = |slot: &u16| cx.member().ok().is_none_or(|member| member.map.is_of_my_shard(*slot));
    let own = SlotSet::from_iter((0..SLOT_COUNT).filter(is_own));
    let Some(run) = cx.hot_keys() else {
        reply.null();
        return Ok(());
    };
    let (has_slots, has_time, has_traffic) =
        (run.slots.is_some(), run.by_time.is_some(), run.by_traffic.is_some());
    let samples_slots = has_slots && run.sample_ratio > 1;
    let mut figures = vec![
        (samples_slots, "sampled-commands-selected-slots-us", run.sampled.ns / 1000),
        (has_slots, "all-commands-selected-slots-us", run.in_slots.ns / 1000),
        (true, "all-commands-all-slots-us", run.all.ns / 1000),
        (samples_slots, "net-bytes-sampled-commands-selected-slots", run.sampled.bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", run.in_slots.bytes),
        (true, "net-bytes-all-commands-all-slots", run.all.bytes),
        (true, "collection-start-time-unix-ms", run.began_ms as u64),
        (true, "collection-duration-ms", (run.ends_ms.min(now_ms) - run.began_ms).max(0) as u64),
        (has_time, "total-cpu-time-user-ms", cpu.user_us.saturating_sub(run.cpu_before.user_us) / 1000),
        (has_time, "total-cpu-time-sys-ms", cpu.system_us.saturating_sub(run.cpu_before.system_us) / 1000),
        (has_traffic, "total-net-bytes", run.sampled.bytes),
    ];
    figures.retain(|(is_shown, ..)| *is_shown);
    reply.array(1);
    reply.map(3 + figures.len() + usize::from(has_time) + usize::from(has_traffic));
    write_figure("tracking-active", run.is_active(now_ms).into(), reply);
    write_figure("sample-ratio", run.sample_ratio.into(), reply);
    reply.bulk(b"selected-slots");
    let ranges = run.slots.as_deref().unwrap_or(&own).ranges();
    reply.array(ranges.len());
    for (first, last) in ranges {
        let ends = &[first, last][usize::from(first == last)..];
        reply.array(ends.len());
        ends.iter().for_each(|slot| reply.integer((*slot).into()));
    }
    figures.into_iter().for_each(|(_, name, figure)| write_figure(name, figure, reply));
    for (name, tally, unit) in [("by-cpu-time-us", &run.by_time, 1000), ("by-net-bytes", &run.by_traffic, 1)]
    {
        let Some(tally) = tally else { continue };
        let keys = tally.heaviest(run.count);
        reply.bulk(name.as_bytes());
        reply.array(2 * keys.len());
        keys.into_iter().for_each(|(key, weight)| write_figure(key, weight / unit, reply));
    }
    Ok(())
}

fn write_figure(name: impl AsRef<[u8]>, figure: u64, reply: &mut Reply) {
    reply.bulk(name.as_ref());
    reply.integer(figure as i64);
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn keys_share_the_traffic_of_their_commands_until_the_run_ends() {
        let mut h = Harness::new();
        assert_eq!([h.run("HOTKEYS GET"), h.run("HOTKEYS STOP")], ["$-1\r\n"; 2]);
        assert_eq!(h.run("HOTKEYS START METRICS 1 NET COUNT 2 DURATION 5"), "+OK\r\n");
        assert!(h.run("HOTKEYS RESET").contains("stop tracking first"));
        assert!(h.run("INFO hotkeys").contains("hotkeys-tracking-active:1\r\nhotkeys-cmd-cpu-time:"));
        // The request and the reply have 20 and 5 bytes, 35 and 19, and 57 and 5.
        for line in ["GET a", "GET a", "MGET a b c", "EVAL redis.call('GET','a') 1 b", "PING"] {
            h.run(&line.replace("redis.call('GET','a')", "\"redis.call('GET','a')\""));
        }
        h.now_ms += 6000;
        h.run("GET c");
        let reply = h.run("HOTKEYS GET").replace("\r\n", " ");
        assert!(reply.starts_with("*1 *18 $15 tracking-active :0 "), "{reply}");
        assert!(reply.contains("duration-ms :5000 ") && reply.ends_with("*4 $1 b :79 $1 a :68 "), "{reply}");
        assert_eq!([h.run("HOTKEYS RESET"), h.run("HOTKEYS GET")], ["+OK\r\n", "$-1\r\n"]);
    }

    #[test]
    fn a_sample_counts_its_share_of_the_commands() {
        let mut h = Harness::new();
        h.run("HOTKEYS START METRICS 2 CPU NET SAMPLE 10");
        (0..2000).for_each(|_| drop(h.run("GET a")));
        let reply = h.run("HOTKEYS GET");
        let bytes: usize = reply.trim_end().rsplit(':').next().unwrap().parse().unwrap();
        assert!(reply.contains("all-slots\r\n:50000\r\n") && (3000..7000).contains(&bytes), "{reply}");
    }
}
