//! Findings from the [notes](crate::deployment::notes) of verbs: a backup that is overdue, and a switchover that has not ended.

use super::Gravity::Risk;
use super::{Act, Fix, Found};
use crate::deployment::Deployment;
use crate::deployment::maintenance::span;
use crate::deployment::notes::{LastBackup, SET_SIZE};

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    if let Some(LastBackup { age_secs, max_age_secs: Some(limit) }) = deployment.last_backup()
        && age_secs > limit.into()
    {
        let text = format!(
            "The last backup is {} old, and its --max-age was {}.",
            span(age_secs),
            span(limit.into())
        );
        let fix = "See `journalctl -u redoubt-backup` on the host that takes the backups, and run `redoubtctl backup \
                   FOLDER`. Add `--max-age none` if no more are planned.";
        found.add(Risk, "backup-old", [], text, fix);
    }
    for master in deployment.masters() {
        let Some(size) = deployment.size_before_raise(master.shard) else { continue };
        let address = master.member.to_string();
        let text =
            format!("A switchover has raised `{SET_SIZE}` of {address} from {size}, and has not ended.");
        let rerun = Act::run(["switchover", "--to", &address]);
        let fix = Fix::of("Wait for it if it runs. Otherwise run", rerun, ", which only sets that back.");
        found.add(Risk, "switchover-unfinished", [&master.member], text, fix);
    }
}
