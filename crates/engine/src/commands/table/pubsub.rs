//! PUBSUB, which reports on subscriptions, and the commands of shard channels.

use crate::commands::keys::{KeyFlags, key_at, keys_from};
use crate::commands::spec::{ArgumentType, ChannelArgs, CommandSpec, Group, arg, command, flags, string};

/// The spec of `PUBSUB`.
pub static PUBSUB: CommandSpec = command(
    "pubsub",
    -2,
    Group::Pubsub,
    "2.8.0",
    "Depends on the subcommand",
    "Groups the commands that look at subscriptions.",
)
.subcommands(&[
    &PUBSUB_CHANNELS,
    &PUBSUB_HELP,
    &PUBSUB_NUMPAT,
    &PUBSUB_NUMSUB,
    &PUBSUB_SHARDCHANNELS,
    &PUBSUB_SHARDNUMSUB,
]);

/// The spec of `PUBSUB CHANNELS`.
pub static PUBSUB_CHANNELS: CommandSpec = command(
    "channels",
    -2,
    Group::Pubsub,
    "2.8.0",
    "O(N) in the channels that have subscribers",
    "Lists the channels that have subscribers.",
)
.of("pubsub")
.flags(flags![PUBSUB LOADING STALE])
.args(&[arg("pattern", ArgumentType::Pattern).optional()]);

/// The spec of `PUBSUB HELP`.
pub static PUBSUB_HELP: CommandSpec =
    command("help", 2, Group::Pubsub, "6.2.0", "O(1)", "Explains the subcommands of PUBSUB.")
        .of("pubsub")
        .flags(flags![LOADING STALE]);

/// The spec of `PUBSUB NUMPAT`.
pub static PUBSUB_NUMPAT: CommandSpec =
    command("numpat", 2, Group::Pubsub, "2.8.0", "O(1)", "Counts the patterns that are subscribed to.")
        .of("pubsub")
        .flags(flags![PUBSUB LOADING STALE]);

/// The spec of `PUBSUB NUMSUB`.
pub static PUBSUB_NUMSUB: CommandSpec = command(
    "numsub",
    -2,
    Group::Pubsub,
    "2.8.0",
    "O(N) in the channels given",
    "Counts the subscribers of channels.",
)
.of("pubsub")
.flags(flags![PUBSUB LOADING STALE])
.args(&[string("channel").optional().multiple()]);

/// The spec of `PUBSUB SHARDCHANNELS`.
pub static PUBSUB_SHARDCHANNELS: CommandSpec = command(
    "shardchannels",
    -2,
    Group::Pubsub,
    "7.0.0",
    "O(N) in the shard channels",
    "Lists the shard channels that have subscribers.",
)
.of("pubsub")
.flags(flags![PUBSUB LOADING STALE])
.args(&[arg("pattern", ArgumentType::Pattern).optional()]);

/// The spec of `PUBSUB SHARDNUMSUB`.
pub static PUBSUB_SHARDNUMSUB: CommandSpec = command(
    "shardnumsub",
    -2,
    Group::Pubsub,
    "7.0.0",
    "O(N) in the channels given",
    "Counts the subscribers of shard channels.",
)
.of("pubsub")
.flags(flags![PUBSUB LOADING STALE])
.args(&[string("shardchannel").optional().multiple()]);

/// The spec of `SPUBLISH`.
pub static SPUBLISH: CommandSpec = command(
    "spublish",
    3,
    Group::Pubsub,
    "7.0.0",
    "O(N) in the subscribers",
    "Sends a message to the subscribers of a shard channel.",
)
.flags(flags![PUBSUB LOADING STALE FAST MAY_REPLICATE])
.keys(&[key_at(1, KeyFlags::NOT_KEY)])
.channels(ChannelArgs::First)
.args(&[string("shardchannel").key_spec(0), string("message")]);

/// The spec of `SSUBSCRIBE`.
pub static SSUBSCRIBE: CommandSpec = command(
    "ssubscribe",
    -2,
    Group::Pubsub,
    "7.0.0",
    "O(N) in the channels given",
    "Listens to shard channels of one slot.",
)
.flags(flags![PUBSUB NOSCRIPT LOADING STALE])
.keys(&[keys_from(1, -1, 1, KeyFlags::NOT_KEY)])
.channels(ChannelArgs::All)
.args(&[string("shardchannel").key_spec(0).multiple()]);

/// The spec of `SUNSUBSCRIBE`.
pub static SUNSUBSCRIBE: CommandSpec = command(
    "sunsubscribe",
    -1,
    Group::Pubsub,
    "7.0.0",
    "O(N) in the channels left",
    "Stops listening to shard channels.",
)
.flags(flags![PUBSUB NOSCRIPT LOADING STALE])
.keys(&[keys_from(1, -1, 1, KeyFlags::NOT_KEY)])
.args(&[string("shardchannel").key_spec(0).optional().multiple()]);
