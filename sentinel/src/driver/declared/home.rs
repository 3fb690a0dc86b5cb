//! The Sentinel's part in keeping a copy away from its original ([`redoubt_wire::directives::declared::home`]).
//!
//! A Sentinel that starts apart forgets all addresses, and takes those of its declaration. It keeps the in-sync records,
//! which know their members by the ids of their data. So the copy's Sentinels choose a master as after a power cut.

use redoubt_insync::record::Record;
use redoubt_net::home::{Question, settle};
use redoubt_wire::directives::Directive;
use redoubt_wire::directives::declared::home::{Home, id_apart, own_host, release_of};
use redoubt_wire::directives::declared::{Store, Stored, directives_of};

use super::master_in;
use crate::core::StateLine;
use crate::core::config::{Config, MasterEntry};
use crate::core::insync::NO_PORT;
use crate::driver::settings::Settings;
use crate::program::executable;

/// Stops a copy, or sets it apart. Returns lines for the log.
pub(super) fn check(
    directives: &[Directive],
    store: &Store,
    stored: &mut Stored,
) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    let (mut declared, mut remembered) = (Config::new(executable), Config::new(executable));
    let settings = Settings::load(directives, &mut declared).map_err(|error| error.to_string())?;
    Settings::load(&stored.state, &mut remembered).map_err(|error| error.to_string())?;
    let (network, globals) = (&settings.network, &declared.globals);
    let here = Home {
        host: own_host(
            globals.announce_ip.as_deref().unwrap_or_default(),
            settings.bind_source,
            &network.bind,
        ),
        port: network.announced_port(),
        apart: settings.start_apart.clone(),
        addresses: addresses_in(&declared),
        ..Home::default()
    };
    let mut former = match stored.ledger.home.clone() {
        Some(home) => Home { id: remembered.globals.my_id.clone().unwrap_or_default(), ..home },
        None => guess(&here, &declared, &remembered),
    };
    former.addresses.extend(addresses_in(&remembered));
    former.addresses.sort();
    former.addresses.dedup();
    // The start reports files that cannot be read, and the home stays as it is.
    let Ok(tls) = (if network.tls_replication { network.read_files() } else { Ok(None) }) else {
        return Ok(warnings);
    };
    let (user, password) = match &globals.sentinel_pass {
        Some(password) => (globals.sentinel_user.as_deref(), Some(password)),
        None => (None, globals.requirepass.as_ref()),
    };
    let question =
        Question { tls, user, password: password.map(String::as_bytes), command: ["SENTINEL", "MYID"] };
    if !settle(store, stored, here, former, question, &mut warnings)? {
        return Ok(warnings);
    }
    let lines = state_apart(&settings.start_apart, &declared, &remembered);
    stored.state = directives_of(lines.into_iter().map(|line| line.text), &store.path);
    let is_undeclared = |name: &str| !declared.masters.iter().any(|master| master.cfg.name == name);
    stored.ledger.forget(|key| master_in(key).is_some_and(is_undeclared));
    warnings.push("This copy starts apart: it has forgotten the original's members".into());
    Ok(warnings)
}

fn nodes_of(master: &MasterEntry) -> impl Iterator<Item = (&String, u16)> {
    let others = master.replicas.iter().chain(&master.cfg.nodes).map(|(host, port)| (host, *port));
    others.chain([(&master.host, master.port)])
}

/// All nodes and virtual IPs.
fn addresses_in(config: &Config) -> Vec<String> {
    let nodes = config.masters.iter().flat_map(nodes_of).map(|(host, port)| format!("{host}:{port}"));
    let vips = config.masters.iter().flat_map(|master| &master.cfg.vips).map(ToString::to_string);
    std::collections::BTreeSet::from_iter(nodes.chain(vips)).into_iter().collect()
}

/// The home of state that has no note. Such state lacks the Sentinel's own address, so if none of its nodes is declared, one
/// of its peers stands for the original.
fn guess(here: &Home, declared: &Config, remembered: &Config) -> Home {
    let shares_a_node = addresses_in(remembered).iter().any(|address| here.addresses.contains(address));
    if shares_a_node || remembered.masters.is_empty() {
        return here.clone();
    }
    // A host name in the declaration may stand for an address in the state. And without a list of nodes, the declared
    // master may be long gone.
    let is_comparable = |master: &MasterEntry| {
        let is_exact = |host: &str| release_of(host).is_some() || host.parse::<std::net::IpAddr>().is_ok();
        !master.cfg.nodes.is_empty() && nodes_of(master).all(|(host, _)| is_exact(host))
    };
    match remembered.masters.iter().flat_map(|master| &master.sentinels).next() {
        Some((host, port, id)) if declared.masters.iter().any(is_comparable) => {
            Home { host: host.clone(), port: *port, id: id.clone(), ..Home::default() }
        }
        _ => Home::default(),
    }
}

/// The state of the copy called `name`.
fn state_apart(name: &str, declared: &Config, remembered: &Config) -> Vec<StateLine> {
    let mut lines =
        vec![StateLine::of("current-epoch", None, &[remembered.globals.current_epoch.to_string()])];
    if let Some(id) = &remembered.globals.my_id {
        lines.push(StateLine::of("myid", None, &[id_apart(id, name)]));
    }
    // A copy may give its only master another name.
    let is_only = declared.masters.len() == 1 && remembered.masters.len() == 1;
    for new in &declared.masters {
        let Some(old) = remembered.masters.iter().find(|old| is_only || old.cfg.name == new.cfg.name) else {
            continue;
        };
        let (Some(seat), Some(record)) = (old.insync_id, &old.insync_record) else { continue };
        let record = record_apart(record.clone(), name, new).to_string();
        let mut add =
            |option, words: &[String]| lines.push(StateLine::of(option, Some(&new.cfg.name), words));
        add("monitor", &[new.host.clone(), new.port.to_string(), new.cfg.quorum.to_string()]);
        add("config-epoch", &[old.config_epoch.to_string()]);
        add("leader-epoch", &[old.leader_epoch.to_string()]);
        add("insync-id", &[format!("{seat:016x}")]);
        add("insync-record", &Vec::from_iter(record.split(' ').map(String::from)));
        for (host, port) in &new.replicas {
            add("known-replica", &[host.clone(), port.to_string()]);
        }
    }
    lines
}

fn record_apart(mut record: Record, name: &str, declared: &MasterEntry) -> Record {
    record.master.addr = Some((declared.host.clone(), NO_PORT));
    for replica in &mut record.replicas {
        replica.addr = None;
    }
    record.rename_voters(|id| id_apart(id, name));
    record
}
