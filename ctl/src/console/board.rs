//! All that the console knows, as plain data. The threads that ask the members write it, and the pages read it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_admin::deployment::findings::Finding;
use redoubt_admin::deployment::loss::Loss;
use redoubt_admin::deployment::{Deployment, ExtraChecks};
use redoubt_admin::link::Address;
use redoubt_admin::{Error, Result};
use redoubt_history::unix_ms;

use super::readings::Reading;
use super::series::Graphs;
use crate::verbs::monitoring::can_stop::Judge;
use crate::verbs::monitoring::history::History;

/// A survey is out of date when the next one is this late.
const GRACE: Duration = Duration::from_secs(4);

/// The board of each group, with the group's name.
pub type Boards = Vec<(String, Arc<parking_lot::Mutex<Board>>)>;

pub struct Board {
    /// The last survey that reached a member.
    pub picture: Arc<Picture>,
    /// The error of the latest survey, if that reached no member. The picture is then not shown.
    pub failure: Option<Error>,
    /// The number of surveys so far.
    pub surveys: u64,
    /// A master has closed its link, so the next survey does not wait for its turn.
    pub is_survey_due: bool,
    /// The end of the latest survey, as Unix time.
    pub time_ms: u64,
    surveyed_at: Instant,
    /// `None` until the members have been asked for the first time.
    pub history: Option<History>,
    /// The answers that the next picture takes over.
    pub inspection: ExtraChecks,
    pub readings: BTreeMap<Address, Reading>,
    pub graphs: Graphs,
}

/// A survey, with the verdicts of `status` and `can-stop` on it.
pub struct Picture {
    pub deployment: Deployment,
    pub findings: Vec<Finding>,
    /// The hosts, in the order of their addresses.
    pub hosts: Vec<Host>,
    /// A note on the masters or groups that the console does not show.
    pub left_out: Option<String>,
    taken_at: Instant,
    /// The time for which a survey waits for a silent member.
    silence: Duration,
}

pub struct Host {
    pub name: String,
    /// All members on the host are down.
    pub is_down: bool,
    /// What the host's failure would do.
    pub loss: Loss,
    /// The reason why the host must not be stopped now, if there is one.
    pub obstacle: Option<String>,
    /// That reason in the first of the other groups that has one.
    pub obstacle_elsewhere: Option<String>,
}

impl Board {
    pub fn new(picture: Picture) -> Board {
        Board {
            failure: None,
            surveys: 1,
            is_survey_due: false,
            time_ms: unix_ms(),
            surveyed_at: picture.taken_at,
            history: None,
            inspection: picture.deployment.inspection.clone(),
            readings: BTreeMap::new(),
            graphs: Graphs::default(),
            picture: Arc::new(picture),
        }
    }

    /// Takes the result of a survey.
    pub fn post(&mut self, surveyed: Result<Picture>) {
        (self.surveys, self.time_ms, self.surveyed_at) = (self.surveys + 1, unix_ms(), Instant::now());
        match surveyed {
            Ok(picture) => {
                let before = (&self.picture.deployment, picture.taken_at - self.picture.taken_at);
                self.graphs.add(self.time_ms, &picture.deployment, before, &self.readings);
                (self.picture, self.failure) = (Arc::new(picture), None);
            }
            Err(why) => {
                self.graphs.add_gap(self.time_ms);
                self.failure = Some(why);
            }
        }
    }

    /// The time for which a page may still show the latest survey as current.
    pub fn current_for_ms(&self) -> u64 {
        let life = self.picture.interval() + self.picture.silence + GRACE;
        // The monotonic clock stands still while a laptop sleeps.
        let age =
            self.surveyed_at.elapsed().max(Duration::from_millis(unix_ms().saturating_sub(self.time_ms)));
        life.saturating_sub(age).as_millis() as u64
    }
}

impl Picture {
    /// Judges a survey that has just ended. As in `can-stop`, the verdicts on hosts take only the logins from
    /// the inspection.
    pub fn of(mut deployment: Deployment, inspection: ExtraChecks, silence: Duration) -> Picture {
        deployment.inspection.login_flaws.clone_from(&inspection.login_flaws);
        let (taken_at, judge) = (Instant::now(), Judge::of(&deployment));
        let host = |name: &str| Host {
            name: name.to_owned(),
            is_down: deployment
                .members()
                .filter(|it| it.host == name)
                .all(|it| !it.answers() && !it.refuses_login()),
            loss: judge.losses.of_host(name),
            obstacle: judge.verdict(&deployment.named(name).unwrap_or_default()),
            obstacle_elsewhere: None,
        };
        let mut hosts: Vec<Host> = deployment.hosts().into_iter().map(host).collect();
        hosts.sort_by_key(|host| host.name.parse::<IpAddr>().ok());
        deployment.inspection = inspection;
        Picture { findings: deployment.findings(), deployment, hosts, left_out: None, taken_at, silence }
    }

    /// Takes over the reasons for which another group cannot do without a host.
    pub fn heed(&mut self, name: &str, other: &Board) {
        for host in self.hosts.iter_mut().filter(|host| host.obstacle_elsewhere.is_none()) {
            let Some(there) = other.picture.hosts.iter().find(|it| it.name == host.name) else { continue };
            let why = other.failure.as_ref().map(Error::to_string).or(there.obstacle.clone());
            host.obstacle_elsewhere = why.map(|why| format!("In the group {name}: {why}"));
        }
    }

    /// The time between two surveys: a second, or as long as it takes to ask only 100 members a second.
    pub fn interval(&self) -> Duration {
        Duration::from_millis(10 * self.deployment.members().count().max(100) as u64)
    }
}
