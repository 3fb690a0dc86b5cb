//! Finds the servers that run on the hosts, and the groups that they form.
//!
//! ssh shows the services and their files, and with those the logins. The servers themselves then say how they are set now,
//! since commands may have changed what the files say.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_admin::access::Access;
use redoubt_admin::deployment::findings::Aim;
use redoubt_admin::deployment::{Deployment, Member, Mode};
use redoubt_admin::groups::FIRST_CLUSTER;
use redoubt_admin::link::{Address, Login};
use redoubt_admin::terminal::joined;
use redoubt_admin::{Result, printable_error};
use redoubt_wire::resp::value::Value;

use crate::ctl::Ctl;
use crate::folder::blueprint::Host;
use crate::folder::files::SENTINEL;
use crate::folder::key::Key;
use crate::folder::settings::Settings;
use crate::verbs::hosts::deploy::facts::{self, Facts};
use crate::verbs::hosts::deploy::ssh::Ssh;

pub struct RunningHost {
    pub host: Host,
    pub facts: Facts,
    pub servers: Vec<Server>,
    /// The text of keepalived's files, if it runs.
    pub keepalived: Option<String>,
}

pub struct Server {
    pub unit: String,
    pub path: String,
    /// Its file, followed by those that this includes.
    pub file: Settings,
    /// The services that systemd stops with it, or for which it starts it.
    pub dependents: Vec<String>,
}

pub struct RunningGroup {
    pub name: String,
    pub deployment: Deployment,
    pub login: Login,
    pub sentinel_login: Login,
}

impl Server {
    pub fn is_sentinel(&self) -> bool {
        self.file.iter().any(|(key, _)| key.name.starts_with("sentinel "))
    }

    pub fn port(&self) -> u16 {
        let usual = if self.is_sentinel() { 26379 } else { 6379 };
        self.file.value("port").and_then(|port| port.parse().ok()).unwrap_or(usual)
    }

    fn login(&self, user: impl Into<Key>, password: impl Into<Key>) -> Login {
        let value = |key: Key| self.file.value(key).filter(|it| !it.is_empty());
        Login { user: value(user.into()), password: value(password.into()) }
    }

    /// The logins that the file has for servers of its own kind.
    fn logins(&self) -> Vec<Login> {
        let mut all = vec![
            self.login("", "requirepass"),
            self.login("masteruser", "masterauth"),
            self.login("sentinel sentinel-user", "sentinel sentinel-pass"),
        ];
        for (key, line) in self.file.iter().filter(|(key, _)| key.name == "user") {
            let passwords = line.words.iter().filter_map(|rule| rule.strip_prefix('>'));
            all.extend(
                passwords.map(|it| Login { user: Some(key.subject.clone()), password: Some(it.into()) }),
            );
        }
        all
    }
}

impl RunningHost {
    pub fn ask(ssh: &Ssh, host: &Host) -> Result<RunningHost> {
        let (facts, said) = (Facts::of(ssh, &host.name, &[])?, ssh.run(&host.name, &["servers"], &[])?);
        let (mut found, mut keepalived) = (Vec::<(&str, &str, String, &str)>::new(), None);
        for [kind, value, more] in facts::split(&said) {
            match (kind, found.last_mut()) {
                ("server", _) => found.push((value, more, String::new(), "")),
                ("text", Some((_, _, text, _))) => text.extend([value, "\n"]),
                ("dependents", Some((.., units))) => *units = value,
                ("keepalived", _) => keepalived = Some(value.into()),
                ("end", _) => {
                    let server = |(unit, path, text, dependents): (&str, &str, String, &str)| Server {
                        unit: unit.into(),
                        path: path.into(),
                        file: Settings::parse(SENTINEL, &text),
                        dependents: dependents.split_whitespace().map(String::from).collect(),
                    };
                    let servers = found.into_iter().map(server).collect();
                    return Ok(RunningHost { host: host.clone(), facts, servers, keepalived });
                }
                _ => {}
            }
        }
        Err(facts::no_answer(&host.name))
    }

    pub fn sentinel(&self) -> Option<&Server> {
        self.servers.iter().find(|server| server.is_sentinel())
    }

    pub fn server_of(&self, member: &Member) -> Option<&Server> {
        let is_here = member.address.host.parse() == Ok(self.host.address);
        self.servers.iter().find(|server| is_here && server.port() == member.address.port)
    }

    fn address_of(&self, server: &Server) -> Address {
        Address { host: self.host.address.to_string(), port: server.port() }
    }
}

/// Surveys each master of the Sentinels, and each cluster.
pub fn groups(ctl: &mut Ctl, hosts: &[RunningHost]) -> Result<Vec<RunningGroup>> {
    let servers = || hosts.iter().flat_map(|host| host.servers.iter().map(move |server| (host, server)));
    for (host, server) in servers() {
        let (unit, host) = (&server.unit, &host.host);
        if server.file.value("tls-port").is_some_and(|port| port != "0") {
            return Err(printable_error!(
                "{unit} on {host} uses TLS, which `adopt` cannot take over. See docs/migrating.md."
            ));
        } else if server.file.has("loadmodule") {
            return Err(printable_error!(
                "{unit} on {host} loads a module, and Redoubt has none. If no key needs it, take that line out."
            ));
        }
    }
    if let Some(it) =
        hosts.iter().find(|it| it.servers.iter().filter(|server| server.is_sentinel()).count() > 1)
    {
        return Err(printable_error!(
            "{} runs several Sentinels, and a host has one for all groups. See docs/migrating.md.",
            it.host
        ));
    }
    let (mut groups, mut masters) = (Vec::<RunningGroup>::new(), BTreeMap::new());
    for (host, sentinel) in servers().filter(|(_, server)| server.is_sentinel()) {
        for (key, line) in sentinel.file.iter().filter(|(key, _)| key.is_monitor()) {
            let [.., place, port, _quorum] = &line.words[..] else { continue };
            masters.entry(key.subject.clone()).or_insert((port.parse::<u16>().ok(), place, host, sentinel));
        }
    }
    let mut masters = Vec::from_iter(masters);
    masters.sort_by_key(|(_, (port, ..))| *port);
    for (name, (port, place, host, sentinel)) in masters {
        let sentinel_login = administrator(ctl, &host.address_of(sentinel), sentinel.logins())?;
        // A host with only a Sentinel may also run the server that came with its package, on the same port.
        let on_port = servers().filter(|(_, it)| Some(it.port()) == port);
        let nearest = on_port.min_by_key(|(it, _)| place.parse() != Ok(it.host.address));
        let (node_host, node) = nearest.ok_or_else(|| {
            printable_error!(
                "None of these hosts runs a node of {name} as a service with a file. Name all of its hosts."
            )
        })?;
        let watcher = sentinel.login(Key::sentinel("auth-user", &name), Key::sentinel("auth-pass", &name));
        let login =
            administrator(ctl, &node_host.address_of(node), [node.logins(), vec![watcher.clone()]].concat())?;
        let deployment = survey(ctl, host.address_of(sentinel), Some(&name), &login, &sentinel_login)?;
        watcher.user.map_or(Ok(()), |user| demand_right_to_pause(ctl, &deployment, &user))?;
        groups.push(RunningGroup { name, deployment, login, sentinel_login });
    }
    for (host, node) in servers().filter(|(_, server)| server.file.is_on("cluster-enabled")) {
        let address = host.address_of(node);
        if groups.iter().all(|group| group.deployment.member_at(&address).is_none()) {
            let login = administrator(ctl, &address, node.logins())?;
            let is_taken = groups.iter().any(|group| group.name == FIRST_CLUSTER);
            let name =
                if is_taken { format!("{FIRST_CLUSTER}-{}", address.port) } else { FIRST_CLUSTER.into() };
            let deployment = survey(ctl, address, None, &login, &Login::default())?;
            groups.push(RunningGroup { name, deployment, login, sentinel_login: Login::default() });
        }
    }
    groups.iter().try_for_each(|group| group.check(hosts)).map(|()| groups)
}

/// The first login that may read a server's users. The one from the command line is tried first.
fn administrator(ctl: &mut Ctl, address: &Address, from_files: Vec<Login>) -> Result<Login> {
    let typed = Login { user: ctl.options.user.clone(), password: ctl.options.pass.clone() };
    let logins = [typed].into_iter().chain(from_files).filter(|login| login.password.is_some());
    for login in logins.chain([Login::default()]) {
        match redoubt_admin::link::Link::open(address, &login, None, ctl.timeout)
            .and_then(|link| link.call("ACL LIST"))
        {
            Ok(_) => return Ok(login),
            Err(why) if why.is_reply("") => {}
            Err(why) => return Err(why.advise("This machine has to reach the servers' ports.")),
        }
    }
    Err(printable_error!(
        "No login in its files may send ACL LIST to {address}. Pass an administrator with --user and REDISCLI_AUTH. It needs \
         Redis 6.2 or later."
    ))
}

fn survey(
    ctl: &mut Ctl,
    address: Address,
    master: Option<&str>,
    login: &Login,
    of_sentinels: &Login,
) -> Result<Deployment> {
    let (login, sentinel_login, master_name) =
        (login.clone(), of_sentinels.clone(), master.map(String::from));
    ctl.enter_with(Access {
        addresses: vec![address],
        master_name,
        login,
        sentinel_login,
        ..Access::default()
    })?;
    ctl.with_logins(ctl.survey()?)
}

/// Redis's Sentinels never pause a master, so a user that was made for them lacks that right. Ours need it for a switchover.
fn demand_right_to_pause(ctl: &Ctl, deployment: &Deployment, user: &str) -> Result {
    for node in deployment.node_members().filter(|it| it.answers()) {
        let words = ["ACL", "DRYRUN", user, "CLIENT", "PAUSE", "1", "WRITE"].map(str::as_bytes);
        if let Value::Bulk(_) = ctl.connect(&node.address)?.try_words(&words)? {
            return Err(printable_error!(
                "The Sentinels' user may not pause {node}, which a switchover without a loss needs. Send each node of {} \
                 `ACL SETUSER {user} +client|pause +client|unpause`.",
                deployment.name
            ));
        }
    }
    Ok(())
}

impl RunningGroup {
    /// The ports of the group's nodes on a host, the lowest first.
    pub fn ports_on(&self, host: &RunningHost) -> Vec<u16> {
        let own = self.deployment.node_members().filter(|member| host.server_of(member).is_some());
        BTreeSet::from_iter(own.map(|member| member.address.port)).into_iter().collect()
    }

    /// Refuses a group that could not be replaced one member at a time.
    fn check(&self, hosts: &[RunningHost]) -> Result {
        let (name, deployment) = (&self.name, &self.deployment);
        // Each master hands over, and all nodes of a group get the same users.
        let flaw = deployment.login_trouble().or_else(|| deployment.finding(&["users-differ"]));
        if let Some(mut finding) = deployment.trouble().or(flaw) {
            let address = Some(deployment.master_of(0).member.to_string());
            finding.fix.aim(&Aim { address, options: Vec::new() });
            return Err(printable_error!(
                "The group {name} has to be ready for a switchover first. {finding}"
            ));
        }
        let strangers =
            deployment.members().filter(|member| hosts.iter().all(|host| host.server_of(member).is_none()));
        if let strangers @ [_, ..] = &Vec::from_iter(strangers)[..] {
            return Err(printable_error!(
                "The group {name} has {}. Each member has to be a service of systemd with a file, on one of the named hosts, and \
                 known to the others by that host's address.",
                joined(strangers, ", ")
            ));
        }
        for host in hosts {
            let own = Vec::from_iter(deployment.members().filter_map(|member| host.server_of(member)));
            if let Some((server, unit)) = own.iter().find_map(|it| Some((it, it.dependents.first()?))) {
                return Err(printable_error!(
                    "{unit} on {} depends on {}, so systemd would stop it with that server, or start that server again. Take \
                     that dependency out of its unit first.",
                    host.host,
                    server.unit
                ));
            }
            let port = deployment.best_sentinel().map(|it| it.member.address.port);
            let is_apart = |it: &Server| Some(it.port()) != port || !own.iter().any(|own| own.is_sentinel());
            if deployment.mode == Mode::Sentinel && host.sentinel().is_some_and(is_apart) {
                return Err(printable_error!(
                    "The Sentinel on {} does not watch {name}, or has another port than the others. All groups have to share \
                     all Sentinels. See docs/migrating.md for other layouts.",
                    host.host
                ));
            }
        }
        if let Some(node) =
            deployment.nodes.iter().find(|node| node.config.is_none() || node.member.users.is_none())
        {
            return Err(printable_error!(
                "{} refuses CONFIG GET or ACL LIST, so its settings are not known. Allow both, and take out any `rename-command` of them.",
                node.member
            ));
        }
        match deployment.serving().find(|master| deployment.replicas_of(master.shard).next().is_none()) {
            Some(master) => Err(printable_error!(
                "{} has no replica that could take over. Give it one first.",
                master.member
            )),
            None => Ok(()),
        }
    }
}
