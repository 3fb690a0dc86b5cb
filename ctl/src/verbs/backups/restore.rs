//! `restore`: replaces the data of a running deployment with those of an archive, a backup, a snapshot or an append-only
//! file.
//!
//! The source is read to its end, and the target is checked, before anything changes. The masters are then emptied and
//! get the keys as ordinary writes. So no node restarts, no role changes, and to the guard, an in-sync set and the
//! Sentinels a restore looks like any other load.
//!
//! Until a restore has finished, the key `redoubtctl-restore:source` marks the data as incomplete, and `backup` and `move`
//! refuse to run. During a restore that does not empty the masters, they only warn.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use redoubt_admin::deployment::findings::Gravity;
use redoubt_admin::deployment::marks;
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::deployment::{Deployment, Mode, Node};
use redoubt_admin::link::{Batch, Link, is_error, text};
use redoubt_admin::options::{Target, no_url};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::transfer::contents::{Contents, Share};
use redoubt_admin::transfer::fit::{Fit, TRIAL_KEY, demand_none};
use redoubt_admin::transfer::packer::Packer;
use redoubt_admin::transfer::scripts;
use redoubt_admin::transfer::send::{Existing, Sender, send_libraries};
use redoubt_admin::{Error, Result, error};
use redoubt_engine::scripts::library_name;
use redoubt_persist::rdb::{EncodeOptions, dump_libraries};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use crate::ctl::Ctl;
use crate::moment;
use crate::transfer::archive::touched::Touched;
use crate::transfer::archive::{Location, Moment};
use crate::transfer::filter::Filter;
use crate::transfer::origin::{Origin, warn_of_clocks};
use crate::transfer::series::part_of_group;
use crate::transfer::series::{BEFORE_RESTORE, Series, before_restores};
use crate::transfer::slots;
use crate::verbs::backups::backup::{self, PAUSE_MS};

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true, group = clap::ArgGroup::new("what").required(true))]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// A backup; a folder of backups, for its newest; a snapshot; or the folder of an append-only file
    #[arg(value_name = "FOLDER|FILE", value_parser = no_url::<PathBuf>, group = "what")]
    #[arg(conflicts_with_all = ["archive", "shift_expiry"])]
    source: Option<PathBuf>,
    #[command(flatten)]
    moment: Moment,
    #[command(flatten)]
    location: Location,
    /// Only add the keys and function libraries that the deployment lacks, and replace nothing
    #[arg(long)]
    merge: bool,
    /// Where to put the backup of what is replaced [default: beside the source; for an archive, the current folder]
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["merge", "no_backup"])]
    backup_to: Option<PathBuf>,
    /// Take no backup of what is replaced
    #[arg(long, conflicts_with = "merge")]
    no_backup: bool,
    /// Replace all data with one node's file, although that seems to hold only one shard of a cluster
    #[arg(long, conflicts_with = "merge")]
    allow_loss: bool,
    /// Go on although the data may not fit into memory
    #[arg(long)]
    skip_memory_check: bool,
    #[command(flatten)]
    filter: Filter,
    /// Only the keys of these slots, such as 0-5460,7000. The source may lack all others
    #[arg(long, value_name = "SLOTS", value_parser = slots::parse)]
    slots: Option<Box<SlotSet>>,
    /// Only the keys that the command or transaction at --before has changed
    #[arg(long, conflicts_with_all = ["source", "to"])]
    touched: bool,
    /// Only the keys that DEL or UNLINK has deleted from --before up to this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse, conflicts_with_all = ["source", "to", "touched"])]
    deleted_until: Option<u64>,
}

impl Arguments {
    /// Whether only some keys are restored. All others then stay as they are, and so do the functions and scripts.
    fn chooses_keys(&self) -> bool {
        !self.choices().is_empty()
    }

    /// The options that choose keys, as words of a command line.
    fn choices(&self) -> Vec<String> {
        let mut words = self.filter.words();
        words.extend(self.slots.iter().map(|chosen| format!("--slots={}", slots::text(chosen))));
        if self.touched {
            words.push("--touched".into());
        }
        words.extend(self.deleted_until.map(|time_ms| format!("--deleted-until={}", moment::text(time_ms))));
        words
    }

    fn touched(&self) -> Option<Touched> {
        if self.touched { Some(Touched::AtPositions) } else { self.deleted_until.map(Touched::DeletedUntil) }
    }

    /// The slots in which the chosen keys can lie.
    fn wanted_slots(&self) -> SlotSet {
        slots::of_patterns(&self.filter.patterns).common(self.slots.as_deref().unwrap_or(&SlotSet::full()))
    }

    fn empties(&self) -> bool {
        !self.merge && !self.chooses_keys()
    }
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let unchanged = Error::before_changes;
    let planned = ctl.survey()?;
    let (origin, contents, packer) = examine(ctl, &planned, args).map_err(unchanged)?;
    let here = std::env::current_dir().unwrap_or_else(|_| ".".into());
    let beside = if args.source.is_some() { origin.path.parent().unwrap_or(Path::new("/")) } else { &here };
    let backups = (!args.no_backup && !args.merge).then(|| args.backup_to.as_deref().unwrap_or(beside));
    if !ctl.agree_to(&plan(ctl, &planned, &origin, &contents, backups, args))? {
        return Ok(());
    }
    let (mut saved, older) = (None, backups.map(before_restores).unwrap_or_default());
    let mut deployment = survey_again(ctl, &planned).map_err(unchanged)?;
    if let Some(folder) = backups.filter(|_| holds_data(&deployment)) {
        let taken = Series::lock(folder)
            .and_then(|series| backup::add(ctl, &deployment, &series, BEFORE_RESTORE, PAUSE_MS))
            .map_err(|error| unchanged(error.advise("See --backup-to and --no-backup.")))?;
        ctl.out.record("backup", &taken.0);
        saved = Some(taken.0);
        deployment = survey_again(ctl, &planned).map_err(unchanged)?;
    }
    // The backup of a run that repeats an unfinished one holds only what that has left.
    let is_rerun = ctl.unfinished(&deployment).restore.is_some_and(|earlier| earlier.empties());
    let way_back = match (saved, is_rerun) {
        (Some(path), false) => format!(" The earlier data are in {}.", path.display()),
        (Some(path), true) => format!(" What the unfinished restore has left is in {}.", path.display()),
        (None, _) => String::new(),
    };
    if is_rerun && !older.is_empty() {
        let places = joined(older.iter().map(|path| path.display()), ", ");
        ctl.out.say(format_args!("*** For the data from before the unfinished restore, see {places}."));
    }
    if args.empties() {
        // A tool that is killed can say nothing afterwards.
        ctl.out.say(format_args!(
            "*** From now on the data are incomplete. If this is interrupted, run it again.{way_back}"
        ));
    }
    replace(ctl, &deployment, &origin, &contents, &packer, args).map_err(|error| {
        let mut text = format!("The restore is not complete: run it again.{way_back}");
        if !older.is_empty() {
            text.push_str(
                "\nIf this run repeats one that failed, the data from before that one are in one of: ",
            );
            text.push_str(&joined(older.iter().map(|path| path.display()), ", "));
        }
        error.advise(text)
    })
}

/// Reads the whole source, and checks that the deployment can take it.
fn examine(ctl: &Ctl, deployment: &Deployment, args: &Arguments) -> Result<(Origin, Contents, Packer)> {
    demand_service(deployment)?;
    if args.source.is_none() && deployment.has_further_groups() {
        args.location.demand_archive_of(ctl, &deployment.name)?;
    }
    let wanted = args.wanted_slots();
    let mut origin = match &args.source {
        Some(source) => Origin::open(ctl, &part_of_group(ctl, source)?)?,
        None => Origin::of_archive(ctl, &args.location, &args.moment, wanted.clone(), args.touched())?,
    };
    origin.demand_at_rest(deployment)?;
    let missing = origin.source.missing_slots().common(&wanted).len();
    if missing > 0 && !args.merge {
        let name = &origin.name;
        return Err(error!(
            "{missing} of {SLOT_COUNT} slots are missing in {name}. --merge adds what it has."
        ));
    }
    origin.source.database = renumbering(deployment, args);
    if args.chooses_keys() {
        let (filter, of_origin) = (args.filter.clone(), origin.source.choice.take());
        origin.source.choice = Some(Box::new(move |key| {
            filter.takes_database(key.db)
                && filter.takes_key(&key.name)
                && wanted.contains(key_slot(&key.name))
                && of_origin.as_ref().is_none_or(|chooses| chooses(key))
        }));
    }
    ctl.out.say(format_args!(">>> Reading {}", origin.name));
    let (mut contents, packer) = origin.source.examine(ctl, deployment)?;
    if args.chooses_keys() {
        contents.libraries.clear();
        contents.scripts.clear();
    }
    let mut libraries = BTreeMap::new();
    for code in std::mem::take(&mut contents.libraries) {
        let (name, _) = library_name(&code).map_err(|why| format!("A library is damaged: {why}"))?;
        if libraries.contains_key(&name) {
            let name = printable(&name);
            ctl.out.say(format_args!(
                "[WARNING] The shards differed in the library {name}. That of the first is taken."
            ));
        }
        libraries.entry(name).or_insert(code);
    }
    ctl.out.record("libraries", libraries.keys().collect::<Vec<_>>());
    contents.libraries = libraries.into_values().collect();
    warn_of_clocks(ctl, deployment);
    ctl.out.record("source", &origin.path);
    ctl.out.record("keys", contents.keys());
    ctl.out.record("expired", contents.expired);
    let can_shift = args.source.is_none() && !args.moment.shift_expiry;
    let hint = if can_shift { " --shift-expiry gives them the time that they had left." } else { "" };
    if (contents.expiring_hash.is_some() || contents.expiring_set.is_some()) && !args.moment.shift_expiry {
        ctl.out.say(format_args!(
            "*** Hash fields that have expired since are left out, as are such members of sets, and keys without others.{hint}"
        ));
    }
    if contents.expired > 0 {
        ctl.out.say(format_args!(
            "*** {} keys have expired since, and are not counted.{hint}",
            contents.expired
        ));
    }
    if contents.keys() == 0 && args.touched().is_some() {
        return Err(error!(
            "No key of {} is chosen: the command's keys did not exist before it, or have expired. Delete a key that it has \
             created by hand.",
            origin.name
        ));
    }
    if contents.keys() == 0 && args.chooses_keys() {
        return Err(error!(
            "No key of {} is chosen. Check --match, --except, --db and --slots{}.",
            origin.name,
            if args.source.is_some() {
                ""
            } else {
                ", or look for an earlier flush that has deleted the keys"
            }
        ));
    }
    if contents.keys() == 0 && contents.libraries.is_empty() {
        return Err(error!(
            "There are no keys in {}. Name an {}, or empty a deployment with FLUSHALL.",
            origin.name,
            if args.source.is_some() { "older backup" } else { "earlier moment" }
        ));
    }
    if args.empties() && origin.is_of_one_node && !args.allow_loss {
        demand_all_shards(deployment, &origin, &contents)?;
    }
    let fit = Fit {
        contents: &[&contents],
        empties: args.empties(),
        checks_memory: !args.skip_memory_check,
        trial_key: TRIAL_KEY,
        fewer_databases: "--db restores one of them",
    };
    let mut obstacles = fit.obstacles(deployment, |address| ctl.connect(address))?;
    for master in serving(deployment) {
        obstacles.extend(refuses_commands(ctl, &ctl.connect(&master.member.address)?, &contents, args)?);
    }
    demand_none(obstacles)?;
    Ok((origin, contents, packer))
}

/// The one chosen database and the number that it gets, if the target is a cluster that has only database 0.
fn renumbering(deployment: &Deployment, args: &Arguments) -> Option<(u32, u32)> {
    let has_more = deployment.masters().any(|master| master.number("cluster-databases") > 1);
    match args.filter.databases[..] {
        [db] if db > 0 && deployment.mode == Mode::Cluster && !has_more => Some((db, 0)),
        _ => None,
    }
}

/// Fails if one node's file seems to be a single shard's, and so would take the keys of the other shards away.
fn demand_all_shards(deployment: &Deployment, origin: &Origin, contents: &Contents) -> Result {
    let sign = if let Some(masters) = emptied_shards(deployment, contents) {
        format!("it has no key for {masters}")
    } else if let Some((first, last)) = slots::unlikely_gap(&contents.slots())
        && holds_data(deployment)
    {
        format!("it has no key in the slots {first}-{last}")
    } else {
        return Ok(());
    };
    Err(error!(
        "The keys of other shards would be deleted: {} seems to hold only one shard, since {sign}. Pass --slots with that \
         shard's slots, or --merge. To replace all data with it, pass --allow-loss.",
        origin.name
    ))
}

/// Fails unless every master serves, and all nodes agree on the slots.
fn demand_service(deployment: &Deployment) -> Result {
    let obstacle = deployment.findings().into_iter().find(|finding| match finding.name {
        // A restore makes room, and does not use the virtual IP.
        "memory-full" | "virtual-ip-astray" => false,
        "slots-open" | "slots-disputed" => true,
        _ => finding.gravity == Gravity::Outage,
    });
    obstacle.map_or(Ok(()), |found| Err(printable(&format!("{} {}", found.text, found.fix)).into()))
}

/// Asks whether the commands that cannot be tried exist, and are allowed. A server may not tell.
fn refuses_commands(ctl: &Ctl, link: &Link, contents: &Contents, args: &Arguments) -> Result<Option<String>> {
    let user = ctl.login.user.as_deref().unwrap_or("default");
    let needed: &[&str] = match (!args.empties(), contents.libraries.is_empty()) {
        (true, true) if args.merge => &[],
        (true, true) => &["MULTI", "EXEC", "UNLINK key"],
        (true, false) => &["FUNCTION LOAD code"],
        (false, true) => &["FLUSHALL", "FUNCTION FLUSH"],
        (false, false) => &["FLUSHALL", "FUNCTION RESTORE payload"],
    };
    for command in needed {
        let reply = link.try_call(format!("ACL DRYRUN {user} {command}"))?;
        if is_error(&reply, "ERR Command '") || reply.error_text().is_none() && text(&reply) != "OK" {
            let why =
                format!("Node {} refuses a command that the restore needs: {}", link.address, text(&reply));
            return Ok(Some(printable(&why)));
        }
    }
    Ok(None)
}

fn plan(
    ctl: &Ctl,
    deployment: &Deployment,
    origin: &Origin,
    contents: &Contents,
    backups: Option<&Path>,
    args: &Arguments,
) -> Vec<String> {
    let held: u64 = deployment.masters().map(Node::keys).sum();
    let mut masters = printable(&joined(serving(deployment).map(|master| &master.member), ", "));
    if let Some(name) = ctl.group_among_several() {
        masters += &format!(", in the group {}", printable(name));
    } else if deployment.has_further_groups() {
        masters += &format!(", the master of {}", printable(&deployment.name));
    }
    let what = format!("{} keys and {} function libraries", contents.keys(), contents.libraries.len());
    let mut steps = Vec::new();
    if let Some(folder) = backups.filter(|_| holds_data(deployment)) {
        steps.push(format!("Back up the present data into {}.", folder.display()));
    }
    if let Some((db, into)) = origin.source.database {
        steps.push(format!("Put the keys of database {db} into database {into}, the cluster's only one."));
    }
    if args.merge {
        steps.push(format!("Of the {what} in {}, write those that are missing on {masters}.", origin.name));
    } else if args.chooses_keys() {
        let (keys, name) = (contents.keys(), &origin.name);
        steps.push(format!("OVERWRITE up to {keys} keys on {masters}, with the chosen ones of {name}."));
        if contents.expired > 0 {
            steps.push(format!(
                "DELETE the {} chosen keys whose earlier values have expired by now.",
                contents.expired
            ));
        }
    } else {
        steps.push(format!("DELETE all {held} keys, in all databases, and all functions on {masters}."));
        steps.push(format!("Write the {what} of {}.", origin.name));
        if let Some(masters) = emptied_shards(deployment, contents) {
            steps.push(format!("Leave {masters} EMPTY, since the source has no key of their slots."));
        }
    }
    steps.push("Wait until the replicas have them.".into());
    steps
}

/// Names the masters of the shards whose keys nothing replaces.
fn emptied_shards(deployment: &Deployment, contents: &Contents) -> Option<String> {
    let gets_nothing = |master: &&Node| contents.share_of(&deployment.shards[master.shard].slots).keys == 0;
    let emptied = Vec::from_iter(serving(deployment).filter(|master| master.keys() > 0).filter(gets_nothing));
    if deployment.shards.len() == 1 || emptied.is_empty() {
        return None;
    }
    Some(printable(&joined(emptied.iter().map(|master| &master.member), ", ")))
}

/// The masters that own slots.
fn serving(deployment: &Deployment) -> impl Iterator<Item = &Node> {
    deployment.masters().filter(|master| deployment.serves(master))
}

fn holds_data(deployment: &Deployment) -> bool {
    let has_functions = |master: &Node| master.member.info.number_of_libraries > 0;
    deployment.masters().any(|master| master.keys() > 0 || has_functions(master))
}

/// Surveys the deployment, and fails unless the same processes are masters of the same slots as `before`.
fn survey_again(ctl: &Ctl, before: &Deployment) -> Result<Deployment> {
    let now = ctl.survey()?;
    demand_service(&now)?;
    let [then, found] = [before, &now].map(|deployment| {
        let run_ids = deployment.masters().map(|master| &*master.member.info.run_id);
        run_ids.zip(deployment.shards.iter().map(|shard| shard.slots.ranges())).collect::<Vec<_>>()
    });
    if then == found {
        Ok(now)
    } else {
        Err("A master was replaced or restarted, or slots have moved.".into())
    }
}

fn replace(
    ctl: &Ctl,
    deployment: &Deployment,
    origin: &Origin,
    contents: &Contents,
    packer: &Packer,
    args: &Arguments,
) -> Result {
    let masters = serving(deployment).map(|master| Ok((master, ctl.connect(&master.member.address)?)));
    let masters = masters.collect::<Result<Vec<_>>>()?;
    let replaced = if args.empties() { Existing::Overwritten } else { Existing::Unlinked };
    let sender = Sender::new(ctl, deployment, packer, if args.merge { Existing::Kept } else { replaced })?;
    let keeper = deployment.owner_of(marks::RESTORE).filter(|_| args.empties());
    let keeper = masters.iter().find(|(master, _)| keeper.is_some_and(|keeper| keeper.shard == master.shard));
    let mut restore = marks::Restore::new(&origin.path, [args.merge.then_some("--merge")]);
    restore.options.extend([args.moment.words(), args.choices()].concat());
    match args.empties() {
        false => {
            masters.iter().try_for_each(|(_, link)| send_libraries(link, contents.libraries.iter(), false))?
        }
        true => empty(ctl, &masters, keeper.map(|(_, link)| (link, restore.mark())), contents)?,
    }
    masters.iter().try_for_each(|(_, link)| scripts::send(ctl, link, &contents.scripts))?;
    ctl.out.say(format_args!(">>> Writing {} keys", contents.keys()));
    let send = || sender.send_all(ctl, &origin.source);
    let kept = if args.empties() { send() } else { ctl.marked(deployment, &restore, send) }?;
    let mut equal = Vec::new();
    for (master, link) in &masters {
        equal.push(&master.member);
        for replica in deployment.replicas_of(master.shard) {
            if matches!(deployment.flaw_of(replica), Some(Flaw::Detached | Flaw::HoldsBack)) {
                let replica = printable(&replica.member.to_string());
                ctl.out.say(format_args!(
                    "[WARNING] {replica} does not follow its master, and has the old data until it does."
                ));
            } else {
                catch_up(ctl, replica, link)?;
                equal.push(&replica.member);
            }
        }
    }
    let after = survey_again(ctl, deployment)?;
    count(ctl, deployment, &after, contents, args)?;
    if let Some((master, link)) = keeper {
        link.call(format!("DEL {}", marks::RESTORE))?;
        let followers = deployment.replicas_of(master.shard);
        let mut followers = followers.filter(|node| equal.iter().any(|it| it.address == node.member.address));
        followers.try_for_each(|replica| catch_up(ctl, replica, link))?;
    }
    save(ctl, &after);
    ctl.out.record("kept", kept);
    ctl.out.record("nodes", equal.iter().map(ToString::to_string).collect::<Vec<_>>());
    if kept > 0 {
        ctl.out.say(format_args!("*** {kept} keys existed, and keep their values."));
    }
    let (keys, nodes) = (contents.keys().saturating_sub(kept), printable(&joined(equal, ", ")));
    ctl.out.say(format_args!("[OK] Restored {keys} keys. They are on {nodes}."));
    Ok(())
}

/// Gives the masters the functions of `contents`, and no key but the mark of the restore. `keeper` is the master
/// that owns the mark, with its value.
fn empty(
    ctl: &Ctl,
    masters: &[(&Node, Link)],
    keeper: Option<(&Link, String)>,
    contents: &Contents,
) -> Result {
    let payload = dump_libraries(contents.libraries.iter().map(Vec::as_slice), &EncodeOptions::default());
    let command: &[&[u8]] = match contents.libraries.is_empty() {
        true => &[b"FUNCTION", b"FLUSH"],
        false => &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"],
    };
    // The functions go first: a master takes all of them or none, so code that it refuses costs no data.
    let mut full = Vec::new();
    for (_, link) in masters {
        match link.try_words(command)? {
            reply if is_error(&reply, "OOM") => full.push(link),
            reply if is_error(&reply, "unknown command") && contents.libraries.is_empty() => {}
            reply => drop(link.accept(reply)?),
        }
    }
    let (keeper, value) = keeper.ok_or("A slot has no owner. Run `redoubtctl cluster fix`.")?;
    let mark: &[&[u8]] = &[b"SET", marks::RESTORE.as_bytes(), value.as_bytes()];
    // A master that refuses the mark must do so before it is emptied.
    match keeper.try_words(mark)? {
        reply if is_error(&reply, "OOM") => {}
        reply => drop(keeper.accept(reply)?),
    }
    // The mark goes in the same packet as FLUSHALL, so that a kill of this program cannot come between them.
    let mut flush = Batch::default();
    flush.push(&marks::RESTORE_FLUSH);
    flush.push(mark);
    keeper.accept(keeper.try_all(&flush)?.remove(0))?;
    let mut others = masters.iter().filter(|(_, link)| link.address != keeper.address);
    others.try_for_each(|(_, link)| link.call_words(&marks::RESTORE_FLUSH).map(drop))?;
    // Until the old keys are freed they count against `maxmemory`.
    for (master, link) in masters {
        ctl.wait_for_work(|| {
            let info = link.info("INFO memory")?;
            let is_freeing = info.lazyfree_pending_objects > 0;
            Ok(is_freeing.then(|| {
                format!("{} frees its old keys, at {} bytes.", master.member, info.used_memory.unwrap_or(0))
            }))
        })?;
    }
    keeper.call_words(mark)?;
    full.into_iter().try_for_each(|link| link.call_words(command).map(drop))
}

/// Waits until a replica has all that its master has written so far.
fn catch_up(ctl: &Ctl, replica: &Node, master: &Link) -> Result {
    let (written, link) = (master.info("INFO replication")?, ctl.connect(&replica.member.address)?);
    ctl.wait_for_work(|| {
        let info = link.info("INFO")?;
        if info.is_linked()
            && info.master_replid == written.master_replid
            && info.slave_repl_offset >= written.master_repl_offset
        {
            return Ok(None);
        }
        let progress = format!(
            "slave_repl_offset:{} master_sync_read_bytes:{} loading_loaded_bytes:{}",
            info.slave_repl_offset.unwrap_or(0),
            info.master_sync_read_bytes,
            info.loading_loaded_bytes
        );
        let saved = master.info("INFO persistence")?.current_save_keys_processed;
        Ok(Some(format!(
            "{} lacks keys of its master ({progress}, {saved} keys of a snapshot).",
            replica.member
        )))
    })
}

/// Checks that the masters still hold what they were sent.
fn count(
    ctl: &Ctl,
    before: &Deployment,
    after: &Deployment,
    contents: &Contents,
    args: &Arguments,
) -> Result {
    for master in serving(after) {
        let evicted_by = |node: &Node| node.member.info.evicted_keys;
        let evicted = evicted_by(master).saturating_sub(evicted_by(before.master_of(master.shard)));
        let has_mark =
            args.empties() && after.owner_of(marks::RESTORE).is_some_and(|it| it.shard == master.shard);
        let held = master.keys().saturating_sub(has_mark.into());
        let (name, Share { keys, lasting, .. }) =
            (&master.member, contents.share_of(&after.shards[master.shard].slots));
        if evicted > 0 && held < keys {
            let text = format!(
                "{name} has evicted {evicted} keys, since its `maxmemory` is too small for the data."
            );
            if !args.skip_memory_check {
                return Err(text.into());
            }
            ctl.out.say(format_args!("[WARNING] {text}"));
        } else if held < lasting {
            ctl.out.say(format_args!(
                "[WARNING] {name} holds {held} keys, and was sent {lasting} that never expire. Clients have deleted \
                 some, or the source has some twice."
            ));
        }
    }
    Ok(())
}

/// Has the nodes that rely on snapshots save one. Until their next save point, their files would lack the restored keys.
fn save(ctl: &Ctl, deployment: &Deployment) {
    let relies_on_snapshots =
        |node: &&Node| !node.setting("save").is_empty() && node.setting("appendonly") == "no";
    for node in deployment.nodes.iter().filter(relies_on_snapshots) {
        let begun = ctl.connect(&node.member.address).and_then(|link| link.call("BGSAVE SCHEDULE"));
        if let Err(error) = begun {
            ctl.out.say(format_args!(
                "[WARNING] A node saves the keys only at its next save point. {}",
                printable(&error)
            ));
        }
    }
}
