//! The steps of `add` under Sentinels: new nodes follow the master, and new Sentinels get the settings of the others.

use redoubt_admin::deployment::{Deployment, Member, address_in, field};
use redoubt_admin::link::Address;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error};

use super::{Newcomer, begin, demand_empty, until_copied};
use crate::ctl::Ctl;
use crate::verbs::hosts::membership;

/// Returns `false` in a dry run.
pub(super) fn join(ctl: &Ctl, deployment: &Deployment, newcomers: &[Newcomer]) -> Result<bool> {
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
