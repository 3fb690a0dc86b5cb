//! CONFIG: the directives in force, shown and changed at run time.

use redoubt_wire::resp::reply::Reply;

use super::help::{container, help};
use super::{Cx, Row, table};
use crate::config::{ChangeError, Circumstances};
use crate::error::{CommandError, Handled};
use crate::load::Loading;
use crate::request::Task;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::CONFIG, container),
    (&table::CONFIG_GET, get),
    (&table::CONFIG_HELP, |_, args, reply| help(args, HELP, reply)),
    (&table::CONFIG_RESETSTAT, resetstat),
    (&table::CONFIG_REWRITE, rewrite),
    (&table::CONFIG_SET, set),
];

const HELP: &[&str] = &[
    "GET <pattern> [<pattern> ...]",
    "    Show the directives that match a pattern, with their values.",
    "RESETSTAT",
    "    Set the counters of INFO back to zero.",
    "REWRITE",
    "    Bring the configuration file into line with the directives in force.",
    "SET <directive> <value> [<directive> <value> ...]",
    "    Change directives, all of them or none.",
];

/// CONFIG GET pattern …
fn get(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let shown = cx.config().show(&args[2..]);
    reply.map(shown.len());
    for (name, value) in shown {
        reply.bulk(&name);
        reply.bulk(&value);
    }
    Ok(())
}

/// CONFIG SET directive value …
fn set(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let local_client = is_local(&cx.session.addr);
    let loading = cx.loading() != Loading::No;
    let circumstances = Circumstances { loading, local_client };
    let change = cx.config().change(&args[2..], circumstances);
    let mut change = change.map_err(|error| CommandError::new(error.to_string()))?;
    let mut changed: Vec<&'static str> = change.rows.iter().map(|row| row.name).collect();
    match change.config.keep_bus_port(cx.config()) {
        Ok(is_set) => changed.extend(is_set.then_some("cluster-port")),
        Err(why) => return Err(CommandError::new(ChangeError::failed(changed[0], why).to_string())),
    }
    if let Some((name, why)) = change.config.insync_misfit() {
        return Err(CommandError::new(ChangeError::failed(name, why).to_string()));
    }
    if change.config.insync() != cx.config().insync()
        && !cx.is_master()
        && cx.replication().feed.insync.is_on()
        && !cx.replication().feed.insync.is_automatic()
    {
        let why = "a replica takes the in-sync set's directives from its master: change them there";
        return Err(CommandError::new(ChangeError::failed(changed[0], why).to_string()));
    }
    // Other nodes would be told of a new port or of TLS at once, so network directives take effect only when the driver
    // has applied them.
    let of_network: Vec<&str> =
        changed.iter().copied().filter(|name| crate::config::is_of_network(name)).collect();
    let wanted = (!of_network.is_empty()).then(|| Box::new(change.config.clone()));
    change.config.take_back(&of_network, cx.config());
    let previous = cx.adopt_config(change.config);
    if wanted.is_some() || changed.iter().any(|name| needs_the_outside(name)) {
        cx.pend(Task::ConfigApply { changed, previous: Box::new(previous), wanted }, reply);
    } else {
        reply.ok();
    }
    Ok(())
}

/// Whether a client with this address is on the same machine.
pub(super) fn is_local(addr: &str) -> bool {
    addr.starts_with('/')
        || addr.starts_with("127.0.0.1:")
        || addr.starts_with("[::1]:")
        || addr.starts_with("::1:")
}

/// Whether the driver must also apply a change of this directive: sockets, files, the log, the timers of replication.
fn needs_the_outside(name: &str) -> bool {
    matches!(
        name,
        "appendonly"
            | "client-output-buffer-limit"
            | "crash-log-enabled"
            | "dir"
            | "log-format"
            | "loglevel"
            | "master-rejoin-guard"
            | "maxclients"
            | "maxclients-reserved"
            | "masterauth"
            | "masteruser"
            | "min-replicas-max-lag"
            | "min-replicas-to-write"
            | "repl-backlog-size"
            | "repl-backlog-ttl"
            | "repl-disable-tcp-nodelay"
            | "repl-diskless-load"
            | "repl-diskless-sync"
            | "repl-diskless-sync-delay"
            | "repl-diskless-sync-max-replicas"
            | "repl-hold-timeout"
            | "repl-ping-replica-period"
            | "repl-timeout"
            | "replica-announce-ip"
            | "replica-announce-port"
            | "save"
    )
}

/// CONFIG RESETSTAT.
fn resetstat(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.reset_stats();
    reply.ok();
    Ok(())
}

/// CONFIG REWRITE.
fn rewrite(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.pend(Task::ConfigRewrite, reply);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    #[test]
    fn what_the_engine_can_follow_alone_is_done_at_once() {
        let mut h = Harness::new();
        assert_eq!(h.run("CONFIG SET maxmemory 1mb hz 20"), "+OK\r\n");
        assert_eq!(h.run("CONFIG GET maxmemory"), "*2\r\n$9\r\nmaxmemory\r\n$7\r\n1048576\r\n");
        assert_eq!(
            h.run("CONFIG SET hz x"),
            "-ERR CONFIG SET failed (possibly related to argument 'hz') - argument couldn't be parsed into an integer\r\n"
        );
        assert!(!h.engine.has_holes());
    }

    #[test]
    fn what_needs_the_outside_waits_for_it() {
        let mut h = Harness::new();
        assert_eq!(h.run("CONFIG SET repl-timeout 7"), "");
        let holes = h.engine.take_holes();
        assert!(matches!(&holes[0].task, Task::ConfigApply { changed, previous, .. }
            if changed[..] == ["repl-timeout"] && previous.repl_timeout_secs == 60));
        assert_eq!(h.run("CONFIG SET repl-timeout 7"), "+OK\r\n");
        assert_eq!(h.run("CONFIG REWRITE"), "");
        assert!(matches!(
            h.engine.take_holes()[..],
            [crate::request::Hole { at: 0, task: Task::ConfigRewrite }]
        ));
    }

    #[test]
    fn a_directive_of_the_network_counts_only_when_the_driver_has_applied_it() {
        let mut h = Harness::new();
        h.run("CONFIG SET tls-replication yes timeout 9");
        assert!(!h.engine.settings.config.tls_replication && h.engine.settings.config.timeout_secs == 9);
        assert!(
            matches!(&h.engine.take_holes()[0].task, Task::ConfigApply { wanted: Some(it), .. } if it.tls_replication)
        );
    }

    #[test]
    fn what_cannot_be_followed_changes_nothing_else() {
        let mut h = Harness::new();
        h.engine.settings.config.cluster_enabled = true;
        let error = h.run("CONFIG SET port 0 timeout 9");
        assert!(error.contains("'port') - Cluster mode needs a TCP port"), "{error}");
        assert_eq!(h.run("CONFIG GET timeout"), "*2\r\n$7\r\ntimeout\r\n$1\r\n0\r\n");
        assert!(!h.engine.has_holes());
    }

    #[test]
    fn the_folder_that_the_node_is_in_can_always_be_entered_again() {
        let mut h = Harness::new();
        h.engine.settings.config.dir = "/data".into();
        assert_eq!(h.run("CONFIG SET dir /data"), "");
        assert!(
            matches!(&h.engine.take_holes()[0].task, Task::ConfigApply { changed, .. } if changed[..] == ["dir"])
        );
        assert!(h.run("CONFIG SET dir /tmp").contains("can't set protected config"));
    }

    #[test]
    fn every_name_that_needs_the_outside_is_a_directive() {
        let count = crate::config::rows().filter(|row| needs_the_outside(row.name)).count();
        assert_eq!(count, 26);
    }
}
