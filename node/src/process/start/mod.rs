//! From the command line to a running node, and from there to its exit code.
//!
//! Any error at the start ends the program with exit code 1 and one message that names it, where it is, and what to do:
//! on standard error before the log is open, in the log (and on standard error, if the log is a file) from then on.
//!
//! This file reads the configuration, and `run.rs` puts the node together. `found.rs` reads the node's other files, and
//! `carry_out.rs` does with them what [`redoubt_insync::start`] decides.

mod carry_out;
#[cfg(test)]
mod files_tests;
mod found;
mod run;

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use redoubt_engine::acl::CATALOG;
use redoubt_engine::commands::COMMANDS;
use redoubt_engine::config::{Baseline, Config};
use redoubt_net::tls::Certificates;
use redoubt_values::memory::purge;
use redoubt_wire::directives::check::Check;
use redoubt_wire::directives::declared::{EXPORT, read_passwords};
use redoubt_wire::directives::{CommandLine, Directive};
use redoubt_wire::replace::{Recovered, recover};
use redoubt_wire::service::{LOADING, Service, daemonize};
use redoubt_wire::{log, notice, warning};
use run::{Files, run};

use crate::persistence::newest::Said;
use crate::persistence::restore;
use crate::settings::config::{log_format, log_level};
use crate::settings::declared::Setup;
use crate::settings::directives::{defaults_of_unit, enter, load};
use crate::settings::{acl, network};

const USAGE: &str = "usage: redoubt-node [FILE] [-] [--name value ...]

    FILE   a configuration: directives as in redis.conf, or YAML if it ends in .yaml, .yml or .json
    -      more directives from standard input
    Options are directives that follow those of the file: --port 7000 --save 60 1000

    --restore      these files are a backup that you have chosen: the replicas
                   copy this master instead of taking over (docs/backups.md)
    --check-config lists every problem of FILE and of the files that it names,
                   and starts nothing: redoubt-node --check-config FILE
    --export-state writes the state of a stopped node with config-read-only
                   back into FILE: redoubt-node --export-state FILE --dir DIR
    --sentinel     run as a Sentinel, as redoubt-sentinel FILE does; so does
                   a link to this program that is named redis-sentinel
    cluster        runs redoubtctl cluster, which makes, checks, fixes and
                   reshapes a cluster, as redis-cli --cluster does
    check-aof, check-rdb
                   look at the files of a node that is not running, and repair
                   them: redoubt-node check-aof --help
    -h, --help     this text
    -v, --version  the version (-V too)

Files of an installation:
    /etc/redoubt/node-6379.conf                 the configuration of the service
    /usr[/local]/share/doc/redoubt/docs/differences.md the manual";

/// Runs the node that `args` (without the program's name) ask for.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.collect();
    if args.iter().any(|a| a == "--sentinel") || names_a_sentinel(std::env::args_os().next()) {
        // This program's allocator asks for huge pages, of which a Sentinel's few megabytes gain nothing.
        let _ = nix::sys::prctl::set_thp_disable(true);
        return redoubt_sentinel::run(args);
    }
    match args.first().and_then(|a| a.to_str()) {
        Some("-h" | "--help") => {
            say(USAGE);
            return ExitCode::SUCCESS;
        }
        Some("-v" | "-V" | "--version") => {
            say(&redoubt_wire::build::server_version("redoubt-node"));
            return ExitCode::SUCCESS;
        }
        _ => {}
    }
    if let Some(code) = Check::run(&args, super::check_config::examine) {
        return code;
    }
    match start(args) {
        Ok(code) => code,
        Err(message) => {
            // Ignore a failed write: the parent may have closed standard error.
            let _ = writeln!(std::io::stderr(), "{message}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a text that was asked for. Errors are ignored: the reader may have closed the pipe, as `head` does.
fn say(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Whether the program was started by a name such as `redis-sentinel`, which packages make a link to the node's program.
fn names_a_sentinel(program: Option<OsString>) -> bool {
    let name = program.as_ref().and_then(|path| Path::new(path).file_name());
    name.is_some_and(|name| name.to_string_lossy().contains("-sentinel"))
}

fn start(mut args: Vec<OsString>) -> Result<ExitCode, String> {
    let restores = args.extract_if(.., |arg| *arg == *restore::OPTION).count() > 0;
    let exports = args.extract_if(.., |arg| *arg == *EXPORT).count() > 0;
    let is_bare = args.is_empty();
    let command_line = CommandLine::parse(args);
    // A missing file is reported later, when the configuration is loaded.
    let config_file = command_line.config_file.as_ref().and_then(|file| std::fs::canonicalize(file).ok());
    let recovered = match &config_file {
        Some(file) => recover(file).map_err(|e| format!("{}: {e}", file.display()))?,
        None => None,
    };
    let mut directives = defaults_of_unit()?;
    let (read, sources) =
        command_line.load_with_sources(&mut std::io::stdin().lock()).map_err(|e| format!("\n{e}"))?;
    directives.extend(read_passwords(&read).map_err(|e| format!("\n{e}"))?);
    let loaded = load(&directives).map_err(|e| format!("\n{e}"))?;
    let mut config = loaded.config;
    COMMANDS.call_by(loaded.renames);
    enter(&config.dir).map_err(|why| blame("dir", &directives, why))?;
    config.dir = std::env::current_dir().map_err(|e| format!("The working directory has no name: {e}"))?;
    let users = acl::origin(&config, &loaded.users).users(&CATALOG).map_err(|why| format!("\n{why}"))?;
    let mut setup = Setup { directives, config, users, warnings: loaded.warnings };
    if exports {
        say(&setup.export(&sources)?);
        return Ok(ExitCode::SUCCESS);
    }
    let declared = setup.take_state(sources)?;
    let Setup { directives, mut config, users, warnings } = setup;
    let checked = network::read_certificates(&config)
        .map_err(|error| blame(error.directive, &directives, format!("Failed to configure TLS. {error}")))?;
    open_log(&config, &directives)?;
    let service = Service::start(config.supervised, LOADING);
    // A supervisor watches the process that it started, so stay in the foreground under one. Daemonizing forks, so it
    // must come before any thread exists.
    let background = config.daemonize && !service.is_supervised();
    if background {
        daemonize()?;
    }
    let _log = log::start_writer();
    crate::crash::set_enabled(config.crash_log_enabled);
    crate::crash::log_signals(&config.logfile);
    // Background purging starts a thread, so it comes after the fork.
    let purges =
        purge::steadily().and_then(|()| if config.disable_thp { Ok(()) } else { purge::only_in_bulk() });
    notice!("Redoubt node {} starting, PID: {}", env!("CARGO_PKG_VERSION"), std::process::id());
    match &config_file {
        Some(file) => notice!("Configuration loaded from {}", file.display()),
        None if is_bare => warning!(
            "Warning: no config file specified, using the default config. In order to specify a config file use redoubt-node /path/to/redis.conf"
        ),
        None => notice!("Configuration loaded from the command line"),
    }
    if let Some(Recovered { found_text }) = recovered {
        warning!(
            "CONFIG REWRITE was interrupted; its text is in force, and what stood in the file was kept as {}",
            found_text.display()
        );
    }
    for warning in &warnings {
        warning!("{warning}");
    }
    if let Err(error) = purges {
        warning!("Freed memory goes back to the system only while commands run: {error}");
    }
    acl::origin(&config, &loaded.users).warn(&users);
    if config.disable_thp
        && let Err(error) = nix::sys::prctl::set_thp_disable(true)
    {
        warning!("Transparent huge pages stay on for this process: {error}");
    }
    redoubt_values::memory::on_refusal(|bytes| warning!("Out Of Memory allocating {bytes} bytes!"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_stack_size(redoubt_engine::scripts::STACK_BYTES)
        .build()
        .map_err(|e| format!("Can't start the runtime: {e}"))?;
    let certificates = Certificates::default();
    certificates.replace(checked);
    let values = config.values().into_iter().chain(users.values()).collect();
    let baseline = Baseline::new(&command_line.config_file.unwrap_or_default(), &directives, values);
    let said = if config.keep_file_by_default(&directives) {
        Said::Nothing
    } else if directives.iter().any(|directive| directive.name == "appendonly") {
        Said::AppendOnly
    } else {
        Said::Otherwise
    };
    let files = Files { config_file, baseline, declared, said };
    runtime.block_on(run(config, users, certificates, files, service, background, restores)).or_else(
        |message| {
            warning!("{message}");
            // Print the message only once if the log and standard error go to one terminal.
            if log::reaches_stderr() { Ok(ExitCode::FAILURE) } else { Err(message) }
        },
    )
}

fn open_log(config: &Config, directives: &[Directive]) -> Result<(), String> {
    redoubt_wire::service::keep_files_from_others();
    let level = log_level(config.loglevel);
    let format = log_format(config.log_format);
    let role = if config.replicaof.is_some() { log::Role::Replica } else { log::Role::Master };
    let file = (!config.logfile.as_os_str().is_empty()).then(|| config.logfile.clone());
    log::init(log::Config { level, role, format, file, syslog: config.syslog() }).map_err(|e| {
        let why = format!("{e}. Make its folder, or correct the directive 'logfile'.");
        blame("logfile", directives, why)
    })
}

/// The message for the error `why`, blaming the last directive called `name`.
fn blame(name: &str, directives: &[Directive], why: String) -> String {
    match directives.iter().rfind(|directive| directive.name == name) {
        Some(directive) => format!("\n{}", directive.error(why)),
        None => why,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_named_redis_sentinel_runs_a_sentinel() {
        for (program, is_sentinel) in [
            (Some("/usr/bin/redis-sentinel"), true),
            (Some("redoubt-sentinel"), true),
            (Some("/opt/redis-sentinel/redoubt-node"), false),
            (Some("redis-server"), false),
            (None, false),
        ] {
            assert_eq!(names_a_sentinel(program.map(OsString::from)), is_sentinel, "{program:?}");
        }
    }
}
