//! Events from the servers' logs, and the parts of an outage from the events.
//!
//! Logs serve where subscriptions would not: a cluster publishes no events, and a server behind a partition still logs.

use std::time::SystemTime;

use super::results::{Event, Outage, Phases};
use super::stage::Stage;
use crate::history::ms;
use crate::server::Server;
use crate::traffic::Traffic;

const DAY_MS: f64 = 86_400_000.0;
/// The margin around an outage within which events count. Log times are whole milliseconds, and a planned failover
/// votes just before its pause.
const SLACK_MS: f64 = 50.0;
/// Substrings of the nodes' log lines that report a change, in lower case. A Sentinel's events begin with + or -.
const TELLING: [&str; 20] = [
    "as failing",
    "has stopped answering",
    "fail message",
    "clear fail",
    "election",
    "cluster state changed",
    "manual failover",
    "reconfiguring myself",
    "master mode enabled",
    "connection with master lost",
    "successful partial resync",
    "finished with success",
    "gone back to",
    "ready to accept",
    "ready to exit",
    "shutting down as the master",
    "no space left",
    "looks solved",
    "address updated",
    "in-sync",
];
/// The Sentinel events that are left out, since they only accompany other events.
const NOISE: [&str; 4] = ["+slave", "+failover-state", "+new-epoch", "+config-update"];

/// The context needed to read the logs of a round.
#[derive(Default)]
pub(super) struct Logs {
    /// Addresses and ids, with the names that replace them.
    names: Vec<(String, String)>,
    /// Clock jumps: a server, an offset in its log, and how far its clock is ahead from there on.
    jumps: Vec<(String, usize, i64)>,
    notes: Vec<Event>,
}

impl Logs {
    pub async fn of(stage: &Stage) -> Logs {
        let mut logs = Logs::default();
        logs.learn_addresses(stage);
        let (command, servers) = if stage.sentinels().is_empty() {
            ("CLUSTER", stage.nodes())
        } else {
            ("SENTINEL", stage.sentinels())
        };
        for server in servers {
            logs.names.extend(server.ask(&[command, "MYID"]).await.map(|id| (id, server.name().into())));
        }
        logs
    }

    pub fn learn_addresses(&mut self, stage: &Stage) {
        for (_, server) in stage.servers() {
            self.names.extend(
                [' ', ':']
                    .map(|mark| (format!("{}{mark}{}", server.host(), server.port()), server.name().into())),
            );
        }
    }

    pub fn clock_jumps(&mut self, server: &Server, ahead_ms: i64) {
        self.jumps.push((server.name().into(), server.log().len(), ahead_ms));
    }

    /// Adds an event that the lab saw itself.
    pub fn note(&mut self, traffic: &Traffic, text: String) {
        self.notes.push(Event { at_ms: ms(traffic.now_us()), source: "lab".into(), text });
    }

    /// The events since the load began.
    pub fn events(&self, stage: &Stage, traffic: &Traffic) -> Vec<Event> {
        let now_ms = ms(traffic.now_us());
        let start_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64() * 1e3 - now_ms;
        let mut events = self.notes.clone();
        events.extend(
            stage.servers().flat_map(|(_, server)| self.read(server.name(), &server.log(), start_ms)),
        );
        events.retain(|event| event.at_ms <= now_ms);
        events.sort_by(|a, b| a.at_ms.total_cmp(&b.at_ms));
        events
    }

    /// Reads a log's events. Only the time of day is parsed, so an event before `start_ms` seems to come nearly a day
    /// after it.
    fn read(&self, source: &str, log: &str, start_ms: f64) -> Vec<Event> {
        let (mut events, mut place) = (Vec::new(), 0);
        for line in log.split_inclusive('\n') {
            let jump = self.jumps.iter().rfind(|(name, from, _)| name == source && *from <= place);
            place += line.len();
            let Some((time_ms, text)) = split(line).filter(|(_, text)| is_telling(text)) else { continue };
            let at_ms = (time_ms - jump.map_or(0, |jump| jump.2) as f64 - start_ms).rem_euclid(DAY_MS).ceil();
            events.push(Event { at_ms, source: source.into(), text: self.shorten(text) });
        }
        events
    }

    fn shorten(&self, text: &str) -> String {
        let text = text
            .split(" @ ")
            .next()
            .and_then(|text| text.split(" (user request from").next())
            .unwrap_or(text);
        let text =
            self.names.iter().fold(text.replace(" ()", ""), |text, (long, name)| text.replace(long, name));
        let mut words = Vec::from_iter(text.split_whitespace());
        words.dedup();
        words.join(" ")
    }
}

/// The time of day and the text of a line such as `7:M 25 Dec 2026 09:50:03.289 * Server initialized`.
fn split(line: &str) -> Option<(f64, &str)> {
    let mut parts = line.splitn(7, ' ');
    let seconds =
        parts.nth(4)?.split(':').try_fold(0.0, |sum, part| Some(sum * 60.0 + part.parse::<f64>().ok()?))?;
    Some(((seconds * 1e3).round(), parts.nth(1)?))
}

fn is_telling(text: &str) -> bool {
    if text.starts_with(['+', '-']) {
        return !NOISE.iter().any(|noise| text.starts_with(noise));
    }
    let text = text.to_lowercase();
    TELLING.iter().any(|part| text.contains(part))
}

/// Splits an outage that a failover ended into its phases. `shard` has the names of the key range's nodes.
pub(super) fn phases(outage: Outage, events: &[Event], shard: &[&str]) -> Option<Phases> {
    let Outage { from_ms, to_ms, .. } = outage;
    let during = Vec::from_iter(
        events.iter().filter(|event| (from_ms - SLACK_MS..=to_ms + SLACK_MS).contains(&event.at_ms)),
    );
    let says = |event: &Event, starts: &[&str]| starts.iter().any(|start| event.text.starts_with(start));
    let won = during
        .iter()
        .rposition(|event| says(event, &["Failover election won"]) && shard.contains(&event.source.as_str()));
    let (elected, promoted) = match won {
        // In a cluster, the election's winner becomes master at once, but serves only once it finds the cluster
        // healthy.
        Some(won) => {
            let serves = |event: &&Event| {
                event.source == during[won].source && says(event, &["Cluster state changed: ok"])
            };
            (won, won + during[won..].iter().position(serves).unwrap_or(0))
        }
        None => {
            let promoted =
                during.iter().position(|event| says(event, &["+promoted-slave", "+switch-master"]))?;
            (during[..promoted].iter().rposition(|event| says(event, &["+elected-leader"]))?, promoted)
        }
    };
    // A cluster's replica takes over from a silent host without waiting for the verdict of the others. Only its own word
    // counts then, since the host that is cut off finds all others silent.
    let is_verdict = |event: &Event| {
        says(event, &["+odown", "Marking node", "FAIL message"])
            || (says(event, &["The host of"]) && event.source == during[elected].source)
    };
    let is_about_shard = |event: &Event| {
        let subject = event.text.rsplit("about").next().unwrap_or_default();
        subject.split_whitespace().any(|word| shard.contains(&word) && word != during[elected].source)
    };
    let detected = during.iter().find(|event| is_verdict(event) && is_about_shard(event));
    let [elected_ms, promoted_ms] =
        [elected, promoted].map(|index| during[index].at_ms.clamp(from_ms, to_ms));
    let detected_ms = detected.map_or(from_ms, |event| event.at_ms.clamp(from_ms, elected_ms));
    Some(Phases {
        detection_ms: detected_ms - from_ms,
        election_ms: elected_ms - detected_ms,
        promotion_ms: promoted_ms - elected_ms,
        discovery_ms: to_ms - promoted_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(at_ms: f64, source: &str, text: &str) -> Event {
        Event { at_ms, source: source.into(), text: text.into() }
    }

    fn parts(events: &[Event]) -> Option<[f64; 4]> {
        let phases = phases(
            Outage { range: 0, from_ms: 100.0, to_ms: 1_200.0, is_open: false },
            events,
            &["node-1", "node-4"],
        )?;
        Some([phases.detection_ms, phases.election_ms, phases.promotion_ms, phases.discovery_ms])
    }

    #[test]
    fn a_log_is_read_across_midnight_and_a_jump_of_its_clock() {
        let before = "7:X 31 Dec 2025 23:59:59.500 # +sdown slave h:1 h 1 @ mymaster h 2\nno time\n";
        let names = ["h:1", "h 1"].map(|long| (long.into(), "node-2".into())).into();
        let logs = Logs { names, jumps: vec![("s".into(), before.len(), 60_000)], ..Logs::default() };
        let events = logs.read(
            "s",
            &format!("{before}7:X 01 Jan 2026 00:01:00.250 # +tilt\n"),
            9.0 * DAY_MS - 1_000.0,
        );
        assert_eq!(events, [event(500.0, "s", "+sdown slave node-2"), event(1_250.0, "s", "+tilt")]);
    }

    #[test]
    fn an_election_without_a_promotion_is_no_failover() {
        let events = [
            event(1_100.0, "sentinel-1", "+odown master mymaster node-1 #quorum 2/2"),
            event(1_110.0, "sentinel-1", "+elected-leader master mymaster node-1"),
            event(1_130.0, "sentinel-1", "+promoted-slave slave node-4"),
        ];
        assert_eq!(parts(&events), Some([1_000.0, 10.0, 20.0, 70.0]));
        assert_eq!(parts(&events[..2]), None);
    }

    #[test]
    fn the_silence_of_a_host_is_a_clusters_detection_and_no_part_of_its_election() {
        let events = [
            event(500.0, "node-1", "The host of node-4 (node-4) has stopped answering"),
            event(600.0, "node-4", "The host of node-2 (node-2) has stopped answering"),
            event(1_000.0, "node-4", "The host of node-1 (node-1) has stopped answering"),
            event(1_050.0, "node-4", "Failover election won: I'm the new master."),
        ];
        assert_eq!(parts(&events), Some([900.0, 50.0, 0.0, 150.0]));
    }

    #[test]
    fn the_failover_of_another_shard_does_not_count() {
        let events = [
            event(900.0, "node-3", "Marking node node-2 as failing (quorum reached)."),
            event(1_000.0, "node-3", "Marking node node-1 as failing (quorum reached)."),
            event(1_050.0, "node-4", "Failover election won: I'm the new master."),
            event(1_150.0, "node-5", "Failover election won: I'm the new master."),
            event(1_160.0, "node-4", "Cluster state changed: ok"),
        ];
        assert_eq!(parts(&events), Some([900.0, 50.0, 110.0, 40.0]));
    }
}
