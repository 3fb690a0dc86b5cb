//! `write-pages FOLDER`, with which `make install` gets the manual pages and the shells' completion of the four servers.
//!
//! It is no verb of the command line, since the shells would offer it even if it were hidden. Nodes, Sentinels and proxies
//! read their command line as Redis's programs do, where every directive is an option, so theirs is described here.

use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, ArgAction, Command, ValueHint};
use redoubt_vip_hook::cli::{self, help};

/// Writes the pages into a folder that is laid out like `/usr/share`.
pub fn write(share: &Path) -> ExitCode {
    for program in [cli::command(), node(), sentinel(), proxy()] {
        if let Err(error) =
            redoubt_pages::write_completion(&program, share).and(redoubt_pages::write_manual(program, share))
        {
            redoubt_vip_hook::eprintln!("redoubt-vip-hook: cannot write to {}: {error}", share.display());
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn node() -> Command {
    let sentinel = Arg::new("sentinel")
        .long("sentinel")
        .action(ArgAction::SetTrue)
        .help("Run as a Sentinel, as redoubt-sentinel FILE does");
    let restore = Arg::new("restore").long("restore").action(ArgAction::SetTrue).help(
        "The node's files are a backup that you have chosen: its replicas copy it instead of taking over",
    );
    program("redoubt-node", "A data node that clients use as Redis")
        .arg(
            file("Configuration: directives as in redis.conf, or YAML if the name ends in .yaml, .yml or .json")
                .required(false),
        )
        .arg(Arg::new("stdin").value_name("-").help("Read more directives from standard input"))
        .arg(sentinel)
        .arg(restore)
        .arg(check_config())
        .arg(export_state())
        .arg(directives("Directives that follow those of the file: --port 7000 --save 60 1000"))
        .subcommands([cluster(), check_rdb(), check_aof()])
        .after_help(files("/etc/redoubt/node-6379.conf", "the configuration of the service redoubt-node@6379", "differences"))
}

fn cluster() -> Command {
    program("cluster", "Run redoubtctl cluster, which makes, checks, fixes and reshapes a cluster").arg(
        Arg::new("verb").value_name("COMMAND").help("A subcommand; redoubtctl cluster --help lists them"),
    )
}

fn check_rdb() -> Command {
    program("check-rdb", "Say whether a snapshot is intact, as redis-check-rdb does")
        .arg(file("The snapshot, which is not changed"))
}

fn check_aof() -> Command {
    let fix = Arg::new("fix").long("fix").action(ArgAction::SetTrue);
    let time = Arg::new("time").long("truncate-to-timestamp").value_name("SECONDS");
    let edits = Arg::new("edits").long("accept-edits").action(ArgAction::SetTrue);
    program("check-aof", "Say whether an append-only file is intact, and fix it, as redis-check-aof does")
        .arg(fix.help("Cut the last file back to where it is intact, after a question"))
        .arg(time.help("Cut the last file back to this Unix time"))
        .arg(edits.help("Remove the checksums of a file that was edited on purpose"))
        .arg(file("The manifest (appendonlydir/appendonly.aof.manifest), or one file alone"))
}

fn sentinel() -> Command {
    program("redoubt-sentinel", "Watches masters and their replicas, and replaces a master that fails")
        .arg(file(
            "Configuration: directives as in sentinel.conf, or YAML if the name ends in .yaml, .yml or .json. The Sentinel keeps \
             its state there, so the file must exist and be writable",
        ))
        .arg(check_config())
        .arg(export_state())
        .arg(directives("Directives that follow those of the file: --port 5000 --loglevel verbose"))
        .after_help(files("/etc/redoubt/sentinel.conf", "the configuration and state of the service", "differences"))
}

fn proxy() -> Command {
    program("redoubt-proxy", "Runs beside an application, follows the master, and has each write run once")
        .arg(
            file("Configuration: the proxy.conf that redoubtctl init writes into application/")
                .required(false),
        )
        .arg(check_config())
        .arg(directives("Directives that follow those of the file: --port 6400 --http-port 9122"))
        .after_help(files(
            "/etc/redoubt-proxy/NAME/proxy.conf",
            "the configuration of the service redoubt-proxy@NAME",
            "proxy",
        ))
}

fn program(name: &'static str, about: &'static str) -> Command {
    help::usual(Command::new(name).about(about).version(env!("CARGO_PKG_VERSION")))
}

/// The manual page's section on the installed files that a reader looks for.
fn files(configuration: &str, what: &str, page: &str) -> String {
    let manual = "/usr/local/share/doc/redoubt (or /usr/share/doc/redoubt)";
    format!(
        "{configuration}: {what}.\n\n{manual}: the manual; docs/{page}.md and docs/configuration.md in it are about this program."
    )
}

fn check_config() -> Arg {
    let help = "List every problem of FILE and of the files that it names, and start nothing";
    Arg::new("check-config").long("check-config").action(ArgAction::SetTrue).help(help)
}

fn export_state() -> Arg {
    let help = "Write the state that config-read-only keeps in the data folder back into FILE, while the program is stopped";
    Arg::new("export-state").long("export-state").action(ArgAction::SetTrue).help(help)
}

fn file(help: &'static str) -> Arg {
    Arg::new("file").value_name("FILE").value_hint(ValueHint::FilePath).required(true).help(help)
}

fn directives(help: &'static str) -> Arg {
    Arg::new("directives").value_name("--NAME VALUE").num_args(0..).help(help)
}
