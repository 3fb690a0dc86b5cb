//! `kubernetes companion`: the sidecar of each pod. Each duty has a thread, so that a silent API server holds up no other.

use std::thread;
use std::time::Duration;

use redoubt_admin::Result;
use redoubt_admin::link::{Address, Link};
use redoubt_admin::options::Options;
use redoubt_admin::pauses::Pauses;

use super::api::Api;
use super::cache::Takeover;
use super::files::Reloads;
use super::founding::{self, Founding};
use super::layout::{NODE_PORT, Release, set_of};
use super::roles::{Labels, Roles, Watch};
use super::shards::Return;
use super::{Log, enter};
use crate::ctl::Ctl;

const RETRIES: Pauses = Pauses::doubling(100, 1000);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    release: Release,
    /// The name of this pod
    #[arg(long)]
    pod: String,
    /// The release is a cache, which gives up keys to get back into service
    #[arg(long)]
    cache: bool,
}

pub struct Companion<'a> {
    pub options: &'a Options,
    pub release: &'a Release,
    pub pod: &'a str,
    pub is_cache: bool,
}

pub fn run(options: &Options, Arguments { release, pod, cache }: &Arguments) -> Result {
    let (companion, api) =
        (Companion { options, release, pod, is_cache: *cache }, Api::of_this_pod(release)?);
    let (has_sentinels, roles) = (set_of(pod) == release.name, Roles::default());
    // A companion that has lost a thread has to end, so that the kubelet starts another.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(1)
    }));
    thread::scope(|scope| {
        scope.spawn(|| repeat(|reloads: &mut Reloads| reloads.step(&companion)));
        if has_sentinels {
            scope.spawn(|| repeat(|watch: &mut Watch| watch.step(&companion, &roles)));
            repeat(|labels: &mut Labels| labels.step(&companion, &api, &roles))
        } else {
            if *pod == founding::first_pod(release) {
                scope.spawn(|| repeat(|founding: &mut Founding| founding.step(&companion)));
            }
            if companion.is_cache {
                scope.spawn(|| repeat(|takeover: &mut Takeover| takeover.step(&companion)));
            }
            repeat(|state: &mut Return| state.step(&companion))
        }
    })
}

/// Takes the steps of a duty for ever. Each returns the time until the next.
fn repeat<State: Default>(step: impl Fn(&mut State) -> Result<Duration>) -> ! {
    let (mut state, mut log, mut retries) = (State::default(), Log::default(), RETRIES);
    loop {
        match step(&mut state) {
            Ok(pause) => {
                (log, retries) = (Log::default(), RETRIES);
                thread::sleep(pause);
            }
            Err(why) => {
                log.say(why);
                retries.sleep();
            }
        }
    }
}

impl Companion<'_> {
    /// Connects to this pod's node.
    pub fn connect(&self) -> Result<Link> {
        enter(self.options)?.connect(&Address { host: "127.0.0.1".into(), port: NODE_PORT })
    }

    /// The pods that `redoubtctl.conf` lists, including this one.
    pub fn pods(&self, ctl: &Ctl) -> Vec<String> {
        let admin: &redoubt_admin::Admin = ctl;
        let pods = admin.entry.addresses.iter().filter_map(|address| self.release.pod_at(&address.host));
        pods.map(String::from).collect()
    }

    /// Those of this pod's shard.
    pub fn shard(&self, ctl: &Ctl) -> Vec<String> {
        self.pods(ctl).into_iter().filter(|pod| set_of(pod) == set_of(self.pod)).collect()
    }
}
