//! Commands on the node as a whole: COMMAND, TIME, saving, SHUTDOWN, MONITOR.

use std::sync::{LazyLock, OnceLock};

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slots::SLOT_COUNT;

use super::args::is;
use super::help::help;
use super::introspection::{COMMAND_HELP, Catalogue};
use super::spec::CommandSpec;
use super::{COMMANDS, Cx, Row, table};
use crate::error::{CommandError, Handled, SYNTAX};
use crate::facts::Purpose;
use crate::request::{Output, Shutdown, Task};
use crate::session::Class;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::BGSAVE, bgsave),
    (&table::COMMAND, all_commands),
    (&table::COMMAND_COUNT, |_, _, reply| {
        catalogue().count(reply);
        Ok(())
    }),
    (&table::COMMAND_DOCS, |_, args, reply| {
        with_table_names(&args[2..], |names| catalogue().docs(names, reply));
        Ok(())
    }),
    (&table::COMMAND_GETKEYS, |_, args, reply| get_keys(&args[2..], false, reply)),
    (&table::COMMAND_GETKEYSANDFLAGS, |_, args, reply| get_keys(&args[2..], true, reply)),
    (&table::COMMAND_HELP, |_, args, reply| help(args, COMMAND_HELP, reply)),
    (&table::COMMAND_INFO, command_info),
    (&table::COMMAND_LIST, |_, args, reply| {
        catalogue().list(&args[2..], reply);
        Ok(())
    }),
    (&table::LASTSAVE, lastsave),
    (&table::MONITOR, monitor),
    (&table::SAVE, save),
    (&table::SHUTDOWN, shutdown),
    (&table::TIME, time),
];

/// The commands that have a handler, as COMMAND shows them.
fn catalogue() -> Catalogue<'static> {
    static SPECS: LazyLock<Vec<&'static CommandSpec>> = LazyLock::new(|| {
        let rows = COMMANDS.rows().iter().filter(|row| row.spec.parent.is_none());
        rows.filter(|row| COMMANDS.can_be_called(row)).map(|row| row.spec).collect()
    });
    Catalogue::new(&SPECS)
}

/// COMMAND. Client libraries send it whenever they connect, and the reply never changes.
fn all_commands(_: &mut Cx<'_>, _: &[&[u8]], reply: &mut Reply) -> Handled {
    static BY_PROTOCOL: [OnceLock<Box<[u8]>>; 2] = [const { OnceLock::new() }; 2];
    let encoded = BY_PROTOCOL[usize::from(reply.resp3())].get_or_init(|| {
        let mut all = Reply::new(reply.protocol);
        catalogue().info_of_all(&mut all);
        all.buf.into()
    });
    reply.encoded(encoded);
    Ok(())
}

/// Translates the command names that clients use into the catalogue's names, and passes them to `answer`.
fn with_table_names(names: &[&[u8]], answer: impl FnOnce(&[&[u8]])) {
    let names: Vec<Vec<u8>> = names.iter().map(|name| COMMANDS.table_name(name)).collect();
    answer(&names.iter().map(Vec::as_slice).collect::<Vec<_>>());
}

/// COMMAND GETKEYS and GETKEYSANDFLAGS of the call `words`.
fn get_keys(words: &[&[u8]], with_flags: bool, reply: &mut Reply) -> Handled {
    with_table_names(&words[..1], |name| {
        catalogue().get_keys(&[name, &words[1..]].concat(), with_flags, reply);
    });
    Ok(())
}

/// COMMAND INFO [name …].
fn command_info(_cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    match &args[2..] {
        [] => catalogue().info_of_all(reply),
        names => with_table_names(names, |names| catalogue().info(names, reply)),
    }
    Ok(())
}

/// TIME: seconds and microseconds.
fn time(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let now_us = cx.now_us();
    reply.array(2);
    reply.bulk_integer(now_us / 1_000_000);
    reply.bulk_integer(now_us % 1_000_000);
    Ok(())
}

/// LASTSAVE.
fn lastsave(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.integer(cx.facts().persistence.last_save_ms / 1000);
    Ok(())
}

/// SAVE.
fn save(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.pend(Task::Save, reply);
    Ok(())
}

/// BGSAVE [SCHEDULE|CANCEL].
fn bgsave(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let schedule = match args[1..] {
        [] => false,
        [option] if is(option, "schedule") => true,
        [option] if is(option, "cancel") => return cancel_save(cx, reply),
        _ => return Err(SYNTAX),
    };
    cx.pend(Task::Bgsave { schedule }, reply);
    Ok(())
}

/// BGSAVE CANCEL. It spares the save of a shutdown, and one that is only scheduled, since that may be FLUSHALL's.
fn cancel_save(cx: &mut Cx<'_>, reply: &mut Reply) -> Handled {
    if !cx.facts().persistence.cuts_for(Purpose::Save) || cx.facts().process.shutdown.is_some() {
        return Err(CommandError::new("ERR Background saving is currently not in progress"));
    }
    cx.output(Output::CancelSave);
    reply.simple("Background saving cancelled");
    Ok(())
}

/// SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT].
fn shutdown(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut how = Shutdown::default();
    let (mut abort, mut safe) = (false, false);
    for option in &args[1..] {
        match option.to_ascii_lowercase().as_slice() {
            b"nosave" if how.save != Some(true) => how.save = Some(false),
            b"save" if how.save != Some(false) => how.save = Some(true),
            b"now" => how.now = true,
            b"force" => how.force = true,
            b"safe" => safe = true,
            b"failover" => how.failover = true,
            b"abort" => abort = true,
            _ => return Err(SYNTAX),
        }
    }
    let has_slots = || cx.member().is_ok_and(|member| (0..SLOT_COUNT).any(|slot| member.map.is_mine(slot)));
    if safe && !abort && !how.force && has_slots() {
        let why = "SHUTDOWN SAFE is refused: this master has slots. Send CLUSTER FAILOVER to a replica first";
        cx.output(Output::Log(why.into()));
        return Err(CommandError::new("ERR Errors trying to SHUTDOWN. Check logs."));
    }
    if let (Some(busy), false) = (&mut cx.scripts_mut().busy, abort) {
        // A half-run script must not be saved. The script's thread ends the process, so there is no reply.
        busy.ends_process |= how.save == Some(false);
        return if busy.ends_process { Ok(()) } else { Err(busy.error()) };
    }
    if !abort {
        cx.note_shutdown_request();
        cx.pend(Task::Shutdown(how), reply);
        return Ok(());
    }
    if safe || how != Shutdown::default() {
        return Err(SYNTAX);
    }
    if cx.facts().process.shutdown.is_none() {
        return Err(CommandError::new("ERR No shutdown in progress."));
    }
    cx.output(Output::AbortShutdown);
    reply.ok();
    Ok(())
}

/// MONITOR.
fn monitor(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.session.class == Class::Normal {
        cx.set_monitor(true);
        reply.ok();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use redoubt_wire::resp::reply::Protocol;

    use super::*;
    use crate::testing::Harness;

    #[test]
    fn command_shows_only_what_can_be_called() {
        let mut h = Harness::new();
        let callable = COMMANDS.rows().iter().filter(|c| c.spec.parent.is_none()).count();
        assert_eq!(h.run("COMMAND COUNT"), format!(":{callable}\r\n"));
        assert!(h.run("COMMAND").starts_with(&format!("*{callable}\r\n")));
        assert_eq!(h.run("COMMAND GETKEYS SET k v"), "*1\r\n$1\r\nk\r\n");
        assert_eq!(h.run("COMMAND INFO nope"), "*1\r\n$-1\r\n");
    }

    #[test]
    fn time_has_microseconds() {
        let mut h = Harness::new();
        let mut batch = h.engine.begin_at_us(h.client, 1_700_000_000_000_321).expect("it is connected");
        let mut reply = Reply::new(Protocol::Resp2);
        batch.execute(&[b"TIME"], &mut reply);
        assert_eq!(reply.buf, b"*2\r\n$10\r\n1700000000\r\n$3\r\n321\r\n");
        batch.execute(&[b"INFO", b"server"], &mut reply);
        assert!(String::from_utf8_lossy(&reply.buf).contains("server_time_usec:1700000000000321\r\n"));
    }

    #[test]
    fn every_subcommand_that_is_shown_can_be_called() {
        for command in COMMANDS.rows() {
            for sub in command.spec.subcommands {
                assert!(COMMANDS.find(sub.full_name().as_bytes()).is_some(), "{}", sub.full_name());
            }
        }
    }

    #[test]
    fn shutdown_takes_no_contradictions() {
        let mut h = Harness::new();
        assert_eq!(h.run("SHUTDOWN SAVE NOSAVE"), "-ERR syntax error\r\n");
        assert_eq!(h.run("SHUTDOWN ABORT NOW"), "-ERR syntax error\r\n");
        assert_eq!(h.run("SHUTDOWN ABORT"), "-ERR No shutdown in progress.\r\n");
        assert_eq!(h.run("SHUTDOWN NOSAVE FORCE"), "");
        let holes = h.engine.take_holes();
        let how = Shutdown { save: Some(false), force: true, ..Shutdown::default() };
        assert!(matches!(holes[0].task, Task::Shutdown(asked) if asked == how));
        assert!(h.session().blocked);
        assert_eq!(h.run("SHUTDOWN ABORT"), "+OK\r\n");
        assert!(matches!(h.engine.take_outputs()[..], [Output::AbortShutdown]));
    }
}
