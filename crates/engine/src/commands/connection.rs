//! Commands on the connection itself: PING, ECHO, AUTH, HELLO, RESET, QUIT.
//!
//! A Sentinel has the same AUTH and HELLO, so their handlers are in [`redoubt_wire::session::login`].

use std::sync::Arc;

use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::login;

use super::{Cx, Row, table};
use crate::error::{CommandError, Handled, wrong_arity};
use crate::session::{Class, ReplyMode};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::AUTH, |cx, args, reply| login::auth(cx, args, reply).map_err(CommandError::new)),
    (&table::ECHO, echo),
    (&table::HELLO, |cx, args, reply| login::hello(cx, args, reply).map_err(CommandError::new)),
    (&table::PING, ping),
    (&table::QUIT, quit),
    (&table::RESET, reset),
];

/// PING [message]: in RESP2 a subscriber is answered in the form of a message.
fn ping(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if args.len() > 2 {
        return Err(wrong_arity(&cx.command.full_name));
    }
    let message = args.get(1).copied();
    if cx.session.in_pubsub() && !reply.resp3() {
        reply.array(2);
        reply.bulk(b"pong");
        reply.bulk(message.unwrap_or_default());
    } else {
        match message {
            Some(message) => reply.bulk(message),
            None => reply.simple("PONG"),
        }
    }
    Ok(())
}

/// ECHO message.
fn echo(_cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.bulk(args[1]);
    Ok(())
}

/// QUIT.
fn quit(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.session.close_asap = true;
    reply.ok();
    Ok(())
}

/// RESET: returns the connection to the state of a new client.
fn reset(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.session.class != Class::Normal {
        return Err(CommandError::new("ERR can only reset normal client connections"));
    }
    cx.discard_transaction();
    cx.unsubscribe_all();
    cx.set_monitor(false);
    cx.end_tracking();
    let session = &mut *cx.session;
    session.db = 0;
    session.protocol = Protocol::Resp2;
    session.debugger = None;
    session.name = Arc::from(&b""[..]);
    session.reply_mode = ReplyMode::On;
    session.no_touch = false;
    session.no_evict = false;
    session.reads_replicas = false;
    session.wants_notifications = false;
    cx.log_out();
    reply.protocol = Protocol::Resp2;
    reply.simple("RESET");
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn hello_switches_the_protocol_of_its_own_reply() {
        let mut h = Harness::new();
        assert!(h.run("HELLO 3").starts_with("%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n"));
        assert_eq!(h.run("GET nothing"), "_\r\n");
        assert!(h.run("HELLO 2 SETNAME me").starts_with("*14\r\n"));
        assert_eq!(h.run("CLIENT GETNAME"), "$2\r\nme\r\n");
        assert_eq!(h.run("HELLO 4"), "-NOPROTO unsupported protocol version\r\n");
        assert_eq!(h.run("HELLO 2 FOO"), "-ERR Syntax error in HELLO option 'FOO'\r\n");
        assert_eq!(h.run("HELLO x"), "-ERR Protocol version is not an integer or out of range\r\n");
    }

    #[test]
    fn a_password_keeps_new_clients_out_and_lets_old_ones_stay() {
        let mut h = Harness::new();
        assert_eq!(
            h.run("AUTH x"),
            "-ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?\r\n"
        );
        assert_eq!(h.run("CONFIG SET requirepass hunter2"), "+OK\r\n");
        assert_eq!(h.run("GET k"), "$-1\r\n");
        let stranger = h.connect();
        assert_eq!(h.run_as(stranger, "GET k"), "-NOAUTH Authentication required.\r\n");
        assert!(h.run_as(stranger, "HELLO 3").starts_with("-NOAUTH HELLO must be called"));
        assert_eq!(
            h.run_as(stranger, "AUTH hunter"),
            "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
        );
        assert_eq!(
            h.run_as(stranger, "AUTH other hunter2"),
            "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
        );
        assert_eq!(h.run_as(stranger, "AUTH default hunter2"), "+OK\r\n");
        assert_eq!(h.run_as(stranger, "GET k"), "$-1\r\n");
        assert_eq!(h.run_as(stranger, "RESET"), "+RESET\r\n");
        assert_eq!(h.run_as(stranger, "GET k"), "-NOAUTH Authentication required.\r\n");
    }
}
