//! Makes one change on many members, and has them write it into their files.
//!
//! Members have no transactions in common. So every step comes with the command that takes it back. The files are written
//! only when all members run with the change. After any failure the steps are taken back, the last one first.

use redoubt_admin::deployment::{Deployment, Member};
use redoubt_admin::link::{Link, is_error};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, error};
use redoubt_wire::resp::value::Value;

use super::{Kind, why_absent};
use crate::ctl::Ctl;

// The flags that let a change of settings leave out members or their files.
#[derive(Debug, Default, clap::Args)]
pub struct Gaps {
    /// Change the other members, although some do not answer
    #[arg(long)]
    pub skip_down: bool,
    /// Also change members whose files do not get the change, and that lose it at their next start or with their disk
    #[arg(long)]
    pub unsaved: bool,
}

/// The part of a member's files that a change concerns.
#[derive(Clone, Copy, PartialEq)]
pub enum Saves {
    Directives,
    Users,
}

/// A member with a connection to it.
pub struct Reached<'a> {
    pub member: &'a Member,
    pub kind: Kind,
    pub link: Link,
}

/// A command for one member.
pub struct Step<'a> {
    pub on: &'a Reached<'a>,
    pub command: Vec<String>,
    /// The command that takes the step back. There is none for a value that the member does not reveal.
    pub undo: Option<Vec<String>>,
    pub saves: Saves,
}

/// The words of a command.
pub fn words<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    words.into_iter().map(String::from).collect()
}

/// Connects to the members of one kind that answer.
pub fn reach<'a>(ctl: &Ctl, deployment: &'a Deployment, kind: Kind) -> Result<Vec<Reached<'a>>> {
    let answering = kind.members(deployment).into_iter().filter(|member| member.answers());
    // A node may lack the user or the password of the others, and the change may be what mends that.
    answering.map(|member| Ok(Reached { member, kind, link: ctl.connect_member(member)? })).collect()
}

impl Gaps {
    /// Names the members that the change would miss, and fails unless the operator has allowed that.
    pub fn allow(&self, ctl: &Ctl, deployment: &Deployment, kind: Kind, saves: Saves) -> Result {
        let members = kind.members(deployment);
        if members.is_empty() {
            return Err("The deployment has no Sentinels.".into());
        }
        let has_users_file = |member: &Member| {
            let node = deployment.node_at(&member.address);
            saves == Saves::Users && node.is_some_and(|node| !node.setting("aclfile").is_empty())
        };
        let (mut down, mut unsaved) = (Vec::new(), Vec::new());
        for member in members {
            if let Some(why) = why_absent(member) {
                ctl.out.warn(format!("{member} would keep what it has. {why}"));
                down.push(member.to_string());
            } else if !has_file(member, kind) && !has_users_file(member) {
                ctl.out.warn(format!(
                    "{member} has no configuration file, and would lose the change at its next start."
                ));
                unsaved.push(member.to_string());
            }
        }
        ctl.out.record("down", &down);
        ctl.out.record("unsaved", &unsaved);
        if !down.is_empty() && !self.skip_down {
            Err(error!("Start those members, or pass --skip-down and run this again when they are back.")
                .before_changes())
        } else if !unsaved.is_empty() && !self.unsaved {
            Err(error!("Pass --unsaved, and put the change into what starts those members.").before_changes())
        } else {
            Ok(())
        }
    }
}

fn has_file(member: &Member, kind: Kind) -> bool {
    kind == Kind::Sentinels || !member.info.config_file.is_empty()
}

/// Has a member write its file of users. Returns `false` if it keeps its users with its directives.
pub fn save_users_file(link: &Link) -> Result<bool> {
    let reply = link.try_call("ACL SAVE")?;
    match is_error(&reply, "not configured to use an ACL file") {
        true => Ok(false),
        false => link.accept(reply).map(|_| true),
    }
}

impl Reached<'_> {
    /// Runs a command. An error reply becomes an `Err`.
    pub fn call(&self, command: &[String]) -> Result<Value> {
        self.link.accept(self.try_call(command)?)
    }

    fn try_call(&self, command: &[String]) -> Result<Value> {
        self.link.try_words(&command.iter().map(String::as_bytes).collect::<Vec<_>>())
    }

    fn save(&self, saves: Saves) -> Result {
        if saves == Saves::Users && save_users_file(&self.link)? {
            return Ok(());
        }
        match self.kind {
            Kind::Sentinels => self.link.call("SENTINEL FLUSHCONFIG").map(drop),
            Kind::Nodes if has_file(self.member, self.kind) => self.link.call("CONFIG REWRITE").map(drop),
            Kind::Nodes => Ok(()),
        }
    }
}

/// Takes all steps, waits in `settle` for their effect, and has the files written. No error quotes `secret`.
pub fn carry_out(
    ctl: &Ctl,
    steps: &[Step<'_>],
    secret: Option<&str>,
    settle: impl FnOnce() -> Result,
) -> Result {
    let (mut tried, mut saved, mut was_refused) = (0, 0, false);
    let bar = ctl.out.progress(2 * steps.len() as u64, "steps");
    let attempt = || {
        for step in steps {
            tried += 1;
            let reply = step.on.try_call(&step.command)?;
            was_refused = reply.error_text().is_some();
            step.on.link.accept(reply)?;
            bar.inc(1);
        }
        settle()?;
        for step in steps {
            step.on.save(step.saves).map_err(|error| format!("A file was not written. {error}"))?;
            saved += 1;
            bar.inc(1);
        }
        Ok::<(), Error>(())
    };
    let Err(error) = attempt() else { return Ok(()) };
    let error = match secret.filter(|secret| !secret.is_empty()) {
        Some(secret) => printable(&error.to_string().replace(&format!("'{secret}'"), "(secret)")),
        None => printable(&error),
    };
    let mut stuck = Vec::new();
    for (at, step) in steps[..tried].iter().enumerate().rev() {
        let is_undone = step.undo.as_ref().is_some_and(|undo| step.on.call(undo).is_ok());
        // A member that has refused its step has nothing to take back, unless it failed only to write its file.
        let has_refused = was_refused && at + 1 == tried;
        if !(is_undone || has_refused) || at < saved && step.on.save(step.saves).is_err() {
            stuck.push(step.on.member.to_string());
        }
    }
    stuck.dedup();
    ctl.out.record("changed", &stuck);
    if stuck.is_empty() {
        return Err(error!("{error}\nThe change was taken back on all members."));
    }
    let stuck = printable(&joined(stuck, ", "));
    Err(error!(
        "{error}\nThe change could not be taken back on {stuck}. Remove the cause, and run this again."
    ))
}

/// Reports a change that was made.
pub fn report<'a>(ctl: &Ctl, what: &str, changed: impl IntoIterator<Item = &'a Reached<'a>>) {
    let members: Vec<String> = changed.into_iter().map(|one| one.member.to_string()).collect();
    ctl.out.say(format_args!("[OK] {}", printable(&format!("{what} on {}.", members.join(", ")))));
    ctl.out.record("changed", members);
}
