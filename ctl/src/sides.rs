//! The two deployments of a verb that compares or moves data: how each is named and entered, and where its masters are.
//!
//! A side is an ADDRESS, to which the options of all verbs apply, or `@FILE`, a `redoubtctl.conf` that says everything
//! about that side. A [`Side`] may be shared by threads. [`Side::masters`] is much lighter than a survey, and needs only
//! the rights of an application: HELLO, and CLUSTER SLOTS or SENTINEL MASTERS.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redoubt_admin::access::Access;
use redoubt_admin::deployment::survey::{Entry, survey};
use redoubt_admin::deployment::{Deployment, Mode, address_in, field};
use redoubt_admin::link::{Address, Fields, Link, Login, fields, is_error, text};
use redoubt_admin::terminal::{Terminal, joined, printable};
use redoubt_admin::{Admin, Error, Result, error};
use redoubt_net::tls::Certificates;
use redoubt_wire::resp::value::Value;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use crate::ctl::Ctl;

/// The text that `--help` of such a verb ends with.
pub const HELP: &str = "\
Each deployment is an ADDRESS or @FILE. An ADDRESS is a server, a Sentinel or a node of a cluster: HOST:PORT,
redis://[USER[:PASSWORD]@]HOST[:PORT], or rediss://… for TLS. The options of all verbs apply to each ADDRESS;
REDOUBTCTL_SECOND_AUTH gives the second one another password, and --askpass asks for each. @FILE is a redoubtctl.conf
with the addresses, logins and certificates of one deployment, to which nothing else applies.";

/// The password of the second deployment, if it is not that of the first.
const SECOND_AUTH: &str = "REDOUBTCTL_SECOND_AUTH";
/// The longest wait for a member that is asked for the masters. Another member can say the same.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of members that are remembered as ways into a deployment.
const MOST_ENTRIES: usize = 32;

/// One deployment, with its logins and certificates.
pub struct Side {
    /// The first address that the operator gave, for messages. It holds no password.
    pub name: String,
    /// The longest wait for a reply, and for anything else that makes no progress.
    pub timeout: Duration,
    /// The database that the URL names.
    pub database: Option<u32>,
    login: Login,
    sentinel_login: Login,
    tls: Option<Certificates>,
    known: Mutex<Known>,
}

/// What has been learnt about the ways into a deployment.
struct Known {
    entry: Entry,
    /// The mode of the first answer. A member that was reset since then does not change it.
    mode: Option<Mode>,
}

/// The servers that hold a deployment's data, as one member saw them at one moment.
#[derive(Clone, Debug)]
pub struct Masters {
    pub mode: Mode,
    /// The masters that own slots, ordered by their first slot. Outside of a cluster there is one.
    pub all: Vec<Master>,
    /// For each slot, the index of its owner in `all`.
    owners: Vec<Option<u16>>,
}

/// A server that holds a part of a deployment's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    pub address: Address,
    /// The node's id in a cluster; otherwise empty.
    pub id: String,
    /// Outside of a cluster, all slots.
    pub slots: SlotSet,
    /// The replicas in a cluster; otherwise empty.
    pub replicas: Vec<Address>,
}

impl Side {
    /// The two deployments that the command line names. Nothing is connected yet.
    pub fn both(ctl: &Ctl, first: &str, second: &str) -> Result<[Side; 2]> {
        let mut accesses = [access_to(ctl, Some(first))?, second_access(ctl, second)?];
        let is_file = [first, second].map(|text| text.starts_with('@'));
        if is_file == [true, true] {
            refuse_unused_options(ctl)?;
        }
        // Certificates on the command line may be meant for one rediss:// beside one redis://.
        if (0..2).any(|at| !is_file[at] && accesses[at].tls.tls) {
            accesses.iter_mut().filter(|it| !it.tls.tls).for_each(|it| it.tls = Default::default());
        }
        let [first, second] = accesses;
        Ok([Side::new(ctl, first, is_file[0])?, Side::new(ctl, second, is_file[1])?])
    }

    /// The one deployment that the command line names, or else the default file. Nothing is connected yet.
    pub fn only(ctl: &Ctl, text: Option<&str>) -> Result<Side> {
        Side::alone(ctl, access_to(ctl, text)?, text.is_some_and(|text| text.starts_with('@')))
    }

    /// The second deployment of a command line that has a file of data in the place of the first.
    pub fn after_file(ctl: &Ctl, text: &str) -> Result<Side> {
        Side::alone(ctl, second_access(ctl, text)?, text.starts_with('@'))
    }

    fn alone(ctl: &Ctl, access: Access, is_file: bool) -> Result<Side> {
        if is_file {
            refuse_unused_options(ctl)?;
        }
        Side::new(ctl, access, is_file)
    }

    fn new(ctl: &Ctl, access: Access, is_file: bool) -> Result<Side> {
        let name = access.addresses[0].to_string();
        let ask = ctl.options.askpass && !is_file;
        if ask {
            ctl.out.say(format_args!("Logging in to {name}."));
        }
        let login = ctl.out.login(access.login.user, access.login.password, ask)?;
        let sentinel_login = match access.sentinel_login {
            Login { user: None, password: None } => login.clone(),
            Login { user, password } => ctl.out.login(user, password, false)?,
        };
        let silence = Duration::from_millis(ctl.options.probe_timeout_ms);
        let entry = Entry {
            addresses: access.addresses,
            master_name: access.master_name,
            silence,
            skips_users: false,
        };
        let (tls, known) = (access.tls.load()?, Mutex::new(Known { entry, mode: None }));
        Ok(Side { name, timeout: ctl.timeout, database: access.database, login, sentinel_login, tls, known })
    }

    /// Connects to a node and logs in. A node that asks for no password is accepted too.
    pub fn connect(&self, address: &Address) -> Result<Link> {
        Link::open_if_allowed(address, &[&self.login], self.tls.as_ref(), self.timeout)
    }

    /// Surveys all members. That needs the right to INFO, and takes up to two seconds if no Sentinel is known yet.
    pub fn survey(&self) -> Result<Deployment> {
        let admin = Admin {
            out: Terminal::new(false, false, false),
            login: self.login.clone(),
            sentinel_login: Some(self.sentinel_login.clone()),
            tls: self.tls.clone(),
            timeout: self.timeout,
            dry_run: false,
            entry: self.known().entry.clone(),
        };
        survey(&admin, &admin.entry)
    }

    /// Asks one member where the masters are now. Each call begins with another member, so a caller that finds the
    /// answer outdated pauses and calls again.
    ///
    /// A server outside of a cluster stands for itself, even if it is a replica, since it may be following the other
    /// side. Only if it is the master that Sentinels watch are these asked from then on.
    ///
    /// # Errors
    /// No member that is known answers.
    pub fn masters(&self) -> Result<Masters> {
        let addresses = self.known().entry.addresses.clone();
        let mut errors = Vec::new();
        for (at, address) in addresses.iter().enumerate() {
            match self.ask(address) {
                Ok((masters, members)) => {
                    let mut next = members;
                    if masters.mode != Mode::Standalone {
                        next.splice(..0, addresses[at + 1..].iter().cloned());
                        // Members that were silent come last, and the one that answered just before them.
                        next.retain(|member| !addresses[..=at].contains(member));
                    }
                    let mut seen = std::collections::BTreeSet::new();
                    next.extend(addresses[..=at].iter().rev().cloned());
                    next.retain(|member| seen.insert(member.clone()));
                    next.truncate(if masters.mode == Mode::Standalone { 1 } else { MOST_ENTRIES });
                    let mut known = self.known();
                    (known.entry.addresses, known.mode) = (next, Some(masters.mode));
                    return Ok(masters);
                }
                Err(error) => errors.push(error.reword(printable)),
            }
        }
        Err(Error::all(errors.into_iter().take(5)))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The masters as the member at `address` sees them, and further members that can be asked.
    fn ask(&self, address: &Address) -> Result<(Masters, Vec<Address>)> {
        let earlier = self.known().mode;
        let logins: &[&Login] = match earlier {
            None => &[&self.login, &self.sentinel_login],
            Some(Mode::Sentinel) => &[&self.sentinel_login],
            Some(_) => &[&self.login],
        };
        let link = Link::open_if_allowed(address, logins, self.tls.as_ref(), self.timeout.min(ASK_TIMEOUT))?;
        let (mode, is_master) = introduce(&link)?;
        match (earlier, mode) {
            (None | Some(Mode::Cluster), Mode::Cluster) => {
                let masters = Masters::of_cluster(&link.call("CLUSTER SLOTS")?, address)?;
                let shards = masters.all.iter();
                let members = shards.flat_map(|it| [&it.address].into_iter().chain(&it.replicas));
                let members = members.cloned().collect();
                Ok((masters, members))
            }
            (None | Some(Mode::Sentinel), Mode::Sentinel) => self.ask_sentinel(&link),
            (None, Mode::Standalone) if is_master => {
                Ok(self.find_sentinels(&link).unwrap_or_else(|| (Masters::one(mode, address), Vec::new())))
            }
            (None | Some(Mode::Standalone), Mode::Standalone) => {
                Ok((Masters::one(mode, address), Vec::new()))
            }
            _ => Err(error!("{address} is not the kind of member that names the masters of {}.", self.name)),
        }
    }

    fn ask_sentinel(&self, link: &Link) -> Result<(Masters, Vec<Address>)> {
        let list = |reply: Value| -> Vec<Fields> {
            reply.as_slice().unwrap_or_default().iter().map(fields).collect()
        };
        let (wanted, sentinel) = (self.known().entry.master_name.clone(), &link.address);
        let watched = list(link.call("SENTINEL MASTERS")?);
        let fits = |master: &&Fields| wanted.as_ref().is_none_or(|name| name == field(master, "name"));
        let [master] = watched.iter().filter(fits).collect::<Vec<_>>()[..] else {
            let names = joined(watched.iter().map(|master| field(master, "name")), ", ");
            return Err(error!(
                "Sentinel {sentinel} watches these masters: {names}. Choose one with --master-name, or with \
                 `master-name` in the file."
            ));
        };
        let name = field(master, "name");
        // During a failover this reply names the promoted replica, while the list still has the old master.
        let reply = link.call_words(&[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", name.as_bytes()])?;
        let address = text(&reply).replace('\n', ":").parse();
        let address = address.map_err(|_| format!("Sentinel {sentinel} knows no address of {name}."))?;
        let peers = list(link.try_words(&[b"SENTINEL", b"SENTINELS", name.as_bytes()])?);
        self.known().entry.master_name = Some(name.to_owned());
        Ok((Masters::one(Mode::Sentinel, &address), peers.iter().filter_map(address_in).collect()))
    }

    /// The master at the other end of `link` with the Sentinels that watch it, if the logins suffice to find them.
    fn find_sentinels(&self, link: &Link) -> Option<(Masters, Vec<Address>)> {
        let run_id = link.info("INFO server").ok()?.get("run_id").to_owned();
        let deployment = self.survey().ok().filter(|it| it.mode == Mode::Sentinel)?;
        let master = Some(&deployment.master_of(0).member).filter(|it| it.info.get("run_id") == run_id)?;
        self.known().entry.master_name = Some(deployment.name.clone());
        let sentinels = deployment.sentinels.iter().map(|sentinel| sentinel.member.address.clone());
        Some((Masters::one(Mode::Sentinel, &master.address), sentinels.collect()))
    }
}

impl Masters {
    /// The index in [`Masters::all`] of the slot's owner; `None` if the cluster has none.
    pub fn owner_of(&self, slot: u16) -> Option<usize> {
        self.owners[usize::from(slot)].map(usize::from)
    }

    /// One server with all slots.
    pub fn one(mode: Mode, address: &Address) -> Masters {
        let (address, slots) = (address.clone(), SlotSet::full());
        let all = vec![Master { address, id: String::new(), slots, replicas: Vec::new() }];
        Masters { mode, all, owners: vec![Some(0); SLOT_COUNT.into()] }
    }

    /// Reads the reply of CLUSTER SLOTS that the node at `asked` gave.
    fn of_cluster(reply: &Value, asked: &Address) -> Result<Masters> {
        let node = |entry: &Value| {
            let entry = entry.as_slice()?;
            // A node that does not know its address, or hides it, means the one at which it was asked.
            let host = Some(text(entry.first()?)).filter(|host| !host.is_empty() && host != "?");
            let port = entry.get(1)?.as_integer()?.try_into().ok()?;
            let address = Address { host: host.unwrap_or_else(|| asked.host.clone()), port };
            Some((address, entry.get(2).map(text).unwrap_or_default()))
        };
        let slot = |value: &Value| u16::try_from(value.as_integer()?).ok().filter(|it| *it < SLOT_COUNT);
        let mut all: Vec<Master> = Vec::new();
        for range in reply.as_slice().unwrap_or_default() {
            let read = || match range.as_slice()? {
                [first, last, master, replicas @ ..] => {
                    Some((slot(first)?..=slot(last)?, node(master)?, replicas))
                }
                _ => None,
            };
            let (slots, (address, id), replicas) = read()
                .ok_or_else(|| format!("Node {asked} replied to CLUSTER SLOTS with no list of slots."))?;
            let slots: SlotSet = slots.collect();
            match all.iter_mut().find(|master| master.address == address) {
                Some(master) => master.slots.extend(&slots),
                None => {
                    let replicas = replicas.iter().filter_map(|entry| Some(node(entry)?.0)).collect();
                    all.push(Master { address, id, slots, replicas });
                }
            }
        }
        if all.is_empty() {
            return Err(error!(
                "Node {asked} is in a cluster without slots. See `redoubtctl cluster create`."
            ));
        }
        all.sort_by_key(|master| master.slots.iter().next());
        let mut owners = vec![None; SLOT_COUNT.into()];
        for (master, at) in all.iter().zip(0..SLOT_COUNT) {
            master.slots.iter().for_each(|slot| owners[usize::from(slot)] = Some(at));
        }
        Ok(Masters { mode: Mode::Cluster, all, owners })
    }
}

/// The kind of member at the other end of `link`, and whether it is a master.
fn introduce(link: &Link) -> Result<(Mode, bool)> {
    let hello = link.try_call("HELLO 2")?;
    if is_error(&hello, "NOAUTH") {
        return Err(error!("{} asks for a password. Pass it: see --help.", link.address));
    }
    let (mode, role) = if hello.error_text().is_none() {
        let hello = fields(&hello);
        (field(&hello, "mode").to_owned(), field(&hello, "role").to_owned())
    } else {
        // Redis 5 and some proxies have no HELLO.
        let info = link.info("INFO")?;
        (info.get("redis_mode").to_owned(), info.get("role").to_owned())
    };
    let mode = match mode.as_str() {
        "sentinel" => Mode::Sentinel,
        "cluster" => Mode::Cluster,
        _ => Mode::Standalone,
    };
    Ok((mode, role == "master"))
}

fn second_access(ctl: &Ctl, text: &str) -> Result<Access> {
    let mut access = access_to(ctl, Some(text))?;
    // A password in a URL overrides the environment, as it does for the first deployment.
    if let Ok(password) = std::env::var(SECOND_AUTH)
        && !text.starts_with('@')
        && password_in(text).is_none()
    {
        access.login.password = Some(password);
    }
    Ok(access)
}

fn access_to(ctl: &Ctl, text: Option<&str>) -> Result<Access> {
    let Some(file) = text.and_then(|text| text.strip_prefix('@')) else {
        return Access::from_options(&ctl.options, text);
    };
    let access = Access::load(Some(Path::new(file)))?;
    match access.addresses.is_empty() {
        true => Err(error!("{file} names no member. Write `address HOST:PORT` into it.")),
        false => Ok(access),
    }
}

fn password_in(address: &str) -> Option<String> {
    let mut access = Access::default();
    access.aim_at(address).ok().and(access.login.password)
}

/// Fails if the command line has a login or certificates, although files say everything.
fn refuse_unused_options(ctl: &Ctl) -> Result {
    let options = &ctl.options;
    let is_typed = options.pass.is_some() && options.pass != std::env::var("REDISCLI_AUTH").ok();
    let names = [&options.user, &options.sentinel_user, &options.master_name];
    let has_tls = !matches!(options.tls.clone().load(), Ok(None));
    match is_typed || options.askpass || has_tls || names.iter().any(|name| name.is_some()) {
        true => {
            Err("Options for logins, names and TLS do not apply to @FILE. Write them into the file.".into())
        }
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: i64, last: i64, nodes: &[(&str, i64)]) -> Value {
        let node = |(host, port): &(&str, i64)| {
            Value::Array(vec![Value::Bulk(host.as_bytes().into()), Value::Integer(*port)])
        };
        Value::Array([first, last].map(Value::Integer).into_iter().chain(nodes.iter().map(node)).collect())
    }

    #[test]
    fn ranges_are_grouped_by_master_and_a_missing_host_is_the_one_asked() {
        let asked: Address = "db1:7000".parse().unwrap();
        let ranges =
            [range(10, 19, &[("b", 2), ("c", 3)]), range(0, 9, &[("", 1)]), range(30, 39, &[("?", 1)])];
        let masters = Masters::of_cluster(&Value::Array(ranges.into()), &asked).unwrap();
        assert_eq!(joined(masters.all.iter().map(|it| &it.address), " "), "db1:1 b:2");
        assert_eq!([0, 19, 20, 39].map(|slot| masters.owner_of(slot)), [Some(0), Some(1), None, Some(0)]);
        for ranges in [vec![], vec![range(0, 16384, &[("a", 1)])], vec![range(0, 1, &[])]] {
            assert!(Masters::of_cluster(&Value::Array(ranges), &asked).is_err());
        }
    }
}
