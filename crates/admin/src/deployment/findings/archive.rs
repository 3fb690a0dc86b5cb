//! Findings about the archive, from the reports that each master has of its archiver. An absent report counts as a bad one.

use super::Found;
use super::Gravity::Risk;
use crate::deployment::maintenance::span;
use crate::deployment::{Deployment, Member, Node};

/// An archiver reports each second, but takes a while to find a new node.
const SILENT_SECS: u64 = 30;
/// The archive of a master without writes advances once a minute.
const BEHIND_SECS: u64 = 120;
/// The time for which a gap is reported. Nothing can close it.
const GAP_SECS: u64 = 86_400;
/// The label that an archiver puts before any trouble with pruning, which it reports only if all else works. Masters pass
/// on only one text, so the label is a part of the protocol.
pub const PRUNING_LABEL: &str = "[pruning]";

impl Deployment {
    fn expects_archive(&self) -> bool {
        self.nodes.iter().any(|node| {
            node.setting("repl-stamps") == "yes" || node.member.info.archive_lag_seconds.is_some()
        })
    }

    /// The age of the latest moment that the archivers of all shards have reported.
    pub fn archive_lag_secs(&self) -> Option<u64> {
        let lag = |Node { member, .. }: &Node| {
            if member.info.archive_reach_time > 0 { member.info.archive_lag_seconds } else { None }
        };
        self.serving().map(lag).collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Sentences on how far the archive and the backups reach. Redis and Valkey know of neither, so they get none.
    pub fn protection(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(secs) = self.archive_lag_secs() {
            lines.push(format!("The archive reaches to {} ago.", span(secs)));
        } else if self.expects_archive() {
            lines.push("It is not known at present how far the archive reaches.".into());
        }
        lines.extend(
            self.last_backup().map(|backup| format!("The last backup is {} old.", span(backup.age_secs))),
        );
        let misses_them = |node: &Member| node.info.backup_last_time.is_some() && !node.info.insync_cache;
        if lines.is_empty() && self.node_members().any(misses_them) {
            lines.push(
                "No archive or backup is known, so a FLUSHALL cannot be undone (docs/backups.md).".into(),
            );
        }
        lines
    }
}

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    if !deployment.expects_archive() {
        return;
    }
    for node in deployment.serving().filter(|node| node.acts_as_master()) {
        let (master, info) = (&node.member, &node.member.info);
        let journal = format!(
            "See `journalctl -u 'redoubt-archive*'` on {}, or the log of the archiver's pod.",
            master.host
        );
        if node.setting("repl-stamps") == "no" {
            let text = format!(
                "The writes of {master} are not archived: unlike other nodes it has `repl-stamps no`."
            );
            found.add(Risk, "archive-silent", [master], text, "Give all nodes `repl-stamps yes`.");
        } else if info.archive_silent_seconds > SILENT_SECS {
            let text =
                format!("No archiver has reported to {master} for {}.", span(info.archive_silent_seconds));
            let fix = format!("{journal} If the service does not run, start it.");
            found.add(Risk, "archive-silent", [master], text, fix);
        } else if let Some(secs) = info.archive_lag_seconds.filter(|secs| *secs > BEHIND_SECS) {
            let text =
                format!("The archive lacks the last {} of {master}. {}", span(secs), info.archive_error);
            found.add(Risk, "archive-behind", [master], text.trim_end().to_owned(), journal);
        } else if let Some(why) = info.archive_error.strip_prefix(PRUNING_LABEL) {
            let text =
                format!("The archive of {master} keeps its old objects, and grows. {}", why.trim_start());
            let fix = "If the store refuses to delete, allow that, or set `prune no` in each archive.conf where it is meant to. \
                       After other errors the archiver tries again with its next snapshot.";
            found.add(Risk, "archive-unpruned", [master], text, fix);
        } else if !info.archive_error.is_empty() {
            found.add(
                Risk,
                "archive-failing",
                [master],
                format!("The archiver of {master} has trouble. {}", info.archive_error),
                journal,
            );
        }
        let age_secs = master.clock_secs().saturating_sub(info.archive_gap_time);
        if info.archive_gap_time > 0 && age_secs < GAP_SECS {
            let text = format!("The archive of {master} has a gap that ended {} ago.", span(age_secs));
            let fix = "`redoubtctl archive list` shows what can be restored. A larger `repl-backlog-size` bridges longer breaks. \
                       This finding ends after a day.";
            found.add(Risk, "archive-gap", [master], text, fix);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::deployment::testing::under_sentinels;

    #[test]
    fn silence_lag_errors_and_gaps_are_found_and_no_reach_is_claimed_without_a_report() {
        for (fields, finding, sentence) in [
            ("", None, "No archive or backup"),
            ("lag_seconds:5 reach_time:1", None, "reaches to 5"),
            ("lag_seconds:31 silent_seconds:31", Some("archive-silent"), "not known"),
            ("lag_seconds:57600 reach_time:1", Some("archive-behind"), "reaches to 16"),
            ("lag_seconds:5 error:full", Some("archive-failing"), "not known"),
            ("lag_seconds:5 error:[pruning]", Some("archive-unpruned"), "not known"),
            ("lag_seconds:5 gap_time:99000", Some("archive-gap"), "not known"),
            ("lag_seconds:5 gap_time:1", None, "not known"),
        ] {
            let mut deployment = under_sentinels("abc", "abc");
            let info = &mut deployment.nodes[0].member.info;
            info.read("backup_last_time:0\nserver_time_usec:100000000000");
            fields.split(' ').for_each(|field| info.read(&format!("archive_{field}")));
            assert_eq!(
                deployment.findings().iter().map(|it| it.name).find(|it| it.starts_with("archive")),
                finding
            );
            assert!(deployment.protection()[0].contains(sentence), "{:?}", deployment.protection());
        }
    }

    #[test]
    fn a_cache_is_not_told_that_it_lacks_a_backup() {
        let mut deployment = under_sentinels("abc", "abc");
        deployment
            .nodes
            .iter_mut()
            .for_each(|node| node.member.info.read("backup_last_time:0\ninsync_cache:1"));
        assert_eq!(deployment.protection(), [""; 0]);
    }
}
