//! Checks the logins by which members reach each other. A link that is open hides a stale password, and a missing right
//! shows only in the failover that needs it.
//!
//! The members judge the rights themselves, with ACL DRYRUN. A question that a member refuses yields no flaw.

use std::collections::BTreeSet;

use redoubt_wire::acl::PasswordHash;
use redoubt_wire::resp::value::Value;

use super::parallel::Jobs;
use super::{Deployment, Member, field};
use crate::link::{Address, Link, fields};
use crate::{Admin, Result};

/// The commands without which no failover succeeds, each with the rules that allow it.
type Needs = &'static [(&'static str, &'static str)];

const OF_A_REPLICA: Needs = &[("PSYNC ? -1", "+psync"), ("REPLCONF capa eof", "+replconf")];
const OF_A_WATCHER: Needs = &[
    ("SLAVEOF no one", "+slaveof"),
    ("MULTI", "+multi"),
    ("CONFIG REWRITE", "+config|rewrite"),
    ("CLIENT KILL TYPE normal", "+client|kill"),
    ("EXEC", "+exec"),
    ("INFO", "+info"),
    ("PUBLISH __sentinel__:hello text", "+publish allchannels"),
];
const OF_A_VOTER: Needs =
    &[("SENTINEL IS-MASTER-DOWN-BY-ADDR host 1 0 *", "+sentinel|is-master-down-by-addr")];
const OF_A_SETS_VOTER: Needs = &[("SENTINEL INSYNC name", "+sentinel|insync")];

/// A reason why a member would refuse another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginFlaw {
    /// A user lacks a right.
    Right {
        /// The user's name.
        user: String,
        /// The rules that give the right.
        rules: &'static str,
        /// The member that has the user.
        on: Address,
    },
    /// A Sentinel's `sentinel-pass` does not log in on another Sentinel.
    Password {
        /// The Sentinel that has the password.
        of: Address,
        /// The Sentinel that would refuse it.
        on: Address,
    },
}

/// Whether a user with these rules of ACL LIST can log in with this password.
pub fn takes(rules: &str, password: &str) -> bool {
    let has = |rule: &str| rules.split(' ').any(|set| set == rule);
    has("on") && (has("nopass") || has(&format!("#{}", PasswordHash::of(password.as_bytes()))))
}

impl Member {
    /// Whether a user with this password could log in, if the users are known.
    pub(super) fn takes_login(&self, user: &str, password: &str) -> Option<bool> {
        Some(takes(field(self.users.as_ref()?, user), password))
    }

    fn restricts_commands(&self) -> bool {
        self.users.iter().flatten().any(|(_, rules)| rules.contains(" -"))
    }
}

impl Admin {
    /// The flaws of the members' logins on each other.
    pub fn login_flaws(&self, deployment: &Deployment) -> Result<BTreeSet<LoginFlaw>> {
        let (mut flaws, mut jobs) = (BTreeSet::new(), Jobs::new(self.entry.silence));
        let voters = self.logins_of_voters(deployment)?;
        for host in &deployment.sentinels {
            let has_set = host.has_set();
            let (host, mut guests) = (&host.member, BTreeSet::new());
            for (of, user, password) in voters.iter().filter(|(of, ..)| *of != host.address) {
                let is_refused = |user| host.takes_login(user, password) == Some(false);
                // After a refused login a connection stays that of the default user.
                if !password.is_empty() && is_refused(user) && host.takes_login("default", "") == Some(false)
                {
                    flaws.insert(LoginFlaw::Password { of: of.clone(), on: host.address.clone() });
                }
                // A user that is off is not the one in use: a certificate may name another.
                if host.users.as_ref().is_some_and(|users| field(users, user).starts_with("off")) {
                    continue;
                }
                guests.insert((user.clone(), OF_A_VOTER));
                guests.extend(has_set.then(|| (user.clone(), OF_A_SETS_VOTER)));
            }
            if host.restricts_commands() {
                self.start_on(&mut jobs, host, |link| missing_rights(link, guests))?;
            }
        }
        for host in deployment.nodes.iter().filter(|node| node.member.restricts_commands()) {
            let shard = deployment.nodes_of(host.shard).filter(|node| node.config.is_some());
            let others = shard.filter(|node| node.member.address != host.member.address);
            // Without a password, a certificate may name the user.
            let takes_certificates = !matches!(host.setting("tls-auth-clients-user"), "" | "off");
            let known = others.filter(|node| !takes_certificates || !node.setting("masterauth").is_empty());
            let mut guests: BTreeSet<_> = known
                .map(|node| {
                    (user_of(node.setting("masteruser"), node.setting("masterauth")).to_owned(), OF_A_REPLICA)
                })
                .collect();
            let names = Vec::from_iter(
                deployment
                    .sentinels
                    .iter()
                    .filter_map(|one| Some(format!("sentinel-{}-pubsub", one.id.get(..8)?))),
            );
            self.start_on(&mut jobs, &host.member, move |link| {
                // A Sentinel does not tell its user for the nodes, but these show it.
                let clients =
                    if names.is_empty() { Vec::new() } else { link.subscribers().unwrap_or_default() };
                let watchers =
                    clients.iter().filter(|client| names.iter().any(|name| name == field(client, "name")));
                guests.extend(watchers.map(|client| (field(client, "user").to_owned(), OF_A_WATCHER)));
                missing_rights(link, guests)
            })?;
        }
        flaws.extend(std::iter::from_fn(|| jobs.next()).flatten().flatten());
        Ok(flaws)
    }

    /// Each Sentinel with its user and password for the others. The password is empty if it is not known.
    fn logins_of_voters(&self, deployment: &Deployment) -> Result<Vec<(Address, String, String)>> {
        let mut jobs = Jobs::new(self.entry.silence);
        for sentinel in deployment.sentinels.iter().filter(|sentinel| sentinel.member.users.is_some()) {
            self.start_on(&mut jobs, &sentinel.member, |link| {
                let settings = fields(&link.call("SENTINEL CONFIG GET sentinel-*")?);
                let password = field(&settings, "sentinel-pass");
                Ok((
                    link.address.clone(),
                    user_of(field(&settings, "sentinel-user"), password).to_owned(),
                    password.to_owned(),
                ))
            })?;
        }
        Ok(std::iter::from_fn(|| jobs.next()).flatten().collect())
    }

    /// Starts a job that asks a member over a link of its own.
    fn start_on<T: Send + 'static>(
        &self,
        jobs: &mut Jobs<Result<T>>,
        member: &Member,
        ask: impl FnOnce(&Link) -> Result<T> + Send + 'static,
    ) -> Result {
        let (dialer, member) = (self.dialer.clone(), member.clone());
        jobs.start(move || ask(&dialer.connect_member(&member)?))
    }
}

/// The user as whom a member with these directives is logged in. Without a password it does not log in.
pub(super) fn user_of<'a>(named: &'a str, password: &str) -> &'a str {
    if named.is_empty() || password.is_empty() { "default" } else { named }
}

fn missing_rights(link: &Link, guests: BTreeSet<(String, Needs)>) -> Result<Vec<LoginFlaw>> {
    let mut flaws = Vec::new();
    for (user, needs) in guests {
        for (command, rules) in needs {
            // The reply is the status OK, a string with the denial, or an error if the question is refused.
            if let Value::Bulk(_) = link.try_call(format!("ACL DRYRUN {user} {command}"))? {
                flaws.push(LoginFlaw::Right { user: user.clone(), rules, on: link.address.clone() });
            }
        }
    }
    Ok(flaws)
}
