//! The command line: the list of verbs, and the options of all of them. Each verb's file has its own arguments.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use redoubt_admin::cluster;
use redoubt_admin::options::{Options, Target};

const AFTER_HELP: &str = "\
ADDRESS is any member: HOST:PORT, redis://[USER[:PASSWORD]@]HOST[:PORT], or rediss://… for TLS. Without it, the members
in REDOUBTCTL_ADDRESS or in the file are asked. Passwords come from the file, from --askpass, or from REDISCLI_AUTH and
REDOUBTCTL_SENTINEL_AUTH.

Exit codes: 0 done, 1 failed, 2 wrong command line, 3 the answer is no (a finding, or a host that must not stop).

Examples:
  redoubtctl status 10.0.0.1:6379
  redoubtctl can-stop 10.0.0.1:6379 10.0.0.2

The manual: /usr[/local]/share/doc/redoubt/docs/redoubtctl.md";

/// Sets up, checks and changes a deployment of Redoubt, under Sentinels or as a cluster.
#[derive(Debug, Parser)]
#[command(name = "redoubtctl", version = redoubt_wire::build::version(), after_help = AFTER_HELP, max_term_width = 120)]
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
        Cli::try_parse_from(words).or_else(|error| {
            let strict =
                Cli::command().mut_subcommands(|verb| match verb.is_allow_missing_positional_set() {
                    true => {
                        verb.allow_missing_positional(false).mut_args(|arg| match arg.get_id() == "address" {
                            true => arg.required(true),
                            false => arg,
                        })
                    }
                    false => verb,
                });
            strict
                .try_get_matches_from(words)
                .and_then(|matches| Cli::from_arg_matches(&matches))
                .or(Err(error))
        })
    }
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Write the files of each host of a new deployment, or of a further host
    Init(Box<crate::init::Arguments>),
    /// Make the hosts match the folder of `init`, over ssh: install, copy, start, reload, restart, add and remove
    Deploy(crate::deploy::Arguments),
    /// Renew the certificates in that folder
    Cert(crate::cert::Arguments),
    /// Write that folder anew from the files on the hosts
    Rebuild(crate::deploy::rebuild::Arguments),
    /// Make the empty nodes and the Sentinel of a host members
    Add(crate::add::Arguments),
    /// Take a host or a member out of the deployment, alive or dead
    Remove(crate::remove::Arguments),

    /// Show the members, what is wrong, and which host's loss would stop service or cost data
    Status(crate::status::Arguments),

    /// Go on without members that are gone for good: shows what would be lost, asks, and brings service back
    Recover(Target),

    /// Show what happened: failovers with their causes and losses, restarts, stalls and full synchronisations
    History(crate::history::Arguments),

    /// Serve a live page with the findings, a map of the hosts, the history and graphs
    Console(crate::console::Arguments),

    /// Say whether a host may be stopped now
    CanStop(crate::can_stop::Arguments),

    /// Save all data of one moment into a folder, and check the files
    Backup(crate::backup::Arguments),
    /// Replace the data with those of a backup, a snapshot or an append-only file
    Restore(crate::restore::Arguments),
    /// Compare the data of two deployments, or of each master and its replicas
    Verify(crate::verify::Arguments),
    /// Copy a deployment or a file into another deployment, follow its writes, and cut over
    Move(crate::moving::Arguments),
    /// Show, compare or set the directives of all members
    Config(crate::settings::config::Arguments),
    /// Show, compare or change the users of all members
    User(crate::settings::user::Arguments),
    /// Change a user's password without an outage
    Password(crate::settings::password::Arguments),

    /// Move the master role to a replica, without losing a write
    Switchover(crate::maintenance::switchover::Arguments),

    /// Turn automatic failover off for a while
    Pause(crate::maintenance::pause::Arguments),

    /// Turn automatic failover on again
    Resume(Target),

    /// Take the masters and the virtual IP off a host, and keep them off
    Drain(crate::maintenance::drain::Arguments),

    /// Let a drained host have masters again
    Undrain(crate::maintenance::drain::Arguments),

    /// Restart or upgrade all members, one at a time
    Restart(crate::maintenance::restart::Arguments),

    /// Make, check, fix and reshape a cluster, as redis-cli --cluster does
    #[command(subcommand, version = redoubt_wire::build::version(), after_help = cluster::AFTER_HELP)]
    Cluster(cluster::Verb),

    /// The companion and the hooks of the Helm chart, which run in its pods
    #[command(subcommand)]
    Kubernetes(crate::kubernetes::Verb),
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
