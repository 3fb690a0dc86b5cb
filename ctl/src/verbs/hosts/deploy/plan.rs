//! The steps that make the hosts match the folder. No I/O.
//!
//! No run leaves a note of how far it came. Each step follows from a difference that the hosts or the members show, and
//! ends that difference.

use redoubt_admin::deployment::{Deployment, Member, Mode, Sentinel};
use redoubt_admin::terminal::joined;

use super::changes;
use super::facts::Facts;
use super::packages::Packages;
use crate::folder::Folder;
use crate::folder::blueprint::Host;
use crate::folder::files::{self, AGENT, CTL, Files, SENTINEL};
use crate::folder::key::Key;

pub const AGENT_UNIT: &str = "redoubt-vip-agent";
pub const SENTINEL_UNIT: &str = "redoubt-sentinel";

/// The deployment that the folder declares, and the state of its hosts when the run began.
pub struct Site {
    pub folder: Folder,
    pub packages: Option<Packages>,
    pub machines: Vec<Machine>,
    pub leaving: Vec<Leaver>,
    /// The hosts whose settings go into the folder, since one side has classic files.
    pub adopted: Vec<String>,
    /// The lines of the plan for other changes to the folder, which are made in memory so far.
    pub edits: Vec<String>,
}

pub struct Machine {
    pub host: Host,
    pub facts: Facts,
}

/// A host that has files in the folder, and is not in the blueprint any more.
pub struct Leaver {
    pub host: Host,
    /// ssh reaches it, and it has this deployment's files.
    pub is_in_reach: bool,
    pub may_have_data: bool,
    /// The authorities that it trusts, if its members run.
    pub trusted: Option<String>,
}

/// A service that a host runs.
pub struct Unit {
    pub name: String,
    pub file: String,
    /// The agent is no member, and has none.
    pub port: Option<u16>,
}

pub enum Step<'a> {
    Adopt,
    /// One of [`Site::edits`].
    Edit(&'a str),
    /// Leaves a cluster with this many shards.
    Shrink(usize),
    Install(Vec<&'a Machine>),
    Certificates,
    /// Copies these files, and starts the services that do not run.
    Start(&'a Machine, Vec<&'a str>),
    Drain(&'a Host),
    Remove(&'a Leaver),
    Join,
    /// Restarts these members with the new programs, and on files that they only read.
    Upgrade(Vec<(&'a Machine, Unit)>),
    /// Copies these files, reloads, and restarts the members that need it.
    Reload(&'a Machine, Vec<&'a str>),
    RestartAwaiting,
    /// Stops the agent for good, and empties its file.
    StopAgent(&'a Machine),
    /// `recover` and the removal of a dead host lower the quorum, and a reload applies only lines that have changed.
    RaiseQuorum,
    /// Ends what an interrupted switchover has left, and spreads a cluster's masters.
    Settle,
    /// Starts or restarts the archiver, for this URL.
    StartArchiver(&'a Machine, String),
    StopArchiver(&'a Machine),
    /// Turns the timer of the nightly backup on.
    ScheduleBackups(Vec<&'a Machine>),
}

impl<'a> Step<'a> {
    /// Whether the step is the same for all groups on the hosts, if its line is.
    pub fn is_of_hosts(&self) -> bool {
        match self {
            Step::Reload(_, names) => {
                !names.is_empty() && !names.iter().any(|it| [CTL, files::ARCHIVE].contains(it))
            }
            _ => matches!(self, Step::Install(_) | Step::Certificates | Step::ScheduleBackups(_)),
        }
    }

    /// Splits the nodes' files off a reload, as a reload of their own.
    fn take_node_files(&mut self) -> Option<Step<'a>> {
        let Step::Reload(machine, names) = self else { return None };
        let of_nodes =
            Vec::from_iter(names.extract_if(.., |name| files::is_server(name) && *name != SENTINEL));
        (!of_nodes.is_empty()).then_some(Step::Reload(machine, of_nodes))
    }
}

impl Machine {
    pub fn has(&self, member: &Member) -> bool {
        member.host.parse() == Ok(self.host.address)
    }

    /// Whether a member has refused its files, or a killed run has left them without the restart that proves them.
    fn has_yet_to_apply(&self, member: &Member) -> bool {
        refusal(member).is_some() || (self.facts.is_on_trial && awaits_restart(member))
    }

    pub fn is_classic(&self, file: &str) -> bool {
        let is_used = files::is_server(file) && !self.facts.is_blank() && !self.facts.text(file).is_empty();
        is_used && !self.facts.settings(file).is_declared()
    }
}

impl Site {
    pub fn wanted(&self, machine: &Machine) -> &Files {
        &self.folder.hosts[&machine.host.name]
    }

    /// Whether no host has data, so that a deployment is founded.
    pub fn is_new(&self) -> bool {
        self.machines.iter().all(|machine| machine.facts.is_blank())
    }

    /// The one host on which an edit has shut this tool out, if the folder has other files for it by now.
    pub fn locked_machine(&self, deployment: &Deployment) -> Option<&Machine> {
        let refusing = Vec::from_iter(deployment.members().filter(|member| member.refuses_login()));
        let (machine, unit) = self.place_of(refusing.first()?)?;
        let is_alone = refusing.iter().all(|member| member.host == refusing[0].host);
        (is_alone && !machine.is_classic(&unit.file) && !self.differing(machine).is_empty())
            .then_some(machine)
    }

    /// The Sentinels whose quorum is below that of their file, each with the latter.
    pub fn low_quorums<'a>(&self, deployment: &'a Deployment) -> Vec<(&'a Sentinel, u64)> {
        let with_wanted = deployment.answering_sentinels().filter_map(|sentinel| {
            let file = files::settings(self.wanted(self.place_of(&sentinel.member)?.0), SENTINEL);
            Some((sentinel, file.value(Key::sentinel("monitor", &deployment.name))?.parse().ok()?))
        });
        with_wanted.filter(|(sentinel, wanted)| sentinel.number("quorum") < *wanted).collect()
    }

    pub fn units(&self, host: &Host) -> Vec<Unit> {
        let blueprint = &self.folder.blueprint;
        let node = |port: &u16| Unit {
            name: format!("redoubt-node@{port}"),
            file: files::node(*port),
            port: Some(*port),
        };
        let agent = blueprint.virtual_ip_of(host).map(|_| Unit {
            name: AGENT_UNIT.into(),
            file: AGENT.into(),
            port: None,
        });
        let sentinel = blueprint.sentinels.iter().map(|it| Unit {
            name: SENTINEL_UNIT.into(),
            file: SENTINEL.into(),
            port: Some(it.port),
        });
        blueprint.ports_of(host).iter().map(node).chain(agent).chain(sentinel).collect()
    }

    pub fn place_of(&self, member: &Member) -> Option<(&Machine, Unit)> {
        let machine = self.machines.iter().find(|it| member.host.parse() == Ok(it.host.address))?;
        Some((
            machine,
            self.units(&machine.host).into_iter().find(|unit| unit.port == Some(member.address.port))?,
        ))
    }

    pub fn members(&self, is_meant: impl Fn(&Machine, &Unit) -> bool) -> Vec<(&Machine, Unit)> {
        let all =
            self.machines.iter().flat_map(|it| self.units(&it.host).into_iter().map(move |unit| (it, unit)));
        all.filter(|(machine, unit)| unit.port.is_some() && is_meant(machine, unit)).collect()
    }

    /// The hosts in the order in which they get a change. A witness comes last, since it can prove nothing about a node.
    pub fn replicas_first(&self, deployment: Option<&Deployment>) -> Vec<&Machine> {
        let masters = Vec::from_iter(deployment.into_iter().flat_map(Deployment::serving));
        let mut machines = Vec::from_iter(&self.machines);
        machines.sort_by_key(|it| {
            (it.host.is_witness(), masters.iter().filter(|node| it.has(&node.member)).count())
        });
        machines
    }

    /// Whether a host needs the packages before other steps. The other hosts get them when their turn to restart comes.
    pub fn installs_early(&self, machine: &Machine) -> bool {
        let works = self.is_started(machine) && !machine.facts.version.is_empty();
        self.lacks_packages(machine) && !works
    }

    pub fn lacks_packages(&self, machine: &Machine) -> bool {
        self.packages
            .as_ref()
            .is_some_and(|packages| machine.facts.package.as_ref() != Some(&packages.version))
    }

    /// Whether a unit runs another program than the one that is installed, or is about to be.
    pub fn is_outdated(&self, machine: &Machine, unit: &str) -> bool {
        machine
            .facts
            .running
            .get(unit)
            .is_some_and(|is_replaced| *is_replaced || self.lacks_packages(machine))
    }

    /// The nodes that the folder does not describe, and that go on with the former program after this run.
    pub fn outdated_strangers(&self) -> Vec<String> {
        let mut all = Vec::new();
        for machine in &self.machines {
            let own = self.units(&machine.host);
            for unit in machine.facts.running.keys() {
                let is_stranger = unit.starts_with("redoubt-node@") && own.iter().all(|it| it.name != *unit);
                if is_stranger && self.is_outdated(machine, unit) {
                    all.push(format!("{unit} on {}", machine.host));
                }
            }
        }
        all
    }

    pub fn differing(&self, machine: &Machine) -> Vec<&str> {
        let differing =
            self.wanted(machine).iter().filter(|(name, text)| machine.facts.files.get(*name) != Some(text));
        differing.map(|(name, _)| name.as_str()).collect()
    }

    fn is_started(&self, Machine { host, facts }: &Machine) -> bool {
        self.units(host)
            .iter()
            .all(|unit| facts.running.contains_key(&unit.name) && facts.enabled.contains(&unit.name))
    }

    /// The hosts that have a node without a role, or a member that the others do not know.
    pub fn outsiders(&self, deployment: &Deployment) -> Vec<&Machine> {
        let with_role =
            deployment.nodes.iter().filter(|node| deployment.serves(node) || !node.acts_as_master());
        let members = Vec::from_iter(with_role.map(|node| &node.member).chain(deployment.sentinel_members()));
        let is_in = |machine: &Machine, port| {
            members.iter().any(|it| {
                it.answers() && it.host.parse() == Ok(machine.host.address) && it.address.port == port
            })
        };
        let ports = |host| self.units(host).into_iter().filter_map(|unit| unit.port);
        self.machines
            .iter()
            .filter(|machine| !ports(&machine.host).all(|port| is_in(machine, port)))
            .collect()
    }

    /// The plan. There is no `deployment` if no member answers.
    pub fn plan(&self, deployment: Option<&Deployment>) -> Vec<Step<'_>> {
        let mut steps = self.changes(deployment);
        steps.retain(|step| match step {
            Step::Upgrade(members) => !members.is_empty(),
            Step::Install(machines) => !machines.is_empty(),
            _ => true,
        });
        steps.splice(0..0, self.edits.iter().map(|line| Step::Edit(line)));
        if let Some(now) = deployment
            && let surplus @ 1.. = self.surplus_masters(now).len()
            && let Some(at) = steps.iter().position(|step| matches!(step, Step::Remove(_)))
        {
            steps.insert(at, Step::Shrink(now.serving().count() - surplus));
            // The emptied masters become replicas once it is known which shards lack one, and before any restart.
            let last = steps.iter().rposition(|step| matches!(step, Step::Remove(_) | Step::Start(..)));
            steps.insert(last.unwrap_or(at) + 1, Step::Join);
            steps.dedup_by(|one, other| matches!((one, other), (Step::Join, Step::Join)));
        }
        let moves_masters = steps.iter().any(|step| matches!(step, Step::Remove(_) | Step::Join));
        let is_raised =
            |now: &Deployment| (0..now.shards.len()).any(|shard| now.size_before_raise(shard).is_some());
        let is_cluster = self.folder.blueprint.sentinels.is_none();
        let gets_zone = |member: &Member| {
            let zone =
                self.place_of(member).and_then(|(machine, _)| self.folder.blueprint.zone_of(&machine.host));
            member.answers() && member.zone().is_empty() && zone.is_some()
        };
        let gets_zones = deployment.is_some_and(|now| now.members().any(gets_zone));
        if is_cluster && (moves_masters || gets_zones)
            || deployment.is_some_and(|now| is_raised(now) || is_lopsided(now))
        {
            steps.push(Step::Settle);
        }
        steps.extend(self.archivers());
        let takes_backups = |it: &Machine| self.folder.blueprint.backup_hosts().any(|host| *host == it.host);
        let unscheduled = Vec::from_iter(
            self.machines.iter().filter(|it| takes_backups(it) && !it.facts.has_backup_choice),
        );
        if !unscheduled.is_empty() {
            steps.push(Step::ScheduleBackups(unscheduled));
        }
        steps
    }

    fn install(&self, is_meant: impl Fn(&Machine) -> bool) -> Step<'_> {
        Step::Install(self.machines.iter().filter(|it| self.installs_early(it) && is_meant(it)).collect())
    }

    fn upgrade(&self) -> Step<'_> {
        Step::Upgrade(self.members(|machine, unit| {
            // An agent restarts with its node, which is a replica then, so that the virtual IP is elsewhere.
            let has_old_agent = unit.file != SENTINEL && self.is_outdated(machine, AGENT_UNIT);
            self.is_outdated(machine, &unit.name) || has_old_agent || machine.is_classic(&unit.file)
        }))
    }

    fn changes(&self, deployment: Option<&Deployment>) -> Vec<Step<'_>> {
        let members = || deployment.into_iter().flat_map(Deployment::members);
        let on =
            |host: &Host| Vec::from_iter(members().filter(|member| member.host.parse() == Ok(host.address)));
        let (new, old): (Vec<_>, Vec<_>) =
            self.replicas_first(deployment).into_iter().partition(|machine| machine.facts.is_blank());
        let mut steps = Vec::from_iter((!self.adopted.is_empty()).then_some(Step::Adopt));
        // A host whose programs run gets new ones only when the host before it has started on them.
        let lacks_programs = |it: &Machine| it.facts.is_blank() || it.facts.version.is_empty();
        steps.push(self.install(lacks_programs));
        if old.iter().any(|machine| self.differing(machine).iter().any(|name| name.starts_with("tls/"))) {
            steps.push(Step::Certificates);
        }
        let mut reloads = Vec::new();
        for machine in old {
            let mut names = self.differing(machine);
            names.retain(|name| !name.starts_with("tls/"));
            if !self.is_started(machine) {
                steps.push(self.install(|it| it.host == machine.host && !lacks_programs(it)));
                // The new files may be what a member needs in order to start. A classic one has to give up its state first.
                let units = self.units(&machine.host);
                let is_read = |name: &str| {
                    units.iter().any(|it| it.file == name && machine.facts.running.contains_key(&it.name))
                };
                steps.push(Step::Start(
                    machine,
                    names.extract_if(.., |name| !machine.is_classic(name) && !is_read(name)).collect(),
                ));
            }
            if deployment.and_then(|now| self.locked_machine(now)).is_some_and(|it| it.host == machine.host) {
                // All other steps need the login.
                steps.insert(0, Step::Reload(machine, names));
            } else if !names.is_empty()
                || machine.facts.has_agent_on_trial
                || on(&machine.host).iter().any(|member| machine.has_yet_to_apply(member))
            {
                reloads.push(Step::Reload(machine, names));
            }
        }
        // Dead members hold up every other change. Those that work stay until their successors do.
        let works = |leaver: &&Leaver| {
            let members = on(&leaver.host);
            !members.is_empty() && members.iter().all(|member| member.answers())
        };
        let (working, dead): (Vec<_>, Vec<_>) = self.leaving.iter().partition(works);
        steps.extend(dead.into_iter().map(Step::Remove));
        // A new Sentinel's file names a host that stays. It hears of another master only if that has won an election.
        if !new.is_empty() && self.folder.blueprint.sentinels.is_some() {
            steps.extend(working.iter().map(|leaver| Step::Drain(&leaver.host)));
        }
        // The members of a standby would vote, and might join the in-sync set, until the nodes know which site serves.
        let gets_sites = self.folder.blueprint.has_sites()
            && !self.is_new()
            && deployment
                .is_some_and(|now| now.serving().any(|it| !now.serving_site_of(it.shard).is_named()));
        if gets_sites {
            steps.push(self.upgrade());
            steps.extend(reloads.iter_mut().filter_map(Step::take_node_files));
        }
        steps.extend(new.into_iter().map(|machine| Step::Start(machine, self.differing(machine))));
        if deployment.is_none_or(|now| !self.outsiders(now).is_empty()) {
            steps.push(Step::Join);
        }
        steps.extend((!gets_sites).then(|| self.upgrade()));
        // The master's agent goes last, so that no host is left to which the master would move.
        let loses_agent =
            |it: &&Machine| self.folder.has_retired_agents && it.facts.files.contains_key(AGENT);
        steps.extend(self.replicas_first(deployment).into_iter().filter(loses_agent).map(Step::StopAgent));
        steps.extend(reloads);
        steps.extend(working.into_iter().map(Step::Remove));
        let has_low_quorum = |now: &Deployment| {
            now.mode == Mode::Sentinel && !self.leaving.is_empty() || !self.low_quorums(now).is_empty()
        };
        steps.extend(deployment.is_some_and(has_low_quorum).then_some(Step::RaiseQuorum));
        let changes_settings = steps.iter().any(|step| match step {
            Step::Reload(machine, names) | Step::Start(machine, names) => {
                !machine.facts.is_blank()
                    && names.iter().any(|name| ![CTL, AGENT, files::ARCHIVE, files::REVISION].contains(name))
            }
            _ => false,
        });
        if changes_settings || members().any(awaits_restart) {
            steps.push(Step::RestartAwaiting);
        }
        steps
    }

    /// A step's line in the plan. It shows no secret.
    pub fn describe(&self, step: &Step<'_>) -> String {
        let listed = |members: &[(&Machine, Unit)]| {
            joined(members.iter().filter_map(|(it, unit)| Some(it.host.at(unit.port?))), ", ")
        };
        match step {
            Step::Adopt => format!(
                "Take the present settings and users of {} into the folder. Its files so far go to {}/.",
                self.adopted.join(", "),
                files::EARLIER
            ),
            Step::Edit(line) => (*line).into(),
            Step::Shrink(shards) => format!("Move all slots to {shards} of the shards, so that each keeps a replica."),
            Step::Install(machines) => format!(
                "Install the packages {} on {}.",
                self.packages.as_ref().map_or("", |packages| &packages.version),
                joined(machines.iter().map(|it| &it.host), ", ")
            ),
            Step::Certificates if self.changes_authority() => {
                "Change the certificates. All hosts trust a new authority before any uses it.".into()
            }
            Step::Certificates => "Change the certificates.".into(),
            Step::Start(machine, names) => {
                format!("On {}, {}start the services.", machine.host, self.copies(machine, names))
            }
            Step::Remove(Leaver { host, is_in_reach: true, .. }) => {
                format!("Move the masters off {host}, remove it, and turn its services off.")
            }
            Step::Remove(Leaver { host, .. }) => {
                format!("Remove {host}. It is out of reach, so keep its services off yourself.")
            }
            Step::Drain(host) => format!("Move the master off {host}, if it is there."),
            Step::RaiseQuorum => "Raise the Sentinels' quorum if it is below that of their files.".into(),
            Step::Join if self.is_new() => {
                "Join the members into a new deployment, which has no keys.".into()
            }
            Step::Join => "Join the members, and wait until the replicas have their data.".into(),
            Step::Upgrade(members) => {
                let installs = members.iter().any(|(it, _)| self.lacks_packages(it) && !self.installs_early(it));
                let packages = match &self.packages {
                    Some(Packages { version, .. }) if installs => format!(" Install the packages {version} on each host when its turn comes, a replica's first."),
                    _ => String::new(),
                };
                format!("Restart {}, in turns, and each master after a switchover.{packages}", listed(members))
            }
            Step::Reload(machine, names) => {
                format!("On {}, {}reload.", machine.host, self.copies(machine, names))
            }
            Step::RestartAwaiting => {
                "If a new setting needs a restart, restart those members in turns, each before the next host gets it.".into()
            }
            Step::StopAgent(machine) if self.shares_agent(machine) => {
                format!("On {}, take the virtual IP from the agent.", machine.host)
            }
            Step::StopAgent(machine) => format!("On {}, stop the agent of the virtual IP for good.", machine.host),
            Step::StartArchiver(machine, _) => format!("On {}, check the archive, and start its service.", machine.host),
            Step::StopArchiver(machine) => format!("On {}, stop archiving. The archive stays.", machine.host),
            Step::ScheduleBackups(machines) => {
                format!("Turn the nightly backup on, on {}.", joined(machines.iter().map(|it| &it.host), ", "))
            }
            Step::Settle => {
                "Finish any switchover, and spread masters and replicas if one host's loss would stop service.".into()
            }
        }
    }

    fn changes_authority(&self) -> bool {
        self.machines.iter().any(|it| !it.facts.is_blank() && self.differing(it).contains(&files::TRUSTED))
    }

    fn copies(&self, machine: &Machine, names: &[&str]) -> String {
        let with_keys =
            names.iter().map(|name| changes::of_file(name, &machine.facts.files, self.wanted(machine)));
        if names.is_empty() { String::new() } else { format!("write {}, and ", joined(with_keys, ", ")) }
    }
}

pub fn awaits_restart(member: &Member) -> bool {
    !member.info.config_awaits_restart.is_empty()
}

/// A member's report of the settings that its last reload could not apply.
pub fn refusal(member: &Member) -> Option<&str> {
    [&*member.info.config_reload_error, &member.info.config_refused].into_iter().find(|it| !it.is_empty())
}

/// Whether a cluster would not survive the loss of some host or zone, although no host is drained on purpose.
pub fn is_lopsided(deployment: &Deployment) -> bool {
    deployment.mode == Mode::Cluster
        && deployment.nodes.iter().all(|node| !node.is_drained())
        && deployment.is_badly_spread()
}
