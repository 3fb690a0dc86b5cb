//! The places beyond `maxclients` (`maxclients-reserved`), which are kept for other Sentinels and for administrators.
//!
//! Applications that fill a Sentinel must not keep its peers from asking for votes. Nobody knows who a new client is, so it gets such
//! a place on trial, and may only say who it is. It keeps the place by a claim, and loses it by any other command, or by time.

use redoubt_wire::commands::spec::{CommandSpec, Flags};

use super::acl;
use super::clients::Client;
use crate::core::timers::Ms;

/// The time within which a client has to claim its reserved place beyond `maxclients`.
pub(super) const TRIAL_MS: Ms = 3000;

/// The subcommands of SENTINEL with which applications find their nodes, although they count as administrative.
const DISCOVERY: [&str; 9] = [
    "get-master-addr-by-name",
    "get-primary-addr-by-name",
    "master",
    "masters",
    "primaries",
    "primary",
    "replicas",
    "sentinels",
    "slaves",
];

/// Whether a client may run this command while it has not claimed its reserved place yet.
pub(super) fn is_introduction(spec: &CommandSpec) -> bool {
    spec.flags.has(Flags::NO_AUTH)
        || matches!((spec.parent, spec.name), (None, "info") | (Some("client"), "setname" | "setinfo"))
}

/// Whether this command, which the client's user may run, claims a reserved place beyond `maxclients`.
pub(super) fn is_claim(spec: &CommandSpec) -> bool {
    let is_discovery = spec.parent == Some("sentinel") && DISCOVERY.contains(&spec.name);
    spec.flags.has(Flags::ADMIN) && !is_discovery && !is_introduction(spec)
}

/// Whether a client names itself as a Sentinel does, and may ask for votes.
pub(super) fn is_sentinel(client: &Client) -> bool {
    client.name.starts_with(b"sentinel-")
        && acl::may_run(&client.user, &[b"sentinel", b"is-master-down-by-addr"])
}
