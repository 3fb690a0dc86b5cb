//! `add`: makes the empty nodes and the Sentinel of a host members of the deployment.
//!
//! Every check comes before the first change. What an earlier run has done already is found by the survey, and skipped.

mod cluster;
mod sentinels;

use std::collections::BTreeSet;
use std::net::IpAddr;

use redoubt_admin::deployment::{Deployment, Member, Mode, Node, Site, field};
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
        true => cluster::join(ctl, &deployment, &newcomers, as_shard, leaving)?,
        false => sentinels::join(ctl, &deployment, &newcomers)?,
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

/// Whether a word names one program, and not a host.
pub fn has_port(name: &str) -> bool {
    let bare = name.trim_matches(['[', ']']);
    bare.contains(':') && bare.parse::<IpAddr>().is_err()
}

/// The programs at `name`: the one at its port, or those on the ports that members use.
fn find(ctl: &Ctl, deployment: &Deployment, name: &str) -> Result<Vec<Newcomer>> {
    let bare = name.trim_matches(['[', ']']);
    let addresses: BTreeSet<Address> = match has_port(name) {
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

fn until_copied(ctl: &Ctl, address: &Address) -> Result {
    ctl.out.say(format_args!(">>> Waiting for {address} to copy its master"));
    ctl.until_copied(&ctl.connect(address)?)
}
