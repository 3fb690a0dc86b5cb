//! The command line: parses it, and calls the verb.

pub mod args;
mod groups;
mod help;
mod pages;

use std::ffi::OsString;
use std::process::ExitCode;

use args::{Cli, Verb};
use groups::OnFailure::{GoOn, Stop};
use groups::{each, side_by_side};
use redoubt_admin::terminal::printable;
use redoubt_admin::{Error, Kind, Result, options};

use crate::ctl::Ctl;
use crate::verbs::backups::{archive, backup, restore};
use crate::verbs::hosts::{add, data_guard, deploy, init, remove};
use crate::verbs::maintenance::settings::{config, password, user};
use crate::verbs::maintenance::{drain, pause, restart, switch_site, switchover};
use crate::verbs::migrating::{moving, record, verify};
use crate::verbs::monitoring::{can_stop, history, status};
use crate::verbs::{cert, cluster, recover};
use crate::{console, kubernetes};

/// Runs the verb that the command line names.
pub fn run() -> ExitCode {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    match words.get(1).is_some_and(|word| word == "cluster") {
        true => words = cluster::flag_each_weight(&words),
        false => user::shield_rules(&mut words),
    }
    if let [_, verb, share] = &words[..]
        && verb == "write-pages"
    {
        return pages::write(share.as_ref());
    }
    if let [_, verb, etc, action, name] = &words[..]
        && verb == "data-guard"
    {
        return data_guard::run(etc.as_ref(), &action.to_string_lossy(), &name.to_string_lossy());
    }
    let Cli { verb, options } = Cli::read(&words).unwrap_or_else(|error| options::exit_with(&error));
    redoubt_net::open_files::raise_to(redoubt_admin::OPEN_FILES);
    if let Verb::Cluster(verb) = verb {
        return cluster::run(verb, options);
    }
    let mut ctl = Ctl::new(options);
    let result = carry_out(&mut ctl, verb);
    ctl.finish(result)
}

fn carry_out(ctl: &mut Ctl, verb: Verb) -> Result {
    match &verb {
        Verb::Init(_) => {}
        Verb::Adopt(_) | Verb::Deploy(_) | Verb::Cert(_) | Verb::Rebuild(_) | Verb::Kubernetes(_) => {
            if ctl.options.group.is_some() {
                return Err(Error::new(Kind::Usage, "This command concerns all groups. Leave --group out."));
            }
        }
        _ => ctl.find_groups()?,
    }
    match verb {
        Verb::Init(args) => Ok(init::run(ctl, &args)?),
        Verb::Adopt(args) => deploy::adoption::run(ctl, &args),
        Verb::Deploy(args) => deploy::run(ctl, &args),
        Verb::Cert(args) => cert::run(ctl, &args),
        Verb::Rebuild(args) => deploy::rebuild::run(ctl, &args),
        Verb::Add(args) => {
            // One program can join only one group.
            if add::has_port(&args.host) || args.shard {
                ctl.demand_group()?;
            }
            each(ctl, &args.target, None, Stop, |ctl| {
                add::run(ctl.at(&args.target)?.alone("add")?, &args.host, args.shard, &[])
            })
        }
        Verb::Remove(args) => each(ctl, &args.target, Some(&args.host), Stop, |ctl| {
            remove::run(ctl.at(&args.target)?.alone("remove")?, &args.host)
        }),
        Verb::Status(args) if args.watch => status::watch(&side_by_side(ctl, &args.target)?),
        Verb::Status(args) => {
            each(ctl, &args.target, None, GoOn, |ctl| status::run(ctl.at(&args.target)?, &args))
        }
        Verb::Recover(target) => {
            let outcome = recover::run(ctl.at(&target)?);
            if ctl.group_among_several().is_some() {
                ctl.out.say("*** The other groups may need this too. `redoubtctl status` shows all.");
            }
            outcome
        }
        Verb::History(args) => {
            each(ctl, &args.target, None, GoOn, |ctl| history::run(ctl.at(&args.target)?, &args))
        }
        Verb::Report(args) => {
            let groups = side_by_side(ctl, &args.target)?;
            deploy::report::run(ctl, &groups, &args)
        }
        Verb::Console(args) => console::run(side_by_side(ctl, &args.target)?, &args),
        Verb::CanStop(args) => {
            each(ctl, &args.target, Some(&args.host), GoOn, |ctl| {
                can_stop::run(ctl.at(&args.target)?, &args)
            })?;
            if ctl.covers_all {
                ctl.out.say(printable(&format!("[OK] {} may stop.", args.host)));
            }
            Ok(())
        }
        Verb::Archive(args) => archive::run(ctl, &args),
        Verb::Backup(args) => {
            each(ctl, &args.target, None, GoOn, |ctl| backup::run(ctl.at_all_databases(&args.target)?, &args))
        }
        Verb::Restore(args) => restore::run(ctl.at_all_databases(&args.target)?.alone("restore")?, &args),
        Verb::Verify(args) => verify::run(ctl, &args),
        Verb::Move(args) => moving::run(ctl, &args),
        Verb::Record(args) => record::run(ctl, &args),
        Verb::Config(args) => config::run(ctl.at(&args.target)?.alone_if(args.changes(), "config")?, &args),
        Verb::User(args) => user::run(ctl.at(&args.target)?.alone_if(args.changes(), "user")?, &args),
        Verb::Password(args) => {
            if !args.renews() {
                ctl.demand_group()?;
            }
            each(ctl, &args.target, None, Stop, |ctl| {
                password::run(ctl.at(&args.target)?.alone("password")?, &args, deploy::folder)
            })
        }
        Verb::Switchover(args) => switchover::run(ctl.at(&args.target)?, &args),
        Verb::SwitchSite(args) => each(ctl, &args.target, None, Stop, |ctl| {
            switch_site::run(ctl.at(&args.target)?.alone("switch-site")?, &args)
        }),
        Verb::Pause(args) => each(ctl, &args.target, None, GoOn, |ctl| {
            pause::pause(ctl.at(&args.target)?.alone("pause")?, &args)
        }),
        Verb::Resume(target) => {
            each(ctl, &target, None, GoOn, |ctl| pause::resume(ctl.at(&target)?.alone("resume")?))
        }
        Verb::Drain(args) => {
            each(ctl, &args.target, Some(&args.host), GoOn, |ctl| {
                drain::drain(ctl.at(&args.target)?.alone("drain")?, &args.host)
            })?;
            if ctl.covers_all && !ctl.dry_run {
                ctl.out.say(drain::success(&args.host));
            }
            Ok(())
        }
        Verb::Undrain(args) => each(ctl, &args.target, Some(&args.host), GoOn, |ctl| {
            drain::undrain(ctl.at(&args.target)?.alone("undrain")?, &args.host)
        }),
        Verb::Restart(args) => {
            let mut since = args.since;
            each(ctl, &args.target, None, Stop, |ctl| {
                restart::run(ctl.at(&args.target)?.alone("restart")?, &args, &mut since)
            })
        }
        Verb::Kubernetes(verb) => kubernetes::run(&ctl.options, &verb),
        Verb::Cluster(_) => unreachable!("the verbs of a cluster print their errors as redis-cli does"),
    }
}
