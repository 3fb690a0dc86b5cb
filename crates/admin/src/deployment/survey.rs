//! Finds all members of a deployment from the address of one, and asks them side by side.
//!
//! A cluster node lists all others. A Sentinel lists the nodes and the other Sentinels. A node outside of a cluster knows
//! its master and its replicas, and reveals a Sentinel only by that Sentinel's next hello.

use std::collections::BTreeMap;
use std::time::Duration;

use redoubt_wire::slot_set::SlotSet;

use super::parallel::Jobs;
use super::probe::{HELLO_WAIT, Introduction, Prober, absent_node, absent_sentinel};
use super::{Deployment, Mode, Node, Route, Sentinel, Shard, VirtualIp, address_in, field, shards};
use crate::link::Address;
use crate::link::dialer::Dialer;
use crate::link::info::Replica;
use crate::{Error, Kind, Result, error};

/// The head start of an address over the next one, while no member has answered yet.
const HEAD_START: Duration = Duration::from_millis(300);
/// The least time for the first answer, which may include a name lookup.
const FIRST_ANSWER: Duration = Duration::from_millis(2500);
/// Members name further members, so a faulty one could make a survey endless.
pub(super) const MOST_MEMBERS: usize = 4096;

/// The way into a deployment.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// Members to ask for the others, in the order of preference.
    pub addresses: Vec<Address>,
    /// The master's name, for Sentinels that watch several.
    pub master_name: Option<String>,
    /// A member counts as down if it has not answered this long after the last answer of any other.
    pub silence: Duration,
    /// Do not ask for the users, which the verbs of a cluster need neither to know nor to have the right to.
    pub skips_users: bool,
}

/// Surveys the deployment behind `entry`.
///
/// # Errors
/// None of the entry's addresses answers.
pub fn survey(dialer: &Dialer, entry: &Entry) -> Result<Deployment> {
    let prober =
        Prober { dialer: dialer.within(entry.silence.max(FIRST_ANSWER) * 4), skips_users: entry.skips_users };
    let (address, introduction) = enter(&prober, entry)?;
    let mut deployment = match introduction {
        Introduction::Cluster(id, view, _) => shards::survey(&prober, entry, &address, id, view)?,
        Introduction::Sentinel(name) => {
            let mut search = Search::new(prober, entry, name);
            search.ask_sentinel(address)?;
            search.finish()?
        }
        Introduction::Node { is_watched } => {
            let mut search = Search::new(prober, entry, String::new());
            search.ask_node(address.clone())?;
            if is_watched {
                search.listen_on(address, entry.master_name.clone())?;
            }
            search.finish()?
        }
    };
    resolve_absent_hosts(&mut deployment);
    Ok(deployment)
}

/// Returns the first address at which a member answers, with what it says. A cluster node that runs alone may have lost its
/// files or been removed. With slots it yields to a majority of the listed members, and without any to every other member.
fn enter(prober: &Prober, entry: &Entry) -> Result<(Address, Introduction)> {
    let mut jobs = Jobs::new(entry.silence.max(FIRST_ANSWER));
    let (mut untried, mut errors) = (entry.addresses.iter().cloned(), BTreeMap::new());
    let (mut loner, mut stray) = (None, None);
    loop {
        let result = match untried.next() {
            Some(address) => {
                let (prober, name) = (prober.clone(), entry.master_name.clone());
                jobs.start(move || (prober.introduce(&address, name.as_deref()), address))?;
                jobs.next_within(HEAD_START)
            }
            None if jobs.is_idle() => break,
            None => match jobs.next() {
                None => break,
                result => result,
            },
        };
        match result {
            Some((Ok(introduction), address)) if is_stray(&introduction) => {
                stray.get_or_insert((address, introduction));
            }
            Some((Ok(introduction), address)) if runs_alone(&introduction) => {
                loner.get_or_insert((address, introduction));
            }
            Some((Ok(Introduction::Cluster(_, view, _)), _))
                if loner.is_some() && view.len() * 2 <= entry.addresses.len() => {}
            Some((Ok(introduction), address)) => return Ok((address, introduction)),
            Some((Err(error), address)) => drop(errors.insert(address, error)),
            None => {}
        }
    }
    let error = |address: &Address| errors.get(address).cloned().unwrap_or_else(|| is_silent(address));
    let is_all_stopped =
        entry.addresses.len() > 1 && entry.addresses.iter().all(|it| *error(it).kind() == Kind::NotListening);
    let advice = is_all_stopped.then(|| "None of these members runs. Start them, and see their logs.".into());
    loner.or(stray).ok_or_else(|| Error::all(entry.addresses.iter().take(10).map(error).chain(advice)))
}

/// Whether a cluster node knows no other, and cannot serve. The only survivor of a recovery can, and so is believed.
fn runs_alone(introduction: &Introduction) -> bool {
    let Introduction::Cluster(_, view, may_serve) = introduction else { return false };
    view.len() == 1 && !(*may_serve && view.values().all(|me| me.ranges == SlotSet::full().ranges()))
}

pub(super) fn is_stray(introduction: &Introduction) -> bool {
    let Introduction::Cluster(_, view, _) = introduction else { return false };
    view.len() == 1 && view.values().all(|me| me.ranges.is_empty())
}

pub(super) fn is_silent(address: &Address) -> Error {
    Error::passing(format!("{address} does not answer in time (--probe-timeout)."))
}

/// The survey of a deployment that is no cluster. Each answer may name further members.
struct Search {
    prober: Prober,
    jobs: Jobs<Answer>,
    name: String,
    /// A member counts as absent from when it is asked until it answers.
    nodes: BTreeMap<Address, Node>,
    sentinels: BTreeMap<Address, Sentinel>,
    virtual_ips: BTreeMap<Address, VirtualIp>,
    /// The time that the first Sentinel gets to hear of the others, until it has had it.
    wait_for_peers: Option<Duration>,
}

enum Answer {
    Node(Box<Node>),
    Sentinel(Box<Sentinel>),
    Hello(Result<Option<(Address, String)>>),
    VirtualIp(VirtualIp),
}

impl Search {
    fn new(prober: Prober, entry: &Entry, name: String) -> Search {
        let (nodes, sentinels, virtual_ips) = Default::default();
        Search {
            prober,
            jobs: Jobs::new(entry.silence),
            name,
            nodes,
            sentinels,
            virtual_ips,
            wait_for_peers: Some(HELLO_WAIT + entry.silence),
        }
    }

    fn ask_node(&mut self, address: Address) -> Result {
        if self.nodes.contains_key(&address) {
            return Ok(());
        }
        self.nodes.insert(address.clone(), absent_node(&address, None, is_silent(&address)));
        self.start(move |prober| Answer::Node(Box::new(prober.node(&address, None).0)))
    }

    fn ask_sentinel(&mut self, address: Address) -> Result {
        if self.sentinels.contains_key(&address) {
            return Ok(());
        }
        self.sentinels.insert(address.clone(), absent_sentinel(&address, is_silent(&address)));
        let name = self.name.clone();
        self.start(move |prober| Answer::Sentinel(Box::new(prober.sentinel(&address, &name))))
    }

    fn ask_virtual_ip(&mut self, address: Address, master: &str) -> Result {
        if self.virtual_ips.contains_key(&address) {
            return Ok(());
        }
        let route = Route::to(&address.host, master);
        let silent = VirtualIp { address: address.clone(), route, run_id: Err(is_silent(&address)) };
        self.virtual_ips.insert(address.clone(), silent);
        self.start(move |prober| {
            Answer::VirtualIp(VirtualIp { run_id: prober.run_id(&address), address, route })
        })
    }

    fn listen_on(&mut self, node: Address, name: Option<String>) -> Result {
        self.jobs.allow(HELLO_WAIT + HEAD_START);
        self.start(move |prober| Answer::Hello(prober.hear_sentinel(&node, name.as_deref())))
    }

    fn start(&mut self, job: impl FnOnce(Prober) -> Answer + Send + 'static) -> Result {
        if self.nodes.len() + self.sentinels.len() + self.virtual_ips.len() > MOST_MEMBERS {
            return Err(error!("The members name more than {MOST_MEMBERS} addresses, which is the limit."));
        }
        let prober = self.prober.clone();
        self.jobs.start(move || job(prober))
    }

    fn finish(mut self) -> Result<Deployment> {
        while let Some(answer) = self.jobs.next() {
            match answer {
                Answer::Node(node) => self.take_node(*node)?,
                Answer::Sentinel(sentinel) => self.take_sentinel(*sentinel)?,
                Answer::VirtualIp(found) => drop(self.virtual_ips.insert(found.address.clone(), found)),
                Answer::Hello(heard) => {
                    if let Some((address, name)) = heard? {
                        self.name = name;
                        self.ask_sentinel(address)?;
                    }
                }
            }
        }
        self.into_deployment()
    }

    fn take_node(&mut self, node: Node) -> Result {
        // A node of another deployment must not lead the survey, with its password, over there.
        let is_first = self.sentinels.is_empty();
        let is_ours = self.sentinels.values().any(|sentinel| sentinel.names(&node.member))
            || node.member.info.master().is_some_and(|master| self.nodes.contains_key(&master));
        let replicas = listed_replicas(&node).filter(|_| is_first || is_ours);
        for address in replicas.chain(node.member.info.master().filter(|_| is_first)) {
            self.ask_node(address)?;
        }
        self.nodes.insert(node.member.address.clone(), node);
        Ok(())
    }

    fn take_sentinel(&mut self, sentinel: Sentinel) -> Result {
        for address in watched_nodes(&sentinel) {
            self.ask_node(address)?;
        }
        for address in sentinel.peers.iter().filter_map(address_in) {
            self.ask_sentinel(address)?;
        }
        // A Sentinel that was just reset or started knows no other until their next hellos.
        let is_alone = self.sentinels.len() == 1 && sentinel.number("quorum") > 1;
        if is_alone && let Some(limit) = self.wait_for_peers.take() {
            let (address, name) = (sentinel.member.address.clone(), self.name.clone());
            self.jobs.allow(limit + HEAD_START);
            self.start(move |prober| {
                Answer::Sentinel(Box::new(prober.sentinel_with_peers(&address, &name, limit)))
            })?;
        }
        let port = field(&sentinel.master, "port");
        // Nobody holds the virtual IP of a site that stands by.
        let ips =
            if field(&sentinel.insync, "stands-by") == "1" { "" } else { field(&sentinel.master, "vip") };
        for address in ips.split(' ').filter_map(|ip| Address::of(ip, port.parse().ok()?)) {
            self.ask_virtual_ip(address, field(&sentinel.master, "ip"))?;
        }
        self.sentinels.insert(sentinel.member.address.clone(), sentinel);
        Ok(())
    }

    fn into_deployment(self) -> Result<Deployment> {
        let (sentinels, nodes): (Vec<_>, Vec<_>) =
            (self.sentinels.into_values().collect(), self.nodes.into_values().collect());
        let peers: Vec<_> = sentinels.iter().flat_map(|one| &one.peers).filter_map(address_in).collect();
        let watched: Vec<_> = sentinels.iter().flat_map(watched_nodes).collect();
        let named: Vec<_> =
            nodes.iter().flat_map(|node| listed_replicas(node).chain(node.member.info.master())).collect();
        let rank = |address: &Address| (watched.contains(address), named.contains(address));
        let mut deployment = Deployment {
            mode: if sentinels.is_empty() { Mode::Standalone } else { Mode::Sentinel },
            name: self.name,
            nodes: without_aliases(nodes, |node| &node.member, rank),
            sentinels: without_aliases(sentinels, |one| &one.member, |address| peers.contains(address)),
            virtual_ips: self.virtual_ips.into_values().collect(),
            shards: Vec::new(),
            inspection: Default::default(),
        };
        let master = find_master(&deployment)?;
        deployment.shards.push(Shard { master, slots: SlotSet::full() });
        Ok(deployment)
    }
}

/// The index of the node that the Sentinels name as the master. Without them it is the head of the replication.
fn find_master(deployment: &Deployment) -> Result<usize> {
    let nodes = &deployment.nodes;
    let at = |address: Option<Address>| {
        nodes.iter().position(|node| Some(&node.member.address) == address.as_ref())
    };
    let found = match (deployment.best_sentinel(), deployment.sentinels.first()) {
        (Some(sentinel), _) => nodes.iter().position(|node| sentinel.names(&node.member)),
        (None, Some(sentinel)) => {
            let why = Error::all(sentinel.member.absence.iter().map(|absence| absence.why().clone()));
            if why.is_denied() {
                return Err(why.advise("That is a Sentinel. If it has a password of its own, see --help."));
            }
            return Err(why);
        }
        (None, None) => None,
    };
    let acting = || nodes.iter().position(Node::acts_as_master);
    let followed = || nodes.iter().find_map(|node| at(node.member.info.master()));
    let any = (!nodes.is_empty()).then_some(0);
    found
        .or_else(acting)
        .or_else(followed)
        .or(any)
        .ok_or_else(|| "The Sentinels know no address of the master.".into())
}

/// The operator may name a member otherwise than the deployment does: as `localhost`, or by a virtual IP. Of the addresses
/// at which one process answered, this keeps the one with the highest `rank`.
fn without_aliases<T, R: Ord>(
    mut all: Vec<T>,
    member: impl Fn(&T) -> &super::Member,
    rank: impl Fn(&Address) -> R,
) -> Vec<T> {
    let mut run_ids = std::collections::BTreeSet::new();
    all.sort_by_key(|one| std::cmp::Reverse(rank(&member(one).address)));
    all.retain(|one| !member(one).answers() || run_ids.insert(member(one).info.run_id.clone()));
    all.sort_by(|a, b| member(a).address.cmp(&member(b).address));
    all
}

fn watched_nodes(sentinel: &Sentinel) -> impl Iterator<Item = Address> {
    std::iter::once(&sentinel.master).chain(&sentinel.replicas).filter_map(address_in)
}

/// The replicas in a node's INFO. A backup tool that poses as a replica has no port, and is left out.
fn listed_replicas(node: &Node) -> impl Iterator<Item = Address> {
    node.member.info.replicas.iter().filter_map(Replica::address)
}

/// Gives a member that is down, and known by name, the host of a member with that name that answers.
fn resolve_absent_hosts(deployment: &mut Deployment) {
    let answering = deployment.members().filter(|member| member.answers());
    let hosts: BTreeMap<_, _> =
        answering.map(|member| (member.address.host.clone(), member.host.clone())).collect();
    let sentinels = deployment.sentinels.iter_mut().map(|sentinel| &mut sentinel.member);
    for member in deployment.nodes.iter_mut().map(|node| &mut node.member).chain(sentinels) {
        if let Some(host) = hosts.get(&member.address.host) {
            member.host.clone_from(host);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::Absence;
    use crate::deployment::testing::under_sentinels;
    use crate::error::Kind;

    #[test]
    fn only_a_sentinel_that_refuses_the_login_gets_the_hint_about_passwords() {
        let refusal = Error::new(Kind::Reply("WRONGPASS".into()), "refused");
        for (absence, has_hint) in
            [(Absence::Refused(refusal), true), (Absence::Down(Error::passing("no answer")), false)]
        {
            let mut deployment = under_sentinels("a", "a");
            deployment.sentinels[0].member.absence = Some(absence);
            let text = find_master(&deployment).unwrap_err().to_string();
            assert_eq!(text.contains("password"), has_hint, "{text}");
        }
    }
}
