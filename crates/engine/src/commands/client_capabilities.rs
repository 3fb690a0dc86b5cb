//! CLIENT CAPA and CLIENT MAINT_NOTIFICATIONS: how a client wants to hear that its data are served elsewhere.

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::session::options::on_or_off;

use super::args::is;
use super::{Cx, Row, table};
use crate::error::{CommandError, Handled, SYNTAX};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] =
    &[(&table::CLIENT_CAPA, capa), (&table::CLIENT_MAINT_NOTIFICATIONS, maint_notifications)];

/// The kinds of address that a client may want in MOVING. Every kind is served alike, since a node never sends that push.
const ENDPOINT_TYPES: [&str; 5] = ["internal-ip", "internal-fqdn", "external-ip", "external-fqdn", "none"];

/// CLIENT CAPA capability [capability ...]. Unknown capabilities are no error, so that newer clients can connect.
fn capa(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.session.follows_redirects |= args[2..].iter().any(|name| is(name, "redirect"));
    reply.ok();
    Ok(())
}

/// CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type].
fn maint_notifications(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let on = on_or_off(args[2]).map_err(CommandError::new)?;
    match args[3..] {
        [] => {}
        [word, kind]
            if is(word, "moving-endpoint-type") && ENDPOINT_TYPES.iter().any(|one| is(kind, one)) => {}
        _ => return Err(SYNTAX),
    }
    if on && !reply.resp3() {
        return Err(CommandError::new("ERR Maintenance notifications need RESP3: send HELLO 3 first"));
    }
    cx.session.wants_notifications = on;
    reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    const REDIRECT: &str = "-REDIRECT 10.0.0.2:6379\r\n";

    #[test]
    fn a_replica_redirects_the_clients_that_can_follow() {
        let mut h = Harness::new();
        assert!(h.run("ASKING").starts_with("-ERR This instance has cluster support disabled"));
        assert_eq!(h.run("CLIENT CAPA future"), "+OK\r\n");
        assert!(h.run("CLIENT INFO").contains(" capa=\n"));
        assert_eq!(h.run("CLIENT CAPA future REDIRECT"), "+OK\r\n");
        assert!(h.run("CLIENT INFO").contains(" capa=r\n"));
        for line in ["SET k v", "MULTI", "SET k w"] {
            assert!(h.run(line).starts_with('+'));
        }
        let other = h.connect();
        h.run_as(other, "REPLICAOF 10.0.0.2 6379");
        for (line, reply) in [
            ("EXEC", REDIRECT),
            ("GET k", REDIRECT),
            ("DBSIZE", REDIRECT),
            ("PUBLISH a b", ":0\r\n"),
            ("EVAL 'return 1' 1 k", ":1\r\n"),
            ("MULTI", "+OK\r\n"),
            ("SET k w", REDIRECT),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n"),
            ("READONLY", "+OK\r\n"),
            ("GET k", "$1\r\nv\r\n"),
            ("SET k w", REDIRECT),
            ("RESET", "+RESET\r\n"),
            ("GET k", REDIRECT),
        ] {
            assert_eq!(h.run(line), reply, "{line}");
        }
        assert_eq!(h.run_as(other, "GET k"), "$1\r\nv\r\n");
    }

    #[test]
    fn a_blocked_client_is_redirected_unless_it_reads_from_replicas() {
        let mut h = Harness::new();
        h.run("CLIENT CAPA redirect");
        h.run("BLPOP list 0");
        let (reader, other) = (h.connect(), h.connect());
        for line in ["READONLY", "CLIENT CAPA redirect", "XREAD BLOCK 0 STREAMS log $"] {
            h.run_as(reader, line);
        }
        h.run_as(other, "REPLICAOF 10.0.0.2 6379");
        assert_eq!(h.answers(), [(h.client, REDIRECT.into())]);
        assert!(!h.session().close_asap);
    }

    #[test]
    fn notifications_need_resp3_and_a_known_kind_of_address() {
        let mut h = Harness::new();
        assert!(h.run("CLIENT MAINT_NOTIFICATIONS ON").contains("HELLO 3"));
        h.run("HELLO 3");
        for rest in ["maybe", "ON moving-endpoint-type", "ON moving-endpoint-type pigeon", "ON other none"] {
            assert_eq!(h.run(&format!("CLIENT MAINT_NOTIFICATIONS {rest}")), "-ERR syntax error\r\n");
        }
        assert!(!h.session().wants_notifications);
        assert_eq!(h.run("CLIENT MAINT_NOTIFICATIONS on MOVING-ENDPOINT-TYPE None"), "+OK\r\n");
        assert!(h.session().wants_notifications);
    }
}
