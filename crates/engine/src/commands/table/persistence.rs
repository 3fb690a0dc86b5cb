//! Commands of the append-only file.

use crate::commands::spec::{CommandSpec, Group, command, flags};

/// The spec of `BGREWRITEAOF`.
pub static BGREWRITEAOF: CommandSpec = command(
    "bgrewriteaof",
    1,
    Group::Server,
    "1.0.0",
    "O(1)",
    "Gives the append-only file a new base in the background, so that it becomes as short as it can be.",
)
.flags(flags![NO_ASYNC_LOADING ADMIN NOSCRIPT]);
