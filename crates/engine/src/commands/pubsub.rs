//! SUBSCRIBE and its relatives, PUBLISH, and PUBSUB.

use std::sync::Arc;

use redoubt_wire::glob::glob_match;
use redoubt_wire::resp::reply::Reply;

use super::help::{container, help};
use super::{Cx, Row, table};
use crate::error::Handled;
use crate::pubsub::{PubSub, Subscriptions};
use crate::session::Class;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::PSUBSCRIBE, |cx, args, reply| subscribe(cx, Kind::Pattern, args, reply)),
    (&table::PUBLISH, publish),
    (&table::PUBSUB, container),
    (&table::PUBSUB_CHANNELS, |cx, args, reply| channels(cx.pubsub(), args, reply)),
    (&table::PUBSUB_HELP, |_, args, reply| help(args, HELP, reply)),
    (&table::PUBSUB_NUMPAT, numpat),
    (&table::PUBSUB_NUMSUB, |cx, args, reply| numsub(cx.pubsub(), args, reply)),
    (&table::PUBSUB_SHARDCHANNELS, |cx, args, reply| channels(cx.shard_pubsub(), args, reply)),
    (&table::PUBSUB_SHARDNUMSUB, |cx, args, reply| numsub(cx.shard_pubsub(), args, reply)),
    (&table::PUNSUBSCRIBE, |cx, args, reply| unsubscribe(cx, Kind::Pattern, args, reply)),
    (&table::SPUBLISH, spublish),
    (&table::SSUBSCRIBE, |cx, args, reply| subscribe(cx, Kind::Shard, args, reply)),
    (&table::SUBSCRIBE, |cx, args, reply| subscribe(cx, Kind::Channel, args, reply)),
    (&table::SUNSUBSCRIBE, |cx, args, reply| unsubscribe(cx, Kind::Shard, args, reply)),
    (&table::UNSUBSCRIBE, |cx, args, reply| unsubscribe(cx, Kind::Channel, args, reply)),
];

/// The channel on which a Sentinel confirms a former master; see [`crate::Engine::confirm_master`].
pub(crate) const SENTINEL_CONFIRMS: &[u8] = b"__sentinel__:confirm";

const HELP: &[&str] = &[
    "CHANNELS [<pattern>]",
    "    List the channels that have subscribers, or those that match the pattern.",
    "NUMPAT",
    "    Count the patterns that have subscribers.",
    "NUMSUB [<channel> ...]",
    "    Count the subscribers of each channel, those by pattern left out.",
    "SHARDCHANNELS [<pattern>]",
    "    List the shard channels that have subscribers, or those that match the pattern.",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Count the subscribers of each shard channel.",
];

/// The kind of a subscription.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Channel,
    Pattern,
    /// A shard channel, which belongs to a slot.
    Shard,
}

fn subscribed<'a>(cx: &'a mut Cx<'_>, kind: Kind) -> &'a mut Subscriptions {
    match kind {
        Kind::Channel => &mut cx.session.channels,
        Kind::Pattern => &mut cx.session.patterns,
        Kind::Shard => &mut cx.session.shard_channels,
    }
}

/// Sends the client a push that confirms a change of its subscriptions. Shard channels are counted separately.
fn confirm(cx: &Cx<'_>, kind: Kind, name: Option<&[u8]>, reply: &mut Reply) {
    let count =
        if kind == Kind::Shard { cx.session.shard_channels.len() } else { cx.session.subscriptions() };
    reply.push(3);
    reply.bulk(cx.command.spec.name.as_bytes());
    reply.bulk_or_null(name);
    reply.integer(count as i64);
}

/// SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE name …
fn subscribe(cx: &mut Cx<'_>, kind: Kind, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let client = cx.session.id;
    for arg in &args[1..] {
        let name: Arc<[u8]> = Arc::from(*arg);
        if subscribed(cx, kind).insert(name.clone()) {
            match kind {
                Kind::Channel => cx.pubsub_mut().subscribe(name, client),
                Kind::Pattern => cx.pubsub_mut().psubscribe(name, client),
                Kind::Shard => cx.shard_pubsub_mut().subscribe(name, client),
            }
        }
        confirm(cx, kind, Some(arg), reply);
    }
    Ok(())
}

/// UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE [name …]: without names, from all of the kind.
fn unsubscribe(cx: &mut Cx<'_>, kind: Kind, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let client = cx.session.id;
    let names: Vec<Arc<[u8]>> = match &args[1..] {
        [] => subscribed(cx, kind).iter().cloned().collect(),
        names => names.iter().map(|name| Arc::from(*name)).collect(),
    };
    for name in &names {
        if subscribed(cx, kind).remove(name) {
            match kind {
                Kind::Channel => cx.pubsub_mut().unsubscribe(name, client),
                Kind::Pattern => cx.pubsub_mut().punsubscribe(name, client),
                Kind::Shard => cx.shard_pubsub_mut().unsubscribe(name, client),
            }
        }
        confirm(cx, kind, Some(name), reply);
    }
    if names.is_empty() {
        confirm(cx, kind, None, reply);
    }
    Ok(())
}

/// PUBLISH channel message.
fn publish(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let receivers = cx.publish(args[1], args[2]);
    if args[1] == SENTINEL_CONFIRMS {
        cx.confirm_master(args[2]);
    } else if args[1] == crate::insync::WATCH_CHANNEL && !cx.is_replayed() {
        cx.replication_mut().note_sentinel();
    }
    if !cx.passes_hello(args[1]) {
        pass_on(cx, false, args);
    }
    reply.integer(receivers as i64);
    Ok(())
}

/// SPUBLISH channel message.
fn spublish(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.integer(cx.publish_in_shard(args[1], args[2]) as i64);
    pass_on(cx, true, args);
    Ok(())
}

/// Passes a message on to other nodes: over the cluster bus, or else in the replication stream. A message from a
/// master's stream is forwarded with that stream's bytes.
fn pass_on(cx: &mut Cx<'_>, sharded: bool, args: &[&[u8]]) {
    if let Some(member) = cx.member_mut() {
        return member.publish(sharded, args[1], args[2]);
    }
    // A replication history that no other node knows has no readers. Keep Sentinels' messages out of it, so that it can
    // be undone if this node does not stay the master.
    let heard = !cx.replication().feed.lineage().is_unused();
    if heard && cx.is_master() && cx.session.class != Class::Master {
        cx.replicate(args);
    }
}

/// PUBSUB CHANNELS and SHARDCHANNELS [pattern].
fn channels(pubsub: &PubSub, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let pattern = args.get(2);
    let matches = |channel: &&Arc<[u8]>| pattern.is_none_or(|p| glob_match(p, channel, false));
    let found: Vec<&Arc<[u8]>> = pubsub.channels().filter(matches).collect();
    reply.array(found.len());
    found.iter().for_each(|channel| reply.bulk(channel));
    Ok(())
}

/// PUBSUB NUMPAT.
fn numpat(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.integer(cx.pubsub().pattern_count() as i64);
    Ok(())
}

/// PUBSUB NUMSUB and SHARDNUMSUB [channel …].
fn numsub(pubsub: &PubSub, args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.array((args.len() - 2) * 2);
    for channel in &args[2..] {
        reply.bulk(channel);
        reply.integer(pubsub.subscribers(channel).len() as i64);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn a_message_reaches_subscribers_by_channel_and_by_pattern() {
        let mut h = Harness::new();
        let listener = h.connect();
        assert_eq!(
            h.run_as(listener, "SUBSCRIBE a b"),
            "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nb\r\n:2\r\n"
        );
        h.run_as(listener, "PSUBSCRIBE a*");
        assert_eq!(h.run("PUBLISH a x"), ":2\r\n");
        assert_eq!(
            h.mail(),
            [(
                listener,
                "*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nx\r\n\
                 *4\r\n$8\r\npmessage\r\n$2\r\na*\r\n$1\r\na\r\n$1\r\nx\r\n"
                    .into()
            )]
        );
        assert_eq!(h.run("PUBSUB NUMSUB a c"), "*4\r\n$1\r\na\r\n:1\r\n$1\r\nc\r\n:0\r\n");
        assert_eq!(h.run("PUBSUB NUMPAT"), ":1\r\n");
        assert_eq!(h.run("PUBSUB CHANNELS b*"), "*1\r\n$1\r\nb\r\n");
        h.run_as(listener, "UNSUBSCRIBE");
        h.run_as(listener, "PUNSUBSCRIBE");
        assert_eq!(h.run_as(listener, "UNSUBSCRIBE"), "*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n");
        assert!(h.engine.clients.pubsub.is_empty());
    }

    #[test]
    fn a_push_to_the_publisher_itself_follows_its_reply() {
        let mut h = Harness::new();
        h.run("HELLO 3");
        assert_eq!(h.run("SUBSCRIBE c"), ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
        assert_eq!(h.run("PUBLISH c x"), ":1\r\n>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n");
        h.run("MULTI");
        h.run("PUBLISH c x");
        h.run("PING");
        assert_eq!(h.run("EXEC"), "*2\r\n:1\r\n+PONG\r\n>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n");
    }

    #[test]
    fn a_resp2_subscriber_may_only_listen() {
        let mut h = Harness::new();
        h.run("SUBSCRIBE c");
        assert!(h.run("GET k").starts_with("-ERR Can't execute 'get': only (P|S)SUBSCRIBE"));
        assert_eq!(h.run("PING hi"), "*2\r\n$4\r\npong\r\n$2\r\nhi\r\n");
        assert_eq!(h.run("RESET"), "+RESET\r\n");
        assert_eq!(h.run("GET k"), "$-1\r\n");
    }
}
