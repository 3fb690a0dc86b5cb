//! The tools of every verb: access to the deployment, surveys, plans, and waits for a condition.

use std::cell::RefCell;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use redoubt_admin::access::Access;
use redoubt_admin::deployment::findings::{Aim, Finding};
use redoubt_admin::deployment::lease::{self, Lease};
use redoubt_admin::deployment::survey::{Entry, survey};
use redoubt_admin::deployment::{Deployment, Member};
use redoubt_admin::groups::{self, Group};
use redoubt_admin::options::{Options, Target};
use redoubt_admin::terminal::printable;
use redoubt_admin::transfer::joined_thread;
use redoubt_admin::{Admin, Result, error};

/// A survey asks every member several questions, so a wait does not repeat it more often than this.
const SURVEY_PAUSE: Duration = Duration::from_millis(100);

/// One run of the program. It dereferences to the [`Admin`], which has the terminal and opens links.
pub struct Ctl {
    admin: Admin,
    pub options: Options,
    /// The members at which the next survey begins.
    entry: RefCell<Entry>,
    /// The file that addresses and passwords were read from.
    pub file: Option<PathBuf>,
    /// ADDRESS stands on the command line.
    has_address: bool,
    /// The lease of a verb that changes the deployment.
    pub lease: Option<Lease>,
    /// The operator has agreed to a plan of `deploy`, whose steps are other verbs.
    pub is_step: bool,
    /// The groups of the hosts, if there is a further one.
    pub groups: Vec<Group>,
    /// The one among them that the verb works on now.
    pub group: Option<String>,
    /// The verb works on one group after the other, and leaves none out.
    pub covers_all: bool,
}

impl Deref for Ctl {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.admin
    }
}

impl Ctl {
    pub fn new(options: Options) -> Ctl {
        let (admin, entry) = (Admin::new(&options), RefCell::default());
        let (groups, group) = (Vec::new(), None);
        Ctl {
            admin,
            options,
            entry,
            file: None,
            has_address: false,
            lease: None,
            is_step: false,
            groups,
            group,
            covers_all: false,
        }
    }

    /// Finds the groups, and chooses the one that the command line names, or the only one.
    pub fn find_groups(&mut self) -> Result {
        let Options { config, group, master_name, .. } = self.options.clone();
        self.groups = groups::around(config.as_deref())?;
        if self.groups.is_empty() {
            return groups::demand_only(config.as_deref(), group.as_deref());
        }
        let name =
            group.as_deref().or(master_name.as_deref()).or(config.as_deref().and_then(groups::owner_of));
        if name.is_some() || self.groups.len() == 1 {
            self.choose(&groups::choose(&self.groups, name, "")?.clone());
        }
        Ok(())
    }

    /// From the next [`Ctl::at`] on, the verb works on this group.
    pub fn choose(&mut self, group: &Group) {
        (self.options.config, self.group) = (Some(group.file.clone()), Some(group.name.clone()));
        self.lease = None;
    }

    /// Whether there are several groups, and none is chosen.
    pub fn lacks_group(&self) -> bool {
        self.groups.len() > 1 && self.group.is_none()
    }

    /// Fails in that case.
    pub fn demand_group(&self) -> Result {
        let how = "with --group. For a deployment on other hosts, pass --config /dev/null";
        if self.lacks_group() { groups::choose(&self.groups, None, how).map(drop) } else { Ok(()) }
    }

    /// A further run with the same options and group, which has no login yet.
    pub fn twin(&self) -> Ctl {
        let options = Options { no_auth_warning: true, ..self.options.clone() };
        Ctl { groups: self.groups.clone(), group: self.group.clone(), ..Ctl::new(options) }
    }

    /// A run of its own that has entered one of the groups, for a verb that shows them side by side.
    pub fn beside(&self, group: &Group) -> Result<Ctl> {
        let mut other = Ctl { covers_all: true, ..self.twin() };
        other.choose(group);
        other.at(&Target::default())?;
        Ok(other)
    }

    /// The name of the group, if there are others.
    pub fn group_among_several(&self) -> Option<&str> {
        self.group.as_deref().filter(|_| self.groups.len() > 1)
    }

    /// Whether the Sentinels watch a master that belongs to none of the groups.
    pub fn has_unknown_masters(&self, deployment: &Deployment) -> bool {
        let known = self.groups.iter().filter(|group| !group.is_cluster).count().max(1);
        deployment
            .sentinel_members()
            .any(|it| it.info.sentinel_masters.is_some_and(|count| count > known as u64))
    }

    /// A note on the masters and groups about which this run says nothing.
    pub fn left_out(&self, deployment: &Deployment) -> Option<String> {
        if self.has_unknown_masters(deployment) {
            let count = deployment.sentinel_members().filter_map(|it| it.info.sentinel_masters).max()?;
            let name = printable(&deployment.name);
            return Some(format!(
                "*** The Sentinels watch {count} masters, and only {name} was checked: see --master-name."
            ));
        }
        let name = printable(self.group_among_several().filter(|_| !self.covers_all)?);
        Some(format!("*** Only the group {name} was checked. Without --group and ADDRESS, all are."))
    }

    /// Settles the addresses, logins and certificates with which the verb reaches `target`.
    pub fn at(&mut self, target: &Target) -> Result<&mut Ctl> {
        self.demand_group()?;
        let access = Access::from_options(&self.options, target.address()?)?;
        self.has_address = target.typed().is_some();
        self.file.clone_from(&access.file);
        self.admin.enter(access, self.options.askpass)?;
        self.entry.replace(self.admin.entry.clone());
        Ok(self)
    }

    /// Like [`Ctl::at`], with nothing from the command line or the environment.
    pub fn enter_with(&mut self, access: Access) -> Result {
        self.options.config.clone_from(&access.file);
        self.admin.enter(access, false)?;
        self.entry.replace(self.admin.entry.clone());
        Ok(())
    }

    /// From now on, verbs ask nothing, and leave the advice at the end to their caller.
    pub fn begin_steps(&mut self) {
        self.is_step = true;
        self.out.ask_no_more();
    }

    /// Makes sure that no other verb changes the deployment until this one, which is called `verb`, has ended.
    pub fn alone(&mut self, verb: &str) -> Result<&mut Ctl> {
        if !self.dry_run {
            self.lease = self.lease(&self.survey()?, verb)?;
        }
        Ok(self)
    }

    /// Like [`Ctl::alone`], unless this run has the lease already.
    pub fn stay_alone(&mut self, verb: &str) -> Result {
        self.alone_if(self.lease.is_none(), verb).map(drop)
    }

    /// Like [`Ctl::alone`], if the verb's arguments ask for a change.
    pub fn alone_if(&mut self, changes: bool, verb: &str) -> Result<&mut Ctl> {
        if changes { self.alone(verb) } else { Ok(self) }
    }

    /// Like [`Ctl::at`], for a verb that works on all databases, and so must not be given the URL of one.
    pub fn at_all_databases(&mut self, target: &Target) -> Result<&mut Ctl> {
        match Access::from_options(&self.options, target.address()?)?.database {
            Some(db @ 1..) => Err(error!(
                "ADDRESS names database {db}, and this command works on all of them. Leave /{db} out."
            )),
            _ => self.at(target),
        }
    }

    /// Surveys the deployment. Later surveys may begin at any member that answered, so the first one may go away.
    pub fn survey(&self) -> Result<Deployment> {
        lease::check()?;
        let deployment = survey(&self.admin, &self.entry.borrow())?;
        let mut entry = self.entry.borrow_mut();
        // A Sentinel names all members at once, while a node takes up to two seconds to reveal the Sentinels.
        let members = deployment.sentinel_members().chain(deployment.node_members());
        let (answering, absent): (Vec<&Member>, _) = members.partition(|member| member.answers());
        if !answering.is_empty() {
            entry.addresses =
                answering.into_iter().chain(absent).map(|member| member.address.clone()).collect();
        }
        if !deployment.name.is_empty() {
            entry.master_name = Some(deployment.name.clone());
        }
        Ok(deployment)
    }

    /// Surveys the deployment, with the questions that `status` adds.
    pub fn inspected(&self) -> Result<Deployment> {
        let mut deployment = self.survey()?;
        self.inspect(&mut deployment).map(|()| deployment)
    }

    /// Adds the flaws of the members' logins on each other, for a verb that is about to break their links.
    pub fn with_logins(&self, mut deployment: Deployment) -> Result<Deployment> {
        deployment.inspection.login_flaws = self.login_flaws(&deployment)?;
        Ok(deployment)
    }

    /// The findings, with commands that reach this deployment when they are pasted into the same shell.
    pub fn findings(&self, deployment: &Deployment) -> Vec<Finding> {
        let mut findings = deployment.findings();
        self.aim(deployment, &mut findings);
        findings
    }

    /// Adds the words by which this run has chosen its deployment to the commands of the findings.
    pub fn aim(&self, deployment: &Deployment, findings: &mut [Finding]) {
        // The member that the operator has named may be down by now.
        let rank = |member: &&Member| {
            (!member.answers(), !self.admin.entry.addresses.contains(&member.address), !member.is_sentinel())
        };
        let address =
            deployment.members().min_by_key(rank).filter(|_| self.has_address).map(Member::to_string);
        let usual_file = std::env::var_os("REDOUBTCTL_CONFIG").map(PathBuf::from);
        let file = self.options.config.as_ref().filter(|file| Some(*file) != usual_file.as_ref());
        let options = [
            file.map(|file| format!("--config={}", file.display())),
            self.group_among_several().map(|name| format!("--group={name}")),
            self.options.master_name.as_ref().map(|name| format!("--master-name={name}")),
            (self.has_address && self.tls.is_some()).then(|| "--tls".into()),
        ];
        let aim = Aim { address, options: options.into_iter().flatten().collect() };
        findings.iter_mut().for_each(|finding| finding.fix.aim(&aim));
    }

    /// Prints a plan, which may quote members, and asks whether to carry it out. Returns `false` in a dry run.
    pub fn agree_to(&self, steps: &[String]) -> Result<bool> {
        let steps = Vec::from_iter(steps.iter().map(printable));
        if self.is_step {
            steps.iter().for_each(|step| self.out.say(format_args!("    {step}")));
            return lease::check().map(|()| true);
        }
        self.out.say(">>> The plan:");
        steps.iter().enumerate().for_each(|(at, step)| self.out.say(format_args!("{:3}. {step}", at + 1)));
        self.out.record("plan", steps);
        self.out.record("dry_run", self.dry_run);
        if self.stops_here() {
            return Ok(false);
        }
        self.out.confirm("Carry it out? (type 'yes' to accept): ")?;
        lease::check().map(|()| true)
    }

    /// Surveys until `obstacle` returns `None`, and returns that survey. Gives up when one obstacle lasts for the timeout.
    pub fn survey_until(
        &self,
        mut obstacle: impl FnMut(&Deployment) -> Option<String>,
    ) -> Result<Deployment> {
        let mut last = None;
        self.wait(|| {
            lease::check()?;
            let found = match self.survey() {
                Ok(deployment) => obstacle(last.insert(deployment)),
                Err(error) => Some(error.to_string()),
            };
            if found.is_some() {
                std::thread::sleep(SURVEY_PAUSE);
            }
            Ok(found)
        })?;
        last.ok_or_else(|| "The deployment was never surveyed.".into())
    }

    pub fn finish(self, result: Result) -> ExitCode {
        self.admin.out.finish(result)
    }
}

/// Does the same for each item, `at_once` of them side by side. Work for which no thread can be started waits for this one.
pub fn side_by_side<T: Sync, R: Send>(items: &[T], at_once: usize, work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let work = &work;
    let run = |batch: &[T]| {
        std::thread::scope(|scope| {
            let start = |item| (item, std::thread::Builder::new().spawn_scoped(scope, move || work(item)));
            let threads = Vec::from_iter(batch.iter().map(start));
            Vec::from_iter(
                threads.into_iter().map(|(item, it)| it.map_or_else(|_| work(item), joined_thread)),
            )
        })
    };
    items.chunks(at_once).flat_map(run).collect()
}
