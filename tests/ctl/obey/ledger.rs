//! The writes of a round, and which of them have to survive. Nothing here asks `redoubtctl`, or ranks copies as it does.
//!
//! Each write makes a new key, with a rising number, in one of three slots. So for each slot, the node that holds the
//! latest acknowledged write has the newest history.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use redoubt_harness::client::Blocking;
use redoubt_harness::compare::disks::files_under;

use super::rounds::until;
use super::site::{Layout, Site, VIRTUAL};

/// Hash tags, with their slots: one in each of three shards.
const TAGS: [(&str, &str); 3] = [("{b}", "3300"), ("{c}", "7365"), ("{a}", "15495")];
/// Snapshots do not compress a key that is this short, so a search finds it in any data file.
const KEY_BYTES: usize = "{a}00000".len();
/// A value fills a page, so that a full disk refuses the very next write.
const VALUE_BYTES: usize = 4096;
/// The folder of the round's backup, and of those that a restore takes of what it replaces.
pub const BACKUPS: &str = "backups";

type Keys = BTreeSet<String>;

#[derive(Default)]
pub struct Ledger {
    attempts: u32,
    acknowledged: Keys,
    /// The writes that clients have to find.
    due: Keys,
    /// The writes that clients have to find unless they were set aside.
    held: Keys,
    aside: Keys,
    /// The writes that a power cut has taken from all nodes but spares, each with the hosts of those spares.
    only_on_spares: BTreeMap<String, Vec<usize>>,
    /// The writes that a restore has to bring back.
    backed_up: Keys,
}

pub fn connect(node: SocketAddr) -> Option<Blocking> {
    Blocking::connect(node, Duration::from_secs(2)).ok()
}

fn value_of(key: &str) -> String {
    format!("{:.<VALUE_BYTES$}", &key[3..])
}

/// The addresses at which an application looks for masters among these hosts.
fn entrances(site: &Site, hosts: &[usize]) -> Vec<SocketAddr> {
    match site.layout {
        Layout::Sentinels => vec![VIRTUAL],
        _ => hosts.iter().flat_map(|host| site.nodes_on(*host)).collect(),
    }
}

fn keys_in(file: &Path) -> Keys {
    let mut bytes = fs::read(file).unwrap_or_default();
    if file.to_string_lossy().ends_with(".incr.aof") {
        // A power cut may have left a key without the end of its value.
        bytes.truncate(memchr::memmem::rfind(&bytes, b"..\r\n").unwrap_or(0));
    }
    let words = memchr::memchr_iter(b'{', &bytes).filter_map(|at| bytes.get(at..at + KEY_BYTES));
    words.map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

fn keys_in_memory(site: &Site, node: SocketAddr) -> Option<Keys> {
    let mut link = connect(node)?;
    if site.layout == Layout::Sentinels {
        return link.ask(&["KEYS", "*"]).ok();
    }
    let slots = TAGS.iter().map(|(_, slot)| link.ask(&["CLUSTER", "GETKEYSINSLOT", slot, "9999"]).ok());
    Some(slots.collect::<Option<Vec<Keys>>>()?.into_iter().flatten().collect())
}

impl Ledger {
    /// Offers each node a new key of each slot. Returns the keys that were acknowledged.
    fn offer(&mut self, nodes: Vec<SocketAddr>) -> Keys {
        let mut taken = Keys::new();
        for mut link in nodes.into_iter().filter_map(connect) {
            for (tag, _) in TAGS {
                self.attempts += 1;
                let key = format!("{tag}{:05}", self.attempts);
                match link.ask::<()>(&["SET", &key, &value_of(&key)]) {
                    Ok(()) => drop(taken.insert(key)),
                    Err(error) if error.is_io_error() => break,
                    Err(_) => {}
                }
            }
        }
        self.acknowledged.extend(taken.clone());
        taken
    }

    /// Writes as an application does. Returns whether all slots are served.
    pub fn write(&mut self, site: &Site) -> bool {
        let taken = self.offer(entrances(site, &site.in_reach()));
        self.due.extend(taken.clone());
        TAGS.iter().all(|(tag, _)| taken.iter().any(|key| key.starts_with(tag)))
    }

    /// Like `write`, while a second deployment may answer. Its writes have to be set aside.
    pub fn write_in_doubt(&mut self, site: &Site) -> bool {
        let due = std::mem::take(&mut self.due);
        let is_served = self.write(site);
        self.held.extend(std::mem::replace(&mut self.due, due));
        is_served
    }

    /// Writes as an application that is cut off with these hosts.
    pub fn write_beyond(&mut self, site: &Site, hosts: &[usize]) {
        let nodes = hosts.iter().flat_map(|host| site.nodes_on(*host)).collect();
        site.net().host(hosts[0]).run(|| self.offer(nodes));
    }

    /// The acknowledged writes of each node of these hosts. A node that does not show its keys is judged by its files.
    fn copies(&self, site: &Site, hosts: &[usize]) -> Vec<Keys> {
        let copy = |host: usize, node: SocketAddr| {
            let keys = keys_in_memory(site, node).unwrap_or_else(|| {
                let folder = site.volume(host).join(format!("node-{}/appendonlydir", node.port()));
                files_under(&folder).unwrap_or_default().iter().flat_map(|file| keys_in(file)).collect()
            });
            &keys & &self.acknowledged
        };
        hosts
            .iter()
            .flat_map(|&host| site.nodes_on(host).into_iter().map(move |node| copy(host, node)))
            .collect()
    }

    /// Lets go of the writes that a fault has just destroyed or taken out of reach.
    pub fn take_stock(&mut self, site: &Site) {
        (self.due, self.held) = Default::default();
        self.demand_newest(site);
        site.note(format_args!(
            "{} of {} acknowledged writes are due",
            self.due.len(),
            self.acknowledged.len()
        ));
    }

    /// Notes the writes that only these spares still hold after a power cut.
    pub fn note_spares(&mut self, site: &Site, spares: &[SocketAddr]) {
        let (mut on_spares, mut on_others) = (Vec::new(), Keys::new());
        for host in site.in_reach() {
            for (node, copy) in site.nodes_on(host).iter().zip(self.copies(site, &[host])) {
                if spares.contains(node) {
                    on_spares.push((host, copy));
                } else {
                    on_others.extend(copy);
                }
            }
        }
        for (host, copy) in on_spares {
            for key in &copy - &on_others {
                self.only_on_spares.entry(key).or_default().push(host);
            }
        }
    }

    /// Lets the voters go on without a spare that they cannot reach after a power cut. They wait only ten seconds for it.
    /// The writes that only it holds then have to be set aside.
    pub fn allow_for_cut_links(&mut self, cuts: &[(usize, usize)]) {
        // If another host is isolated, the only majority that is left includes the spare's host.
        let is_cut_off =
            |host: &usize| !cuts.is_empty() && cuts.iter().all(|(one, other)| one == host || other == host);
        for (key, hosts) in &self.only_on_spares {
            if hosts.iter().all(is_cut_off) && self.due.remove(key) {
                self.held.insert(key.clone());
            }
        }
    }

    /// Makes the newest history in reach due.
    pub fn demand_newest(&mut self, site: &Site) {
        let copies = self.copies(site, &site.in_reach());
        for (tag, _) in TAGS {
            let of_slot = copies
                .iter()
                .map(|copy| Keys::from_iter(copy.iter().filter(|key| key.starts_with(tag)).cloned()));
            self.due.retain(|key| !key.starts_with(tag) || copies.iter().all(|copy| !copy.contains(key)));
            self.due
                .extend(of_slot.max_by_key(|keys| (keys.last().cloned(), keys.len())).unwrap_or_default());
        }
        self.held.extend(copies.into_iter().flatten());
    }

    /// Notes what a host holds that is about to return.
    pub fn expect_back(&mut self, site: &Site, host: usize) {
        let copies = site.net().host(host).run(|| self.copies(site, &[host]));
        self.held.extend(copies.into_iter().flatten());
    }

    /// Notes the writes in a file that the operator keeps.
    pub fn archive(&mut self, file: &Path) {
        self.aside.extend(keys_in(file));
    }

    /// Notes that a backup has all writes that are due.
    pub fn note_backup(&mut self) {
        self.backed_up.clone_from(&self.due);
        self.archive_backups();
    }

    /// Notes that a restore has replaced the data. It has to have saved the writes since the backup.
    pub fn note_restore(&mut self) {
        self.held.extend(std::mem::replace(&mut self.due, self.backed_up.clone()));
        self.archive_backups();
    }

    fn archive_backups(&mut self) {
        files_under(Path::new(BACKUPS)).unwrap().iter().for_each(|file| self.archive(file));
    }

    /// Requires that clients read every write that is due, and that all others were kept or set aside.
    pub fn check(&mut self, site: &Site) {
        let mut found = Keys::new();
        for (tag, _) in TAGS {
            let keys = Vec::from_iter(
                self.acknowledged.iter().map(String::as_str).filter(|key| key.starts_with(tag)),
            );
            let read =
                |node| connect(node)?.ask::<Vec<Option<String>>>(&[&["MGET"], &keys[..]].concat()).ok();
            until("clients can read", || {
                let values = entrances(site, &site.in_reach()).into_iter().find_map(read);
                let intact = keys
                    .iter()
                    .zip(values.iter().flatten())
                    .filter(|(key, value)| **value == Some(value_of(key)));
                found.extend(intact.map(|(key, _)| (*key).to_owned()));
                values.is_some()
            });
        }
        assert!(self.due.is_subset(&found), "acknowledged writes are lost: {:?}", &self.due - &found);
        let dropped = &(&self.held - &found) - &self.aside;
        assert!(dropped.is_empty(), "writes of another history were not set aside: {dropped:?}");
        self.due = found;
    }

    /// Requires that no two nodes in reach take writes for one key.
    pub fn check_masters(&mut self, site: &Site) {
        let taken = self.offer(site.in_reach().into_iter().flat_map(|host| site.nodes_on(host)).collect());
        for (tag, _) in TAGS {
            assert!(taken.iter().filter(|key| key.starts_with(tag)).count() <= 1, "{tag} has two masters");
        }
        self.due.extend(taken);
    }
}
