//! The loops that keep the board current. Each has a thread, so that slow questions never delay a survey.
//!
//! When a master closes its link, the next survey starts early. The history is read when a member changes, and at every
//! tenth survey. At the same times, the console checks that the members can log in to each other.

use std::sync::Arc;
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_admin::deployment::{Deployment, ExtraChecks, Member, Mode};
use redoubt_admin::terminal::Terminal;
use redoubt_admin::{Admin, Error, Result, error};

use super::board::{Board, Boards, Picture};
use super::readings;
use crate::ctl::Ctl;
use crate::verbs::monitoring::history::{Entry, gather};

/// The shortest rest after a survey.
const LEAST_PAUSE: Duration = Duration::from_millis(200);
/// The wait for a reply outside of a survey, unless `--probe-timeout` is longer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// While no member changes, the history is read once in this many surveys.
const QUIET_SURVEYS: u64 = 10;
/// The number of links that a survey opens on average. Only a new link shows that logins still work, but in a large
/// cluster the handshakes would cost more than the questions. No link outlasts [`QUIET_SURVEYS`].
const NEW_LINKS: u64 = 10;
/// After a change the history is read at this many surveys, since members record an event only at its end.
const EAGER_SURVEYS: u64 = 3;
/// The most failovers that are kept, and the most other events.
const MOST_EVENTS: usize = 200;
const THREAD_FAILED: &str =
    "A thread of the console has failed. Start the console again, and report the message above as a bug.";

pub fn first_picture(ctl: &Ctl) -> Result<Picture> {
    let mut deployment = ctl.inspected()?;
    let inspection = std::mem::take(&mut deployment.inspection);
    Ok(picture_of(ctl, deployment, inspection))
}

fn picture_of(ctl: &Ctl, deployment: Deployment, inspection: ExtraChecks) -> Picture {
    let mut picture =
        Picture::of(deployment, inspection, Duration::from_millis(ctl.options.probe_timeout_ms));
    ctl.aim(&picture.deployment, &mut picture.findings);
    picture.left_out = ctl.left_out(&picture.deployment);
    picture
}

/// Surveys each group in a thread of its own, until the program is ended.
pub fn all_forever(groups: Vec<Ctl>, boards: Boards) -> Result {
    let mut threads = Vec::new();
    for (at, ctl) in groups.into_iter().enumerate() {
        let mut others = boards.clone();
        let (_, board) = others.remove(at);
        threads.push(
            std::thread::Builder::new().spawn(move || forever(&ctl, &board, &others)).map_err(no_thread)?,
        );
    }
    loop {
        if let Some(at) = threads.iter().position(JoinHandle::is_finished) {
            return threads.swap_remove(at).join().unwrap_or_else(|_| Err(THREAD_FAILED.into()));
        }
        sleep(LEAST_PAUSE);
    }
}

fn forever(ctl: &Ctl, board: &Arc<Mutex<Board>>, others: &Boards) -> Result {
    let threads = [spawn(ctl, board, follow_history)?, spawn(ctl, board, readings::follow)?];
    let mut began = Instant::now();
    while !threads.iter().any(JoinHandle::is_finished) {
        let picture = board.lock().picture.clone();
        let surveys = (picture.deployment.members().count() as u64).div_ceil(NEW_LINKS).min(QUIET_SURVEYS);
        // A Sentinel's first link may have the nodes' login, and so must not stand in for its own.
        if surveys > 1 && picture.deployment.mode == Mode::Cluster {
            ctl.kept_links
                .during(|| (0..surveys).for_each(|_| began = survey_when_due(ctl, board, others, began)));
        } else {
            began = survey_when_due(ctl, board, others, began);
        }
    }
    Err(THREAD_FAILED.into())
}

/// Posts the survey that follows the one that began `before`, and returns when it has begun itself.
fn survey_when_due(ctl: &Ctl, board: &Mutex<Board>, others: &Boards, before: Instant) -> Instant {
    let interval = board.lock().picture.interval();
    sleep(LEAST_PAUSE);
    while !std::mem::take(&mut board.lock().is_survey_due) && before.elapsed() < interval {
        sleep(readings::GLANCE.min(interval.saturating_sub(before.elapsed())));
    }
    let (began, inspection) = (Instant::now(), board.lock().inspection.clone());
    let mut picture = ctl.survey().map(|deployment| picture_of(ctl, deployment, inspection));
    if let Ok(picture) = &mut picture {
        others.iter().for_each(|(name, other)| picture.heed(name, &other.lock()));
    }
    board.lock().post(picture);
    began
}

pub fn no_thread(why: std::io::Error) -> Error {
    error!("Cannot start the console's threads: {why}. See `ulimit -u` and `ulimit -n`.")
}

fn spawn(
    admin: &Admin,
    board: &Arc<Mutex<Board>>,
    work: fn(&Admin, &Mutex<Board>),
) -> Result<JoinHandle<()>> {
    let own = Admin {
        out: Terminal::new(admin.out.is_json(), false, false),
        dialer: admin.within(admin.entry.silence.max(REPLY_TIMEOUT)),
        entry: admin.entry.clone(),
        ..*admin
    };
    let board = board.clone();
    std::thread::Builder::new().spawn(move || work(&own, &board)).map_err(no_thread)
}

/// Reads the members' records, and asks the questions that `status` adds to a survey. The marks of a restore or a
/// move are read at every survey, since they say that keys are missing now.
fn follow_history(admin: &Admin, board: &Mutex<Board>) {
    let (mut known, mut changed_at, mut read_at) = (Vec::new(), 0, 0);
    let (mut remembered, mut inspected_at) = Default::default();
    loop {
        let (picture, survey) = {
            let board = board.lock();
            (board.picture.clone(), board.surveys)
        };
        if std::mem::replace(&mut inspected_at, survey) != survey {
            let unfinished = admin.unfinished(&picture.deployment);
            board.lock().inspection.unfinished = unfinished;
        }
        let outline = outline(&picture.deployment);
        if outline != known {
            (known, changed_at) = (outline, survey);
        }
        let gap = if read_at < changed_at + EAGER_SURVEYS { 1 } else { QUIET_SURVEYS };
        if survey >= read_at + gap {
            read_at = survey;
            let mut history = gather(admin, &picture.deployment, &mut remembered);
            keep_latest(&mut history.entries);
            board.lock().history = Some(history);
            let mut deployment = picture.deployment.clone();
            // An inspection fails only for lack of threads, which the survey reports too.
            if admin.inspect(&mut deployment).is_ok() {
                board.lock().inspection = deployment.inspection;
            }
        }
        sleep(LEAST_PAUSE);
    }
}

/// The processes that answer, and then the masters. A change in these promises a new record.
fn outline(deployment: &Deployment) -> Vec<String> {
    let members = deployment.members().chain(deployment.masters().map(|master| &master.member));
    members.map(|member: &Member| member.info.run_id.clone()).collect()
}

/// Drops the oldest events. Failovers are counted apart, so that a wave of restarts does not displace them.
fn keep_latest(entries: &mut Vec<Entry>) {
    let (mut failovers, mut others) = (0, 0);
    entries.reverse();
    entries.retain(|entry| {
        let count = if entry.failover().is_some() { &mut failovers } else { &mut others };
        *count += 1;
        *count <= MOST_EVENTS
    });
    entries.reverse();
}

#[cfg(test)]
mod tests {
    use redoubt_history::Event;
    use redoubt_history::Record;

    use super::*;

    #[test]
    fn a_wave_of_other_events_displaces_no_failover() {
        let event = |ms| if ms == 0 { Event::Failover(Box::default()) } else { Event::Stop };
        let mut entries =
            (0..1000).map(|ms| Entry { record: Record::new(ms, event(ms)), seen_by: Vec::new() }).collect();
        keep_latest(&mut entries);
        assert!(entries.iter().map(|entry| entry.record.time_ms).eq([0].into_iter().chain(800..1000)));
    }
}
