//! The tools of every verb: access to the deployment, surveys, plans, and waits for a condition.

use std::cell::{Cell, RefCell};
use std::ops::Deref;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use redoubt_admin::deployment::survey::{Entry, survey};
use redoubt_admin::deployment::{Deployment, Member};
use redoubt_admin::link::{Link, Login};
use redoubt_admin::terminal::{Terminal, warn_of_visible_password};
use redoubt_admin::{Admin, Result};

use crate::access::Access;
use crate::args::{Options, Target};

/// The exit code of a verb that did its work, and whose answer is no.
const ANSWER_IS_NO: u8 = 3;
/// A survey asks every member several questions, so a wait does not repeat it more often than this.
const SURVEY_PAUSE: Duration = Duration::from_millis(100);

/// One run of the program. It dereferences to the [`Admin`], which has the terminal and opens links.
pub struct Ctl {
    admin: Admin,
    pub options: Options,
    entry: RefCell<Entry>,
    /// The file that addresses and passwords were read from.
    pub file: Option<PathBuf>,
    answer_is_no: Cell<bool>,
}

impl Deref for Ctl {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.admin
    }
}

impl Ctl {
    pub fn new(options: Options) -> Ctl {
        warn_of_visible_password(options.pass.as_deref());
        let admin = Admin {
            out: Terminal::new(options.json, options.yes, false),
            login: Login::default(),
            sentinel_login: None,
            tls: None,
            timeout: Duration::from_millis(options.timeout_ms),
            dry_run: options.dry_run,
        };
        Ctl { admin, options, entry: RefCell::default(), file: None, answer_is_no: Cell::new(false) }
    }

    /// Settles the addresses, logins and certificates with which the verb reaches `target`.
    pub fn at(&mut self, target: &Target) -> Result<&Ctl> {
        let options = &self.options;
        let access = Access::from_options(options, target.address.as_deref())?;
        self.admin.login = self.admin.out.login(access.login.user, access.login.password, options.askpass)?;
        let Login { user, password } = access.sentinel_login;
        if user.is_some() || password.is_some() {
            self.admin.sentinel_login = Some(self.admin.out.login(user, password, false)?);
        }
        self.admin.tls = access.tls.load()?;
        self.entry.replace(Entry {
            addresses: access.addresses,
            master_name: access.master_name,
            silence: Duration::from_millis(options.probe_timeout_ms),
        });
        self.file = access.file;
        Ok(self)
    }

    /// Surveys the deployment. Later surveys may begin at any member that answered, so the first one may go away.
    pub fn survey(&self) -> Result<Deployment> {
        let deployment = survey(&self.admin, &self.entry.borrow())?;
        let mut entry = self.entry.borrow_mut();
        // A Sentinel names all members at once, while a node takes up to two seconds to reveal the Sentinels.
        let sentinels = deployment.sentinels.iter().map(|sentinel| &sentinel.member);
        let members = sentinels.chain(deployment.nodes.iter().map(|node| &node.member));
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

    /// Connects to a member of either kind.
    pub fn link_to(&self, deployment: &Deployment, member: &Member) -> Result<Link> {
        match deployment.sentinels.iter().any(|sentinel| sentinel.member.address == member.address) {
            true => self.connect_sentinel(&member.address),
            false => self.connect(&member.address),
        }
    }

    /// Prints a plan, and asks whether to carry it out. Returns `false` in a dry run.
    pub fn agree_to(&self, steps: &[String]) -> Result<bool> {
        self.out.say(">>> The plan:");
        steps.iter().enumerate().for_each(|(at, step)| self.out.say(format_args!("{:3}. {step}", at + 1)));
        self.out.record("plan", steps);
        self.out.record("dry_run", self.dry_run);
        if self.stops_here() {
            return Ok(false);
        }
        self.out.confirm("Carry it out? (type 'yes' to accept): ").map(|()| true)
    }

    /// Surveys until `obstacle` returns `None`, and returns that survey. Gives up when one obstacle lasts for the timeout.
    pub fn survey_until(&self, obstacle: impl Fn(&Deployment) -> Option<String>) -> Result<Deployment> {
        let mut last = None;
        self.wait(|| {
            let found = match self.survey() {
                Ok(deployment) => obstacle(last.insert(deployment)),
                Err(error) => Some(error),
            };
            Ok(found.inspect(|_| std::thread::sleep(SURVEY_PAUSE)))
        })?;
        last.ok_or_else(|| "The deployment was never surveyed.".into())
    }

    /// The error with which a verb ends if it did its work and the answer is no. The exit code tells the two apart.
    pub fn answer_no(&self, why: impl std::fmt::Display) -> String {
        self.answer_is_no.set(true);
        format!("*** {why}")
    }

    pub fn finish(self, result: Result) -> ExitCode {
        let is_no = result.is_err() && self.answer_is_no.get();
        let code = self.admin.out.finish(result);
        if is_no { ExitCode::from(ANSWER_IS_NO) } else { code }
    }
}
