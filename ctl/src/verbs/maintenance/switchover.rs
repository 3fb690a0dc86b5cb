//! `switchover`: a planned change of master that loses no write.

use std::net::UdpSocket;

use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::options::Target;
use redoubt_admin::pauses::{Backoff, Pauses};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Kind, Result, error, printable_error};

use super::handover::{self, Choice};
use crate::ctl::Ctl;

#[derive(Debug, clap::Args)]
#[command(after_help = "For a replica outside the in-sync set, the command raises `target-sync-replicas` \
    for a while. If it is killed then, the next `switchover` or `drain` restores the value. Under \
    Sentinels, --to needs a redoubt-sentinel.")]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// The replica that becomes the master: its host, or HOST:PORT [default: the best one]
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// The master to replace: its host, or HOST:PORT. A cluster needs this or --to
    #[arg(long, value_name = "HOST")]
    from: Option<String>,
}

/// Makes this node the master of its shard.
pub fn to(ctl: &mut Ctl, node: &Node) -> Result {
    run(ctl, &Arguments { target: Target::default(), to: Some(node.member.to_string()), from: None })
}

pub fn run(ctl: &mut Ctl, args: &Arguments) -> Result {
    let deployment = retry(ctl, |ctl| {
        ctl.stay_alone("switchover")?;
        ctl.with_logins(ctl.survey()?)
    })?;
    let master = |name| only(&deployment, name, "master", "--from", |node| deployment.is_master(node));
    let (successor, choice) = match (args.from.as_deref(), args.to.as_deref()) {
        (from, Some(to)) => {
            let shard = from.map(|name| master(Some(name))).transpose()?.map(|master| master.shard);
            let fits = |node: &Node| shard.is_none_or(|shard| node.shard == shard);
            (only(&deployment, Some(to), "node", "--to", fits)?, Choice::Named)
        }
        (from, None) => {
            let master = master(from)?;
            // A host without a port is a valid ADDRESS, but may well have been meant as the successor. It is one if it can be.
            let meant = args.target.address().ok().flatten().filter(|address| !address.contains(':'));
            let meant = meant.and_then(|host| deployment.nodes_named(host).ok()).unwrap_or_default();
            let others: Vec<&Node> = deployment.nodes.iter().filter(|node| !meant.contains(node)).collect();
            let best = handover::successor(&deployment, master, &others, &[])
                .or_else(|_| handover::successor(&deployment, master, &[], &[]));
            (best.map_err(Error::no)?, Choice::Free)
        }
    };
    let former = &deployment.master_of(successor.shard).member;
    handover::check_master(&deployment, successor).map_err(Error::no)?;
    ctl.out.record("former_master", former.to_string());
    let mut master = former.address.clone();
    let moves = !deployment.is_master(successor);
    if moves && let Some(why) = handover::objection(&deployment, successor) {
        return Err(Error::no(format_args!("That replica cannot take over: {why}")));
    }
    let mut steps = Vec::from_iter(moves.then(|| handover::step(&deployment, successor)));
    steps.extend(handover::steps_to_lower_sets(&deployment));
    if !steps.is_empty() && !ctl.agree_to(&steps)? {
        return Ok(());
    }
    if moves {
        let (from, to) = (&former.address, &successor.member.address);
        master = retry(ctl, |ctl| {
            // An attempt that has failed may have moved the role, which must not move twice.
            let now = ctl.survey()?;
            match now.is_master(super::node_at(&now, from)?) {
                true => handover::hand_over(ctl, to, choice),
                false => {
                    let only = handover::Move { from, to };
                    let settled = handover::settle(ctl, &[only], choice, &deployment);
                    settled.and_then(|now| Ok(only.outcome(&now)?.member.address.clone()))
                }
            }
        })?;
    }
    if !steps.is_empty() {
        retry(ctl, |ctl| handover::lower_sets(ctl, &ctl.survey()?))?;
    }
    ctl.out.record("master", master.to_string());
    ctl.out.say(printable(&format!("[OK] {master} is the master.")));
    if moves && deployment.unproven_routes().next().is_some() {
        prove_routes(ctl, &deployment)?;
    }
    Ok(())
}

/// Notes that the routed virtual IPs work, if they have led this machine to the master `before`, and do so again now.
fn prove_routes(ctl: &Ctl, before: &Deployment) -> Result {
    let lead_to_master =
        |it: &Deployment| it.virtual_ips.iter().all(|ip| it.answering_at(ip) == Some(it.master_of(0)));
    // A host reaches its own virtual IP without any route.
    if !lead_to_master(before) || before.nodes.iter().any(is_on_this_machine) {
        ctl.out.say("*** The route of the virtual IP stays unproven. That takes a switchover from a machine without a node, \
            which reaches the address both before and after.");
        return Ok(());
    }
    let former = &before.master_of(0).member;
    let now = ctl.survey_until(|now| {
        let has_moved = lead_to_master(now) && now.master_of(0).member.address != former.address;
        (!has_moved).then(|| "The virtual IP has not followed the master.".into())
    });
    let advice = format!(
        "Its clients may not be served. Go back with `redoubtctl switchover --to {former}`, and see docs/routed-networks.md."
    );
    ctl.note_moved_routes(&now.map_err(|why| why.advise(printable(&advice)))?);
    ctl.out.say("[OK] The route of the virtual IP has followed.");
    Ok(())
}

/// Whether packets to a node would have its own address as their source. Asking for that sends nothing.
fn is_on_this_machine(node: &Node) -> bool {
    let address = &node.member.address;
    let compare = || {
        let socket = UdpSocket::bind(if address.host.contains(':') { "[::]:0" } else { "0.0.0.0:0" })?;
        socket.connect((address.host.as_str(), address.port))?;
        std::io::Result::Ok(socket.local_addr()?.ip() == socket.peer_addr()?.ip())
    };
    compare().unwrap_or(false)
}

/// Repeats a step while its error may pass: a busy machine makes members late, and so changes the in-sync set.
pub(super) fn retry<T>(ctl: &mut Ctl, mut step: impl FnMut(&mut Ctl) -> Result<T>) -> Result<T> {
    let mut backoff = Backoff::new(ctl.timeout).with_pauses(Pauses::doubling(500, 8000));
    loop {
        match step(ctl) {
            Err(why) if *why.kind() == Kind::Passing => {
                backoff.pause(&why).map_err(|_| why.clone())?;
                ctl.out.say(printable(&format!("*** Trying again. {why}")));
            }
            result => return result,
        }
    }
}

/// The one node that `fits`, among those that `name` means, or among all.
fn only<'a>(
    deployment: &'a Deployment,
    name: Option<&str>,
    kind: &str,
    flag: &str,
    fits: impl Fn(&Node) -> bool,
) -> Result<&'a Node> {
    let mut nodes =
        name.map_or_else(|| Ok(deployment.nodes.iter().collect()), |name| deployment.nodes_named(name))?;
    nodes.retain(|node| fits(node));
    match nodes[..] {
        [node] => Ok(node),
        [] => Err(error!("{flag} names no {kind} that fits. See `redoubtctl status`.")),
        _ => {
            let all = joined(nodes.iter().map(|node| &node.member), ", ");
            Err(printable_error!("Choose one {kind} with {flag} HOST:PORT: {all}."))
        }
    }
}
