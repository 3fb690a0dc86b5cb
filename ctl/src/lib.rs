//! `redoubtctl`: the operator's tool for a deployment of either mode.
//!
//! It has no state of its own and no agent on the hosts. Every verb surveys the deployment, makes a plan from what it
//! found, prints that, and then takes the steps that are still missing. So a verb that was killed can be run again.

mod add;
mod advice;
mod args;
mod backup;
mod can_stop;
mod cert;
mod console;
mod ctl;
mod deploy;
mod filter;
mod history;
mod init;
mod kubernetes;
mod maintenance;
mod membership;
mod moving;
mod pages;
mod recover;
mod remove;
mod restore;
mod settings;
mod sides;

mod status;
mod table;
mod verify;

use std::ffi::OsString;
use std::process::ExitCode;

use args::{Cli, Verb};
use ctl::Ctl;
#[cfg(feature = "fuzzing")]
pub use moving::fuzzing;
use redoubt_admin::access::Access;
use redoubt_admin::{Result, cluster, options, span};

/// Runs the verb that the command line names.
pub fn run() -> ExitCode {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    match words.get(1).is_some_and(|word| word == "cluster") {
        true => words = cluster::flag_each_weight(&words),
        false => settings::user::shield_rules(&mut words),
    }
    if let [_, verb, share] = &words[..]
        && verb == "write-pages"
    {
        return pages::write(share.as_ref());
    }
    let Cli { verb, options } = Cli::read(&words).unwrap_or_else(|error| options::exit_with(&error));
    redoubt_net::open_files::raise_to(redoubt_admin::OPEN_FILES);
    if let Verb::Cluster(verb) = verb {
        return cluster::run_verb(verb, options, Access::load);
    }
    let mut ctl = Ctl::new(options);
    let result = carry_out(&mut ctl, verb);
    ctl.finish(result)
}

fn carry_out(ctl: &mut Ctl, verb: Verb) -> Result {
    match verb {
        Verb::Init(args) => Ok(init::run(ctl, &args)?),
        Verb::Deploy(args) => deploy::run(ctl, &args),
        Verb::Cert(args) => cert::run(ctl, &args),
        Verb::Rebuild(args) => deploy::rebuild::run(ctl, &args),
        Verb::Add(args) => add::run(ctl.at(&args.target)?.alone("add")?, &args),
        Verb::Remove(args) => remove::run(ctl.at(&args.target)?.alone("remove")?, &args),

        Verb::Status(args) => status::run(ctl.at(&args.target)?, &args),

        Verb::Recover(target) => recover::run(ctl.at(&target)?),

        Verb::History(args) => history::run(ctl.at(&args.target)?, &args),

        Verb::Console(args) => console::run(ctl.at(&args.target)?, &args),

        Verb::CanStop(args) => can_stop::run(ctl.at(&args.target)?, &args),

        Verb::Backup(args) => backup::run(ctl.at_all_databases(&args.target)?, &args),
        Verb::Restore(args) => restore::run(ctl.at_all_databases(&args.target)?.alone("restore")?, &args),
        Verb::Verify(args) => verify::run(ctl, &args),
        Verb::Move(args) => moving::run(ctl, &args),
        Verb::Config(args) => {
            settings::config::run(ctl.at(&args.target)?.alone_if(args.changes(), "config")?, &args)
        }
        Verb::User(args) => {
            settings::user::run(ctl.at(&args.target)?.alone_if(args.changes(), "user")?, &args)
        }
        Verb::Password(args) => settings::password::run(ctl.at(&args.target)?.alone("password")?, &args),

        Verb::Switchover(args) => {
            maintenance::switchover::run(ctl.at(&args.target)?.alone("switchover")?, &args)
        }
        Verb::Pause(args) => maintenance::pause::pause(ctl.at(&args.target)?.alone("pause")?, &args),
        Verb::Resume(target) => maintenance::pause::resume(ctl.at(&target)?.alone("resume")?),
        Verb::Drain(args) => maintenance::drain::drain(ctl.at(&args.target)?.alone("drain")?, &args),
        Verb::Undrain(args) => maintenance::drain::undrain(ctl.at(&args.target)?.alone("undrain")?, &args),
        Verb::Restart(args) => maintenance::restart::run(ctl.at(&args.target)?.alone("restart")?, &args),

        Verb::Kubernetes(verb) => kubernetes::run(&ctl.options, &verb),

        Verb::Cluster(_) => unreachable!("the verbs of a cluster print their errors as redis-cli does"),
    }
}
