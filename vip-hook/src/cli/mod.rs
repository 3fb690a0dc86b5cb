//! The command line: the subcommands that the user types, and the one that Sentinel calls.

mod ask;
mod check;
pub mod help;
mod moves;
mod notify;
mod plan;
mod probe;
mod status;
mod uninstall;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use redoubt_wire::log;

use crate::config::{Config, DEFAULT_FILE};
use crate::control::{self, Reply, Request};
use crate::output;
use crate::platform::interfaces::Interfaces;

/// The exit code for success.
const DONE: u8 = 0;
/// The exit code for a failure that a retry may fix.
const RETRY: u8 = 1;
/// The exit code for an invalid call or configuration; a retry does not help.
const MISUSE: u8 = 2;

/// Moves virtual IP addresses to the host of the master, and never lets two hosts have one.
///
/// An agent runs on every host of a Sentinel deployment, holds the privileges, and owns the addresses; the other commands
/// speak to it. `notify` is what a Sentinel calls (`sentinel client-reconfig-script`); called with its seven arguments
/// alone, this program does the same, since that directive takes nothing but a path.
#[derive(Parser, Debug)]
#[command(
    name = "redoubt-vip-hook",
    version = redoubt_wire::build::version(),
    arg_required_else_help = true,
    after_help = "Exit status: 0 done; 1 not done, try again (also: no agent answers; `check` found an error, `status \
                  --strict` a trouble); 2 wrong usage or configuration, trying again does not help.\n\
                  The configuration is described in vip-hook.yaml itself."
)]
struct Cli {
    /// Configuration file
    #[arg(long, global = true, value_name = "FILE", env = "REDOUBT_VIP_CONFIG", default_value = DEFAULT_FILE)]
    config: PathBuf,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Own the addresses of this host: take them when its node is the master, let go of them when it is not.
    ///
    /// Needs CAP_NET_ADMIN and CAP_NET_RAW, and gives up everything else. SIGHUP reads the configuration again, SIGTERM
    /// lets go of everything and ends.
    Agent,
    /// Tell the agent of a failover, as Sentinel's client-reconfig-script.
    ///
    /// Waits until the agent has taken or let go of the addresses, 3 s at most, and prints what came of it. The event is
    /// a hint: the agent acts on what the Sentinels and the local node say. Reads SENTINEL_CONFIG_EPOCH, SENTINEL_EVENT_ID
    /// and SENTINEL_REASON from the environment, where redoubt-sentinel puts them.
    #[command(override_usage = "\
        redoubt-vip-hook notify [OPTIONS] <MASTER_NAME> <ROLE> <STATE>\n       \
        <FROM_IP> <FROM_PORT> <TO_IP> <TO_PORT>")]
    Notify(NotifyArgs),
    /// Show what the agent holds, and why.
    ///
    /// Lines with TROUBLE say what needs to be looked at: a node that is the master while nothing is held, an address that
    /// cannot be held, a node or a majority of the Sentinels that does not answer, a file that is not in use. During a
    /// failover that may be so for a moment.
    Status(StatusArgs),
    /// Show what would be done now, and why; changes nothing.
    ///
    /// Without an agent, the node and the Sentinels are asked from here.
    Plan(OutputArgs),
    /// Look for what will not work: interface, prefix, lease, scripts, permissions, Sentinels.
    ///
    /// Exit status 1 if there is an error; warnings and notes leave it at 0. Looks at this host and asks the Sentinels;
    /// as root it sees the most.
    Check(OutputArgs),
    /// Ask by ARP or neighbour discovery whether another machine has an address.
    ///
    /// Exit status 0 if none answers, 3 if one does, 1 if this host cannot ask. Needs CAP_NET_RAW, but no configuration.
    Probe(probe::Args),
    /// Let go of the addresses now, and do not take them again before this node has been a replica.
    ///
    /// `maintenance off` ends that earlier, and so does a restart of the agent; `maintenance on` survives one.
    Release(MasterArg),
    /// Begin or end maintenance: nothing is taken while it is on, and what is held is let go. Survives a restart.
    Maintenance(MaintenanceArgs),
    /// Remove from the kernel what agents put there: the rules of the fence. For who removes the program.
    Uninstall,
}

#[derive(Args, Clone, Debug, PartialEq, Eq)]
struct NotifyArgs {
    /// Name of the master
    master_name: String,
    /// What the calling Sentinel was in the failover
    #[arg(value_enum)]
    role: Role,
    /// What happens: `start` in Redis's Sentinels
    state: String,
    /// Address of the old master
    from_ip: String,
    /// Its port
    from_port: u16,
    /// Address of the new master
    to_ip: String,
    /// Its port
    to_port: u16,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Observer,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Observer => "observer",
        }
    }
}

#[derive(Args, Debug)]
struct OutputArgs {
    /// As one JSON object, for programs
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct StatusArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// End with 1 also where there is TROUBLE: for monitoring
    #[arg(long)]
    strict: bool,
}

#[derive(Args, Debug)]
struct MasterArg {
    /// Name of a master; all without it
    master: Option<String>,
}

#[derive(Args, Debug)]
struct MaintenanceArgs {
    /// Whether it begins or ends
    #[arg(value_enum)]
    switch: Switch,
    /// Name of a master; all without it
    master: Option<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Switch {
    On,
    Off,
}

/// Runs the program with these arguments, the first of which is its name.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let code = run(args.into_iter().collect());
    ExitCode::from(match output::outcome() {
        Ok(()) => code,
        Err(error) => {
            eprintln!("{error}");
            code.max(RETRY)
        }
    })
}

/// The program's command line.
pub fn command() -> clap::Command {
    help::usual(Cli::command())
}

fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut command = command();
    let matches = command.try_get_matches_from_mut(args)?;
    Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

fn run(args: Vec<OsString>) -> u8 {
    if let Some(text) = notification_script(&args) {
        eprintln!("{text}");
        return MISUSE;
    }
    let cli = match parse(with_verb(args)) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are not errors: clap's exit code is 0 for them, and 2 otherwise.
            let _ = error.print();
            return u8::try_from(error.exit_code()).unwrap_or(MISUSE);
        }
    };
    if let Verb::Probe(args) = &cli.verb {
        return probe::run(args);
    }
    let mut config = match Config::load(&cli.config) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("{error}");
            return without_config(&cli).unwrap_or(MISUSE);
        }
    };
    // Ignore an error: the agent and `check` read the interfaces again, and report it.
    if let Ok(interfaces) = Interfaces::read() {
        config.choose_interfaces(&interfaces, &[]);
    }
    // Fail early on unusable TLS files, except for `check`, which reports that among its findings. The agent reads the
    // files again once it has dropped its privileges.
    let tls_files = match cli.verb {
        Verb::Agent => config.read_tls_files().map(drop),
        Verb::Plan(_) => config.load_certificates(),
        _ => Ok(()),
    };
    if let Err(error) = tls_files {
        eprintln!("{}: {error}", cli.config.display());
        return MISUSE;
    }
    match cli.verb {
        Verb::Agent => agent(config, &cli.config),
        Verb::Notify(args) => notify::run(&config, &args),
        Verb::Status(args) => status::run(&config.socket, &args),
        Verb::Plan(output) => plan::run(&config, output.json),
        Verb::Check(output) => check::run(&config, &cli.config, output.json),
        Verb::Release(MasterArg { master }) => ask_agent(&config.socket, &Request::Release { master }),
        Verb::Maintenance(MaintenanceArgs { switch, master }) => {
            ask_agent(&config.socket, &Request::Maintenance { on: switch == Switch::On, master })
        }
        Verb::Probe(_) => unreachable!("it runs before the configuration is read"),
        Verb::Uninstall => uninstall::run(&config),
    }
}

/// Runs a subcommand although the configuration file has become invalid, by asking an agent that still runs with the
/// earlier one. That is when the status is wanted most, and a failover does not wait for the file to be fixed. `None`
/// if no agent can be asked.
fn without_config(cli: &Cli) -> Option<u8> {
    let socket = &Config::socket_of(&cli.config)?;
    let asks =
        matches!(cli.verb, Verb::Status(_) | Verb::Notify(_) | Verb::Release(_) | Verb::Maintenance(_));
    if !asks || control::call(socket, &Request::Ping).is_err() {
        return None;
    }
    eprintln!("The agent at {} is asked all the same.", socket.display());
    match &cli.verb {
        Verb::Status(args) => Some(status::run(socket, args).max(RETRY)),
        Verb::Notify(args) => Some(ask_agent(socket, &notify::request(args))),
        Verb::Release(MasterArg { master }) => {
            Some(ask_agent(socket, &Request::Release { master: master.clone() }))
        }
        Verb::Maintenance(MaintenanceArgs { switch, master }) => {
            let request = Request::Maintenance { on: *switch == Switch::On, master: master.clone() };
            Some(ask_agent(socket, &request))
        }
        Verb::Agent | Verb::Plan(_) | Verb::Check(_) | Verb::Probe(_) | Verb::Uninstall => None,
    }
}

/// Inserts the subcommand `notify`, which Sentinel cannot pass: seven arguments, of which the second is a role, are a
/// notification.
///
/// Seven arguments that begin with no subcommand also count as a notification, as does a role after a word that is no
/// subcommand. Errors then describe a notification, since that is what was meant.
fn with_verb(mut args: Vec<OsString>) -> Vec<OsString> {
    let is_role = args.get(2).is_some_and(|arg| arg == "leader" || arg == "observer");
    let is_verb = |arg: &OsString| {
        let arg = arg.to_string_lossy();
        arg.starts_with('-') || arg == "help" || Cli::command().find_subcommand(&*arg).is_some()
    };
    let seven = args.len() == 8;
    if (seven && is_role) || ((seven || is_role) && !is_verb(&args[1])) {
        args.insert(1, "notify".into());
    }
    args
}

/// The error for a call with an event and its description, which is how Sentinel calls notification scripts.
fn notification_script(args: &[OsString]) -> Option<String> {
    let [program, event, description] = args else { return None };
    let (event, description) = (event.to_str()?, description.to_str()?);
    // Both events and command-line options may begin with '-'. An event's description has a space in it.
    (event.starts_with('+') || event.starts_with('-') && description.contains(' ')).then(|| {
        format!(
            "{event}: so Sentinel calls a notification-script, of which this program makes nothing. It belongs into: \
             sentinel client-reconfig-script <master> {}",
            program.display()
        )
    })
}

fn agent(config: Config, file: &Path) -> u8 {
    let log = log::Config {
        level: config.log_level,
        role: log::Role::Agent,
        format: log::Format::Redis,
        file: config.logfile.clone(),
        syslog: None,
    };
    let file = std::path::absolute(file).unwrap_or_else(|_| file.into());
    let started = log::init(log).map_err(|e| match &config.logfile {
        Some(path) => format!("logfile {}: {e}", path.display()),
        None => e.to_string(),
    });
    let logs = started.is_ok();
    match started.and_then(|()| crate::agent::run(config, &file).map_err(|e| e.to_string())) {
        Ok(()) => DONE,
        Err(error) => {
            if logs {
                log::warning!("The agent cannot start: {error}");
                log::flush();
            }
            eprintln!("{error}");
            RETRY
        }
    }
}

/// Sends the agent a request of which only the outcome is printed.
fn ask_agent(socket: &Path, request: &Request) -> u8 {
    match control::call(socket, request) {
        Ok(reply) => say(&reply),
        Err(error) => {
            eprintln!("{error}");
            RETRY
        }
    }
}

/// Prints the agent's reply, and returns the exit code.
fn say(reply: &Reply) -> u8 {
    match reply {
        Reply::Done { text } => {
            println!("{text}");
            DONE
        }
        Reply::Retry { text } => {
            eprintln!("{text}");
            RETRY
        }
        Reply::Refused { text } => {
            eprintln!("{text}");
            MISUSE
        }
        Reply::Pong { .. } | Reply::Status(_) => {
            eprintln!("the agent answers what was not asked; is it of the same version as this program?");
            RETRY
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEVEN: [&str; 7] = ["mymaster", "leader", "start", "10.0.0.1", "6379", "10.0.0.2", "6380"];

    fn parse(args: &[&str]) -> Result<Cli, clap::Error> {
        let args = std::iter::once("redoubt-vip-hook").chain(args.iter().copied()).map(OsString::from);
        super::parse(with_verb(args.collect()))
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn seven_arguments_alone_are_a_notification() {
        let mut long = vec!["notify"];
        long.extend(SEVEN);
        for args in [&SEVEN[..], &long] {
            let Verb::Notify(args) = parse(args).unwrap().verb else { panic!("{args:?}") };
            assert_eq!(
                (&*args.master_name, args.role, &*args.to_ip, args.to_port),
                ("mymaster", Role::Leader, "10.0.0.2", 6380)
            );
        }
        // A notification without `notify` must also work for a master that has the name of a subcommand.
        let mut status = SEVEN;
        (status[0], status[1]) = ("status", "observer");
        let Verb::Notify(args) = parse(&status).unwrap().verb else { panic!() };
        assert_eq!((&*args.master_name, args.role), ("status", Role::Observer));
    }

    #[test]
    fn a_call_that_is_meant_as_a_notification_is_judged_as_one() {
        let with = |at: usize, word: &'static str| {
            let mut args = SEVEN;
            args[at] = word;
            args.to_vec()
        };
        let longer = [&SEVEN[..], &["more"]].concat();
        for (args, said) in [
            (with(1, "chief"), "'chief' for '<ROLE>'"),
            (SEVEN[..6].to_vec(), "<TO_PORT>"),
            (longer, "'more'"),
            (with(6, "70000"), "'70000' for '<TO_PORT>'"),
        ] {
            let error = parse(&args).expect_err(&format!("{args:?}")).to_string();
            assert!(error.contains(said), "{args:?}: {error}");
        }
        // A master may be named like a Sentinel's role (`leader`) without making the call a notification.
        assert!(matches!(parse(&["release", "leader"]).unwrap().verb, Verb::Release(_)));
    }

    #[test]
    fn a_notification_script_is_told_where_it_belongs() {
        let called = |args: &[&str]| {
            let args: Vec<OsString> = args.iter().map(Into::into).collect();
            notification_script(&args)
        };
        for event in ["+odown", "-sdown"] {
            let text = called(&["/usr/bin/hook", event, "master mymaster 10.0.0.1 6379"]).unwrap();
            assert!(text.starts_with(event) && text.ends_with("<master> /usr/bin/hook"), "{text}");
        }
        assert!(called(&["hook", "+new-epoch", "7"]).is_some());
        assert_eq!(called(&["hook", "--config", "a b", "status"]), None);
        assert_eq!(called(&["hook", "maintenance", "on"]), None);
    }

    #[test]
    fn wrong_arguments_are_misuse() {
        let with = |at: usize, word: &'static str| {
            let mut args = SEVEN;
            args[at] = word;
            args.to_vec()
        };
        for args in [
            SEVEN[..6].to_vec(),
            with(1, "chief"),
            with(4, "0x17"),
            with(6, "70000"),
            vec!["fly"],
            vec!["maintenance"],
        ] {
            let error = parse(&args).expect_err(&format!("{args:?}"));
            assert_eq!(error.exit_code(), i32::from(MISUSE), "{args:?}");
        }
        assert_eq!(parse(&["--help"]).unwrap_err().exit_code(), 0);
    }

    #[test]
    fn both_letters_print_the_version() {
        for args in [&["-v"][..], &["-V"], &["--version"], &["check", "-v"]] {
            let error = parse(args).unwrap_err();
            assert_eq!(error.kind(), clap::error::ErrorKind::DisplayVersion, "{args:?}");
            assert!(error.to_string().ends_with(concat!(" ", env!("CARGO_PKG_VERSION"), "\n")), "{error}");
        }
    }
}
