//! Commands on HyperLogLogs.

use crate::commands::keys::{access, key_at, keys_from};
use crate::commands::spec::{CommandSpec, Group, acl, command, flags, key, string};

/// The spec of `PFADD`.
pub static PFADD: CommandSpec = command(
    "pfadd",
    -2,
    Group::HyperLogLog,
    "2.8.9",
    "O(1) for each element",
    "Adds elements to a HyperLogLog, which begins empty if it is missing.",
)
.flags(flags![WRITE DENYOOM FAST])
.acl(acl![HYPERLOGLOG])
.keys(&[key_at(1, access![RW INSERT])])
.args(&[key("key", 0), string("element").optional().multiple()]);

/// The spec of `PFCOUNT`.
pub static PFCOUNT: CommandSpec = command(
    "pfcount",
    -2,
    Group::HyperLogLog,
    "2.8.9",
    "O(1) for one key whose estimate is known; O(N) in the keys with a large constant otherwise",
    "Estimates how many distinct elements were added to one or more HyperLogLogs together.",
)
.flags(flags![READONLY MAY_REPLICATE])
.acl(acl![HYPERLOGLOG])
.keys(&[keys_from(1, -1, 1, access![RW ACCESS])])
.args(&[key("key", 0).multiple()]);

/// The spec of `PFDEBUG`.
pub static PFDEBUG: CommandSpec = command(
    "pfdebug",
    3,
    Group::HyperLogLog,
    "2.8.9",
    "O(1), with a large constant",
    "Shows the registers of a HyperLogLog, or changes how they are stored.",
)
.flags(flags![WRITE DENYOOM ADMIN])
.acl(acl![HYPERLOGLOG])
.keys(&[key_at(2, access![RW ACCESS])])
.syscmd()
.args(&[string("subcommand"), key("key", 0)]);

/// The spec of `PFMERGE`.
pub static PFMERGE: CommandSpec = command(
    "pfmerge",
    -2,
    Group::HyperLogLog,
    "2.8.9",
    "O(N) in the keys, with a large constant",
    "Adds all that was added to some HyperLogLogs to another.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![HYPERLOGLOG])
.keys(&[key_at(1, access![RW ACCESS INSERT]), keys_from(2, -1, 1, access![RO ACCESS])])
.args(&[key("destkey", 0), key("sourcekey", 1).optional().multiple()]);

/// The spec of `PFSELFTEST`.
pub static PFSELFTEST: CommandSpec = command(
    "pfselftest",
    1,
    Group::HyperLogLog,
    "2.8.9",
    "O(1), with a large constant",
    "Checks the registers and the estimates of HyperLogLogs.",
)
.flags(flags![ADMIN])
.acl(acl![HYPERLOGLOG])
.syscmd();
