//! The command line: the list of verbs, and the options of all of them. Each verb's file has its own arguments.

use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use redoubt_admin::options::{Options, Target, refuse_host_after_h};

use crate::verbs::cluster;

/// Sets up, checks and changes a deployment of Redoubt, under Sentinels or as a cluster.
#[derive(Debug, Parser)]
#[command(name = "redoubtctl", version = redoubt_wire::build::version(), max_term_width = 120)]
pub struct Cli {
    #[command(subcommand)]
    pub verb: Verb,
    #[command(flatten)]
    pub options: Options,
}

impl Cli {
    /// Parses the command line. Where ADDRESS may be left out before another argument, clap takes a word that an option
    /// follows for that other argument. So a line that fails is tried again with ADDRESS required.
    pub fn read(words: &[OsString]) -> Result<Cli, clap::Error> {
        let parse = |program: Command| Cli::from_arg_matches(&program.try_get_matches_from(words)?);
        let require = |arg: Arg| if arg.get_id() == "address" { arg.required(true) } else { arg };
        let strict = |verb: Command| match verb.is_allow_missing_positional_set() {
            true => verb.allow_missing_positional(false).mut_args(require),
            false => verb,
        };
        parse(super::help::with_groups())
            .or_else(|error| parse(Cli::command().mut_subcommands(strict)).or(Err(error)))
            .map_err(|error| refuse_host_after_h(&Cli::command(), words, error))
    }
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Write the files of each host of a new deployment, or of a further host
    Init(Box<super::init::Arguments>),
    /// Write that folder for servers that run today: Redis, Valkey, or Redoubt with files by hand
    Adopt(super::deploy::adoption::Arguments),
    /// Make the hosts match the folder of `init`, over ssh: install, copy, start, reload, restart, add and remove
    Deploy(super::deploy::Arguments),
    /// Renew the certificates in that folder
    Cert(super::cert::Arguments),
    /// Write that folder anew from the files on the hosts
    Rebuild(super::deploy::rebuild::Arguments),
    /// Make the empty nodes and the Sentinel of a host members
    Add(super::add::Arguments),
    /// Take a host or a member out of the deployment, alive or dead
    Remove(super::remove::Arguments),
    /// Show the members, what is wrong, and which host's loss would stop service or cost data
    Status(super::status::Arguments),
    /// Go on without members that are gone for good, or let a standby take over: shows what would be lost, and asks
    Recover(Target),
    /// Show what happened: failovers with their causes and losses, restarts, stalls and full synchronisations
    History(super::history::Arguments),
    /// Write one file for a colleague or a bug report: findings, history, versions, settings and journals, without secrets
    Report(super::deploy::report::Arguments),
    /// Serve a live page with the findings, a map of the hosts, the history and graphs
    Console(super::console::Arguments),
    /// Say whether a host or a zone may be stopped now
    CanStop(super::can_stop::Arguments),
    /// Show, search and check the archive, which has every write
    Archive(super::archive::Arguments),
    /// Save all data of one moment into a folder, and check the files
    Backup(super::backup::Arguments),
    /// Bring data back from a moment of the archive, a backup, a snapshot or an append-only file
    Restore(super::restore::Arguments),
    /// Compare the data of two deployments, or of each master and its replicas
    Verify(super::verify::Arguments),
    /// Copy a deployment or a file into another deployment, follow its writes, and cut over
    Move(super::moving::Arguments),
    /// Record what applications send, and say whether a cluster can serve it
    Record(super::record::Arguments),
    /// Show, compare or set the directives of all members
    Config(super::config::Arguments),
    /// Show, compare or change the users of all members
    User(super::user::Arguments),
    /// Change a user's password without an outage
    Password(super::password::Arguments),
    /// Move the master role to a replica, without losing a write
    Switchover(super::switchover::Arguments),
    /// Let the standby site serve and the other stand by, without losing a write
    SwitchSite(super::switch_site::Arguments),
    /// Turn automatic failover off for a while
    Pause(super::pause::Arguments),
    /// Turn automatic failover on again
    Resume(Target),
    /// Take the masters and the virtual IP off a host, and keep them off
    Drain(super::drain::Arguments),
    /// Let a drained host have masters again
    Undrain(super::drain::Arguments),
    /// Restart or upgrade all members, in turns
    Restart(super::restart::Arguments),
    /// Make, check, fix and reshape a cluster, as redis-cli --cluster does
    #[command(subcommand, version = redoubt_wire::build::version(), after_help = cluster::AFTER_HELP)]
    Cluster(cluster::Verb),
    /// The companion and the hooks of the Helm chart, which run in its pods
    #[command(subcommand)]
    Kubernetes(super::kubernetes::Verb),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_cluster(line: &str) -> Result<String, String> {
        let words = Vec::from_iter(format!("redoubtctl cluster {line}").split(' ').map(OsString::from));
        Cli::read(&cluster::flag_each_weight(&words))
            .map(|cli| format!("{cli:?}"))
            .map_err(|why| why.to_string())
    }

    #[test]
    fn the_spellings_of_redis_cli_and_redis_trib_mean_the_same() {
        for (cli, trib) in [
            ("create a:1 b:2 --cluster-replicas 1", "create --replicas 1 a:1 b:2"),
            (
                "add-node a:1 b:2 --cluster-slave --cluster-master-id f",
                "add-node --slave --master-id f a:1 b:2",
            ),
            ("reshard a:1 --cluster-from e,f --cluster-yes", "reshard --from e,f --yes a:1"),
            (
                "rebalance --cluster-weight e=1 f=0 a:1 --dry-run",
                "rebalance --weight e=1 --weight f=0 --simulate a:1",
            ),
            ("call a:1 lrange k 0 -1 --cluster-only-masters", "call --only-masters a:1 lrange k 0 -1"),
        ] {
            assert_eq!(read_cluster(cli).unwrap(), read_cluster(trib).unwrap());
        }
    }

    #[test]
    fn bad_values_of_a_clusters_verbs_are_named() {
        for (line, named) in [
            ("create a", "HOST:PORT"),
            ("check -h db1", "takes no host"),
            ("rebalance a:1 --weight e=nan", "'nan' is not a number"),
        ] {
            assert!(read_cluster(line).unwrap_err().contains(named));
        }
    }

    #[test]
    fn an_option_may_stand_between_the_address_and_the_next_argument() {
        let read = |line: &str| Cli::read(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for verb in ["add", "backup", "can-stop", "drain", "remove", "restore", "undrain"] {
            let [between, after] =
                ["a:1 --yes b", "a:1 b --yes"].map(|rest| read(&format!("ctl {verb} {rest}")));
            assert_eq!(format!("{:?}", between.unwrap()), format!("{:?}", after.unwrap()));
            assert!(
                read(&format!("ctl {verb} b --yes")).is_ok() && read(&format!("ctl {verb} a b c")).is_err()
            );
        }
    }

    #[test]
    fn a_restore_takes_exactly_one_of_a_source_a_time_and_positions() {
        let read = |line: &str| {
            Cli::read(&Vec::from_iter(format!("ctl restore {line}").split(' ').map(OsString::from)))
        };
        for line in
            ["a:1 --to 5m", "--to 5m a:1", "a:1 --before 0123456789abcdef:1 --before 0123456789abcdef:2"]
        {
            let Verb::Restore(args) = read(line).unwrap().verb else { panic!("{line}") };
            assert_eq!(args.target.address(), Ok(Some("a:1")));
        }
        for line in ["--yes", "a:1 b --to 5m", "--before 14:30", "b --shift-expiry", "b --archive c"] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
