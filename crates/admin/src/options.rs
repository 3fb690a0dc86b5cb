//! The parts of the command line that all verbs share, those of `redoubtctl` and those after `cluster`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::exit;

use clap::error::ErrorKind;
use clap::{Args, Command};

use crate::link::tls::TlsFlags;
use crate::terminal::without_passwords;

// The first argument of every verb that works on a deployment.
#[derive(Debug, Default, Args)]
pub struct Target {
    /// Any node or Sentinel of the deployment
    #[arg(value_name = "ADDRESS", env = "REDOUBTCTL_ADDRESS", hide_env_values = true)]
    address: Option<String>,
    /// ADDRESS as an option, as in the commands that `status` advises
    #[arg(long, global = true, value_name = "ADDRESS")]
    at: Option<String>,
}

impl Target {
    /// The ADDRESS of the command line, or else of the environment.
    pub fn address(&self) -> crate::Result<Option<&str>> {
        match (self.typed(), &self.at) {
            (Some(one), Some(other)) if one != other => {
                Err("ADDRESS and --at differ. Leave one of them out.".into())
            }
            _ => Ok(self.at.as_deref().or(self.address.as_deref())),
        }
    }

    /// The ADDRESS of the command line, which a further command in the same shell would not know.
    pub fn typed(&self) -> Option<&String> {
        let inherited = std::env::var("REDOUBTCTL_ADDRESS").ok();
        self.address.as_ref().filter(|_| self.address != inherited).or(self.at.as_ref())
    }
}

// This struct has no doc comment, because that would become the help text of the program.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Options of all commands")]
pub struct Options {
    /// The file with addresses, passwords and certificates, or the folder of `init` [default: ~/.config/redoubtctl.conf,
    /// or /etc/redoubt/redoubtctl.conf]
    #[arg(long, global = true, value_name = "FILE", env = "REDOUBTCTL_CONFIG")]
    pub config: Option<PathBuf>,
    /// The group, if the hosts have several. Without it, a command about hosts covers all
    #[arg(long, global = true, value_name = "NAME")]
    pub group: Option<String>,
    /// The master's name, if the Sentinels watch several
    #[arg(long, global = true, value_name = "NAME")]
    pub master_name: Option<String>,
    /// The user to log in as
    #[arg(long, global = true)]
    pub user: Option<String>,
    /// The password, which other users of this machine can see while the program starts
    #[arg(short = 'a', long, global = true, env = "REDISCLI_AUTH", hide_env_values = true)]
    pub pass: Option<String>,
    /// Ask for the password
    #[arg(long, global = true)]
    pub askpass: bool,
    /// Do not warn of a password on the command line
    #[arg(long, global = true)]
    pub no_auth_warning: bool,
    /// The user on the Sentinels, if they have a password of their own
    #[arg(long, global = true, value_name = "USER")]
    pub sentinel_user: Option<String>,
    /// Carry out the plan without asking
    #[arg(short, long, visible_alias = "cluster-yes", global = true)]
    pub yes: bool,
    /// Show the plan and change nothing
    #[arg(long, visible_alias = "cluster-simulate", alias = "simulate", global = true)]
    pub dry_run: bool,
    /// Print the result as one JSON object; all other text goes to standard error
    #[arg(long, global = true)]
    pub json: bool,
    /// Print a line for each slot or key in the place of the progress bar
    #[arg(long, global = true)]
    pub verbose: bool,
    /// The longest wait for a reply, and for a step that makes no progress; a plain number is in milliseconds
    #[arg(long = "timeout", visible_alias = "cluster-timeout", global = true, value_name = "TIME")]
    #[arg(default_value = "60s", value_parser = crate::span::timeout)]
    pub timeout_ms: u64,
    /// A member counts as down if it is silent for this long after the others have answered
    #[arg(long = "probe-timeout", global = true, value_name = "TIME", env = "REDOUBTCTL_PROBE_TIMEOUT")]
    #[arg(default_value = "800ms", value_parser = crate::span::timeout)]
    pub probe_timeout_ms: u64,
    #[command(flatten)]
    pub tls: TlsFlags,
}

impl Options {
    /// Whether the password stands on the command line, where other users of the machine can read it.
    pub fn has_typed_password(&self) -> bool {
        self.pass.is_some() && self.pass != std::env::var("REDISCLI_AUTH").ok()
    }
}

/// Turns the help into an error if `-h` is used as with redis-cli. A script would take the exit code of the help for a success.
pub fn refuse_host_after_h(program: &Command, words: &[OsString], error: clap::Error) -> clap::Error {
    fn is_verb(program: &Command, word: &str) -> bool {
        program.get_subcommands().any(|verb| verb.get_name() == word || is_verb(verb, word))
    }
    let mut after_h = words.windows(2).filter(|pair| pair[0] == "-h").map(|pair| pair[1].to_string_lossy());
    if error.kind() == ErrorKind::DisplayHelp
        && after_h.any(|word| !word.starts_with('-') && !is_verb(program, &word))
    {
        let advice =
            "-h shows the help, and takes no host. Give the address as HOST:PORT, without -h and -p.\n";
        return clap::Error::raw(ErrorKind::UnknownArgument, advice);
    }
    error
}

/// Reads a host, a folder or a file. Such an argument follows ADDRESS, which may be left out, so a URL in its place means
/// that the operator has forgotten it.
pub fn no_url<T: From<String>>(word: &str) -> crate::Result<T> {
    match word.contains("://") {
        true => Err("a URL can only be ADDRESS, and this argument has to follow it".into()),
        false => Ok(word.to_owned().into()),
    }
}

/// Ends the program as the parser does, but repeats no password of a URL.
pub fn exit_with(error: &clap::Error) -> ! {
    let text = error.to_string();
    let shown = without_passwords(&text);
    if !error.use_stderr() || shown == text {
        error.exit();
    }
    eprint!("{shown}");
    exit(error.exit_code())
}
