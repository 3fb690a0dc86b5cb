//! Publish and subscribe: which client listens to which channel or pattern.
//!
//! Channels are found by hash; a message is matched with the patterns one by one. Delivery goes
//! through the engine's outbox, so that a publisher never touches another client's socket.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, btree_set};
use std::ops::Deref;
use std::sync::Arc;

use redoubt_values::steps::Counted;
use redoubt_wire::glob::glob_match;
use redoubt_wire::slots::key_slot;

use super::Engine;
use super::clients::ClientSet;
use super::pushes::broadcast;
use super::session::ClientId;

/// The estimated memory of a subscription in the session and in the channel table, besides the name, in bytes.
const SUBSCRIPTION_OVERHEAD: usize = 160;

/// The channels, or the patterns, that one client listens to. Most clients have none, which takes one word of a session.
#[derive(Debug, Default)]
pub struct Subscriptions(Option<Box<Subscribed>>);

/// At least one subscription.
#[derive(Debug, Default)]
struct Subscribed {
    names: BTreeSet<Arc<[u8]>>,
    /// The user's name for each subscription that the client made before it logged in as another user.
    former_users: BTreeMap<Arc<[u8]>, Arc<[u8]>>,
    memory: usize,
}

impl Subscriptions {
    /// Whether there is no subscription.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds a name; returns whether it is new.
    pub fn insert(&mut self, name: Arc<[u8]>) -> bool {
        let (all, bytes) = (self.0.get_or_insert_default(), SUBSCRIPTION_OVERHEAD + name.len());
        let is_new = all.names.insert(name);
        all.memory += bytes * usize::from(is_new);
        is_new
    }

    /// Removes a name; returns whether it was there.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(all) = &mut self.0 else { return false };
        let was_there = all.names.remove(name);
        all.former_users.remove(name);
        all.memory -= (SUBSCRIPTION_OVERHEAD + name.len()) * usize::from(was_there);
        self.0.take_if(|all| all.names.is_empty());
        was_there
    }

    /// Notes that the client stops being `user`, whose subscriptions stay under that user's rules.
    pub fn leave_to(&mut self, user: &Arc<[u8]>) {
        let Some(all) = &mut self.0 else { return };
        for name in &all.names {
            all.former_users.entry(name.clone()).or_insert_with(|| user.clone());
        }
    }

    /// Each subscription, and the name of the user who made it, given the client's `present` one.
    pub fn with_users<'s>(&'s self, present: &'s [u8]) -> impl Iterator<Item = (&'s [u8], &'s [u8])> {
        self.0.iter().flat_map(move |all| {
            all.names
                .iter()
                .map(move |name| (&**name, all.former_users.get(name).map_or(present, |user| user)))
        })
    }

    /// The names of the client's former users that still have a subscription, once for each.
    pub fn former_users(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().flat_map(|all| all.former_users.values()).map(|user| &**user)
    }

    /// The bytes that the subscriptions take.
    #[inline]
    pub fn memory(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.memory)
    }
}

impl Deref for Subscriptions {
    type Target = BTreeSet<Arc<[u8]>>;

    #[inline]
    fn deref(&self) -> &Self::Target {
        static NONE: BTreeSet<Arc<[u8]>> = BTreeSet::new();
        self.0.as_ref().map_or(&NONE, |all| &all.names)
    }
}

impl IntoIterator for Subscriptions {
    type Item = Arc<[u8]>;
    type IntoIter = btree_set::IntoIter<Arc<[u8]>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.map(|all| all.names).unwrap_or_default().into_iter()
    }
}

/// The subscriptions of all clients, indexed by channel and pattern.
#[derive(Debug, Default)]
pub struct PubSub {
    channels: HashMap<Arc<[u8]>, ClientSet>,
    patterns: BTreeMap<Counted<Arc<[u8]>>, ClientSet>,
}

impl PubSub {
    /// Subscribes `client` to `channel`.
    pub fn subscribe(&mut self, channel: Arc<[u8]>, client: ClientId) {
        self.channels.entry(channel).or_default().insert(client);
    }

    /// Unsubscribes `client` from `channel`.
    pub fn unsubscribe(&mut self, channel: &[u8], client: ClientId) {
        if let Some(clients) = self.channels.get_mut(channel) {
            clients.remove(client);
            if clients.is_empty() {
                self.channels.remove(channel);
                // Shrink the table: `maxmemory` counts all of it, including the room that an evicted client has left
                // empty.
                if self.channels.capacity() > 4 * self.channels.len() + 1024 {
                    self.channels.shrink_to(2 * self.channels.len());
                }
            }
        }
    }

    /// Subscribes `client` to every channel that matches `pattern`.
    pub fn psubscribe(&mut self, pattern: Arc<[u8]>, client: ClientId) {
        self.patterns.entry(Counted(pattern)).or_default().insert(client);
    }

    /// Unsubscribes `client` from `pattern`.
    pub fn punsubscribe(&mut self, pattern: &Arc<[u8]>, client: ClientId) {
        if let Entry::Occupied(mut clients) = self.patterns.entry(Counted(pattern.clone())) {
            clients.get_mut().remove(client);
            if clients.get().is_empty() {
                clients.remove();
            }
        }
    }

    /// Whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty()
    }

    /// The clients that subscribe to exactly this channel.
    pub fn subscribers(&self, channel: &[u8]) -> &ClientSet {
        static NOBODY: ClientSet = ClientSet::new();
        self.channels.get(channel).unwrap_or(&NOBODY)
    }

    /// The patterns in order, each with its subscribers.
    pub fn patterns(&self) -> impl Iterator<Item = (&Arc<[u8]>, &ClientSet)> {
        self.patterns.iter().map(|(pattern, clients)| (&pattern.0, clients))
    }

    /// The channels with at least one subscriber.
    pub fn channels(&self) -> impl Iterator<Item = &Arc<[u8]>> {
        self.channels.keys()
    }

    /// The number of distinct patterns that have subscribers.
    pub fn pattern_count(&self) -> usize {
        self.patterns.len()
    }

    /// The number of channels that have subscribers.
    pub fn channel_count(&self) -> usize {
        self.channels.len()
    }
}

impl Engine {
    /// Delivers a message to all subscribers of `channel`, also by pattern; returns their number.
    pub fn publish(&mut self, channel: &[u8], message: &[u8]) -> usize {
        let pubsub = &self.clients.pubsub;
        let mut send =
            |clients, words: &[&[u8]]| broadcast(&mut self.outputs, &mut self.running, clients, words);
        let mut receivers = send(pubsub.subscribers(channel), &[b"message", channel, message]);
        for (pattern, clients) in pubsub.patterns().filter(|(pattern, _)| glob_match(pattern, channel, false))
        {
            receivers += send(clients, &[b"pmessage", pattern, channel, message]);
        }
        receivers
    }

    /// Delivers a message to all subscribers of the shard channel `channel`; returns their number.
    pub fn publish_in_shard(&mut self, channel: &[u8], message: &[u8]) -> usize {
        let clients = self.clients.shard_pubsub.subscribers(channel);
        broadcast(&mut self.outputs, &mut self.running, clients, &[b"smessage", channel, message])
    }

    /// Ends the subscriptions to the shard channels of slots that are `gone`, and notifies their clients. To be called
    /// between batches.
    pub(super) fn end_shard_channels(&mut self, gone: impl Fn(u16) -> bool) {
        let ended = self.clients.shard_pubsub.channels.extract_if(|channel, _| gone(key_slot(channel)));
        for (channel, clients) in ended.collect::<BTreeMap<_, _>>() {
            for &client in &clients {
                let Some(session) = self.clients.sessions.get_mut(client) else { continue };
                session.shard_channels.remove(&channel);
                let left = session.shard_channels.len();
                self.push_to(client, |reply| {
                    reply.push(3);
                    reply.bulk(b"sunsubscribe");
                    reply.bulk(&channel);
                    reply.integer(left as i64);
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_values::steps::{assert_proportional, steps_of};

    use super::*;
    use crate::testing::Harness;

    #[test]
    fn the_last_subscriber_takes_the_channel_with_it() {
        let mut p = PubSub::default();
        p.subscribe(Arc::from(&b"c"[..]), 1);
        p.subscribe(Arc::from(&b"c"[..]), 2);
        p.psubscribe(Arc::from(&b"c*"[..]), 1);
        assert!(p.subscribers(b"c").iter().eq(&[1, 2]));
        p.unsubscribe(b"c", 1);
        p.unsubscribe(b"c", 2);
        assert_eq!(p.channel_count(), 0);
        assert!(!p.is_empty());
        p.punsubscribe(&Arc::from(&b"c*"[..]), 1);
        assert!(p.is_empty());
    }

    #[test]
    fn patterns_come_and_go_in_proportion_to_their_number() {
        assert_proportional(1000, |count| {
            let mut h = Harness::new();
            steps_of(|| {
                (0..count).for_each(|n| drop(h.run(&format!("PSUBSCRIBE {n}:*"))));
                h.engine.disconnect(h.client);
                assert!(h.engine.clients.pubsub.is_empty());
            })
        });
    }
}
