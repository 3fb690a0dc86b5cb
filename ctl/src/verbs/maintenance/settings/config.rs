//! `config`: shows and compares the directives of all members, and sets one on all of them and in their files.

use std::collections::BTreeSet;
use std::path::PathBuf;

use redoubt_admin::deployment::notes::SET_SIZE;
use redoubt_admin::deployment::{Deployment, Member, Node};
use redoubt_admin::link::info::State;
use redoubt_admin::link::{Fields, fields};
use redoubt_admin::options::Target;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error, printable_error};
use redoubt_sentinel::core::options;
use redoubt_wire::glob::glob_match;

use super::change::{Gaps, Reached, Saves, Step, carry_out, reach, report, words};
use super::dangers;
use super::logins::{self, Purpose, or_default};
use super::{Kind, Row, declare, name_unknown, read_secret, rules, show, verdict};
use crate::ctl::Ctl;
use crate::folder::key::{Key, is_secret};
use crate::folder::seen::{Seen, digest};
use crate::folder::sites::SERVING_SITE;

/// The options of SENTINEL SET. Each has the value that SENTINEL MASTER leaves out, or `None` if it never shows it.
const OF_A_MASTER: [(&str, Option<&str>); 14] = [
    ("auth-pass", None),
    ("auth-user", None),
    ("client-reconfig-script", Some("")),
    ("down-after-milliseconds", Some("")),
    ("down-on-refused", Some("0")),
    ("down-on-silent-host", Some("0")),
    ("recover-after-power-cut", Some("no")),
    ("failover-timeout", Some("")),
    ("master-reboot-down-after-period", None),
    ("notification-script", Some("")),
    ("parallel-syncs", Some("")),
    ("promote-any-replica", Some("no")),
    ("quorum", Some("")),
    ("vip", Some("")),
];
/// The directives that say who a member is. One value on all members would cut them off.
const IDENTITY: [&str; 8] = [
    "*announce-*port",
    "*announce-ip*",
    "*announce-client-ip*",
    "*announce-hostname",
    "*nodename",
    "*bind*",
    "port",
    "replicaof",
];
/// The further directives in which members differ as a rule.
const LOCAL: [&str; 9] =
    ["*-port", "*-file", "*-dir", "aclfile", "availability-zone", "dir", "logfile", "pidfile", "unixsocket"];
const IN_SYNC: [&str; 4] =
    ["target-sync-replicas", "min-sync-replicas", "max-unacknowledged-ms", SERVING_SITE];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show the directives in which members differ, besides addresses and paths
    Diff,
    /// Show the directives that match a pattern, such as 'maxmemory*'
    Get {
        /// The name of a directive, or a pattern such as `maxmemory*`
        pattern: String,
    },
    /// Set a directive on all members that have it, so that it outlasts their restarts
    Set(Set),
}

#[derive(Debug, clap::Args)]
#[command(after_help = "If one member refuses the change or cannot save it, the change is taken back on \
    all members. Keys that a lower `maxmemory` has evicted do not come back. If the command is killed, run \
    it again.")]
struct Set {
    /// The directive
    name: String,
    /// The value. Leave out a secret: it is then asked for, or read from standard input
    #[arg(allow_negative_numbers = true)]
    value: Vec<String>,
    /// Read a secret from this file
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    password_file: Option<PathBuf>,
    /// Set it on the Sentinels, if nodes have a directive of the same name
    #[arg(long)]
    sentinels: bool,
    /// Apply a value that evicts keys, refuses writes, or keeps no data on disk
    #[arg(long)]
    allow_loss: bool,
    #[command(flatten)]
    gaps: Gaps,
}

impl Arguments {
    pub fn changes(&self) -> bool {
        matches!(self.action, Action::Set(_))
    }
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let deployment = ctl.survey()?;
    let pattern = match &args.action {
        Action::Set(args) => return set(ctl, &deployment, args),
        Action::Get { pattern } => Some(pattern),
        Action::Diff => None,
    };
    let mut all = Vec::new();
    for node in &deployment.nodes {
        all.extend(node.config.clone().map(|settings| (Kind::Nodes, &node.member, settings)));
    }
    for one in reach(ctl, &deployment, Kind::Sentinels)? {
        if let Ok(settings) = settings_of(&deployment, &one) {
            all.push((Kind::Sentinels, one.member, settings));
        }
    }
    let mut rows = rows(&all);
    rows.retain(|row| match pattern {
        Some(pattern) => {
            let is_alias_of =
                |name: &str| row.kind == Kind::Nodes && main_name(&name.to_ascii_lowercase()) == row.name;
            matches(&[pattern.as_str()], &row.name) || is_alias_of(pattern)
        }
        None => row.differs() && is_shared(&row.name),
    });
    show(ctl, &deployment, "settings", ["DIRECTIVE", "VALUE"], &rows);
    let left_out =
        name_unknown(ctl, &deployment, |member| all.iter().any(|one| one.1.address == member.address));
    match pattern {
        None => verdict(ctl, "directives", rows.len(), left_out),
        Some(pattern) if rows.is_empty() => {
            Err(error!("No member shows a directive that matches {pattern}."))
        }
        Some(_) => Ok(()),
    }
}

fn matches(patterns: &[&str], name: &str) -> bool {
    patterns.iter().any(|pattern| glob_match(pattern.as_bytes(), name.as_bytes(), true))
}

/// Whether members usually agree in this directive.
pub fn is_shared(name: &str) -> bool {
    !matches(&IDENTITY, name) && !matches(&LOCAL, name)
}

/// The name by which a node's directive is known, whichever of its aliases is given.
pub fn main_name(name: &str) -> &str {
    redoubt_engine::config::row(name.as_bytes()).map_or(name, |row| row.name)
}

/// A row for each directive. Members of another program, which lack a directive, are not in its row.
fn rows<'a>(all: &[(Kind, &'a Member, Fields)]) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    for kind in Kind::BOTH {
        let of_kind = || all.iter().filter(move |one| one.0 == kind);
        let names: BTreeSet<&str> = of_kind().flat_map(|one| one.2.keys()).map(String::as_str).collect();
        for &name in &names {
            if kind == Kind::Nodes && main_name(name) != name && names.contains(main_name(name)) {
                continue;
            }
            let values =
                || of_kind().filter_map(|(_, member, settings)| Some((*member, settings.get(name)?)));
            let mut secrets = Vec::new();
            let shown = values().map(|(member, value)| match is_secret(name) && !value.is_empty() {
                true => (member, format!("(secret {})", rules::number_of(value, &mut secrets))),
                false => (member, value.clone()),
            });
            rows.push(Row::new(kind, name, shown));
        }
    }
    rows
}

/// The settings that a Sentinel reveals: its own, and those for this deployment's master.
fn settings_of(deployment: &Deployment, sentinel: &Reached<'_>) -> Result<Fields> {
    let mut settings = fields(&sentinel.link.call("SENTINEL CONFIG GET *")?);
    let unlisted = "SENTINEL CONFIG GET strict-trust password-only-user anonymous-user";
    settings.append(&mut fields(&sentinel.link.try_call(unlisted)?));
    let master = fields(&sentinel.call(&words(["SENTINEL", "MASTER", &deployment.name]))?);
    for (name, unset) in OF_A_MASTER {
        let value = unset.map(|unset| master.get(name).map_or(unset, String::as_str));
        settings.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }
    Ok(settings)
}

/// The value of a directive on a member, if the member reveals it.
fn value_on(deployment: &Deployment, one: &Reached<'_>, name: &str) -> Result<Option<String>> {
    let mut settings = match one.kind {
        Kind::Nodes => fields(&one.call(&words(["CONFIG", "GET", name]))?),
        Kind::Sentinels => settings_of(deployment, one)?,
    };
    Ok(settings.remove(name))
}

/// The step that sets a directive on a member.
pub(super) fn step<'a>(
    deployment: &Deployment,
    on: &'a Reached<'a>,
    name: &str,
    value: &str,
) -> Result<Step<'a>> {
    let command = |value: &str| match on.kind {
        Kind::Nodes => words(["CONFIG", "SET", name, value]),
        Kind::Sentinels if is_of_a_master(name) => words(["SENTINEL", "SET", &deployment.name, name, value]),
        Kind::Sentinels => words(["SENTINEL", "CONFIG", "SET", name, value]),
    };
    let undo = value_on(deployment, on, name)?.map(|old| command(&old));
    Ok(Step { on, command: command(value), undo, saves: Saves::Directives })
}

/// Whether this is a parameter of SENTINEL CONFIG that no node has.
fn is_of_a_sentinel(name: &str) -> bool {
    matches!(options::row(name), Some(options::Row { kind: options::Kind::Global(_), .. }))
        && !["loglevel", "password-only-user"].contains(&name)
}

fn is_of_a_master(name: &str) -> bool {
    OF_A_MASTER.iter().any(|(option, _)| *option == name)
}

/// Sets a directive on all members, as a step of another verb.
pub(super) fn set_to(ctl: &Ctl, name: &str, value: String) -> Result {
    let args = Set {
        name: name.into(),
        value: vec![value],
        password_file: None,
        sentinels: false,
        allow_loss: false,
        gaps: Gaps::default(),
    };
    set(ctl, &ctl.survey()?, &args)
}

fn set(ctl: &Ctl, deployment: &Deployment, args: &Set) -> Result {
    let typed = args.name.to_ascii_lowercase();
    let kind = Kind::of_flag(args.sentinels || is_of_a_master(&typed) || is_of_a_sentinel(&typed));
    let name = if kind == Kind::Nodes { main_name(&typed) } else { &typed };
    if name == "requirepass" {
        return Err(
            "That would lock out all who have the old password. Use `redoubtctl password add`.".into()
        );
    }
    if matches(&IDENTITY, name) {
        return Err(error!(
            "Each member needs its own `{name}`. Set it on one member at a time, with redis-cli."
        ));
    }
    let value = match (&args.value[..], is_secret(name)) {
        ([], true) => read_secret(ctl, args.password_file.as_deref(), &format!("the value of {name}"))?,
        ([], false) => {
            return Err(error!("`{name}` is no secret. Write its value after it, or \"\" for none."));
        }
        (words, _) => words.join(" "),
    };
    args.gaps.allow(ctl, deployment, kind, Saves::Directives)?;
    let mut members = reach(ctl, deployment, kind)?;
    let mut hosts = BTreeSet::new();
    if name.ends_with("-port")
        && value != "0"
        && let Some(second) = members.iter().find(|one| !hosts.insert(one.member.host.clone()))
    {
        return Err(error!(
            "The members on {} cannot share one `{name}`. Set it on one member at a time, with redis-cli.",
            second.member.host
        ));
    }
    let is_master =
        |member: &Member| deployment.masters().any(|master| master.member.address == member.address);
    members.sort_by_key(|one| is_master(one.member));
    let mut steps =
        members.iter().map(|one| step(deployment, one, name, &value)).collect::<Result<Vec<_>>>()?;
    if let Some(step) = steps.iter().find(|step| kind == Kind::Nodes && step.undo.is_none()) {
        let member = step.on.member;
        return Err(printable_error!("Node {member} ({}) has no directive `{name}`.", member.version()));
    }
    // While there is an in-sync set, replicas take its directives from the master alone. They only write their files.
    for step in steps.iter_mut().filter(|step| IN_SYNC.contains(&name) && !is_master(step.on.member)) {
        (step.command, step.undo) = (words(["PING"]), Some(words(["PING"])));
    }
    check_logins(ctl, deployment, name, &value)?;
    if name == SERVING_SITE && !value.is_empty() {
        check_site(deployment, &value)?;
    }
    let key = match kind {
        Kind::Sentinels if is_of_a_master(name) => Key::sentinel(name, &deployment.name),
        Kind::Sentinels if is_of_a_sentinel(name) => Key::sentinel(name, ""),
        _ => name.into(),
    };
    if is_secret(name) && !args.gaps.unsaved {
        declare::demand_folder(ctl, deployment)?;
    }
    declare::prepare(ctl, deployment, |folder| declare::check_directive(folder, kind, &key))?;
    let new = Fields::from([(name.to_owned(), value.clone())]);
    let mut found = BTreeSet::from_iter(dangers::of_timeout(name, &value));
    for node in deployment.nodes.iter().filter(|node| kind == Kind::Nodes && node.config.is_some()) {
        found.extend(dangers::of_node(deployment, node, &new));
    }
    let losses = dangers::forbidden(&ctl.out, found, args.allow_loss);
    if !losses.is_empty() {
        let why = printable_error!("{} To go on all the same, pass --allow-loss.", losses.join(" "));
        return Err(why.before_changes());
    }
    let shown = if is_secret(name) && !value.is_empty() { "(secret)".into() } else { format!("{value:?}") };
    let plan = [
        format!("Set `{name}` to {shown} on {} {}.", members.len(), kind.name()),
        "Have them save the change.".into(),
    ];
    if !ctl.agree_to(&plan)? {
        return Ok(());
    }
    carry_out(ctl, &steps, is_secret(name).then_some(&value), || match IN_SYNC.contains(&name) {
        true => settle_set(ctl, deployment, &members, name, &value),
        false => connect_anew(ctl, deployment, kind),
    })?;
    if let Some(size) = value.parse().ok().filter(|_| name == SET_SIZE) {
        // The operator's new value must not be taken back by the rerun of a switchover.
        for shard in (0..deployment.shards.len()).filter(|at| deployment.size_before_raise(*at).is_some()) {
            ctl.note_raise(deployment, shard, size, size);
        }
    }
    report(ctl, &format!("`{name}` is {shown}"), &members);
    let running = members.first().and_then(|one| value_on(deployment, one, name).ok()?);
    declare::keep(ctl, deployment, |folder| {
        declare::directive(folder, kind, &key, &value);
        let mut seen = Seen::read(&folder.record_path())?;
        seen.commands.extend(running.map(|value| (key.name.clone(), digest(&value))));
        Ok(seen.save(&folder.record_path())?)
    })
}

/// Fails unless all members know of sites, and all masters are at this one.
fn check_site(deployment: &Deployment, site: &str) -> Result {
    if let Some(other) = deployment.members().find(|member| !member.is_redoubt()) {
        return Err(printable_error!(
            "{other} does not answer, or does not run Redoubt. Start or replace it first."
        ));
    }
    match deployment.serving().find(|master| master.member.site().name() != site) {
        Some(master) => Err(printable_error!(
            "The master {} is not at the site {site}. Give each member its `availability-zone`, and move the masters with \
             `redoubtctl switchover`. If a site serves already, use `redoubtctl switch-site`.",
            master.member
        )),
        None => Ok(()),
    }
}

/// Fails if a member takes no new connection. The open ones outlive a wrong port or certificate, and can take it back.
fn connect_anew(ctl: &Ctl, deployment: &Deployment, kind: Kind) -> Result {
    reach(ctl, deployment, kind)
        .and_then(|members| members.iter().try_for_each(|one| one.link.call("INFO server").map(drop)))
        .map_err(|error| error!("With that value a new connection fails. {error}"))
}

/// A master that starts with a set in its file serves nobody until it has a record. So the files wait
/// for that record, and until all nodes have the value.
fn settle_set(ctl: &Ctl, deployment: &Deployment, nodes: &[Reached<'_>], name: &str, value: &str) -> Result {
    ctl.survey_until(|now| {
        let is_recorded = |master: &&Node| {
            let is_wanted = master.set_size() + master.number("max-unacknowledged-ms") > 0;
            master.member.info.insync_state == Some(if is_wanted { State::Serving } else { State::Off })
        };
        // A master that is down and has been replaced serves nothing.
        let mut masters = now.masters().filter(|master| master.member.answers() || now.serves(master));
        let late = masters.find(|master| !is_recorded(master))?;
        Some(match &late.cluster {
            Some(view) => {
                let why = view.insync.get("why").map_or("its CLUSTER INSYNC may say why", String::as_str);
                printable(&format!("the change is not recorded for {}: {why}.", late.member))
            }
            None => "the Sentinels have not recorded the change. SENTINEL INSYNC says why.".into(),
        })
    })?;
    nodes.iter().try_for_each(|node| {
        // A replica that knows of no set has to be told. The others refuse until their master has told them.
        let command = step(deployment, node, name, value)?.command;
        ctl.wait(|| Ok(node.call(&command).err().map(|error| error.to_string())))
    })
}

/// Fails if the directive is part of a login that would not work with this value.
fn check_logins(ctl: &Ctl, deployment: &Deployment, name: &str, value: &str) -> Result {
    let Some(purpose) = Purpose::ALL.into_iter().find(|it| it.directives().contains(&name)) else {
        return Ok(());
    };
    let hosts = reach(ctl, deployment, purpose.host())?;
    let (logins, [_, password_name]) = (logins::on(deployment, &hosts)?, purpose.directives());
    let logins: Vec<_> = logins.iter().filter(|login| login.purpose == purpose).collect();
    for host in hosts.iter().map(|host| host.member) {
        let Some(users) = &host.users else { continue };
        if name == password_name {
            // A Sentinel that cannot log in does not show its user. Any user's password may then be the right one.
            if logins.is_empty() && !users.values().any(|rules| rules::take(Some(rules), value)) {
                return Err(printable_error!("No user of {host} has that password. Nothing was changed."));
            }
            let user_of = |named: &str| or_default(if value.is_empty() { "" } else { named });
            let mut named = logins.iter().map(|login| user_of(&login.named_user));
            if let Some(user) = named.find(|user| !rules::take(rules::of(host, user), value)) {
                return Err(printable_error!(
                    "{host} does not take that password for the user {user}. Nothing was changed. To give a user a new \
                     password, use `redoubtctl password add`."
                ));
            }
            continue;
        }
        let (user, after) = (or_default(value), rules::of(host, &or_default(value)));
        for login in &logins {
            let before = rules::of(host, login.user());
            let sends_none = login
                .password
                .as_ref()
                .map_or(before.is_some_and(|it| rules::has(it, "nopass")), String::is_empty);
            if !sends_none && !login.survives(before, after) {
                return Err(printable_error!(
                    "That would lock out {login}: the user {user} of {host} does not have its password. Nothing was \
                     changed. Give that user the password for the time of the change."
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sensitive_directive_of_a_node_is_a_secret() {
        for name in redoubt_engine::config::rows().flat_map(|row| row.names()) {
            let is_sensitive =
                redoubt_engine::config::is_sensitive(name.as_bytes()) && !name.ends_with("user");
            assert_eq!(is_secret(name), is_sensitive, "{name}");
        }
    }

    #[test]
    fn only_addresses_are_a_members_identity() {
        for name in
            ["bind", "http-bind", "port", "replica-announce-ip", "announce-port", "cluster-announce-bus-port"]
        {
            assert!(matches(&IDENTITY, name), "{name}");
        }
        for name in ["announce-hostnames", "tls-port", "replica-announced", "maxmemory"] {
            assert!(!matches(&IDENTITY, name), "{name}");
        }
    }
}
