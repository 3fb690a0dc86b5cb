//! SLOWLOG, COMMANDLOG, LATENCY, HOTKEYS and HISTORY: reports on slow and large commands, on busy keys, and on the node's past.

mod hot_keys;
mod latency;

use redoubt_wire::resp::reply::Reply;

use super::help::{container, help};
use super::{COMMANDS, Command, Cx, Row, args, table};
use crate::error::{CommandError, Handled};
use crate::slowlog::Measure;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::COMMANDLOG, container),
    (&table::COMMANDLOG_GET, |cx, args, reply| log_get(cx, count(args[2])?, measure(args[3])?, reply)),
    (&table::COMMANDLOG_HELP, |_, args, reply| help(args, COMMANDLOG_HELP, reply)),
    (&table::COMMANDLOG_LEN, |cx, args, reply| log_len(cx, measure(args[2])?, reply)),
    (&table::COMMANDLOG_RESET, |cx, args, reply| log_reset(cx, measure(args[2])?, reply)),
    (&table::HISTORY, history),
    (&table::HOTKEYS, container),
    (&table::HOTKEYS_GET, hot_keys::get),
    (&table::HOTKEYS_HELP, |_, args, reply| help(args, hot_keys::HELP, reply)),
    (&table::HOTKEYS_RESET, hot_keys::reset),
    (&table::HOTKEYS_START, hot_keys::start),
    (&table::HOTKEYS_STOP, hot_keys::stop),
    (&table::LATENCY, container),
    (&table::LATENCY_DOCTOR, latency::doctor),
    (&table::LATENCY_GRAPH, latency::graph),
    (&table::LATENCY_HELP, |_, args, reply| help(args, LATENCY_HELP, reply)),
    (&table::LATENCY_HISTOGRAM, latency_histogram),
    (&table::LATENCY_HISTORY, latency::history),
    (&table::LATENCY_LATEST, latency::latest),
    (&table::LATENCY_RESET, latency::reset),
    (&table::SLOWLOG, container),
    (&table::SLOWLOG_GET, slowlog_get),
    (&table::SLOWLOG_HELP, |_, args, reply| help(args, SLOWLOG_HELP, reply)),
    (&table::SLOWLOG_LEN, |cx, _, reply| log_len(cx, Measure::Duration, reply)),
    (&table::SLOWLOG_RESET, |cx, _, reply| log_reset(cx, Measure::Duration, reply)),
];

const COMMANDLOG_HELP: &[&str] = &[
    "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY)",
    "    List the last commands of a log (-1 for all): number, time, microseconds or bytes,",
    "    arguments, and the client's address and name.",
    "LEN (SLOW|LARGE-REQUEST|LARGE-REPLY)",
    "    Count the entries of a log.",
    "RESET (SLOW|LARGE-REQUEST|LARGE-REPLY)",
    "    Forget all entries of a log.",
];

const LATENCY_HELP: &[&str] = &[
    "DOCTOR",
    "    Judge the latency events of this node.",
    "GRAPH <event>",
    "    Draw the samples of an event.",
    "HISTORY <event>",
    "    List the samples of an event, with their times.",
    "LATEST",
    "    List the last sample of every event.",
    "RESET [<event> ...]",
    "    Forget the samples of these events, or of all.",
    "HISTOGRAM [<command> ...]",
    "    Show how the execution times of these commands, or of all, are distributed.",
];

const SLOWLOG_HELP: &[&str] = &[
    "GET [<count>]",
    "    List the last slow commands (10 by default, -1 for all): number, time, microseconds,",
    "    arguments, and the client's address and name.",
    "LEN",
    "    Count the entries.",
    "RESET",
    "    Forget all entries.",
];

/// The log that an argument of COMMANDLOG names.
fn measure(word: &[u8]) -> Result<Measure, CommandError> {
    match word.to_ascii_lowercase().as_slice() {
        b"slow" => Ok(Measure::Duration),
        b"large-request" => Ok(Measure::Request),
        b"large-reply" => Ok(Measure::Reply),
        _ => Err(CommandError::new(
            "ERR type should be one of the following: slow, large-request, large-reply",
        )),
    }
}

/// Parses the number of log entries to show; -1 stands for all.
fn count(word: &[u8]) -> Result<usize, CommandError> {
    let count = args::int_within(word, -1..=i64::MAX)
        .map_err(|_| CommandError::new("ERR count should be greater than or equal to -1"))?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// SLOWLOG GET [count].
fn slowlog_get(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    log_get(cx, args.get(2).map_or(Ok(10), |word| count(word))?, Measure::Duration, reply)
}

fn log_get(cx: &Cx<'_>, count: usize, measure: Measure, reply: &mut Reply) -> Handled {
    let entries = cx.command_logs().entries(measure).take(count);
    reply.array(entries.len());
    for entry in entries {
        reply.array(6);
        reply.integer(entry.id as i64);
        reply.integer(entry.time_secs);
        reply.integer(entry.value as i64);
        reply.array(entry.args.len());
        entry.args.iter().for_each(|arg| reply.bulk(arg));
        reply.bulk(entry.addr.as_bytes());
        reply.bulk(&entry.name);
    }
    Ok(())
}

fn log_len(cx: &Cx<'_>, measure: Measure, reply: &mut Reply) -> Handled {
    reply.integer(cx.command_logs().entries(measure).len() as i64);
    Ok(())
}

fn log_reset(cx: &mut Cx<'_>, measure: Measure, reply: &mut Reply) -> Handled {
    cx.reset_command_log(measure);
    reply.ok();
    Ok(())
}

/// HISTORY.
fn history(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.history().answer(cx.now_ms() as u64, reply);
    Ok(())
}

/// LATENCY HISTOGRAM [command …]: a container stands for its subcommands, and unknown names are left out.
fn latency_histogram(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let rows = COMMANDS.rows();
    let of = |name: &&[u8]| {
        let name = COMMANDS.table_name(name);
        let name = String::from_utf8_lossy(&name).to_lowercase();
        rows.iter().filter(move |row| row.full_name == name || row.spec.parent == Some(name.as_str()))
    };
    let asked: Vec<&Command> =
        if args.len() == 2 { rows.iter().collect() } else { args[2..].iter().flat_map(of).collect() };
    let latency = |row: &Command| &cx.stats().by_command[row.index].latency;
    let called: Vec<&Command> = asked.into_iter().filter(|row| latency(row).calls() > 0).collect();
    reply.map(called.len());
    for row in called {
        reply.bulk(row.full_name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.integer(latency(row).calls() as i64);
        reply.bulk(b"histogram_usec");
        let levels = latency(row).levels();
        reply.map(levels.len());
        for (us, calls) in levels {
            reply.integer(us as i64);
            reply.integer(calls as i64);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn large_requests_and_replies_have_logs_of_their_own() {
        let mut h = Harness::new();
        h.run("CONFIG SET commandlog-request-larger-than 100 commandlog-reply-larger-than 79");
        h.run("COMMANDLOG RESET large-request");
        for line in [format!("SET k {}", "x".repeat(72)), "GET k".into(), format!("SET k {}", "x".repeat(73))]
        {
            h.run(&line);
        }
        assert_eq!(h.run("COMMANDLOG LEN large-reply"), ":1\r\n");
        assert!(h.run("COMMANDLOG GET 1 large-reply").contains(":79\r\n*2\r\n$3\r\nGET\r\n"));
        assert_eq!(h.run("COMMANDLOG LEN large-request"), ":1\r\n");
        assert!(h.run("COMMANDLOG GET -1 LARGE-REQUEST").contains(":100\r\n*3\r\n$3\r\nSET\r\n"));
        assert_eq!(h.run("COMMANDLOG LEN slow"), ":0\r\n");
        h.run("CONFIG SET commandlog-large-reply-max-len 0 commandlog-execution-slower-than 0");
        assert_eq!(h.run("COMMANDLOG LEN large-reply"), ":0\r\n");
        assert_eq!(h.run("SLOWLOG LEN"), ":2\r\n");
        h.run(&format!("AUTH {}", "secret".repeat(20)));
        assert!(!h.run("COMMANDLOG GET -1 large-request").contains("secret"));
        assert!(h.run("COMMANDLOG RESET x").starts_with("-ERR type should be one of"));
    }

    #[test]
    fn slow_commands_are_listed_latest_first_and_without_secrets() {
        let mut h = Harness::new();
        h.run("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 4");
        h.run("SLOWLOG RESET");
        h.run("SET k v");
        h.run("CONFIG SET requirepass p");
        h.run("CLIENT SETNAME me");
        assert_eq!(h.run("SLOWLOG LEN"), ":4\r\n");
        assert_eq!(
            h.run("SLOWLOG GET 1"),
            "*1\r\n*6\r\n:5\r\n:1700000000\r\n:0\r\n*2\r\n$7\r\nSLOWLOG\r\n$3\r\nLEN\r\n$15\r\n127.0.0.1:50001\r\n$2\r\nme\r\n"
        );
        assert!(h.run("SLOWLOG GET -1").contains("$11\r\nrequirepass\r\n$10\r\n(redacted)\r\n"));
        h.run("CONFIG SET slowlog-log-slower-than -1");
        assert!(h.run("SLOWLOG GET -2").starts_with("-ERR count should be greater"));
    }

    #[test]
    fn histograms_of_commands_and_containers() {
        let mut h = Harness::new();
        h.run("DEBUG SLEEP 0.002");
        h.run("CONFIG GET port");
        h.run("CONFIG GET port");
        let debug =
            "$5\r\ndebug\r\n*4\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n*2\r\n:2113\r\n:1\r\n";
        assert_eq!(h.run("LATENCY HISTOGRAM Debug nope set"), format!("*2\r\n{debug}"));
        let config =
            "$10\r\nconfig|get\r\n*4\r\n$5\r\ncalls\r\n:2\r\n$14\r\nhistogram_usec\r\n*2\r\n:1\r\n:2\r\n";
        assert_eq!(h.run("LATENCY HISTOGRAM config"), format!("*2\r\n{config}"));
        assert!(h.run("LATENCY HISTOGRAM").starts_with("*6\r\n"));
        h.run("CONFIG RESETSTAT");
        assert_eq!(h.run("LATENCY HISTOGRAM set debug"), "*0\r\n");
    }

    #[test]
    fn debug_sleep_counts_as_long_as_it_sleeps() {
        let mut h = Harness::new();
        h.run("DEBUG SLEEP 0.2");
        assert!(h.run("SLOWLOG GET").contains(":200000\r\n*3\r\n$5\r\nDEBUG\r\n"));
    }

    #[test]
    fn a_command_as_long_as_a_stall_is_noted_for_the_history_even_without_a_slow_log() {
        let mut h = Harness::new();
        h.run("CONFIG SET slowlog-log-slower-than -1");
        h.run("DEBUG SLEEP 0.4");
        assert_eq!(h.engine.figures.slow_command, None);
        h.run("DEBUG SLEEP 0.6");
        let (command, client) = ("DEBUG".into(), "127.0.0.1:50001".into());
        let noted = redoubt_history::Event::SlowCommand { command, client, duration_ms: 600 };
        assert_eq!(h.engine.figures.slow_command, Some(noted));
    }
}
