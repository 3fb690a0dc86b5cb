//! Moves slots with CLUSTER MIGRATESLOTS. The two nodes do the work, and go on if this program ends.

use redoubt_cluster::migration::AWAITS_STANDBY;
use redoubt_wire::slot_set::SlotSet;

use super::survey::{Node, Survey};
use redoubt_admin::link::is_error;
use redoubt_admin::link::migrations::{Job, list, refusal, running};
use redoubt_admin::terminal::joined;
use redoubt_admin::{Admin, Result, error};

/// Whether both nodes support CLUSTER MIGRATESLOTS and run the same server software. Implementations share the command,
/// but not the protocol between the nodes. A shard with an automatic set moves slots key by key with one that gets no set.
pub(super) fn is_possible(admin: &Admin, source: &Node, target: &Node) -> Result<bool> {
    for (one, other) in [(source, target), (target, source)] {
        if one.wants_set()? && !other.gets_set(admin)? && one.is_automatic()? {
            return Ok(false);
        }
    }
    let is_redoubt = |node: &Node| node.link.info("INFO server").map(|info| !info.redoubt_version.is_empty());
    Ok(exports(source)?.is_some() && exports(target)?.is_some() && is_redoubt(source)? == is_redoubt(target)?)
}

/// Moves slots atomically, and reports the migration job to `watch` while it runs.
pub(super) fn move_slots(
    admin: &Admin,
    (source, target): (&Node, &Node),
    slots: &SlotSet,
    watch: impl Fn(&Job),
) -> Result {
    let earlier = exports(source)?.unwrap_or_default();
    let ranges = joined(slots.ranges().into_iter().flat_map(<[u16; 2]>::from), " ");
    begin(admin, source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {ranges} NODE {}", target.me.id))?;
    let is_new = |job: &Job| earlier.iter().all(|old| old.get("name") != job.get("name"));
    match follow(admin, source, Some(target), is_new, watch)? {
        Some(job) if job.get("state") != "success" => {
            Err(error!("{source} did not move {job}: {}", job.get("message")))
        }
        _ => Ok(()),
    }
}

/// Starts the migration, passing on the user's login as for MIGRATE. A source that does not accept a login uses its
/// `masterauth`.
fn begin(admin: &Admin, source: &Node, line: &str) -> Result {
    if let Some(password) = &admin.login.password {
        let login = ["AUTH", admin.login.user.as_deref().unwrap_or("default"), password];
        let reply =
            source.link.try_words(&line.split(' ').chain(login).map(str::as_bytes).collect::<Vec<_>>())?;
        if !is_error(&reply, "syntax error") {
            return source.link.accept(reply).map(drop);
        }
    }
    source.link.call(line).map(drop)
}

/// One message for each of the node's migration jobs that keeps slots from being served.
pub(super) fn interrupted(survey: &Survey, node: &Node) -> Result<Vec<String>> {
    let lacks_target = |job: &Job| {
        matches!(job.get("state"), "failover-paused" | "failover-granted")
            && survey.named(job.target()).is_none()
    };
    let jobs = list(&node.link)?.into_iter().flatten().filter(|job| job.is_in_doubt() || lacks_target(job));
    Ok(jobs.map(|job| refusal(&node.link, &job)).collect())
}

/// Waits until the node's migration jobs have succeeded or failed. Returns whether there were any.
pub(super) fn wait_for_all(admin: &Admin, survey: &Survey, node: &Node) -> Result<bool> {
    let jobs = running(&node.link)?;
    for job in &jobs {
        admin.out.say(format_args!(">>> Waiting for {node}, which is moving {job}"));
        follow(
            admin,
            node,
            survey.named(job.target()),
            |other| other.get("name") == job.get("name"),
            |_| {},
        )?;
    }
    Ok(!jobs.is_empty())
}

/// Waits for the end of a migration job, and returns the job unless the node has dropped it from its list.
fn follow(
    admin: &Admin,
    node: &Node,
    target: Option<&Node>,
    is_meant: impl Fn(&Job) -> bool,
    watch: impl Fn(&Job),
) -> Result<Option<Job>> {
    let (mut job, mut awaits_standby_since) = (None, None);
    admin.wait_for_work(|| {
        job = exports(node)?.into_iter().flatten().find(&is_meant);
        Ok(job.as_ref().filter(|job| !job.has_ended()).map(|job| {
            watch(job);
            // No bytes move while the target saves its snapshot before the handover, so the save counts as progress.
            let target = target.filter(|_| job.has_sent_all_keys());
            // So does the wait for the standby, which the target limits.
            if target.is_some_and(|target| awaits_standby(target, job)) {
                let since = awaits_standby_since.get_or_insert_with(|| {
                    admin.out.say(format_args!(">>> {AWAITS_STANDBY}"));
                    std::time::Instant::now()
                });
                return format!("The standby has lacked the keys for {:?}.", since.elapsed());
            }
            let info = target.and_then(|target| target.link.info("INFO persistence").ok());
            let saved = match info.map_or(0, |info| info.current_save_keys_processed) {
                0 => String::new(),
                keys => format!(", {keys} keys saved by the target"),
            };
            format!("{node} is still moving {job}, {}{saved}. {}", job.progress(), job.advice())
        }))
    })?;
    Ok(job)
}

fn awaits_standby(target: &Node, export: &Job) -> bool {
    let mut jobs = list(&target.link).into_iter().flatten().flatten();
    jobs.any(|job| job.get("name") == export.get("name") && job.get("message") == AWAITS_STANDBY)
}

/// The migration jobs in which the node is the source, ended or not.
fn exports(node: &Node) -> Result<Option<Vec<Job>>> {
    Ok(list(&node.link)?.map(|jobs| jobs.into_iter().filter(Job::is_export).collect()))
}
