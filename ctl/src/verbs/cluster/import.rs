//! `import`: a stand-alone server sends its keys to their masters, with MIGRATE. Every master gets its functions first.
//!
//! MIGRATE would block the master for all of a large value. So this program fetches such a value, and sends it in pieces.

use std::collections::BTreeSet;

use indicatif::ProgressBar;
use redoubt_persist::rdb::outline::Key;
use redoubt_wire::resp::value::Value;
use redoubt_wire::slots::key_slot;

use super::args::Import;
use super::by_keys::{Carrier, way_for_migrate};
use super::check;
use super::functions::Delivery;
use super::survey::Survey;
use redoubt_admin::deployment::Deployment;
use redoubt_admin::link::{Batch, Link};
use redoubt_admin::terminal::joined;
use redoubt_admin::transfer::fit::TRIAL_KEY;
use redoubt_admin::transfer::now_ms;
use redoubt_admin::transfer::packer::Packer;
use redoubt_admin::transfer::send::{Existing, Sender, takes_pieces};
use redoubt_admin::transfer::spool::{Extent, Spool};
use redoubt_admin::{Admin, Kind, Result, error};

/// A value that takes more memory than this on the source goes in pieces.
const LARGE_BYTES: i64 = 512 << 10;

pub(super) fn run(admin: &Admin, args: &Import) -> Result {
    let (out, entry) = (&admin.out, args.entry.address(admin)?);
    out.say(format_args!(">>> Importing data from {} to cluster {entry}", args.from));
    let mut survey = Survey::take(admin, &entry)?;
    check::demand_health(admin, &mut survey, "before importing")?;
    let login = out.login(args.from_user.clone(), args.from_pass.clone(), args.from_askpass)?;
    let tls = admin.tls.as_ref().filter(|_| !args.from_plain);
    let connect = || Link::open(&args.from, &login, tls, admin.timeout);
    let source = &connect()?;
    let info = source.info("INFO")?;
    if info.cluster_enabled {
        return Err(
            "The source node should not be a cluster node. `backup` and `restore` copy a cluster.".into()
        );
    }
    if let Some((db, _)) = info.databases.range(1..).next() {
        out.say(format_args!("[WARNING] {} has keys in DB {db} too. Only DB 0 is imported.", args.from));
    }
    let total = source.count("DBSIZE")?;
    out.say(format_args!("*** Importing {total} keys from DB 0"));
    out.record("keys", total);
    let mut carriers = Vec::new();
    for node in survey.nodes.iter().filter(|node| !node.me.slots.is_empty()) {
        let way = way_for_migrate(admin, source, node.way_to(node), node)?;
        carriers.push((
            node,
            Carrier { admin, keys: &args.keys, source, target: &node.link, way, copy: args.copy },
        ));
    }
    let plan = |node| Delivery::plan(admin, [source], node, args.keys.replace);
    let functions = survey.masters().map(|node| plan(&node.link)).collect::<Result<Vec<_>>>()?;
    let libraries: BTreeSet<&str> = functions.iter().flat_map(Delivery::names).collect();
    if !libraries.is_empty() {
        out.say(format_args!(
            "*** Copying these function libraries to every master: {}",
            joined(&libraries, ", ")
        ));
    }
    out.record("libraries", libraries);
    out.record("empties_source", !args.copy);
    match args.copy {
        true => out.say(format_args!("*** {} keeps its keys. Later writes to it do not reach the cluster.", args.from)),
        false => out.say(format_args!(
            "[WARNING] Each key is deleted from {} and its replicas when the cluster has it. --cluster-copy keeps the keys there.",
            args.from
        )),
    }
    if admin.stops_here() {
        return Ok(());
    }
    if !args.copy && total > 0 {
        out.confirm(&format!("Delete the keys from {} as they move? (type 'yes' to accept): ", args.from))?;
    }
    survey.until_up(admin)?;
    functions.iter().try_for_each(|functions| functions.carry_out(admin))?;
    let bar = out.progress(total, "keys");
    let (deployment, mut cursor, mut cuts) = (survey.deployment()?, Some("0".to_owned()), None);
    while let Some(from) = cursor {
        redoubt_admin::deployment::lease::check()?;
        let (next, keys) = source.scan(&from)?;
        cursor = next;
        let mut by_owner = vec![Vec::new(); survey.nodes.len()];
        let mut usage = Batch::default();
        keys.iter().for_each(|key| usage.push(&[b"MEMORY", b"USAGE", key]));
        for (key, bytes) in keys.iter().zip(source.try_all(&usage)?) {
            let owner = survey.owner(key_slot(key))?;
            let is_large = bytes.as_integer() > Some(LARGE_BYTES);
            if is_large && cuts.is_none() {
                cuts = Some(takes_pieces(admin, &deployment)? && gives_values(admin, source)?);
            }
            match carriers.iter().find(|(node, _)| **node == survey.nodes[owner]) {
                Some((node, carrier)) if is_large && cuts == Some(true) => {
                    carry_in_pieces(carrier, &connect()?, &deployment, key, &bar)?;
                    out.detail(format_args!("Migrating {} to {node}: OK", key.escape_ascii()));
                    bar.inc(1);
                }
                _ => by_owner[owner].push(&key[..]),
            }
        }
        for (node, keys) in survey.nodes.iter().zip(by_owner) {
            let Some((_, carrier)) = carriers.iter().find(|(owner, _)| *owner == node) else { continue };
            for keys in keys.chunks(args.keys.pipeline as usize) {
                carrier.carry(0, keys)?;
                keys.iter().for_each(|key| {
                    out.detail(format_args!("Migrating {} to {node}: OK", key.escape_ascii()))
                });
                bar.inc(keys.len() as u64);
            }
        }
    }
    out.say(format_args!("*** {} now holds {} keys in DB 0.", args.from, source.count("DBSIZE")?));
    out.say(format_args!("[OK] Imported the keys of {}.", args.from));
    Ok(())
}

/// Whether the source allows the commands of [`carry_in_pieces`]; if not, this warns.
fn gives_values(admin: &Admin, source: &Link) -> Result<bool> {
    let lines = ["PTTL #", "WATCH #", "MULTI", "UNLINK #", "EXEC"];
    match source.call_all(&lines.iter().map(|line| line.replace('#', TRIAL_KEY)).collect()) {
        Err(error) if matches!(error.kind(), Kind::Reply(_)) => {
            admin.out.say(format_args!(
                "[WARNING] Large values are sent whole, which can block a master. {error}"
            ));
            Ok(false)
        }
        tried => tried.map(|_| true),
    }
}

/// Does for one key what [`Carrier::carry`] does. `source` is a link of its own, on which the key is watched: it is deleted
/// only if the cluster has its latest value.
fn carry_in_pieces(
    carrier: &Carrier<'_>,
    source: &Link,
    deployment: &Deployment,
    name: &[u8],
    bar: &ProgressBar,
) -> Result {
    source.call_words(&[b"WATCH", name])?;
    let now_ms = now_ms() + carrier.target.clock_ahead_ms()?.unwrap_or(0);
    let left_ms = source.call_words(&[b"PTTL", name])?.as_integer().filter(|ms| *ms >= 0);
    let spool = Spool::new(0);
    match source.call_words(&[b"DUMP", name])? {
        Value::Bulk(payload) => spool.append(&payload)?,
        _ => return Ok(()),
    }
    let (mut reader, key) = Extent::new(&spool, spool.range()).payload(name)?;
    let key = Key { expiry_ms: left_ms.map(|ms| now_ms.saturating_add(ms)), ..key };
    let packer = Packer::new(deployment);
    let mut send = |existing| -> Result<u64> {
        let mut sender = Sender::new(carrier.admin, deployment, &packer, existing)?;
        sender.add(&mut reader, &key, bar)?;
        sender.flush().map(|()| sender.kept)
    };
    if send(if carrier.keys.replace { Existing::Unlinked } else { Existing::Kept })? > 0 {
        carrier.refuse_conflicts(0, &[name])?;
        send(Existing::Unlinked)?;
    }
    let mut delete = Batch::from_iter(["MULTI"]);
    delete.push(&[b"UNLINK", name]);
    delete.push(&[b"EXEC"]);
    if carrier.copy || source.call_all(&delete)?[2].as_slice().is_some() {
        return Ok(());
    }
    Err(error!(
        "'{}' has changed on {} while it was sent, and stays there. Stop the writes, and pass --cluster-replace.",
        name.escape_ascii(),
        source.address
    ))
}
