//! `pause` and `resume`: automatic failover off until an end time, and on again.
//!
//! Each Sentinel, or each node of a cluster, keeps the end in its file. It gets the end by its own clock, so the clocks
//! need not agree.

use redoubt_admin::deployment::maintenance::{CLUSTER_PAUSE, SENTINEL_PAUSE, span};
use redoubt_admin::deployment::{Deployment, Member, Mode, Node};
use redoubt_admin::link::is_error;
use redoubt_admin::options::Target;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Error, Result};

use super::set_and_keep;
use crate::ctl::Ctl;

const DAY_SECS: u64 = 86_400;
const LONGEST_SECS: u64 = 7 * DAY_SECS;

#[derive(Debug, clap::Args)]
#[command(after_help = "In a cluster, the command fails if any node is unreachable. Under Sentinels, it \
    fails if the unreachable ones could form a quorum. Even then, failover stays paused on the members that \
    it has reached. A restarted master yields to an in-sync replica that holds more, also in a pause.")]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// How long the pause lasts, such as 90s, 30m or 2h; a week at most
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = seconds)]
    secs: u64,
}

fn seconds(word: &str) -> Result<u64> {
    let secs = redoubt_admin::span::with_unit(word).map(|ms| ms / 1000);
    let secs = secs.filter(|secs| (1..=LONGEST_SECS).contains(secs));
    secs.ok_or_else(|| "write a number with s, m, h or d, from 1s to 7d".into())
}

pub fn pause(ctl: &Ctl, args: &Arguments) -> Result {
    let deployment = ctl.survey()?;
    if !deciders(&deployment)?.iter().any(|member| member.is_redoubt()) {
        return Err(Error::no("Redis and Valkey have no pause of automatic failover."));
    }
    let length = span(args.secs);
    warn_of_replicas_that_forget(ctl, &deployment);
    if !ctl.agree_to(&[step(&deployment, &format!("Pause automatic failover for {length}"))?])? {
        return Ok(());
    }
    // The question may have taken a while, and the end counts from the members' clocks.
    let deployment = ctl.survey()?;
    let missed = set_everywhere(ctl, &deployment, Some(args.secs))?;
    // Sentinels without the pause cannot fail over if they are fewer than their quorum.
    let quorums = deployment.answering_sentinels().map(|one| one.number("quorum"));
    if missed as u64 >= quorums.min().unwrap_or(1) {
        return Err("A failover is still possible, because of the members above. Start or upgrade them, and run this \
                    again. `redoubtctl resume` ends the pause of the others."
            .into());
    }
    ctl.out.record("seconds", args.secs);
    ctl.out.say(format_args!(
        "[OK] For {length}, a master that is down is not replaced. `redoubtctl resume` ends that."
    ));
    Ok(())
}

pub fn resume(ctl: &Ctl) -> Result {
    let deployment = ctl.survey()?;
    if !ctl.agree_to(&[step(&deployment, "End the pause of automatic failover")?])? {
        return Ok(());
    }
    if set_everywhere(ctl, &deployment, None)? > 0 {
        return Err("The members above keep their pause until its end, if they have one. All others have resumed. Run \
                    this again when they are back."
            .into());
    }
    ctl.out.say("[OK] Automatic failover is not paused.");
    Ok(())
}

/// The members that begin a failover.
fn deciders(deployment: &Deployment) -> Result<Vec<&Member>> {
    match deployment.mode {
        Mode::Sentinel => Ok(deployment.sentinel_members().collect()),
        Mode::Cluster => Ok(deployment.members().collect()),
        Mode::Standalone => {
            Err("No Sentinel was heard on this master. If some run, name one of them as ADDRESS.".into())
        }
    }
}

fn step(deployment: &Deployment, what: &str) -> Result<String> {
    Ok(format!("{what} on {}", joined(deciders(deployment)?, ", ")))
}

/// A failover is all that keeps a replica of Redis or Valkey from copying a master that returns empty.
fn warn_of_replicas_that_forget(ctl: &Ctl, deployment: &Deployment) {
    let is_foreign =
        |node: &&Node| node.member.answers() && !node.member.is_redoubt() && !deployment.is_master(node);
    for node in deployment.nodes.iter().filter(is_foreign) {
        ctl.out.warn(format!(
            "{} is no Redoubt: if its master returns without data, it copies that.",
            node.member
        ));
    }
}

/// Begins a pause of `secs` on every member that decides, or ends it. Warns of those that it misses, and counts them.
fn set_everywhere(ctl: &Ctl, deployment: &Deployment, secs: Option<u64>) -> Result<usize> {
    let mut missed = Vec::new();
    for member in deciders(deployment)? {
        let end = secs.map_or(0, |secs| member.clock_secs() + secs);
        let why = match set(ctl, deployment, member, &end.to_string()) {
            Ok(false) if secs.is_some() => format!("Its program ({}) has no pause.", member.version()),
            Ok(_) => continue,
            Err(why) => why.to_string(),
        };
        ctl.out.warn(format!("{member} was left out. {why}"));
        missed.push(member.to_string());
    }
    ctl.out.record("left_out", &missed);
    Ok(missed.len())
}

/// Sets the end of a member's pause. Returns whether the member knows of pauses.
fn set(ctl: &Ctl, deployment: &Deployment, member: &Member, end: &str) -> Result<bool> {
    if let Some(absence) = &member.absence {
        return Err(absence.why().clone());
    }
    if deployment.mode == Mode::Cluster {
        let node = super::node_at(deployment, &member.address)?;
        let config = node.config.as_ref().ok_or("It refuses CONFIG GET.")?;
        return Ok(config.contains_key(CLUSTER_PAUSE)
            && set_and_keep(ctl, node, CLUSTER_PAUSE, end).map(|_| true)?);
    }
    let link = ctl.connect_sentinel(&member.address)?;
    let reply =
        link.try_words(&["SENTINEL", "SET", &deployment.name, SENTINEL_PAUSE, end].map(str::as_bytes))?;
    Ok(!is_error(&reply, "Unknown option") && link.accept(reply).map(|_| true)?)
}

#[cfg(test)]
mod tests {
    use super::seconds;

    #[test]
    fn a_pause_has_a_unit_and_an_end() {
        assert_eq!(["90s", "30m", "7d"].map(seconds), [Ok(90), Ok(1800), Ok(604_800)]);
        for wrong in ["", "60", "0s", "8d", "-1h", "1.5h", "ms", "18446744073709551615d"] {
            assert!(seconds(wrong).is_err(), "{wrong}");
        }
    }
}
