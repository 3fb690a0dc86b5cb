//! Prefetches the memory that the next commands will look up, so that they wait for it together and not one after the
//! other.
//!
//! Everything here is a guess, made from the first command of a pipeline. A wrong guess costs time and changes no result.

use redoubt_keyspace::object::ValueRef;
use redoubt_values::bytes::same;
use redoubt_values::memory::{Ahead, LOOK_AHEAD};
use redoubt_wire::acl::Categories;
use redoubt_wire::resp::pipeline::Pipeline;
use redoubt_wire::resp::request::Limits;
use redoubt_wire::resume;

use super::Engine;
use super::commands::args::float;
use super::execute::{Batch, called};

/// The number of commands that are sampled: if they have the same key as the first, all are assumed to have it.
const SAMPLED_KEYS: usize = 4;
/// How far a replica looks into its master's stream, so that it does not parse a large command again and again.
const STREAM_BYTES: usize = 16 * 1024;

impl Engine {
    /// Prefetches the keys of the master's next [`LOOK_AHEAD`] commands. `scratch` is for parsing them.
    pub fn look_ahead_in_stream(&self, scratch: &mut Pipeline) {
        let (stream, db) = (self.replication.stream_ahead(), self.replication.stream_db());
        let stream = &stream[..stream.len().min(STREAM_BYTES)];
        let limits = Limits { authenticated: true, ..Limits::default() };
        scratch.fill_anew(stream, &limits, LOOK_AHEAD);
        if scratch.len() > 1 && db < self.settings.config.databases {
            let keys = scratch.requests(stream).filter_map(|request| request.arg(1));
            self.dataset.keyspace.prefetch(db as usize, keys);
        }
    }
}

impl Batch<'_> {
    /// Prefetches what the commands of `pipeline` look up: their keys or, if all have one key, its members.
    pub fn look_ahead(&mut self, pipeline: &Pipeline, pending: &[u8]) {
        self.engine.dataset.keyspace.forget_ahead();
        let session = self.session.as_ref().expect("a batch holds its session until it is dropped");
        // A proxy's batch may begin with a frame, which is no command.
        let begins_with_frame = session.binding.is_some()
            && pipeline.requests(pending).next().and_then(|request| request.arg(0)) == Some(resume::NAME);
        let frames = usize::from(begins_with_frame);
        let requests = || pipeline.requests(pending).skip(frames);
        let Some(first) = requests().next().filter(|_| pipeline.len() > frames + 1) else { return };
        let Some(command) = first.arg(0).and_then(|name| called(session, name)) else { return };
        let (name, db, keyspace) = (command.spec.name, session.db, &mut self.engine.dataset.keyspace);
        let each_arg = |index| {
            let mut args = Ahead::new();
            args.extend(requests().filter_map(|request| request.arg(index)));
            args
        };
        let key_at = if command.runs_script() { 3 } else { 1 };
        let mut keys = requests().filter_map(|request| request.arg(key_at));
        let Some(key) = keys.next() else { return };
        if !keys.take(SAMPLED_KEYS).all(|other| same(other, key)) {
            return keyspace.hash_ahead(db, &each_arg(key_at));
        }
        let with_members = Categories::SET.with(Categories::HASH).with(Categories::SORTEDSET);
        if command.spec.own_categories.and(with_members).is_empty() {
            return;
        }
        let scores = || each_arg(2).into_iter().filter_map(|score| float(score).ok());
        match keyspace.find(db, key).map(|object| object.value()) {
            Some(ValueRef::Set(set)) => set.prefetch(&each_arg(2)),
            Some(ValueRef::Hash(hash)) => hash.prefetch(&each_arg(2)),
            Some(ValueRef::SortedSet(set)) => match name {
                "zadd" => set.prefetch(&each_arg(3), scores()),
                "zincrby" => set.prefetch_members(&each_arg(3)),
                "zscore" | "zrank" | "zrevrank" | "zrem" => set.prefetch_members(&each_arg(2)),
                "zrangebyscore" | "zrevrangebyscore" | "zcount" => set.prefetch(&[], scores()),
                _ => {}
            },
            _ => {}
        }
    }
}
