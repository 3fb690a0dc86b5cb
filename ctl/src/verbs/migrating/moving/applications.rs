//! Checks whether the source's applications will work on the target. After the cut-over there is no easy way back, so it
//! refuses until the operator has waived each finding by its name.

use redoubt_admin::deployment::Mode;
use redoubt_admin::deployment::side::Side;
use redoubt_admin::link::{Link, users};
use redoubt_admin::terminal::{joined, shell_word};
use redoubt_admin::{Error, Result};
use redoubt_workload::fitness::{self, Gravity};
use redoubt_workload::recording::Cause;

use super::layout::{self, Shard};
use super::{Move, check};
use crate::verbs::migrating::record::watch::Watch;

/// The word of `--waive` for every finding.
const ALL: &str = "all";
/// The findings that say that a check could not be made.
const UNCHECKED_USERS: &str = "unchecked-users";
const UNCHECKED_REQUESTS: &str = "unchecked-requests";

/// Warns of all that applications would meet on the target. Fails if this is a cut-over, and something is not waived.
pub fn check(job: &Move<'_>, from: &Side, source: &[Shard], is_new: bool) -> Result {
    let mut found = check::warn_of_missing_commands(job, from, source)?;
    let target = &layout::look(&job.to)?[0].link;
    found.extend(missing_users(job, &source[0].link, target)?);
    // A run that only goes on with a move should not lose time, in which the source's backlog may run out.
    let matters = is_new || job.args.cut_over || job.ctl.dry_run;
    if matters && job.target.mode == Mode::Cluster && source[0].mode != Mode::Cluster {
        found.extend(refused_by_cluster(job, from, target)?);
    }
    found.sort();
    found.dedup();
    job.ctl.out.record("obstacles", &found);
    found.retain(|name| !job.args.waive.iter().any(|word| word == ALL || word.eq_ignore_ascii_case(name)));
    if found.is_empty() {
        return Ok(());
    }
    let option = format!("--waive {}", shell_word(&joined(job.args.waive.iter().chain(&found), ",")));
    if job.args.cut_over {
        return Err(Error::refused(format!(
            "The applications may fail on the target: see the warnings above. Change that, or accept it with {option}."
        )));
    }
    job.say(format_args!("[WARNING] The cut-over will refuse until that is changed, or you pass {option}."));
    Ok(())
}

/// The source's users that can reach keys, and that cannot log in on the target, each as `user:NAME`.
fn missing_users(job: &Move<'_>, source: &Link, target: &Link) -> Result<Vec<String>> {
    let (Some(theirs), Some(ours)) =
        (users(&source.try_call("ACL LIST")?), users(&target.try_call("ACL LIST")?))
    else {
        job.say("[WARNING] The source's users were not looked for on the target, since one side refuses ACL LIST.");
        return Ok(vec![UNCHECKED_USERS.into()]);
    };
    let is_on = |rules: &str| rules.split(' ').any(|rule| rule == "on");
    let mut missing = Vec::new();
    for (name, rules) in &theirs {
        if is_on(rules) && rules.contains('~') && !ours.get(name).is_some_and(|rules| is_on(rules)) {
            job.say(format_args!(
                "[WARNING] The source's user '{name}' does not exist on the target, or is off there. Copy it with \
                 `redoubtctl user copy`, or give its applications another login."
            ));
            missing.push(format!("user:{name}"));
        }
    }
    Ok(missing)
}

/// Watches the source, and returns the names of the requests that the cluster would refuse, or might.
fn refused_by_cluster(job: &Move<'_>, from: &Side, target: &Link) -> Result<Vec<String>> {
    let (watch, filter) = (Watch::prepare(from)?, job.scope.filter.clone());
    job.say(watch.announcement(job.args.watch));
    let choice = Box::new(move |db, key: &[u8]| filter.takes_database(db) && filter.takes_key(key));
    let watched = match watch.run(job.ctl, job.args.watch, choice) {
        Err(why) if why.is_reply("") => {
            job.say(format_args!(
                "[WARNING] The source's requests were not watched. {}",
                joined(why.to_string().lines(), " ")
            ));
            watch.without_monitor()
        }
        watched => watched?,
    };
    let mut observed = watched.since_the_start();
    // The target has answered for its commands already. A database is in order if the move gives its keys another
    // number, or if the target has it.
    let mut obstacles = Vec::new();
    for obstacle in observed.recording.obstacles {
        let is_settled = match (obstacle.cause, obstacle.name.strip_prefix("db")) {
            (Cause::UnknownCommand, _) => true,
            (Cause::Database, Some(_)) if job.scope.into_db.is_some() => true,
            (Cause::Database, db) if obstacle.name != "SWAPDB" => {
                target.try_call(format!("SELECT {}", db.unwrap_or("1")))?.error_text().is_none()
            }
            _ => false,
        };
        if !is_settled {
            obstacles.push(obstacle);
        }
    }
    observed.recording.obstacles = obstacles;
    let mut findings = fitness::findings(&observed.recording, &observed.examples);
    findings.iter().for_each(|finding| job.ctl.out.warn(&finding.text));
    findings.retain(|finding| finding.gravity != Gravity::Hot);
    match observed.recording.requests {
        0 => job.say("[WARNING] No request of an application was seen, so none was checked against the cluster's rules."),
        requests if findings.is_empty() => job.say(format_args!("A cluster serves the {requests} requests that were watched.")),
        _ => {}
    }
    let mut names = Vec::from_iter(findings.into_iter().map(|finding| finding.name));
    if observed.recording.requests == 0 {
        names.push(UNCHECKED_REQUESTS.into());
    }
    Ok(names)
}
