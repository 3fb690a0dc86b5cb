//! What other hosts may do on a Sentinel that has no password, and whose file says nothing on `protected-mode`.
//!
//! The tutorials' files look like that, so the Sentinels of such a deployment, its applications and its agents have to work.
//! They need discovery and votes. Whatever changes the Sentinel, or shows its secrets, is left to its own host.

use std::net::IpAddr;

use redoubt_wire::commands::spec::CommandSpec;
use redoubt_wire::resp::reply::{Protocol, Reply};

use crate::core::Core;

/// The commands that are allowed with all their subcommands.
const COMMANDS: &str =
    "auth command hello info ping psubscribe publish punsubscribe role subscribe unsubscribe";
const OF_CLIENT: &str =
    "caching getname getredir help id info list reply setinfo setname tracking trackinginfo";
const OF_SENTINEL: &str = "ckquorum epochs get-master-addr-by-name get-primary-addr-by-name help history info-cache insync \
    is-master-down-by-addr is-primary-down-by-addr master masters myid primaries primary replicas sentinels slaves trust vouch";

/// Fails with the error for a client on another host, unless it may run the command.
pub(super) fn check(spec: &CommandSpec) -> Result<(), String> {
    let full_name = spec.full_name();
    let (allowed, name) = match full_name.split_once('|') {
        Some(("sentinel", name)) => (OF_SENTINEL, name),
        Some(("client", name)) => (OF_CLIENT, name),
        Some(("acl", name)) => ("whoami", name),
        Some((name, _)) => (COMMANDS, name),
        None => (COMMANDS, &*full_name),
    };
    if allowed.split(' ').any(|known| known == name) {
        return Ok(());
    }
    Err(format!(
        "DENIED This Sentinel has no password, so it takes '{full_name}' only from its own host. To allow it from other hosts, \
         set 'requirepass' in its configuration file, or 'protected-mode no' where the network itself is closed."
    ))
}

/// The reply to a call that could name another master, unless it comes from a Sentinel that we know.
pub(crate) fn answer_to_stranger(
    core: &mut Core,
    spec: &CommandSpec,
    argv: &[Vec<u8>],
    source: IpAddr,
    protocol: Protocol,
) -> Option<Reply> {
    let mut reply = Reply::new(protocol);
    match spec.name {
        // A new Sentinel sends its hello before we have met it through a node, so this is no error.
        "publish" if !core.admits_hello(&argv[2], source) => reply.integer(0),
        "insync" if argv.len() > 3 && !core.has_peer_at(source) => reply.error(&format!(
            "DENIED This Sentinel has no password, and knows no Sentinel at {source}. If one calls from there, as behind NAT, set \
             'requirepass' on all of them, or 'protected-mode no' where the network itself is closed."
        )),
        _ => return None,
    }
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::command_table::find;

    fn is_allowed(line: &str) -> bool {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        check(find(&words).unwrap_or_else(|| panic!("{line} is no command"))).is_ok()
    }

    #[test]
    fn other_hosts_discover_and_vote_but_change_nothing() {
        for (container, names) in [("", COMMANDS), ("client ", OF_CLIENT), ("sentinel ", OF_SENTINEL)] {
            assert!(names.split(' ').all(|name| is_allowed(&format!("{container}{name}"))), "{names}");
        }
        for name in
            "config debug failover flushconfig monitor prune remove reset set simulate-failure".split(' ')
        {
            assert!(!is_allowed(&format!("sentinel {name}")), "{name}");
        }
        for line in ["shutdown", "acl setuser", "acl list", "client kill", "client pause"] {
            assert!(!is_allowed(line), "{line}");
        }
    }
}
