//! `user`: shows and compares the users of all members, and changes one on all of them and in their files.
//!
//! Only a member knows what rules mean for its commands. So each member first applies the new rules to a trial user,
//! which is switched off and is deleted by the same pipeline. That shows whether it takes the rules, and whether the
//! deployment's own logins would keep their rights.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use redoubt_admin::deployment::findings::settings::comparable_rules;
use redoubt_admin::deployment::{Deployment, Member};
use redoubt_admin::link::{Batch, text};
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error, printable_error};
use redoubt_wire::resp::value::Value;

use super::change::{Gaps, Reached, Saves, Step, carry_out, reach, report, words};
use super::logins::{self, DEFAULT_USER, Login};
use super::{Kind, Row, name_unknown, read_secret, rules, show, verdict};
use crate::ctl::Ctl;

const TRIAL_USER: &str = "redoubtctl-trial";
const SIMPLE_LOGIN: &str = " The default user is the administrator. For applications that send no user name, or cannot log in \
    to Sentinels, run `redoubtctl init --change redoubt-hosts --simple-login` (docs/security.md#simple-applications).";
/// The commands that this program needs in order to survey a deployment, and to take a change back.
const OWN_COMMANDS: [&str; 11] = [
    "INFO",
    "ACL LIST",
    "ACL WHOAMI",
    "ACL SETUSER name",
    "ACL DELUSER name",
    "ACL SAVE",
    "CLIENT LIST",
    "CONFIG GET *",
    "CONFIG REWRITE",
    "CLUSTER NODES",
    "SENTINEL FLUSHCONFIG",
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show all users, without their passwords
    List,
    /// Show the users in which members differ
    Diff,
    /// Create a user, or add rules to it, on all nodes and in their files
    Set {
        /// The user
        name: String,
        /// Rules as ACL SETUSER takes them. Begin with `reset` to replace all earlier ones
        #[arg(required = true)]
        rules: Vec<String>,
        /// Also give the user the password in this file; with `-` it is asked for, or read from standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Change the Sentinels' user and not the nodes'
        #[arg(long)]
        sentinels: bool,
        #[command(flatten)]
        gaps: Gaps,
    },
    /// Delete a user on all nodes and in their files, and close its connections
    Delete {
        /// The user
        name: String,
        /// Delete the Sentinels' user and not the nodes'
        #[arg(long)]
        sentinels: bool,
        #[command(flatten)]
        gaps: Gaps,
    },
    /// Give a user the rules and passwords that it has on one member, on all members of that kind
    Copy {
        /// The user
        name: String,
        /// The node or Sentinel on which the user is right
        #[arg(long, value_name = "HOST:PORT")]
        from: String,
        #[command(flatten)]
        gaps: Gaps,
    },
}

/// Puts a space before each rule of `user set` that begins with a dash, such as `-@all`. The parser of the command line
/// would take it for options, or else take every later option for a rule.
pub fn shield_rules(words: &mut [OsString]) {
    let from_verb = words.iter_mut().skip_while(|word| **word != "user");
    for word in from_verb.skip_while(|word| **word != "set") {
        if let [b'-', second, _, ..] = word.as_encoded_bytes()
            && *second != b'-'
        {
            *word = [" ".as_ref(), word.as_os_str()].into_iter().collect();
        }
    }
}

impl Arguments {
    pub fn changes(&self) -> bool {
        !matches!(self.action, Action::List | Action::Diff)
    }
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let deployment = &ctl.survey()?;
    match &args.action {
        Action::List | Action::Diff => {
            let is_diff = matches!(args.action, Action::Diff);
            let mut rows = rows(deployment);
            rows.retain(|row| !is_diff || row.differs());
            show(ctl, deployment, "users", ["USER", "RULES"], &rows);
            let left_out = name_unknown(ctl, deployment, |member| member.users.is_some());
            if is_diff { verdict(ctl, "users", rows.len(), left_out) } else { Ok(()) }
        }
        Action::Set { name, rules, password_file, sentinels, gaps } => {
            let mut rules = hashed_rules(rules);
            if let Some(file) = password_file {
                let file = Some(file.as_path()).filter(|file| file.as_os_str() != "-");
                rules.push(format!("#{}", rules::hash(&read_secret(ctl, file, "the user's password")?)));
            }
            change(ctl, deployment, Kind::of_flag(*sentinels), gaps, name, Some(&rules))
        }
        Action::Delete { name, .. } if name == DEFAULT_USER => {
            Err("The default user cannot be deleted. `redoubtctl user set default off` turns it off.".into())
        }
        Action::Delete { name, sentinels, gaps } => {
            change(ctl, deployment, Kind::of_flag(*sentinels), gaps, name, None)
        }
        Action::Copy { name, from, gaps } => {
            let [source] = deployment.named(from)?[..] else {
                return Err(error!("Several members run on {from}. Write HOST:PORT."));
            };
            let missing = || format!("{from} does not show a user {name}. See `redoubtctl user list`.");
            let rules = rules::anew(rules::of(source, name).ok_or_else(missing)?)?;
            change(ctl, deployment, Kind::of_flag(source.is_sentinel()), gaps, name, Some(&rules))
        }
    }
}

/// The rules in the arguments of `user set`. Passwords travel as hashes, so that no error and no log can quote them.
fn hashed_rules(arguments: &[String]) -> Vec<String> {
    let hashed = |rule: &str| match rule.split_at_checked(1) {
        Some((">", password)) => format!("#{}", rules::hash(password)),
        Some(("<", password)) => format!("!{}", rules::hash(password)),
        _ => rule.to_owned(),
    };
    let mut all = Vec::new();
    for argument in arguments {
        // A password may have spaces.
        if argument.starts_with(['>', '<']) {
            all.push(hashed(argument));
        } else {
            all.extend(argument.split_whitespace().map(hashed));
        }
    }
    all
}

fn rows(deployment: &Deployment) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    for kind in Kind::BOTH {
        let members = kind.members(deployment);
        let lists = || members.iter().filter_map(|member| Some((*member, member.users.as_ref()?)));
        for name in lists().flat_map(|(_, users)| users.keys()).collect::<BTreeSet<_>>() {
            let mut seen = Vec::new();
            let shown = lists().map(|(member, users)| {
                let rules = users.get(name).map(|rules| rules::shown(&comparable_rules(rules), &mut seen));
                (member, rules.unwrap_or_else(|| "(missing)".into()))
            });
            rows.push(Row::new(kind, name, shown));
        }
    }
    rows
}

/// The step that applies rules to a user, or without rules deletes it.
pub(super) fn step<'a>(on: &'a Reached<'a>, name: &str, rules: Option<&[String]>) -> Result<Step<'a>> {
    if on.member.users.is_none() {
        return Err(printable_error!(
            "{} refuses ACL LIST. Log in as a user with the right +acl.",
            on.member
        ));
    }
    let command = |rules: Option<&[String]>| match rules {
        Some(rules) => [&words(["ACL", "SETUSER", name])[..], rules].concat(),
        None => words(["ACL", "DELUSER", name]),
    };
    let before = rules::of(on.member, name).map(rules::anew).transpose()?;
    Ok(Step { on, command: command(rules), undo: Some(command(before.as_deref())), saves: Saves::Users })
}

/// Applies `rules` to a user on all members of a kind, or without rules deletes it.
fn change(
    ctl: &Ctl,
    deployment: &Deployment,
    kind: Kind,
    gaps: &Gaps,
    name: &str,
    rules: Option<&[String]>,
) -> Result {
    gaps.allow(ctl, deployment, kind, Saves::Users)?;
    // The files cannot give a new user more than it has.
    let exists = kind.members(deployment).into_iter().any(|member| rules::of(member, name).is_some());
    if exists && !gaps.unsaved {
        super::declare::demand_folder(ctl, deployment)?;
    }
    super::declare::prepare(ctl, deployment, |folder| {
        super::declare::check_user(folder, kind, name, rules.is_some())
    })?;
    let members = reach(ctl, deployment, kind)?;
    let count = format!("{} {}", members.len(), kind.name());
    let has = |member: &Member, hash: &str| {
        rules::of(member, name).is_some_and(|it| rules::hashes(it).any(|own| own == hash))
    };
    let mut removed = rules.into_iter().flatten().filter_map(|rule| rule.strip_prefix('!'));
    if removed.any(|hash| !members.iter().any(|one| has(one.member, hash))) {
        let missing = printable(&format!("The user {name} does not have a password that is to be removed."));
        ctl.out.warn(format!("{missing} An interrupted run may have left it in the members' files."));
        if !ctl.agree_to(&[format!("Change no rule, and have {count} write their files.")])? {
            return Err(missing.into());
        }
        let save =
            |on| Step { on, command: words(["PING"]), undo: Some(words(["PING"])), saves: Saves::Users };
        carry_out(ctl, &members.iter().map(save).collect::<Vec<_>>(), None, || Ok(()))?;
        return Err(error!("{missing} No rule was changed, and the files now have the users as they run."));
    }
    if rules.is_none() && members.iter().all(|one| rules::of(one.member, name).is_none()) {
        ctl.out.warn(format!("None of the {} runs with a user {name}.", kind.name()));
    }
    let mut logins = logins::on(deployment, &members)?;
    // A node alone has nobody to replicate with.
    logins.retain(|login| login.user() == name && deployment.members().count() > 1);
    let (mut steps, mut outcomes, mut gains_passwords) = (Vec::new(), BTreeSet::new(), false);
    for one in &members {
        // A run that was interrupted may have removed a password on some members already.
        let is_due = |rule: &&String| rule.strip_prefix('!').is_none_or(|hash| has(one.member, hash));
        let rules: Option<Vec<String>> = rules.map(|rules| rules.iter().filter(is_due).cloned().collect());
        steps.push(step(one, name, rules.as_deref())?);
        let after = try_out(ctl, one, name, rules.as_deref(), &logins)
            .map_err(|error| format!("{}\nNothing was changed.", printable(&error)))?;
        gains_passwords |= after.as_deref().is_some_and(rules::reads_passwords)
            && !rules::of(one.member, name).is_some_and(rules::reads_passwords);
        outcomes.extend(after.map(|rules| comparable_rules(&rules)));
    }
    if outcomes.len() > 1 {
        ctl.out.warn(format!(
            "The user {name} will differ between members. Begin with `reset`, or use `user copy`."
        ));
    }
    if kind == Kind::Nodes && gains_passwords {
        ctl.out.warn(format!(
            "With the right `config|get`, the user {name} can read `requirepass` and `masterauth`, and log in with them. \
             Unless it is an administrator, add the rule `-config|get`. Spring Session and redis_exporter can do \
             without it (docs/security.md#the-least-rights)."
        ));
    }
    let drops_password = rules.into_iter().flatten().any(|rule| rule.eq_ignore_ascii_case("nopass"));
    if name == DEFAULT_USER && drops_password && outcomes.iter().any(|rules| rules::has(rules, "+@all")) {
        ctl.out.warn(format!("Whoever connects will have all rights.{SIMPLE_LOGIN}"));
    }
    if rules.is_none() {
        warn_of_agents(ctl, deployment, &members, name)?;
    }
    let mut seen = Vec::new();
    let first = match rules {
        Some(_) => {
            let outcomes = joined(outcomes.iter().map(|rules| rules::shown(rules, &mut seen)), "`, or `");
            format!("Make the user {name} `{outcomes}` on {count}.")
        }
        None => format!("Delete the user {name} on {count}, and close its connections."),
    };
    if !ctl.agree_to(&[first, "Have them save the change.".into()])? {
        return Ok(());
    }
    carry_out(ctl, &steps, None, || Ok(()))?;
    report(ctl, &format!("The user {name} is {}", if rules.is_some() { "set" } else { "deleted" }), &members);
    super::declare::keep(ctl, deployment, |folder| {
        members.iter().take(1).try_for_each(|one| super::declare::user(folder, one, name, None))
    })
}

/// Warns if the agents of virtual IPs may log in to `members` as this user. Nothing tells them from other clients.
pub(super) fn warn_of_agents<'a, 'b: 'a>(
    ctl: &Ctl,
    deployment: &Deployment,
    members: impl IntoIterator<Item = &'a Reached<'b>>,
    name: &str,
) -> Result {
    if deployment.virtual_ips.is_empty() {
        return Ok(());
    }
    let mut hosts = BTreeSet::new();
    for one in members {
        hosts.extend(logins::client_hosts(one, name)?);
    }
    if !hosts.is_empty() {
        ctl.out.warn(format!(
            "The user {name} is connected from {}. An agent that can no longer log in drops the virtual IP. First \
             check vip-hook.yaml on each host.",
            joined(&hosts, ", ")
        ));
    }
    Ok(())
}

/// Returns the rules that the user would have on a member. Fails if that would lock out this program, or one of `logins`.
fn try_out(
    ctl: &Ctl,
    on: &Reached<'_>,
    name: &str,
    rules: Option<&[String]>,
    logins: &[Login<'_>],
) -> Result<Option<String>> {
    let (member, before) = (on.member, rules::of(on.member, name));
    let is_ours = text(&on.link.call("ACL WHOAMI")?) == name;
    let mut needs: Vec<(String, &str)> = Vec::new();
    for login in logins {
        let new =
            login.purpose.commands().iter().filter(|command| needs.iter().all(|need| need.1 != **command));
        needs.extend(new.map(|command| (login.to_string(), *command)).collect::<Vec<_>>());
    }
    needs.extend(OWN_COMMANDS.into_iter().filter(|_| is_ours).map(|command| ("redoubtctl".into(), command)));
    let (after, lost) = match rules {
        Some(rules) => trial(on, name, rules, &needs).map(|(after, lost)| (Some(after), lost))?,
        None => (None, None),
    };
    let own = if on.kind == Kind::Sentinels { &ctl.sentinel_login } else { &ctl.login };
    let own_password = own.password.as_deref().unwrap_or_default();
    let locked_out = match logins.iter().find(|login| !login.survives(before, after.as_deref())) {
        Some(login) => Some(login.to_string()),
        None => (is_ours && !rules::take(after.as_deref(), own_password)).then(|| "redoubtctl".into()),
    };
    let way_forward = if is_ours && name == DEFAULT_USER { SIMPLE_LOGIN } else { "" };
    match (locked_out, lost.map(|at| &needs[at])) {
        (Some(who), _) => Err(error!(
            "That could lock out {who}, which logs in to {member} as {name}. Change passwords with `redoubtctl \
             password`, or first give it another user.{way_forward}"
        )),
        (None, Some((who, command))) => Err(error!(
            "That would lock out {who}: on {member} the user {name} could no longer run {command}.{way_forward}"
        )),
        (None, None) => Ok(after),
    }
}

/// Applies `rules` to a copy of the user. Returns the copy's rules, and the index of the first need that only the original meets.
fn trial(
    on: &Reached<'_>,
    name: &str,
    rules: &[String],
    needs: &[(String, &str)],
) -> Result<(String, Option<usize>)> {
    let copy = rules::of(on.member, name).map_or_else(|| Ok(Vec::new()), rules::anew)?;
    let all = || copy.iter().chain(rules).map(String::as_str);
    let mut batch = Batch::default();
    let mut push = |words: Vec<&str>| batch.push(&words.into_iter().map(str::as_bytes).collect::<Vec<_>>());
    push(["ACL", "SETUSER", TRIAL_USER].into_iter().chain(all()).chain(["off"]).collect());
    push(vec!["ACL", "LIST"]);
    for (_, command) in needs {
        for user in [name, TRIAL_USER] {
            push(["ACL", "DRYRUN", user].into_iter().chain(command.split(' ')).collect());
        }
    }
    push(vec!["ACL", "DELUSER", TRIAL_USER]);
    // A user that may not delete the trial user must not create it.
    on.link.call(format!("ACL DELUSER {TRIAL_USER}"))?;
    let replies = on.link.try_all(&batch)?;
    on.link.accept(replies[0].clone())?;
    let list = text(&on.link.accept(replies[1].clone())?);
    let found = list.lines().find_map(|line| line.strip_prefix(&format!("user {TRIAL_USER} off ")));
    let found = found
        .ok_or_else(|| format!("{} does not list the user that it was given for a trial.", on.member))?;
    let mut switches =
        all().map(str::to_ascii_lowercase).filter(|rule| ["on", "off", "reset"].contains(&rule.as_str()));
    let state = if switches.next_back().is_some_and(|rule| rule == "on") { "on" } else { "off" };
    let verdicts = replies[2..].as_chunks::<2>().0;
    let is_ok = |reply: &Value| reply.error_text().is_none() && text(reply) == "OK";
    if !needs.is_empty()
        && !copy.is_empty()
        && verdicts.iter().all(|[original, _]| original.error_text().is_some())
    {
        return Err(error!(
            "{} refuses ACL DRYRUN, so the rights of {} cannot be checked.",
            on.member, needs[0].0
        ));
    }
    Ok((
        format!("{state} {found}"),
        verdicts.iter().position(|[original, copy]| is_ok(original) && !is_ok(copy)),
    ))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::args::{Cli, Verb};

    #[test]
    fn a_password_with_a_space_is_one_rule() {
        let found = hashed_rules(&["on +get", ">two words", "<two words", " -@all"].map(String::from));
        let hash = rules::hash("two words");
        assert_eq!(found.join(","), format!("on,+get,#{hash},!{hash},-@all"));
    }

    #[test]
    fn rules_with_a_dash_and_options_may_stand_in_any_order() {
        let line = "redoubtctl user db:1 set app -auth on --dry-run -@all -y";
        let mut words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        shield_rules(&mut words);
        let Cli { verb: Verb::User(Arguments { target, action: Action::Set { rules, .. } }), options } =
            Cli::parse_from(words)
        else {
            panic!("not `user set`");
        };
        assert_eq!(rules, [" -auth", "on", " -@all"]);
        assert!(options.yes && options.dry_run && target.address() == Ok(Some("db:1")));
    }
}
