//! `archive run`: sends the snapshots and streams of one host's masters, or of all, to the archive.
//!
//! ```text
//! master ─► tap ─► spool ─► stream ─► segments       post:   asks a node for its role, and reports to it
//!    └────► snapshot ─────► keeper ─► bases          start:  finds the archive's end in the master's backlog
//! ```
//!
//! The archiver fails over with the master, and so needs no election. Its only state is the writes that wait. Each arrow
//! from the master ends on disk, so the store never keeps a node waiting.

mod blanks;
mod chain;
mod keeper;
mod master;
mod post;
mod queue;
mod rivals;
mod shelf;
mod start;
mod stream;
mod tap;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use post::Post;
use queue::Queue;
use redoubt_admin::interrupt::{self, Careful};
use redoubt_admin::link::Address;
use redoubt_admin::link::dialer::Dialer;
use redoubt_admin::options::Target;
use redoubt_admin::pauses::Pauses;
use redoubt_admin::{Result, error};
use redoubt_archive::Archive;
use redoubt_archive::name::History;
use redoubt_replication::lineage::ReplId;
use shelf::Shelf;
use tap::Tap;

use crate::ctl::Ctl;
use crate::transfer::archive::settings::Settings;

/// The pauses after which the files are read again, and the deployment is asked for its nodes.
const SURVEYS: Pauses = Pauses::growing(1000, 15_000, 50);
/// The time for the last uploads before the program ends.
const FAREWELL: Duration = Duration::from_secs(5);
/// The pause of a thread that waits for another.
const POLL: Duration = Duration::from_millis(100);

/// The state that the threads of all nodes share.
struct Shared {
    archive: Archive,
    settings: Mutex<Settings>,
    dialer: Mutex<Dialer>,
    /// The room that each node needs to rewrite its files, on the disk of the spools.
    reserves: Mutex<BTreeMap<Address, u64>>,
    /// This is held with a catalog of the whole archive, so that only one is in memory.
    listing: Mutex<()>,
    /// The histories that members of this deployment were seen to have.
    histories: Mutex<BTreeSet<History>>,
    /// A post waits for the next survey.
    wants_survey: AtomicBool,
}

impl Shared {
    fn is_own(&self, history: History) -> bool {
        self.histories.lock().contains(&history)
    }
}

struct Archiver {
    shared: Arc<Shared>,
    posts: BTreeMap<Address, (Arc<Post>, JoinHandle<()>)>,
}

pub fn run(ctl: &mut Ctl, target: &Target, settings: Settings, archive: Archive) -> Result {
    ctl.at(target)?;
    if ctl.stops_here() {
        return Ok(archive.check()?);
    }
    // After a panic in one thread the others would go on reporting. The service's manager starts the program again.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(1)
    }));
    let _careful = Careful::begin();
    let (mut archiver, mut pauses, mut last_error) = (Archiver::new(ctl, settings, archive), SURVEYS, None);
    loop {
        let errors = [archiver.reread(ctl, target).err(), archiver.find_nodes(ctl).err()];
        if last_error.as_ref() != Some(&errors) {
            last_error.insert(errors).iter().flatten().for_each(|error| ctl.out.warn(error.to_string()));
        }
        // A signal is told only once.
        let mut is_interrupted = false;
        wait_until(pauses.advance(), || {
            is_interrupted = interrupt::check().is_err();
            is_interrupted || archiver.shared.wants_survey.swap(false, Relaxed)
        });
        if is_interrupted {
            archiver.stop();
            return Ok(());
        }
    }
}

/// Waits for a condition for at most this long, and returns whether it holds.
fn wait_until(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !holds() {
        if start.elapsed() >= limit {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

impl Archiver {
    fn new(ctl: &Ctl, settings: Settings, archive: Archive) -> Archiver {
        let place = settings.host.as_deref().unwrap_or("all hosts");
        ctl.out.say(format_args!(">>> Archiving the masters on {place} into {archive}"));
        let shelves =
            Shelf::left_in(&std::env::temp_dir(), &settings.spool_owner(), |text| ctl.out.warn(text));
        let mut archiver = Archiver {
            shared: Arc::new(Shared {
                archive,
                settings: settings.into(),
                dialer: ctl.dialer.clone().into(),
                reserves: Mutex::default(),
                listing: Mutex::default(),
                histories: Mutex::default(),
                wants_survey: false.into(),
            }),
            posts: BTreeMap::new(),
        };
        let mut queues: BTreeMap<Address, Queue> = BTreeMap::new();
        for shelf in shelves {
            archiver.shared.histories.lock().extend(shelf.histories().iter().map(|point| point.history));
            queues.entry(shelf.node()).or_default().push(Tap::inherited(shelf));
        }
        for (address, queue) in queues {
            archiver.posts.insert(address.clone(), Post::open(&archiver.shared, &address, queue));
        }
        archiver
    }

    /// Takes new passwords, certificates and settings.
    fn reread(&mut self, ctl: &mut Ctl, target: &Target) -> Result {
        if !ctl.options.askpass {
            *self.shared.dialer.lock() = ctl.at(target)?.dialer.clone();
        }
        let settings = Settings::load(&self.shared.settings.lock().file)?;
        if settings == *self.shared.settings.lock() {
            return Ok(());
        }
        ctl.out.say(format_args!(">>> {} has changed.", settings.file.display()));
        let goes_on = |old: &Settings| settings.has_archive_of(old) && settings.host == old.host;
        // New posts would lose the writes that wait for the store.
        if goes_on(&self.shared.settings.lock()) {
            self.shared.archive.reconnect(settings.store()?);
            *self.shared.settings.lock() = settings;
        } else {
            let archive = settings.archive()?;
            self.stop();
            *self = Archiver::new(ctl, settings, archive);
        }
        Ok(())
    }

    /// Gives each node a post, since any may become a master.
    fn find_nodes(&mut self, ctl: &Ctl) -> Result {
        let (deployment, host) = (ctl.survey()?, self.shared.settings.lock().host.clone());
        let ids = deployment.node_members().flat_map(|it| [&it.info.master_replid, &it.info.master_replid2]);
        self.shared.histories.lock().extend(ids.filter_map(|id| History::of(ReplId::parse(id.as_bytes())?)));
        let members = deployment
            .node_members()
            .filter(|it| host.as_ref().is_none_or(|host| [&it.host, &it.address.host].contains(&host)));
        let nodes = Vec::from_iter(members.map(|member| &member.address));
        // A survey in a partition may miss a master.
        for (_, (post, _)) in
            self.posts.iter().filter(|(address, (post, _))| !nodes.contains(address) && post.is_idle())
        {
            post.close();
        }
        self.posts.retain(|_, (_, thread)| !thread.is_finished());
        for address in nodes {
            self.posts
                .entry(address.clone())
                .or_insert_with(|| Post::open(&self.shared, address, Queue::default()));
        }
        match host {
            Some(host) if self.posts.is_empty() => {
                Err(error!("No node is a member at {host}. If that lasts, correct `host` in archive.conf."))
            }
            _ => Ok(()),
        }
    }

    /// Gives the posts some time for their last uploads, and leaves the rest to the next archiver.
    fn stop(&mut self) {
        self.posts.values().for_each(|(post, _)| post.close());
        wait_until(FAREWELL, || self.posts.values().all(|(_, thread)| thread.is_finished()));
        for (post, _) in std::mem::take(&mut self.posts).into_values() {
            for tap in post.queue.all() {
                tap.stop();
                if let Err(why) = tap.shelf.hand_over() {
                    post.say(format_args!("[WARNING] The writes that wait will not outlast a reboot: {why}. Check the disk of TMPDIR."));
                }
            }
        }
    }
}
