//! An event in words, for a line that begins with the member's address.

use redoubt_admin::terminal::joined;
use redoubt_history::{Cause, Event, Failover, Lacked, LastRun, SyncReason};

/// The event's name, as in its record.
pub fn name(event: &Event) -> String {
    serde_json::json!(event)["event"].as_str().unwrap_or_default().into()
}

/// Describes an event in words.
pub fn details(event: &Event) -> String {
    match event {
        Event::Failover(failover) => of_failover(failover),
        Event::Start { version, last_run } => {
            let after = match last_run {
                LastRun::Unknown => "with no earlier run on record",
                LastRun::Clean => "after a clean stop",
                LastRun::Unclean => "with no stop on record: a crash, a kill or a power cut",
            };
            format!("started version {version} {after}")
        }
        Event::Damaged { file, fault, action } => format!("found {file} damaged ({fault}), and {action}"),
        Event::KeysDiffer { master, keys, master_keys } => {
            let spread = if keys == master_keys { " in other databases" } else { "" };
            format!("had {keys} keys where its master {master} had {master_keys}{spread}")
        }
        Event::Backup { .. } => "was told of the latest backup".into(),
        Event::SetRaised { from, to } if from == to => {
            format!("was told that target-sync-replicas stays at {from}")
        }
        Event::SetRaised { from, to } => {
            format!("was told that a switchover raises target-sync-replicas from {from} to {to}")
        }
        Event::SetEnded { reason, .. } => format!("ended the automatic in-sync set, since {reason}"),
        Event::SlotsLost { slots } => format!("was told that `recover` gave up the keys of {slots} slots"),
        Event::VipMoved { addresses } => {
            format!("was told that a switchover has moved the route of {}", joined(addresses, ", "))
        }
        Event::Stop => "stopped on request".into(),
        Event::Stall { duration_ms } => format!("stood still for at least {}", duration(*duration_ms)),
        Event::SlowCommand { command, client, duration_ms } => {
            format!("kept other clients waiting for {} with {command} from {client}", duration(*duration_ms))
        }
        Event::VipOutage { duration_ms, .. } => {
            format!(
                "did not answer at the virtual IP for about {}; its agent's log says why",
                duration(*duration_ms)
            )
        }
        Event::FullSync { replica, reason } => {
            let why = match reason {
                SyncReason::NoHistory => "had no replication history to continue from",
                SyncReason::OtherHistory => "had data of another history",
                SyncReason::Ahead => "was ahead of this master",
                SyncReason::Backlog => {
                    "had missed more than the backlog held: the master had restarted, or repl-backlog-size is too small"
                }
            };
            format!("has to send all data to {replica}, which {why}")
        }
        Event::Copied { master, duration_ms, lacked_bytes, .. } => {
            let given_up = match lacked_bytes {
                Some(bytes @ 1..) => format!(", and gave up {bytes} bytes that this master lacked"),
                _ => String::new(),
            };
            format!("copied all data of {master} in {}{given_up}", duration(*duration_ms))
        }
    }
}

/// The master that a failover has replaced, and why.
pub fn cause(Failover { from, to, was_down, cause, vip_obstacle, was_host_silent, .. }: &Failover) -> String {
    if let Some(obstacle) = vip_obstacle {
        return format!("replaced {from}, whose host could not hold the virtual IP (agent: {obstacle})");
    }
    let why = match cause {
        Some(Cause::Down) if *was_host_silent => ", whose host had stopped answering",
        Some(Cause::Down) => ", which was down",
        Some(Cause::Refused) => ", which was down and refused connections",
        Some(Cause::Restarted) => ", which had restarted and may have lost data",
        Some(Cause::Shutdown) => ", which was shutting down",
        Some(Cause::Switchover) => " in a planned switchover",
        Some(Cause::Forced) => " in a forced failover",
        Some(Cause::Takeover) => " by CLUSTER FAILOVER TAKEOVER",
        Some(Cause::AcceptLoss) => " by a failover with ACCEPT-LOSS",
        Some(Cause::Sick) => ", which was sick",
        Some(Cause::PowerCut) => " after a power cut, which may have lost the writes of its last second",
        None if *was_down => ", which a witness saw down (the leader's record is missing)",
        None => " for an unknown cause (the leader's record is missing)",
    };
    if from == to { format!("went on as the master{why}") } else { format!("replaced {from}{why}") }
}

/// The part of the old master's stream that the new one lacked.
pub fn lacked(failover: &Failover) -> String {
    match failover.lacked {
        Lacked::Nothing => "nothing".into(),
        _ if failover.was_in_sync => "no acknowledged write".into(),
        Lacked::Unknown => "unknown".into(),
        Lacked::AtLeast(bytes) => format!("at least {bytes} bytes"),
    }
}

fn of_failover(failover: &Failover) -> String {
    let phases = &failover.phases;
    let mut text = format!("{}; lacked: {}", cause(failover), lacked(failover));
    if !phases.is_empty() {
        let each = phases.iter().map(|phase| format!("{} {}", phase.name, duration(phase.duration_ms)));
        text += &format!("; {}", joined(each, ", "));
    }
    text
}

/// A length of time, such as `12 ms` or `5.03 s`.
pub fn duration(ms: u64) -> String {
    if ms < 1000 { format!("{ms} ms") } else { format!("{}.{:02} s", ms / 1000, ms % 1000 / 10) }
}
