//! `password`: changes a user's password in two steps, between which the old and the new one both work.
//!
//! `add` gives all members the new password, and only then moves the deployment's own logins to it. `drop-old` moves them
//! once more, since a Sentinel does not reveal its password, and then takes all other passwords away. At no moment does a
//! running member or a file have a login that another member refuses, so either step may be killed and run again. For
//! that reason a first password goes the other way round: a user with `nopass` takes any, so the logins move first.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use redoubt_admin::access::Access;
use redoubt_admin::deployment::{Deployment, Member, field, has_flag};
use redoubt_admin::link::{self, Fields, Link, fields};
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error, printable_error};
use redoubt_wire::directives::rewrite::{Wanted, rewritten};
use redoubt_wire::directives::{self, Directive};
use redoubt_wire::quoting::quote_always;
use redoubt_wire::replace::replace;

use super::change::{Gaps, Reached, Saves, carry_out, reach, report, words};
use super::logins::{self, DEFAULT_USER, Login, Purpose};
use super::{Kind, config, declare, read_secret, rules, user, why_absent};
use crate::ctl::Ctl;
use crate::folder::key::Key;
use crate::folder::{Folder, SshFlag};

#[derive(Debug, clap::Args)]
#[command(after_help = "Existing connections stay open, so a client with a dropped password fails only \
    when it reconnects. To readmit such a client, run `password add` with the old password.")]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    #[command(subcommand)]
    action: Action,
}

impl Arguments {
    pub fn renews(&self) -> bool {
        matches!(self.action, Action::Renew(_))
    }
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Give a user a new password beside its old one, and move replicas, Sentinels and redoubtctl.conf to it
    Add(Change),
    /// Once the applications have the new password, take all others from the user. Give the new one again
    DropOld(Change),
    /// Replace the administrators' passwords and all that members and agents use, and deploy. Those of applications stay
    Renew(SshFlag),
}

/// The function that deploys a folder. It lies on a higher floor.
pub type Deploy = fn(&mut Ctl, PathBuf, SshFlag) -> Result;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Step {
    Add,
    DropOld,
}

#[derive(Debug, clap::Args)]
pub(super) struct User {
    /// The user whose password is to change
    #[arg(value_name = "USER", default_value = DEFAULT_USER)]
    pub name: String,
    /// Change only the Sentinels' user. Without this they are included if they share a password with the nodes
    #[arg(long)]
    pub sentinels: bool,
    /// Also change members whose files do not get the change, and that lose it at their next start or with their disk
    #[arg(long)]
    pub unsaved: bool,
}

#[derive(Debug, clap::Args)]
struct Change {
    #[command(flatten)]
    user: User,
    /// Read the new password from this file. Otherwise it is asked for, or read from standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Run `deploy` afterwards, so that all hosts' files have the change. --config has to name the folder of `init`
    #[arg(long)]
    deploy: bool,
    #[command(flatten)]
    ssh: SshFlag,
}

/// A change of one user's password.
struct Rotation<'a> {
    ctl: &'a Ctl,
    deployment: &'a Deployment,
    user: &'a str,
    password: String,
    /// The kinds of member on which the password changes.
    kinds: Vec<Kind>,
    /// All members, of both kinds.
    members: Vec<Reached<'a>>,
    /// The deployment's own logins as that user.
    logins: Vec<Login<'a>>,
}

pub fn run(ctl: &mut Ctl, args: &Arguments, deploy: Deploy) -> Result {
    let (step, change) = match &args.action {
        Action::Add(change) => (Step::Add, change),
        Action::DropOld(change) => (Step::DropOld, change),
        Action::Renew(ssh) => return super::renew::run(ctl, ssh, deploy),
    };
    let no_folder = "--deploy needs the folder of `init`. Pass it as --config.";
    let folder =
        change.deploy.then(|| ctl.file.as_deref().and_then(Folder::around).ok_or(no_folder)).transpose()?;
    if step == Step::DropOld && !change.deploy && !change.user.unsaved && has_folder(ctl, &ctl.survey()?) {
        let why = error!(
            "The hosts' files would keep the old password, and a member that loses its disk would take it again. Pass \
             --deploy. If you copy the folder to the hosts in another way, pass --unsaved and do that afterwards."
        );
        return Err(why.before_changes());
    }
    let password = read_secret(ctl, change.password_file.as_deref(), "the new password")?;
    take(ctl, step, &change.user, password, args.target.address()?.is_some())?;
    match folder.filter(|_| !ctl.dry_run) {
        Some(folder) => {
            // The lease's connections have the old password.
            ctl.lease = None;
            deploy(ctl, folder, change.ssh.clone()).map_err(|why| {
                why.reword(|text| format!("The members and the folder have the password. What is left is `redoubtctl deploy`, which says:\n{text}"))
            })
        }
        None => Ok(()),
    }
}

/// Whether a change also goes into the folder of `init`.
fn has_folder(ctl: &Ctl, deployment: &Deployment) -> bool {
    ctl.file.as_deref().and_then(Folder::around).is_some() && declare::is_needed(deployment)
}

/// Takes one step of a change. `has_address` says that the command line has named the deployment.
pub(super) fn take(ctl: &Ctl, step: Step, user: &User, password: String, has_address: bool) -> Result {
    let deployment = ctl.survey()?;
    let rotation = Rotation::prepare(ctl, &deployment, user, password)
        .map_err(|error| error.reword(printable).before_changes())?;
    let file = rotation.own_file(has_address)?;
    match step {
        Step::Add => rotation.add(file),
        Step::DropOld => rotation.drop_old(file),
    }
}

/// The lines of `redoubtctl.conf` that have to change.
struct OwnFile {
    path: PathBuf,
    lines: Vec<Wanted>,
}

impl<'a> Rotation<'a> {
    fn prepare(
        ctl: &'a Ctl,
        deployment: &'a Deployment,
        change: &'a User,
        password: String,
    ) -> Result<Rotation<'a>> {
        // A member that missed the change would return unable to follow its master, or to be seen by the Sentinels.
        if let Some((member, why)) =
            deployment.members().find_map(|member| Some((member, why_absent(member)?)))
        {
            return Err(error!(
                "{member} would be cut off when it returns. {why} Start it, or use `redoubtctl remove`."
            ));
        }
        let user = change.name.as_str();
        let kinds = kinds_with(deployment, user, change.sentinels);
        let (mut members, mut logins) = (Vec::new(), Vec::new());
        for kind in Kind::BOTH {
            let reached = reach(ctl, deployment, kind)?;
            if kinds.contains(&kind) {
                if let Some(one) = reached.iter().find(|one| rules::of(one.member, user).is_none()) {
                    return Err(error!(
                        "{} does not show a user {user}. See `redoubtctl user list`.",
                        one.member
                    ));
                }
                logins.extend(logins::on(deployment, &reached)?);
            }
            members.extend(reached);
        }
        let watchers = logins.iter().filter(|login| login.purpose == Purpose::Watching);
        let watchers = Vec::from_iter(watchers.map(|login| login.member));
        if kinds.contains(&Kind::Nodes)
            && let Some(sentinel) =
                deployment.sentinel_members().find(|sentinel| !sentinel.is_among(&watchers))
        {
            return Err(error!(
                "No node lists the Sentinel {sentinel} as a client, so its user is unknown. It needs a working `auth-pass`, \
                 and the right +client|setname."
            ));
        }
        logins.retain(|login| login.user() == user);
        let replicates = logins.iter().any(|login| login.purpose == Purpose::Replication);
        let saves = if replicates { Saves::Directives } else { Saves::Users };
        let gaps = Gaps { unsaved: change.unsaved, ..Gaps::default() };
        kinds.iter().try_for_each(|kind| gaps.allow(ctl, deployment, *kind, saves))?;
        if !change.unsaved {
            declare::demand_folder(ctl, deployment)?;
        }
        declare::prepare(ctl, deployment, |folder| {
            kinds.iter().try_for_each(|kind| {
                declare::check_user(folder, *kind, user, true)?;
                declare::check_logins(folder, &deployment.name, *kind, user)
            })
        })?;
        Ok(Rotation { ctl, deployment, user, password, kinds, members, logins })
    }

    /// The members on which the password changes.
    fn holding(&self) -> impl Iterator<Item = &Reached<'a>> {
        self.members.iter().filter(|one| self.kinds.contains(&one.kind))
    }

    /// Those members, each with the user's rules.
    fn holders(&self) -> impl Iterator<Item = (&Reached<'a>, &'a str)> {
        self.holding().map(|one| (one, rules::of(one.member, self.user).unwrap_or_default()))
    }

    /// Whether the user needs no password on some member. There AUTH takes any password, but only with the user's name.
    fn is_first(&self) -> bool {
        self.holders().any(|(_, rules)| rules::has(rules, "nopass"))
    }

    fn places(&self) -> String {
        let count = |kind: &Kind| format!("{} {}", kind.members(self.deployment).len(), kind.name());
        joined(self.kinds.iter().map(count), " and ")
    }

    fn add(&self, file: Option<OwnFile>) -> Result {
        let (ctl, user, hash) = (self.ctl, self.user, rules::hash(&self.password));
        if self.is_first() {
            ctl.out.warn(format!(
                "The user {user} needs no password so far. New connections without one will be refused at once."
            ));
        }
        let first =
            format!("Add the new password to the user {user} on {}, and in their files.", self.places());
        let mut plan = self.moves(file.as_ref());
        plan.insert(if self.is_first() { plan.len() } else { 0 }, first);
        if !ctl.agree_to(&plan)? {
            return Ok(());
        }
        let (mut before_logins, mut after_logins) = (Vec::new(), Vec::new());
        for (one, rules) in self.holders() {
            // A password that the user has already moves to the end of the list, since `drop-old` keeps the last one.
            let again = rules::hashes(rules).any(|own| own == hash).then(|| format!("!{hash}"));
            let added: Vec<String> = again.into_iter().chain([format!("#{hash}")]).collect();
            // A first password ends `nopass`, which the logins need until they have moved.
            let steps = if rules::has(rules, "nopass") { &mut after_logins } else { &mut before_logins };
            steps.push(user::step(one, user, Some(added.as_slice()))?);
        }
        carry_out(ctl, &before_logins, None, || self.try_password())?;
        self.move_logins(file)?;
        if !after_logins.is_empty() {
            carry_out(ctl, &after_logins, None, || self.try_password())?;
        }
        report(ctl, &format!("The user {user} has the new password"), self.holding());
        self.declare()?;
        self.name_the_rest()?;
        if !ctl.is_step && self.holders().any(|(_, rules)| rules::hashes(rules).any(|own| own != hash)) {
            let flag = if self.kinds == [Kind::Sentinels] { " --sentinels" } else { "" };
            ctl.out.say(printable(&format!("*** The old password still works. Afterwards, run `redoubtctl password drop-old {user}{flag}`.")));
        }
        Ok(())
    }

    fn drop_old(&self, file: Option<OwnFile>) -> Result {
        let (ctl, user, hash) = (self.ctl, self.user, rules::hash(&self.password));
        if let Some((one, _)) =
            self.holders().find(|(_, rules)| rules::hashes(rules).next_back() != Some(&hash))
        {
            return Err(printable_error!(
                "On {} that is not the newest password of the user {user}. Give the one that is to stay, after \
                 `redoubtctl password add` has run to its end with it. Nothing was changed.",
                one.member
            ));
        }
        if !has_folder(self.ctl, self.deployment) || self.awaits_deploy() {
            user::warn_of_agents(ctl, self.deployment, self.holding(), user)?;
        }
        let last = format!(
            "Take all other passwords from the user {user} on {}, and in their files.",
            self.places()
        );
        if !ctl.agree_to(&[self.moves(file.as_ref()), vec![last]].concat())? {
            return Ok(());
        }
        self.move_logins(file)?;
        let mut steps = Vec::new();
        // A user that only the Sentinels change is their own, unless it is that of the applications.
        let is_shared = self.kinds.contains(&Kind::Nodes) || user == "application";
        let spared =
            if is_shared { declare::hashes_of_others(ctl, self.deployment, user)? } else { Vec::new() };
        for (one, rules) in self.holders() {
            let stays =
                |it: &&str| one.kind == Kind::Sentinels && *it != hash && spared.iter().any(|own| own == it);
            let kept = rules::hashes(rules).filter(stays).chain([hash.as_str()]).map(|it| format!("#{it}"));
            steps.push(user::step(
                one,
                user,
                Some(&Vec::from_iter(["resetpass".into()].into_iter().chain(kept))),
            )?);
            // A node's `requirepass` would keep the old password in its file.
            let node = self.deployment.node_at(&one.member.address);
            if user == DEFAULT_USER && node.is_some_and(|node| !node.setting("requirepass").is_empty()) {
                steps.push(config::step(self.deployment, one, "requirepass", &self.password)?);
            }
        }
        carry_out(ctl, &steps, Some(&self.password), || self.try_password())?;
        report(ctl, &format!("The user {user} has only the new password"), self.holding());
        if !ctl.is_step {
            ctl.out.say("*** Open connections stay. A client that still has the old password fails when it connects again.");
        }
        self.declare()
    }

    fn declare(&self) -> Result {
        declare::keep(self.ctl, self.deployment, |folder| {
            for one in self.kinds.iter().filter_map(|kind| self.members.iter().find(|one| one.kind == *kind))
            {
                declare::user(folder, one, self.user, Some(&self.password))?;
                declare::logins(folder, &self.deployment.name, one.kind, self.user, &self.password);
            }
            Ok(())
        })
    }

    /// Logs in with the new password, wherever the user is on.
    fn try_password(&self) -> Result {
        let login = link::Login { user: Some(self.user.into()), password: Some(self.password.clone()) };
        let mut enabled = self.holders().filter(|(_, rules)| rules::has(rules, "on"));
        enabled.try_for_each(|(one, _)| {
            Link::open(&one.member.address, &login, self.ctl.tls.as_ref(), self.ctl.timeout).map(drop)
        })
    }

    /// The steps of the plan that move logins.
    fn moves(&self, file: Option<&OwnFile>) -> Vec<String> {
        let mut steps = Vec::new();
        for purpose in Purpose::ALL {
            let members: Vec<_> =
                self.logins.iter().filter(|it| it.purpose == purpose).map(|it| it.member).collect();
            if !members.is_empty() {
                let (name, members) = (purpose.directives()[1], joined(members, ", "));
                steps.push(format!("Set `{name}` to the new password on {members}."));
            }
        }
        steps.extend(file.map(|file| format!("Write the new password into {}.", file.path.display())));
        steps
    }

    fn move_logins(&self, file: Option<OwnFile>) -> Result {
        let moved = self.logins.iter().try_for_each(|login| self.move_login(login));
        let written = moved.and_then(|()| file.map_or(Ok(()), |file| file.write()));
        written.map_err(|error| {
            error!("{error}\nNo password was taken away. Remove the cause, and run this again.")
        })
    }

    fn move_login(&self, login: &Login<'_>) -> Result {
        let one = self.members.iter().find(|one| one.member.address == login.member.address);
        let one = one.ok_or_else(|| format!("{} does not answer.", login.member))?;
        let [user_name, password_name] = login.purpose.directives();
        let mut steps = vec![config::step(self.deployment, one, password_name, &self.password)?];
        // A member that has sent no password so far may name another user, which would count from now on.
        let may_name_another = login.password.is_none() || login.named_user != DEFAULT_USER;
        if self.user == DEFAULT_USER && (may_name_another || self.is_first()) {
            let name = if self.is_first() { DEFAULT_USER } else { "" };
            steps.insert(0, config::step(self.deployment, one, user_name, name)?);
        }
        carry_out(self.ctl, &steps, Some(&self.password), || Ok(()))?;
        if one.kind == Kind::Sentinels { self.until_linked(one, login.purpose) } else { Ok(()) }
    }

    /// A Sentinel closes its links when a login changes. This waits for new answers on them, so that a majority of the
    /// Sentinels is always connected.
    fn until_linked(&self, sentinel: &Reached<'_>, purpose: Purpose) -> Result {
        let start = Instant::now();
        self.ctl.wait(|| {
            let since_ms = start.elapsed().as_millis();
            let ask = |what| sentinel.call(&words(["SENTINEL", what, &self.deployment.name]));
            let instances: Vec<Fields> = match purpose {
                Purpose::Voting => link::records(&ask("SENTINELS")?),
                _ => vec![fields(&ask("MASTER")?)],
            };
            let has_answered = |instance: &&Fields| {
                let silence_ms = field(instance, "last-ok-ping-reply").parse().unwrap_or(u128::MAX);
                silence_ms < since_ms && !has_flag(instance, "disconnected")
            };
            let Some(silent) = instances.iter().find(|it| !has_answered(it)) else { return Ok(None) };
            let (ip, port) = (field(silent, "ip"), field(silent, "port"));
            Ok(Some(printable(&format!("{} has no answer from {ip}:{port}.", sentinel.member))))
        })
    }

    /// The changes to this program's own file, if it is this deployment's and logs in as the user.
    fn own_file(&self, has_address: bool) -> Result<Option<OwnFile>> {
        let Some(path) = self.ctl.file.as_ref().filter(|path| path.is_file()) else { return Ok(None) };
        let (deployment, access) = (self.deployment, Access::load(Some(path))?);
        let is_ours = |address: &link::Address| {
            deployment.named(&address.to_string()).is_ok()
                || deployment.virtual_ips.iter().any(|it| it.address == *address)
        };
        if has_address && !access.addresses.is_empty() && !access.addresses.iter().any(is_ours) {
            return Ok(None);
        }
        if !deployment.name.is_empty()
            && access.master_name.as_ref().is_some_and(|name| *name != deployment.name)
        {
            return Ok(None);
        }
        let works = |login: &link::Login, kind: Kind| {
            let password = login.password.as_deref().unwrap_or_default();
            login.user.as_deref().unwrap_or(DEFAULT_USER) == self.user
                && self.holders().any(|(one, rules)| one.kind == kind && rules::take(Some(rules), password))
        };
        let mut lines = Vec::new();
        if works(&access.login, Kind::Nodes) {
            if self.is_first() {
                lines.push(("user", self.user));
            }
            lines.push(("password", self.password.as_str()));
        }
        // Without a login of their own, the Sentinels get that of the nodes.
        if access.sentinel_login.password.is_some() {
            lines.extend(
                works(&access.sentinel_login, Kind::Sentinels)
                    .then_some(("sentinel-password", self.password.as_str())),
            );
        } else if lines.is_empty() && works(&access.login, Kind::Sentinels) {
            lines.extend([("sentinel-user", self.user), ("sentinel-password", self.password.as_str())]);
        }
        let directives = directives::load(path).map_err(|error| error.to_string())?;
        let wanted = |(key, value): (&str, &str)| Wanted {
            key: key.into(),
            text: format!("{key} {}", quote_always(value.as_bytes())),
            only_if_present: false,
            last: directives.iter().any(|line| line.name == key && *line.origin.file != **path),
        };
        Ok((!lines.is_empty())
            .then(|| OwnFile { path: path.clone(), lines: lines.into_iter().map(wanted).collect() }))
    }

    /// Whether the files of some host still lack the user's new password.
    fn awaits_deploy(&self) -> bool {
        let key = Key::user(self.user);
        self.holding().any(|one| one.member.info.config_differs.split(',').any(|name| Key::from(name) == key))
    }

    /// Says who else may have the old password.
    fn name_the_rest(&self) -> Result {
        let (mut hosts, out) = (BTreeSet::new(), &self.ctl.out);
        for one in self.holding() {
            hosts.extend(logins::client_hosts(one, self.user)?);
        }
        if has_folder(self.ctl, self.deployment) {
            // The agents and the archivers get their passwords from the folder.
            let is_internal = ["agent", "vip", DEFAULT_USER].contains(&self.user) || !self.logins.is_empty();
            hosts.retain(|host| !is_internal || !self.deployment.hosts().contains(&host.as_str()));
            if is_internal && hosts.is_empty() {
                out.record("client_hosts", hosts);
                return Ok(());
            }
        }
        let connected = if hosts.is_empty() {
            "none is connected now".into()
        } else {
            format!("now on {}", joined(&hosts, ", "))
        };
        out.say("*** These are out of reach. Give them the new password if they log in as this user:");
        out.say(printable(&format!("  - applications and monitoring ({connected})")));
        out.record("client_hosts", hosts);
        if has_folder(self.ctl, self.deployment) {
            return Ok(());
        }
        if !self.deployment.sentinels.is_empty() {
            out.say("  - the agents of virtual IPs: vip-hook.yaml on each host, then `systemctl reload redoubt-vip-agent`");
        }
        let watches_more = |member: &Member| member.info.sentinel_masters.is_some_and(|count| count > 1);
        if self.holders().any(|(one, _)| watches_more(one.member)) {
            out.say("  - Sentinels that watch only other masters with these ones");
        }
        if !declare::is_needed(self.deployment) {
            out.say("  - the folder that `redoubtctl init` wrote: deployment.json, and application/password");
        }
        out.say("  - redoubtctl.conf on other hosts (archivers use it) or for other masters, REDISCLI_AUTH in scripts, and passwords on members' command lines");
        Ok(())
    }
}

impl OwnFile {
    fn write(&self) -> Result {
        let key_of =
            |line: &Directive| self.lines.iter().any(|it| it.key == line.name).then(|| line.name.clone());
        let write = |path: &Path| {
            let text = rewritten(path, &redoubt_wire::input::read(path)?, &self.lines, &key_of)
                .map_err(std::io::Error::other)?;
            replace(path, &text).map(drop)
        };
        let written = self.path.canonicalize().and_then(|path| write(&path));
        written.map_err(|error| error!("Cannot write the password into {}: {error}", self.path.display()))
    }
}

/// The kinds of member whose user of this name is meant. Nodes and Sentinels may each have a password of their own.
fn kinds_with(deployment: &Deployment, user: &str, only_sentinels: bool) -> Vec<Kind> {
    let rules_on = |kind: Kind| {
        kind.members(deployment).into_iter().filter_map(|member| rules::of(member, user)).collect()
    };
    let [on_nodes, on_sentinels]: [Vec<&str>; 2] = Kind::BOTH.map(rules_on);
    let is_on_nodes = |hash: &str| on_nodes.iter().any(|rules| rules::hashes(rules).any(|own| own == hash));
    if only_sentinels || on_nodes.is_empty() && !on_sentinels.is_empty() {
        vec![Kind::Sentinels]
    } else if on_sentinels.iter().any(|rules| rules::hashes(rules).any(is_on_nodes)) {
        Kind::BOTH.into()
    } else {
        vec![Kind::Nodes]
    }
}
