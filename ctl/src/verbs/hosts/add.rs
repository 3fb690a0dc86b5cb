//! `add`: makes the empty nodes and the Sentinel of a host members of the deployment.
//!
//! Every check comes before the first change. What an earlier run has done already is found by the survey, and skipped.

use std::collections::BTreeSet;
use std::net::IpAddr;

use redoubt_admin::cluster::Verb;
use redoubt_admin::deployment::{Deployment, Member, Mode, Node, Site, address_in, field, is_same_zone};
use redoubt_admin::link::info::Info;
use redoubt_admin::link::{Address, Link, Login, fields, is_error};
use redoubt_admin::options::{Target, no_url};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Kind, Result, error};

use crate::ctl::Ctl;
use crate::verbs::hosts::membership;
use crate::verbs::maintenance::settings::newcomer;

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// A host whose programs run on the ports that the members use, or HOST:PORT for one program
    #[arg(value_name = "HOST", value_parser = no_url::<String>)]
    pub host: String,
    /// In a cluster, make new shards of the usual size and move their share of the slots to them; without this all become replicas
    #[arg(long)]
    pub shard: bool,
}

/// A program that is to be a member.
struct Newcomer {
    /// The address by which the members will know the program.
    address: Address,
    info: Info,
}

/// Adds the programs at `name`. Their nodes go first to the shards that the `leaving` hosts are about to weaken.
pub fn run(ctl: &Ctl, name: &str, as_shard: bool, leaving: &[String]) -> Result {
    let deployment = ctl.survey()?;
    let is_cluster = deployment.mode == Mode::Cluster;
    if as_shard && !is_cluster {
        return Err("--shard concerns a cluster, and this deployment is none. Leave it out.".into());
    }
    let newcomers = find(ctl, &deployment, name)?;
    for newcomer in &newcomers {
        newcomer.check(ctl, &deployment)?;
    }
    let is_done = match is_cluster {
        true => join_cluster(ctl, &deployment, &newcomers, as_shard, leaving)?,
        false => join_sentinels(ctl, &deployment, &newcomers)?,
    };
    if is_done {
        let after = ctl.survey_until(|now| newcomers.iter().find_map(|newcomer| newcomer.obstacle(now)))?;
        let names: Vec<String> = newcomers.iter().map(|newcomer| newcomer.address.to_string()).collect();
        ctl.out.say(format_args!("[OK] The members that answer know {}.", names.join(", ")));
        ctl.out.record("added", names);
        membership::report(ctl, &after, newcomers.iter().any(Newcomer::is_sentinel));
    }
    Ok(())
}

/// The programs at `name`: the one at its port, or those on the ports that members use.
fn find(ctl: &Ctl, deployment: &Deployment, name: &str) -> Result<Vec<Newcomer>> {
    let bare = name.trim_matches(['[', ']']);
    let has_port = bare.contains(':') && bare.parse::<IpAddr>().is_err();
    let addresses: BTreeSet<Address> = match has_port {
        true => [name.parse()?].into(),
        false => {
            let ports = deployment.members().map(|member| member.address.port).filter(|port| *port != 0);
            ports.map(|port| Address { host: bare.into(), port }).collect()
        }
    };
    let (mut found, mut closed) = (Vec::new(), Vec::new());
    for address in addresses {
        match ctl.connect_any(&address) {
            Ok(link) => {
                let address = Address { host: link.ip.to_string(), port: address.port };
                found.push(Newcomer { address, info: link.info("INFO")? });
            }
            Err(error) if *error.kind() == Kind::NotListening => closed.push(address),
            Err(error) => {
                return Err(error!(
                    "{error}\nIt needs the deployment's passwords and authority. `redoubtctl init --join` takes them from \
                     its folder, which has to have the passwords that you have changed."
                ));
            }
        }
    }
    let closed = joined(closed, ", ");
    if found.is_empty() {
        return Err(error!(
            "Nothing listens at {closed}. Start the new host's programs, or name one as HOST:PORT."
        ));
    }
    if !closed.is_empty() {
        ctl.out.say(format_args!(
            "*** Nothing listens at {closed}. If something should, start it and run this again."
        ));
    }
    Ok(found)
}

impl Newcomer {
    fn is_sentinel(&self) -> bool {
        self.info.sentinel_masters.is_some()
    }

    fn is(&self, member: &Member) -> bool {
        member.answers() && member.info.run_id == self.info.run_id
    }

    /// Whether the program is at another site than the serving one. A node's own file may be the first to name that.
    fn stands_by(&self, deployment: &Deployment) -> bool {
        let declared = self.info.insync.as_ref().map(|status| status.serving_site).unwrap_or_default();
        deployment.serving_site().or(declared).leaves_out(Site::of_zone(&self.info.availability_zone))
    }

    fn node_in<'a>(&self, deployment: &'a Deployment) -> Option<&'a Node> {
        deployment.nodes.iter().find(|node| self.is(&node.member))
    }

    fn is_master_in(&self, deployment: &Deployment) -> bool {
        self.node_in(deployment).is_some_and(|node| deployment.is_master(node))
    }

    /// Whether the node has its role already: it follows its master, or is the master of slots.
    fn has_role(&self, deployment: &Deployment) -> bool {
        self.node_in(deployment).is_some_and(|node| match deployment.is_master(node) {
            true => deployment.serves(node),
            false => !node.acts_as_master() && !deployment.follows_another(node),
        })
    }

    /// Refuses a program that does not fit the deployment, or whose data would be lost.
    fn check(&self, ctl: &Ctl, deployment: &Deployment) -> Result {
        let (address, is_cluster) = (&self.address, deployment.mode == Mode::Cluster);
        if self.is_sentinel() {
            return match deployment.mode {
                Mode::Sentinel => membership::view_of(ctl, address, &deployment.name).map(drop).map_err(|error| {
                    error!(
                        "{error}\nGive that Sentinel the members' lines about {}, without those of their state. \
                         `redoubtctl init --join` writes such a file.",
                        printable(&deployment.name)
                    )
                }),
                _ => Err(error!("{address} is a Sentinel, and no Sentinel watches this deployment.")),
            };
        }
        if self.info.cluster_enabled != is_cluster {
            let wanted = if is_cluster { "yes" } else { "no" };
            return Err(error!(
                "Node {address} runs in the other mode. Start it with `cluster-enabled {wanted}`."
            ));
        }
        if self.has_role(deployment) {
            return Ok(());
        }
        let link = ctl.connect(address)?;
        // A node that an earlier run has brought in may hold the deployment's keys, even the only copy of some.
        let is_brought_in = match is_cluster {
            true => self.node_in(deployment).is_some(),
            false => self.points_at(&deployment.master_of(0).member),
        };
        if !is_brought_in {
            demand_empty(&link, deployment)?;
        }
        let Some(master) = model(deployment) else { return Ok(()) };
        let is_loopback = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if !is_cluster && is_loopback(&master.host) && !is_loopback(&address.host) {
            return Err(error!(
                "Node {address} cannot follow {master}, which is a loopback address. Name the master by an address that \
                 other hosts reach."
            ));
        }
        demand_login(ctl, &link, master)
    }

    /// Whether the node has been told to follow this master, even if it has not reached it yet.
    fn points_at(&self, master: &Member) -> bool {
        self.info.master().as_ref() == Some(&master.address)
    }

    /// What the deployment still lacks before the program is a working member.
    fn obstacle(&self, deployment: &Deployment) -> Option<String> {
        let Some(member) = deployment.members().find(|member| self.is(member)) else {
            return Some(format!("The members do not know {} yet. See its log.", self.address));
        };
        let concerning = deployment.troubles().find(|it| it.members.contains(&member.to_string()));
        concerning.as_ref().map(printable).or_else(|| membership::unsettled(deployment))
    }
}

/// Refuses a node that cannot log in at the master.
fn demand_login(ctl: &Ctl, link: &Link, master: &Member) -> Result {
    let config = fields(&link.try_call("CONFIG GET masteruser masterauth")?);
    let given = |name| Some(field(&config, name).to_owned()).filter(|value| !value.is_empty());
    let login = Login { user: given("masteruser"), password: given("masterauth") };
    let reply = Link::open(&master.address, &login, ctl.tls.as_ref(), ctl.timeout)
        .and_then(|to_master| to_master.try_call("PING"));
    let error = match reply {
        // A node that refuses CONFIG GET may have a password all the same.
        Ok(reply) if is_error(&reply, "NOAUTH") && !config.is_empty() => {
            error!("{master} asks for a password.")
        }
        Ok(_) => return Ok(()),
        Err(error) => error,
    };
    Err(error!(
        "{error}\nThat was the login of {}. Give it the members' `masteruser` and `masterauth`.",
        link.address
    ))
}

/// A master that answers, from which new nodes get their users.
fn model(deployment: &Deployment) -> Option<&Member> {
    deployment.masters().map(|node| &node.member).find(|member| member.answers())
}

/// Prints the plan, which begins with the users that the new nodes lack. If the operator agrees, copies those users.
fn begin(ctl: &Ctl, deployment: &Deployment, newcomers: &[Newcomer], steps: Vec<String>) -> Result<bool> {
    let master = model(deployment).ok_or("No master answers. See `redoubtctl status`.")?;
    let (mut plan, mut links) = (Vec::new(), Vec::new());
    // A node that has its role from the Sentinels may still lack users.
    for node in newcomers.iter().filter(|node| !node.is_sentinel()) {
        let link = ctl.connect(&node.address)?;
        let names = joined(newcomer::lacking(&link, master)?.iter().map(|(name, _)| name), ", ");
        if !names.is_empty() {
            plan.push(format!("Give {} these users of {master}: {names}.", node.address));
            links.push(link);
        }
    }
    plan.extend(steps);
    if !ctl.agree_to(&plan)? {
        return Ok(false);
    }
    links.iter().try_for_each(|link| newcomer::copy_users(ctl, link, master)).map(|()| true)
}

/// Refuses a node that has data, or that belongs to other nodes.
fn demand_empty(link: &Link, deployment: &Deployment) -> Result {
    let (info, address) = (link.info("INFO")?, &link.address);
    // Sentinels that list the node may have given it its role a moment ago.
    if info.master().is_some_and(|followed| deployment.masters().any(|it| it.member.is_at(&followed))) {
        return Ok(());
    }
    if info.loading {
        return Err(error!(
            "Node {address} is loading its files, so it may hold data. Run this again when it has."
        ));
    }
    if !info.databases.is_empty() || info.number_of_libraries > 0 {
        return Err(error!(
            "Node {address} holds data, which it would lose as a member. If they may go, stop it, move the files in its \
             `dir` away, and start it again."
        ));
    }
    if !info.is_master() || info.connected_slaves != Some(0) {
        return Err(error!(
            "Node {address} has a master or replicas elsewhere. Remove it from that deployment first."
        ));
    }
    Ok(())
}

/// Returns `false` in a dry run.
fn join_sentinels(ctl: &Ctl, deployment: &Deployment, newcomers: &[Newcomer]) -> Result<bool> {
    let master = deployment.master_of(0);
    if !master.member.answers() || !master.acts_as_master() {
        return Err(error!("The master {} does not work. See `redoubtctl status` first.", master.member));
    }
    let (sentinels, nodes): (Vec<&Newcomer>, Vec<_>) =
        newcomers.iter().partition(|newcomer| newcomer.is_sentinel());
    let is_new = |member: &Member| sentinels.iter().any(|newcomer| newcomer.is(member));
    let stands_by = newcomers.iter().any(|newcomer| newcomer.stands_by(deployment));
    let old = Vec::from_iter(deployment.sentinels_at(stands_by).filter(|sentinel| !is_new(&sentinel.member)));
    let quorum = membership::quorum(&old, old.len(), old.len() + sentinels.len());
    let mut steps = Vec::new();
    for node in nodes.iter().filter(|node| !node.has_role(deployment)) {
        steps.push(format!("Make {} a replica of {}.", node.address, master.member));
    }
    for sentinel in &sentinels {
        steps.push(format!("Give Sentinel {} the settings of the others.", sentinel.address));
    }
    steps.extend((!sentinels.is_empty()).then(|| format!("Set the quorum of all Sentinels to {quorum}.")));
    steps.push("Wait until the copies are complete, and all Sentinels know the new members.".into());
    if !begin(ctl, deployment, newcomers, steps)? {
        return Ok(false);
    }
    for node in nodes {
        let link = ctl.connect(&node.address)?;
        if !node.has_role(deployment) && !node.points_at(&master.member) {
            // The question above may have been open for long.
            demand_empty(&link, deployment)?;
            let Address { host, port } = &master.member.address;
            link.call_words(&[b"REPLICAOF", host.as_bytes(), port.to_string().as_bytes()])?;
        }
        if let Err(error) = link.call("CONFIG REWRITE") {
            ctl.out.say(format_args!(
                "*** The role is not in the node's file: add `replicaof` there. {}",
                printable(&error)
            ));
        }
        until_copied(ctl, &node.address)?;
    }
    for sentinel in &sentinels {
        align(ctl, sentinel, quorum)?;
    }
    Ok(true)
}

/// Waits until a new Sentinel has found the others, and then makes it agree with them.
fn align(ctl: &Ctl, newcomer: &Newcomer, quorum: u64) -> Result {
    let address = &newcomer.address;
    ctl.out.say(format_args!(">>> Waiting for Sentinel {address} to meet the others"));
    let deployment = ctl.survey_until(|now| {
        let own = now.sentinels.iter().find(|sentinel| newcomer.is(&sentinel.member));
        let agrees = own.is_some_and(|own| address_in(&own.master).as_ref() == Some(&now.master_of(0).member.address));
        (!agrees).then(|| {
            format!("Sentinel {address} has not met the others. See its log, and its `sentinel monitor` and passwords.")
        })
    })?;
    let answering = deployment.sentinels_at(newcomer.stands_by(&deployment)).filter(|it| it.member.answers());
    let (own, others): (Vec<_>, Vec<_>) = answering.partition(|sentinel| newcomer.is(&sentinel.member));
    let (Some(own), Some(model)) = (own.first(), others.first()) else { return Ok(()) };
    let link = ctl.connect_sentinel(address)?;
    let settings = [
        ("down-after-milliseconds", ""),
        ("failover-timeout", ""),
        ("down-on-refused", "0"),
        ("down-on-silent-host", "0"),
        ("recover-after-power-cut", "no"),
        ("vip", ""),
    ];
    for (name, when_off) in settings {
        let wanted = field(&model.master, name);
        let is_known = own.member.is_redoubt() || own.master.contains_key(name);
        if is_known && wanted != field(&own.master, name) {
            let value = if wanted.is_empty() { when_off } else { wanted };
            membership::set(&link, &deployment.name, name, value)?;
        }
    }
    // The new Sentinel's file may name nodes that the others were told to forget.
    let is_gone = |address: &Address| {
        let mut known = others.iter().flat_map(|other| &other.replicas).filter_map(address_in);
        let answers = deployment.member_at(address).is_some_and(Member::answers);
        !answers && !known.any(|known| known == *address)
    };
    if own.replicas.iter().filter_map(address_in).any(|address| is_gone(&address)) {
        let working: Vec<&Member> = deployment.members().filter(|member| member.answers()).collect();
        membership::reset(ctl, &deployment, &own.member, &working)?;
    }
    membership::set_quorum(ctl, &deployment, others.iter().chain([own]).copied(), quorum)
}

fn until_copied(ctl: &Ctl, address: &Address) -> Result {
    ctl.out.say(format_args!(">>> Waiting for {address} to copy its master"));
    ctl.until_copied(&ctl.connect(address)?)
}

/// Returns `false` in a dry run.
fn join_cluster(
    ctl: &Ctl,
    deployment: &Deployment,
    newcomers: &[Newcomer],
    as_shard: bool,
    leaving: &[String],
) -> Result<bool> {
    let mut shards = Vec::from_iter(deployment.serving().filter(|it| it.member.answers()).map(|it| it.shard));
    let first = shards
        .first()
        .ok_or("No master serves slots. A new cluster is made with `redoubtctl cluster create`.")?;
    let entry = &deployment.master_of(*first).member.address;
    let mut waiting: Vec<&Newcomer> = newcomers.iter().filter(|node| !node.has_role(deployment)).collect();
    // Each step has its sentence, and the verb that takes it.
    let mut steps: Vec<(String, Verb)> = Vec::new();
    let add_replica = |node: &Address, master: &Address| {
        (format!("Make {node} a replica of {master}."), Verb::add_node(node, entry, Some(master)))
    };
    let stands_by = newcomers.iter().any(|newcomer| newcomer.stands_by(deployment));
    if as_shard && stands_by {
        return Err("A site that stands by has no masters. Add the shard at the serving site, and then this host without --shard.".into());
    } else if as_shard {
        let masters = choose_masters(deployment, newcomers)?;
        waiting.retain(|node| masters.iter().all(|master| master.address != node.address));
        for Newcomer { address, .. } in masters.iter().filter(|node| !node.is_master_in(deployment)) {
            steps.push((format!("Add {address} as a master."), Verb::add_node(address, entry, None)));
        }
        let replicas = |node: &&Newcomer| {
            node.node_in(deployment).map_or(0, |it| deployment.replicas_of(it.shard).count())
        };
        let mut sizes = Vec::from_iter(masters.iter().map(replicas));
        for node in waiting.drain(..) {
            let smallest = (0..masters.len()).min_by_key(|at| sizes[*at]).unwrap_or(0);
            sizes[smallest] += 1;
            steps.push(add_replica(&node.address, &masters[smallest].address));
        }
        let sharing = "Exchange replicas so that no shard depends on one host, and then give all masters equal shares of the slots.";
        let lacks_standby = |node: &&Newcomer| {
            let shard = node.node_in(deployment).map(|it| it.shard);
            !shard.is_some_and(|shard| deployment.replicas_of(shard).any(|it| deployment.stands_by(it)))
        };
        if !deployment.standby_hosts().is_empty() && masters.iter().any(lacks_standby) {
            let text = "A shard gets slots only when it has a node at the standby site. So add a host there next, without \
                --shard, and then repeat this command.";
            ctl.out.say(crate::advice::wrapped("***", text));
        } else {
            steps.push((sharing.into(), Verb::part_replicas_and_share_slots(entry)));
        }
    } else if stands_by {
        let awaits_slots = |it: &&Node| {
            it.member.answers()
                && !deployment.serves(it)
                && !deployment.serving_site().leaves_out(it.member.site())
        };
        shards.extend(deployment.masters().filter(awaits_slots).map(|it| it.shard));
    }
    let places_of = |shard: &usize| {
        let stays = |node: &&Node| node.member.answers() && !leaving.contains(&node.member.host);
        deployment
            .nodes_of(*shard)
            .filter(stays)
            .filter(|node| {
                !stands_by
                    || newcomers
                        .iter()
                        .any(|it| Site::of_zone(&it.info.availability_zone) == node.member.site())
            })
            .filter(|node| stands_by || !deployment.stands_by(node))
            .map(|node| (node.member.host.as_str(), node.member.zone()))
            .collect()
    };
    let mut places: Vec<Vec<(&str, &str)>> = shards.iter().map(places_of).collect();
    for node in waiting {
        let (host, zone) = (node.address.host.as_str(), node.info.availability_zone.as_str());
        let need = |at: &usize| {
            let others = places[*at].iter();
            let in_zone = others.clone().filter(|other| is_same_zone(other.1, zone)).count();
            (others.len(), in_zone, others.clone().any(|other| other.0 == host))
        };
        let neediest = (0..shards.len()).min_by_key(need).unwrap_or(0);
        places[neediest].push((host, zone));
        steps.push(add_replica(&node.address, &deployment.master_of(shards[neediest]).member.address));
    }
    let spreading =
        "If the loss of one host would then stop the cluster, spread masters and replicas over the hosts.";
    let texts: Vec<String> = steps.iter().map(|(text, _)| text.clone()).chain([spreading.into()]).collect();
    if !begin(ctl, deployment, newcomers, texts)? {
        return Ok(false);
    }
    // A new shard's first record takes the site from its master, whose file cannot know of a switch.
    let serving = deployment.serving_site();
    for node in
        newcomers.iter().filter(|node| as_shard && serving.is_named() && node.node_in(deployment).is_none())
    {
        ctl.connect(&node.address)?.call(format!("CONFIG SET serving-site {serving}"))?;
    }
    for (_, verb) in steps {
        ctl.cluster_verb(verb)?;
    }
    newcomers.iter().try_for_each(|node| until_copied(ctl, &node.address))?;
    if ctl.survey()?.is_badly_spread() {
        ctl.cluster_verb(Verb::spread(entry))?;
    }
    Ok(true)
}

/// The masters of the new shards, which are to be as large as most of those that there are. An earlier run may have made
/// some of them, and ended before they got slots.
fn choose_masters<'a>(deployment: &Deployment, newcomers: &'a [Newcomer]) -> Result<Vec<&'a Newcomer>> {
    let mut masters = Vec::from_iter(
        newcomers.iter().filter(|node| node.is_master_in(deployment) || !node.has_role(deployment)),
    );
    // A master without slots may have exchanged its replicas for those of other hosts already.
    let is_made = |node: &&Newcomer| {
        node.has_role(deployment)
            || node.node_in(deployment).is_some_and(|it| deployment.replicas_of(it.shard).count() > 0)
    };
    masters.sort_by_key(|node| (!is_made(node), !node.is_master_in(deployment)));
    if masters.is_empty() {
        return Err("All these nodes are replicas, and a new shard needs an empty node. Start one more, or take these out with \
             `redoubtctl remove` and start them again without their files."
            .into());
    }
    // The nodes of shards that have slots stay in them.
    let is_free = |node: &&Newcomer| {
        !node.has_role(deployment)
            || node.node_in(deployment).is_some_and(|it| !deployment.serves(deployment.master_of(it.shard)))
    };
    let serving = masters.iter().filter(|node| node.has_role(deployment)).count();
    let mut sizes = Vec::from_iter(
        deployment
            .serving()
            .map(|master| deployment.nodes_of(master.shard).filter(|it| !deployment.stands_by(it)).count()),
    );
    sizes.sort_unstable();
    let usual = sizes.get(sizes.len() / 2).copied().unwrap_or(1);
    let made = masters.iter().copied().filter(is_made).count();
    masters.truncate((serving + newcomers.iter().filter(is_free).count() / usual).max(made).max(1));
    Ok(masters)
}
