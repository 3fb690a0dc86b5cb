//! `import`: a stand-alone server sends its keys to their masters, with MIGRATE. Every master gets its functions first.

use std::collections::BTreeSet;

use redoubt_wire::slots::key_slot;

use super::args::Import;
use super::by_keys::{Carrier, way_for_migrate};
use super::check;
use super::functions::Delivery;
use crate::link::Link;
use crate::terminal::joined;
use crate::{Admin, Result};

pub(super) fn run(admin: &Admin, args: &Import) -> Result {
    let (out, entry) = (&admin.out, args.entry.address(admin)?);
    out.say(format_args!(">>> Importing data from {} to cluster {entry}", args.from));
    let mut survey = admin.survey(&entry)?;
    check::demand_health(admin, &mut survey, "before importing")?;
    let login = out.login(args.from_user.clone(), args.from_pass.clone(), args.from_askpass)?;
    let tls = admin.tls.as_ref().filter(|_| !args.from_plain);
    let source = &Link::open(&args.from, &login, tls, admin.timeout)?;
    let info = source.info("INFO")?;
    if info.get("cluster_enabled") == "1" {
        return Err(
            "The source node should not be a cluster node. `backup` and `restore` copy a cluster.".into()
        );
    }
    if let Some((db, _)) = info.other_databases().first() {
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
    admin.until_up(&survey)?;
    functions.iter().try_for_each(|functions| functions.carry_out(admin))?;
    let bar = out.progress(total, "keys");
    let mut cursor = Some("0".to_owned());
    while let Some(from) = cursor {
        crate::deployment::lease::check()?;
        let (next, keys) = source.scan(&from)?;
        cursor = next;
        let mut by_owner = vec![Vec::new(); survey.nodes.len()];
        for key in keys.iter().map(Vec::as_slice) {
            by_owner[survey.owner(key_slot(key))?].push(key);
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
