//! `kubernetes prepare`, `make-way` and `settle`: the work of an upgrade that spans pods.
//!
//! Each makes passes until one finds nothing left to do. A pass begins with what Kubernetes and the members say, so a
//! hook that was interrupted is continued by the next upgrade or rollback.

use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, raise};
use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::options::Options;
use redoubt_admin::pauses::Pauses;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Result, error};
use serde_json::{Value, json};

use super::api::Api;
use super::layout::{Layout, set_of};
use super::rollout::{self, Pod, State};
use super::room::{self, Memory};
use super::{Log, cache, enter, files, founding, idle, shards, volumes};
use crate::verbs::cluster::Verb;
use crate::verbs::hosts::{membership, remove};
use crate::verbs::maintenance::switchover;

const PAUSES: Pauses = Pauses::growing(500, 3000, 10);
const ACCOUNT_INTERVAL: Duration = Duration::from_secs(3);
/// The findings that must not hold up an upgrade, which may be their cure.
pub const CURABLE: [&str; 2] = ["memory-full", "clients-near-limit"];
/// The risks which show that the members do not run as the release declares.
pub const NOT_IN_FORCE: [&str; 2] = ["config-refused", "config-awaits-master"];

#[derive(Debug, clap::Args)]
pub struct Hook {
    #[command(flatten)]
    layout: Layout,
    /// The longest run. Usually Helm's `--timeout` ends the hook sooner, by deleting its account
    #[arg(long = "deadline", env = "REDOUBTCTL_HOOK_DEADLINE", value_name = "SECONDS", default_value_t = 24 * 3600)]
    deadline_secs: u64,
}

pub fn prepare(options: &Options, hook: &Hook, fixed: &str, memory: &Memory) -> Result {
    let (api, layout) = (begin(hook)?, &hook.layout);
    let sets = until_done(|| api.sets());
    // The chart checks this too, but cannot under `helm template`.
    let mut installed = sets.iter().filter_map(volumes::fixed_of).map(volumes::without_size);
    if let Some(values) = installed.find(|values| *values != volumes::without_size(fixed)) {
        return Err(error!("These values cannot change: {values}. Keep them, or install a second release."));
    }
    // An upgrade that was interrupted after `make_way` has left pods that no StatefulSet counts.
    let has_orphans = until_done(|| {
        let pods = layout.pods().iter().map(|pod| api.pod(pod)).collect::<Result<Vec<_>>>()?;
        Ok(pods.iter().any(|pod| !pod.is_null() && pod["metadata"]["ownerReferences"].is_null()))
    });
    if has_orphans || !sets.is_empty() {
        match enter(options).and_then(|ctl| ctl.survey()) {
            Ok(deployment) => {
                if has_orphans && deployment.nodes.iter().any(|node| layout.drops(&host_of(node))) {
                    return Err(
                        "An interrupted upgrade has left pods without a StatefulSet. Upgrade with the \
                         present `replicas` and `shards` first."
                            .into(),
                    );
                }
                deployment
                    .nodes
                    .iter()
                    .try_for_each(|node| room::demand_in_node(&node.member.info, memory))?;
            }
            // The upgrade may be the cure for members that do not answer.
            Err(why) => {
                Log::default()
                    .say(format_args!("[WARNING] Cannot check that the data fit into `maxmemoryMb`. {why}"));
            }
        }
    }
    if !surplus(&sets, layout).is_empty() {
        free_surplus_pods(options, layout, memory)?;
    }
    Ok(())
}

pub fn make_way(hook: &Hook, fixed: &str) -> Result {
    let api = begin(hook)?;
    until_done(|| volumes::make_way(&api, &hook.layout, fixed));
    Ok(())
}

/// Takes masters and slots off the pods that the layout drops.
fn free_surplus_pods(options: &Options, layout: &Layout, memory: &Memory) -> Result {
    let deployment = until_done(|| enter(options)?.survey());
    if let Some(shards) = layout.shards {
        let masters = Vec::from_iter(deployment.serving().map(|master| &master.member.info));
        room::demand_in_shards(&masters, shards, memory)?;
    }
    // Surplus pods end together, and the others have to outvote their Sentinels.
    let (wanted, voters) = (layout.pods(), deployment.sentinels.len());
    if wanted.len() * 2 <= voters {
        return Err(error!(
            "Most of the {voters} Sentinels have to stay. Lower `replicas` to {} first.",
            voters / 2 + 1
        ));
    }
    until_done(|| {
        let deployment = enter(options)?.survey()?;
        let mut sentinels = deployment.sentinel_members();
        if let Some(down) = sentinels.find(|it| !it.answers() && !layout.drops(&it.address.host)) {
            return Err(error!("Sentinel {down} has to answer before others go. See its pod."));
        }
        for master in deployment.masters().filter(|master| layout.drops(&host_of(master))) {
            let stays = |node: &&Node| node.member.answers() && !layout.drops(&host_of(node));
            let successor =
                deployment.replicas_of(master.shard).filter(stays).max_by_key(|it| deployment.is_in_set(it));
            let host = host_of(master);
            let shard_stays =
                wanted.iter().any(|pod| Some(set_of(pod)) == layout.release.pod_at(&host).map(set_of));
            match successor {
                Some(node) => switchover::to(&mut enter(options)?, node)?,
                None if shard_stays => return Err(error!("No pod that stays can take over from {host}.")),
                None => {}
            }
        }
        match layout.shards {
            Some(_) => shards::shrink(enter(options)?.alone("kubernetes prepare")?, layout),
            None => Ok(()),
        }
    });
    Ok(())
}

/// The StatefulSets that have pods which the layout lacks.
fn surplus<'a>(sets: &'a [Value], layout: &Layout) -> Vec<&'a str> {
    let name_if_surplus = |set: &'a Value| {
        let (name, last) =
            (set["metadata"]["name"].as_str()?, set["spec"]["replicas"].as_u64()?.checked_sub(1)?);
        (!layout.pods().contains(&format!("{name}-{last}"))).then_some(name)
    };
    sets.iter().filter_map(name_if_surplus).collect()
}

pub fn settle(options: &Options, hook: &Hook) -> Result {
    let (api, layout) = (begin(hook)?, &hook.layout);
    // A changed pod gets its files at once, and any other within a minute or two.
    let stamp = json!({"annotations": {"redoubt/upgraded": jiff::Timestamp::now().to_string()}});
    until_done(|| layout.pods().iter().try_for_each(|pod| api.mark(pod, &stamp)));
    until_done(|| volumes::enlarge(&api, layout));
    // A pod that loses its machine through this hook may have a template that fits on none.
    let mut has_stopped_a_pod = false;
    until_done(|| {
        let pods = pods(&api, layout)?;
        let may_be_idle = !has_stopped_a_pod && rollout::awaits_only_machines(&pods);
        // If the members cannot be asked, the pass says which pod is missing, and why.
        if may_be_idle && idle::is_as_declared(&enter(options)?, layout, &pods).unwrap_or(false) {
            let absent = joined(pods.iter().filter(|pod| pod.lacks_machine).map(|pod| &pod.name), ", ");
            Log::default().say(format_args!("[WARNING] Nothing is left to change, but no working machine runs {absent}. See `kubectl get nodes`."));
            return Ok(());
        }
        let Some(pod) = pass(options, layout, &api, &pods)? else { return Ok(()) };
        has_stopped_a_pod |= !pod.lacks_machine;
        Err(error!("Replacing the pod {}.", pod.name))
    });
    Ok(())
}

/// Takes the next steps of `settle`. Returns the pod that it has deleted, or `None` if all is done. The error says what is awaited.
fn pass<'a>(options: &Options, layout: &Layout, api: &Api, pods: &'a [Pod]) -> Result<Option<&'a Pod>> {
    let wait_for = |states: &[State], what: &str| match pods.iter().find(|pod| states.contains(&pod.state)) {
        Some(Pod { name, complaint: Some(why), .. }) => Err(error!("The pod {name} {what}: {why}")),
        Some(Pod { name, .. }) => {
            Err(error!("The pod {name} {what}. If that lasts, see its events and its log."))
        }
        None => Ok(()),
    };
    if let Some(pod) = rollout::broken(pods) {
        api.delete(&pod.name, &pod.uid)?;
        return Ok(Some(pod));
    }
    wait_for(&[State::Stuck], "does not end, so its machine may be dead")?;
    wait_for(&[State::Gone, State::Stopped], "does not run yet")?;
    let mut ctl = enter(options)?;
    if layout.shards.is_some() {
        founding::demand_over(&ctl, &layout.release)?;
        shards::join(&mut ctl, layout)?;
    }
    wait_for(&[State::Unready], "is not ready yet")?;
    // An outdated pod may have other Secrets.
    for pod in pods.iter().filter(|pod| !pod.is_outdated) {
        files::demand_in_force(&ctl.connect(&layout.release.node(&pod.name))?)?;
    }
    let deployment = ctl.with_logins(ctl.survey()?)?;
    let dropped = Vec::from_iter(deployment.members().filter(|member| layout.drops(&member.address.host)));
    if !dropped.is_empty() {
        if dropped.iter().all(|member| !member.answers()) {
            remove::run(enter(options)?.alone("remove")?, &joined(dropped, ","))?;
        }
        return Err("The surplus pods are leaving.".into());
    }
    demand_health(&deployment, pods, layout)?;
    ctl.stay_alone("kubernetes settle")?;
    let is_master = |pod: &str| deployment.masters().any(|it| host_of(it) == layout.release.node(pod).host);
    if let Some(pod) = rollout::next(pods, is_master) {
        api.delete(&pod.name, &pod.uid)?;
        return Ok(Some(pod));
    }
    if let Some(it) = deployment.finding(&NOT_IN_FORCE) {
        return Err(error!("{it}"));
    }
    if layout.shards.is_some() {
        Verb::share_slots(&deployment.master_of(0).member.address).run(&ctl)?;
        if let Some(node) = cache::better_master(&deployment) {
            switchover::to(&mut ctl, node)?;
            return Err("Spreading the masters over the zones.".into());
        }
    }
    for set in surplus(&api.sets()?, layout) {
        ctl.out.say(format_args!(
            "[WARNING] The StatefulSet {set} is surplus, and its pods block drains. Delete it."
        ));
    }
    membership::report(&ctl, &deployment, false);
    ctl.out.say("[OK] All pods run as the release declares.");
    Ok(None)
}

fn pods(api: &Api, layout: &Layout) -> Result<Vec<Pod>> {
    let mut sets = api.sets()?;
    sets.retain(|set| set["status"]["observedGeneration"] == set["metadata"]["generation"]);
    let read = |name: String| match sets.iter().find(|set| set["metadata"]["name"] == set_of(&name)) {
        Some(set) => api.pod(&name).map(|pod| Pod::new(name, &pod, set, jiff::Timestamp::now())),
        None => Err(error!("Kubernetes has not taken up the StatefulSet {} yet.", set_of(&name))),
    };
    layout.pods().into_iter().map(read).collect()
}

/// Fails unless all pods are members that do their part, so that the others could do without any one.
fn demand_health(deployment: &Deployment, pods: &[Pod], layout: &Layout) -> Result {
    let trouble = deployment.troubles().find(|it| !CURABLE.contains(&it.name));
    if let Some(it) = trouble.or_else(|| deployment.login_trouble()) {
        return Err(error!("{it}"));
    }
    for host in pods.iter().map(|pod| layout.release.node(&pod.name).host) {
        let has_voter =
            layout.shards.is_some() || deployment.sentinels.iter().any(|it| it.member.address.host == host);
        if !has_voter || deployment.nodes.iter().all(|node| host_of(node) != host) {
            return Err(error!("The members do not know {host} yet."));
        }
    }
    membership::unsettled(deployment).map_or(Ok(()), |why| Err(why.into()))
}

/// The name that a node announces.
fn host_of(node: &Node) -> String {
    node.cluster.as_ref().map_or_else(|| node.member.address.host.clone(), |own| own.me.hostname.to_string())
}

/// Makes sure that the hook ends with its account, also in the middle of a step, so that it never works against the next.
fn begin(hook: &Hook) -> Result<Api> {
    let (layout, limit) = (&hook.layout, Duration::from_secs(hook.deadline_secs));
    let (api, start) = (Api::of_this_pod(&layout.release)?, Instant::now());
    std::thread::spawn(move || {
        while !api.is_logged_out() && start.elapsed() < limit {
            std::thread::sleep(ACCOUNT_INTERVAL);
        }
        let setting = if start.elapsed() < limit { "--timeout" } else { "`jobs.hookDeadlineSeconds`" };
        Log::default().say(format_args!(
            "The time is up. Run `helm upgrade` again with a longer {setting}, or `helm rollback`."
        ));
        // The signal lets a step lift what it holds.
        let _ = raise(Signal::SIGTERM);
    });
    Api::of_this_pod(&layout.release)
}

/// Repeats a pass until it succeeds, or the thread of [`begin`] ends the hook.
fn until_done<T>(mut pass: impl FnMut() -> Result<T>) -> T {
    let (mut log, mut pauses) = (Log::default(), PAUSES);
    loop {
        match pass().map_err(|why| log.say(why)) {
            Ok(done) => return done,
            Err(true) => pauses = PAUSES,
            Err(false) => {}
        }
        pauses.sleep();
    }
}
