//! The directives that are not about monitoring: where to listen, what to log, who may connect.
//!
//! A file written for redis-sentinel, or rewritten by it, is taken as it is. Directives that mean
//! nothing to a Sentinel are named in the log; those that would mean something and are not
//! supported end the program, since ignoring them would leave a gap nobody sees.

mod network;
mod usual;
mod without_effect;

use std::net::IpAddr;
use std::path::PathBuf;

pub use network::Network;
use redoubt_wire::directives::declared::check_start_apart;
use redoubt_wire::directives::{ConfigError, Directive, meant, memory, suspicion};
use redoubt_wire::log::{Format, Level, syslog};
use redoubt_wire::service::Supervision;
pub(crate) use usual::usual_lines;
use without_effect::WITHOUT_EFFECT;

use super::acl;
use super::command_table::Renames;
use crate::core::config::{Config, yes_no};

/// The limits of a client's output buffer, beyond which it is closed (`client-output-buffer-limit`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// The size in bytes beyond which the client is closed at once; 0: no limit.
    pub hard_bytes: usize,
    /// The size in bytes that may not be exceeded for longer than `soft_s`; 0: no limit.
    pub soft_bytes: usize,
    /// How long the soft limit may be exceeded, in seconds.
    pub soft_s: u64,
}

/// The values of the `syslog-…` directives, which take effect only together.
struct Syslog {
    enabled: bool,
    config: syslog::Config,
}

/// The Sentinel's settings for listening, logging and access.
#[derive(Debug)]
pub struct Settings {
    /// The settings for ports and TLS.
    pub network: Network,
    /// The source address of outgoing connections.
    pub bind_source: Option<IpAddr>,
    /// The name under which a copy becomes a deployment of its own; empty for none.
    pub start_apart: String,
    /// The zone that INFO names; empty for none.
    pub availability_zone: String,
    /// Whether only the local host may connect while there is no password. If the file does not say, other hosts are
    /// guests (`acl/guests.rs`).
    pub protected_mode: Option<bool>,
    /// Path of the Unix socket to listen on.
    pub unixsocket: Option<PathBuf>,
    /// The Unix socket's mode; 0 leaves it to the umask.
    pub unixsocketperm: u32,
    /// The group that owns the Unix socket; empty for that of the process.
    pub unixsocketgroup: String,
    /// Log file; standard output if none.
    pub logfile: Option<PathBuf>,
    /// The form of log lines.
    pub log_format: Format,
    /// The syslog settings, if messages go to syslog too.
    pub syslog: Option<syslog::Config>,
    /// Log level.
    pub loglevel: Level,
    /// The file that holds the process id while the Sentinel runs.
    pub pidfile: Option<PathBuf>,
    /// Whether to run in the background.
    pub daemonize: bool,
    /// The service manager that supervises the process.
    pub supervised: Supervision,
    /// The maximum number of connections that wait to be accepted.
    pub backlog: u32,
    /// The seconds until a silent client gets a TCP keepalive probe; 0: never.
    pub keepalive_s: u64,
    /// The seconds after which an idle client is dropped; 0: never.
    pub timeout_s: u64,
    /// The maximum number of connected clients.
    pub maxclients: usize,
    /// The number of connections beyond `maxclients` that are reserved for other Sentinels and administrators.
    pub maxclients_reserved: usize,
    /// Seconds after which a client that has not authenticated is dropped; 0: never.
    pub unauthenticated_timeout_secs: u64,
    /// The maximum size of a client's input buffer, in bytes.
    pub query_limit: usize,
    /// The output buffer limit of clients that do not subscribe.
    pub normal_limit: OutputLimit,
    /// The output buffer limit of subscribers.
    pub pubsub_limit: OutputLimit,
    /// The ACL users and their rights.
    pub acl: acl::Settings,
    /// The commands that `rename-command` has renamed.
    pub(super) renames: Renames,
    /// The directives that were accepted but have no effect.
    pub without_effect: Vec<String>,
    /// Warnings about values that are replaced, or may not be what they look like, such as those in typographic quotes.
    pub suspicions: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            network: Network::default(),
            bind_source: None,
            start_apart: String::new(),
            availability_zone: String::new(),
            protected_mode: None,
            unixsocket: None,
            unixsocketperm: 0,
            unixsocketgroup: String::new(),
            logfile: None,
            log_format: Format::Redis,
            syslog: None,
            loglevel: Level::Notice,
            pidfile: None,
            daemonize: false,
            supervised: Supervision::No,
            backlog: 511,
            keepalive_s: 300,
            timeout_s: 0,
            maxclients: 10000,
            maxclients_reserved: 16,
            unauthenticated_timeout_secs: 60,
            query_limit: 16 << 20,
            normal_limit: OutputLimit::default(),
            pubsub_limit: OutputLimit { hard_bytes: 32 << 20, soft_bytes: 8 << 20, soft_s: 60 },
            acl: acl::Settings::default(),
            renames: Renames::default(),
            without_effect: Vec::new(),
            suspicions: Vec::new(),
        }
    }
}

/// The directives that have an effect and are read in this module.
const OWN: [&str; 25] = [
    "availability-zone",
    "bind-source-addr",
    "client-output-buffer-limit",
    "client-query-buffer-limit",
    "config-read-only",
    "daemonize",
    "dir",
    "log-format",
    "logfile",
    "loglevel",
    "maxclients",
    "maxclients-reserved",
    "pidfile",
    "protected-mode",
    "rename-command",
    "requirepass",
    "start-apart",
    "supervised",
    "tcp-backlog",
    "tcp-keepalive",
    "timeout",
    "unauthenticated-timeout",
    "unixsocket",
    "unixsocketgroup",
    "unixsocketperm",
];
/// The directives that have an effect and are read in other modules.
const OTHERS: [&str; 9] = [
    "acl-pubsub-default",
    "aclfile",
    "acllog-max-len",
    "include",
    "sentinel",
    "syslog-enabled",
    "syslog-facility",
    "syslog-ident",
    "user",
];

/// The error for an unknown directive.
fn unknown(name: &str) -> String {
    let why = "Bad directive or wrong number of arguments";
    let known = OWN.iter().chain(&OTHERS).chain(WITHOUT_EFFECT).copied().chain(Network::names());
    match meant(name, known) {
        // If the name only has an extra colon, the error already says so and needs no suggestion.
        Some(known) if !name.starts_with(known) => format!("{why}\nDid you mean '{known}'?"),
        _ => why.into(),
    }
}

impl Settings {
    /// Sorts directives into the driver's settings and the configuration of what to monitor.
    ///
    /// # Errors
    /// Fails with all directives that are unknown or have a wrong value.
    pub fn load(directives: &[Directive], config: &mut Config) -> Result<Settings, ConfigError> {
        let mut settings = Settings::default();
        let mut sentinel: Vec<(usize, Vec<String>)> = Vec::new();
        let mut errors: Vec<(usize, String)> = Vec::new();
        let mut syslog = Syslog {
            enabled: false,
            config: syslog::Config { ident: "sentinel".into(), facility: syslog::Facility::LOCAL0 },
        };
        for (at, directive) in directives.iter().enumerate() {
            settings.suspicions.extend(suspicion(directive));
            let args: Vec<String> =
                directive.args.iter().map(|a| String::from_utf8_lossy(a).into_owned()).collect();
            if directive.name == "sentinel" {
                // A bare `sentinel` asks a server for Sentinel mode, which this program is always in.
                if !args.is_empty() {
                    sentinel.push((at, args));
                }
                continue;
            }
            let words: Vec<&str> = args.iter().map(String::as_str).collect();
            let name = directive.name.as_str();
            let taken = settings.acl.apply(directive).and_then(|known| match known {
                true => Ok(()),
                false if settings.network.apply(directive)? => Ok(()),
                false if syslog.apply(name, &words)? => Ok(()),
                false => settings.apply(name, &words, config),
            });
            errors.extend(taken.err().map(|text| (at, text)));
        }
        settings.syslog = syslog.enabled.then_some(syslog.config);
        config.globals.port = settings.network.announced_port();
        config.globals.loglevel = settings.loglevel.name().to_string();
        config.globals.site = redoubt_insync::Site::of_zone(&settings.availability_zone);
        errors.extend(config.load(&sentinel).err().into_iter().flatten());
        config.globals.expects_peer_names = settings.network.proves_peers();
        if let Err(text) = config.globals.check_trust() {
            let line = sentinel.iter().rfind(|(_, args)| args[0].eq_ignore_ascii_case("strict-trust"));
            errors.extend(line.map(|(at, _)| (*at, text.to_string())));
        }
        errors.sort_by_key(|(at, _)| *at);
        let errors = errors.into_iter().map(|(at, text)| network::blame(&directives[at], text));
        ConfigError::of_all(errors.collect())?;
        check_start_apart(directives)?;
        Ok(settings)
    }

    fn apply(&mut self, name: &str, args: &[&str], config: &mut Config) -> Result<(), String> {
        match (name, args) {
            ("unixsocket", &[path]) => self.unixsocket = (!path.is_empty()).then(|| path.into()),
            ("unixsocketgroup", &[group]) => self.unixsocketgroup = group.into(),
            ("unixsocketperm", &[mode]) => {
                let mode = u32::from_str_radix(mode, 8).ok().filter(|m| *m <= 0o1777);
                self.unixsocketperm = mode.ok_or("argument couldn't be parsed into an integer")?;
            }
            ("bind-source-addr", &[""]) => self.bind_source = None,
            ("bind-source-addr", &[ip]) => {
                self.bind_source = Some(ip.parse().map_err(|_| format!("'{ip}' is not an IP address"))?);
            }
            ("protected-mode", &[v]) => self.protected_mode = Some(flag(v)?),
            // The program has already changed to the `dir` directory.
            ("dir", &[_]) => {}
            // The program has already added its state to the directives.
            ("config-read-only", &[v]) => _ = flag(v)?,
            ("start-apart", &[name]) => self.start_apart = name.into(),
            ("availability-zone", &[zone]) if zone.contains(char::is_control) => {
                return Err("a zone must not contain control characters".into());
            }
            ("availability-zone", &[zone]) => self.availability_zone = zone.into(),
            ("logfile", &[path]) => self.logfile = (!path.is_empty()).then(|| path.into()),
            ("loglevel", &[level]) => {
                let text =
                    "argument(s) must be one of the following: debug, verbose, notice, warning, nothing";
                self.loglevel = Level::from_name(level.as_bytes()).ok_or(text)?;
            }
            ("log-format", &[format]) => {
                self.log_format = match format.to_ascii_lowercase().as_str() {
                    // `legacy` is Valkey's name for Redis's log format.
                    "redis" | "legacy" => Format::Redis,
                    "json" => Format::Json,
                    "logfmt" => {
                        self.suspicions
                            .push("'log-format logfmt' is not available: the log has Redis's format.".into());
                        Format::Redis
                    }
                    _ => return Err("argument(s) must be one of the following: redis, json".into()),
                };
            }
            ("pidfile", &[path]) => self.pidfile = (!path.is_empty()).then(|| path.into()),
            ("daemonize", &[v]) => self.daemonize = flag(v)?,
            ("tcp-backlog", &[n]) => self.backlog = number(n, 0, i32::MAX as u64)? as u32,
            ("tcp-keepalive", &[n]) => self.keepalive_s = number(n, 0, i32::MAX as u64)?,
            ("timeout", &[n]) => self.timeout_s = number(n, 0, i32::MAX as u64)?,
            ("maxclients", &[n]) => self.maxclients = number(n, 1, u32::MAX.into())? as usize,
            ("maxclients-reserved", &[n]) => self.maxclients_reserved = number(n, 0, 1024)? as usize,
            ("unauthenticated-timeout", &[n]) => {
                self.unauthenticated_timeout_secs = number(n, 0, i32::MAX as u64)?
            }
            ("client-output-buffer-limit", groups @ [_, ..]) => self.output_limits(groups)?,
            ("client-query-buffer-limit", &[limit]) => {
                let bytes = memory(limit.as_bytes()).and_then(|n| usize::try_from(n).ok());
                let text = "argument must be a memory value of 1mb or more";
                self.query_limit = bytes.filter(|n| *n >= 1 << 20).ok_or(text)?;
            }
            ("supervised", &[who]) => {
                let text = "argument(s) must be one of the following: upstart, systemd, auto, no";
                self.supervised = Supervision::from_name(who).ok_or(text)?;
            }
            ("rename-command", &[old, new]) => self.renames.add(old, new)?,
            ("requirepass", &[pass]) => {
                config.globals.requirepass = (!pass.is_empty()).then(|| pass.to_string());
            }
            // redis-sentinel writes this directive with its default value into every file, so accept it silently.
            ("latency-tracking-info-percentiles", &["50", "99", "99.9"]) => {}
            (name, _) if WITHOUT_EFFECT.contains(&name) => self.without_effect.push(name.to_string()),
            (name, _) if OWN.contains(&name) => return Err("wrong number of arguments".into()),
            _ => return Err(unknown(name)),
        }
        Ok(())
    }
}

impl Settings {
    /// Applies `client-output-buffer-limit`: groups of class, hard limit, soft limit and seconds.
    fn output_limits(&mut self, words: &[&str]) -> Result<(), String> {
        // All groups of limits may be in one argument, as on a command line.
        let words: Vec<&str> = words.iter().flat_map(|word| word.split_whitespace()).collect();
        if !words.len().is_multiple_of(4) {
            return Err("Wrong number of arguments in buffer limit configuration.".into());
        }
        for group in words.as_chunks::<4>().0 {
            let bytes = |text: &str| memory(text.as_bytes()).and_then(|n| usize::try_from(n).ok());
            let limit = (|| {
                let (hard_bytes, soft_bytes) = (bytes(group[1])?, bytes(group[2])?);
                Some(OutputLimit { hard_bytes, soft_bytes, soft_s: group[3].parse().ok()? })
            })();
            let limit =
                limit.ok_or("Error in hard, soft or soft_seconds setting in buffer limit configuration.")?;
            match group[0].to_ascii_lowercase().as_str() {
                "normal" => self.normal_limit = limit,
                "pubsub" => self.pubsub_limit = limit,
                // A Sentinel has no replica clients.
                "replica" | "slave" => {}
                _ => return Err("Invalid client class specified in buffer limit configuration.".into()),
            }
        }
        Ok(())
    }
}

impl Syslog {
    /// Applies a `syslog-…` directive. Returns whether the directive is of that kind.
    fn apply(&mut self, name: &str, args: &[&str]) -> Result<bool, String> {
        match (name, args) {
            ("syslog-enabled", &[v]) => self.enabled = flag(v)?,
            ("syslog-ident", &[ident]) => self.config.ident = ident.to_string(),
            ("syslog-facility", &[name]) => {
                self.config.facility = syslog::Facility::from_name(name).ok_or(
                    "argument(s) must be one of the following: user, local0, local1, local2, local3, local4, local5, local6, local7",
                )?;
            }
            ("syslog-enabled" | "syslog-ident" | "syslog-facility", _) => {
                return Err("wrong number of arguments".into());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn number(text: &str, least: u64, most: u64) -> Result<u64, String> {
    let number: i64 = text.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
    let fits = |n: &u64| (least..=most).contains(n);
    let number = u64::try_from(number).ok().filter(fits);
    number.ok_or(format!("argument must be between {least} and {most} inclusive"))
}

fn flag(text: &str) -> Result<bool, String> {
    yes_no(text).ok_or("argument must be 'yes' or 'no'".to_string())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn load(text: &str) -> Result<(Settings, Config), String> {
        let directives = redoubt_wire::directives::parse_text(text.as_bytes(), Path::new("s.conf")).unwrap();
        let mut config = Config::new(|_| true);
        Settings::load(&directives, &mut config).map(|s| (s, config)).map_err(|e| e.to_string())
    }

    #[test]
    fn a_file_that_redis_sentinel_rewrote_is_taken() {
        let (settings, config) = load(
            "port 5000\ndir \"/tmp\"\nsentinel monitor m 127.0.0.1 6379 2\n# Generated by CONFIG REWRITE\n\
             protected-mode no\nlatency-tracking-info-percentiles 50 99 99.9\n\
             user default on nopass sanitize-payload ~* &* +@all\nsentinel current-epoch 3\n",
        )
        .unwrap();
        assert_eq!((settings.network.port, config.globals.requirepass), (5000, None));
        assert_eq!(config.masters.len(), 1);
        assert_eq!(settings.without_effect, [] as [&str; 0], "the user wrote none of it");
        let (settings, _) = load("latency-tracking-info-percentiles 50").unwrap();
        assert_eq!(settings.without_effect, ["latency-tracking-info-percentiles"]);
    }

    #[test]
    fn errors_name_file_line_and_reason() {
        for (text, reason) in [
            ("port x", "argument couldn't be parsed into an integer"),
            ("port 65536", "argument must be between 0 and 65535 inclusive"),
            ("syslog-facility mail", "argument(s) must be one of the following: user, local0"),
            (
                "client-output-buffer-limit pubsub 1mb",
                "Wrong number of arguments in buffer limit configuration.",
            ),
            ("client-output-buffer-limit all 0 0 0", "Invalid client class"),
            ("supervised init", "argument(s) must be one of the following: upstart, systemd, auto, no"),
            ("port", "wrong number of arguments"),
            ("frobnicate 1", "Bad directive or wrong number of arguments"),
            ("tls-auth-clients maybe", "argument(s) must be one of the following: no, yes, optional"),
            ("tls-key-file-pass two words", "'tls-key-file-pass ...'"),
            ("tls-prot 1", "Did you mean 'tls-port'?"),
            ("aclfile", "wrong number of arguments"),
            ("acllog-max-len x", "argument couldn't be parsed into an integer"),
            ("acl-pubsub-default x", "argument(s) must be one of the following: allchannels, resetchannels"),
            ("sentinel quorum m 1", "Unrecognized sentinel configuration statement."),
        ] {
            let error = load(&format!("dir /tmp\n{text}")).unwrap_err();
            assert!(error.contains("at line 2 of s.conf") && error.contains(reason), "{error}");
        }
    }

    #[test]
    fn all_errors_are_told_at_once_in_the_order_of_the_file_with_what_was_meant() {
        let error = load("sentinel monitor m 127.0.0.1 6379 0\nprot 1\nport: 1\ntimeout x").unwrap_err();
        let places = ["line 1", "line 2", "Did you mean 'port'?", "line 3", "write 'port 1'", "line 4"];
        let found: Vec<Option<usize>> = places.iter().map(|place| error.find(place)).collect();
        assert!(found.iter().all(Option::is_some) && found.is_sorted(), "{error}");
        let (settings, _) = load("requirepass “secret”").unwrap();
        assert!(settings.suspicions[0].contains("typographic quote"), "{:?}", settings.suspicions);
    }

    #[test]
    fn an_error_never_shows_the_trust_secret() {
        for line in ["sentinel trust-secret hush", "sentinel TRUST-SECRET hush hush"] {
            let error = load(line).unwrap_err();
            assert!(error.contains("'sentinel trust-secret ...'") && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn strict_trust_needs_a_secret_if_clients_show_no_certificates() {
        let strict = "tls-replication yes\ntls-expected-peer-name db\nsentinel strict-trust yes";
        assert!(load(strict).is_ok());
        let error = load(&format!("{strict}\ntls-auth-clients no")).unwrap_err();
        assert!(error.contains("needs 'sentinel trust-secret'"), "{error}");
    }

    #[test]
    fn valkeys_name_for_the_log_format_is_taken() {
        let (settings, _) = load("log-format json\nlog-format legacy").unwrap();
        assert!(matches!(settings.log_format, Format::Redis));
        let (settings, _) = load("log-format logfmt").unwrap();
        assert!(matches!(settings.log_format, Format::Redis) && settings.suspicions[0].contains("logfmt"));
    }

    #[test]
    fn the_names_stand_in_one_list_only() {
        assert!(OWN.iter().chain(&OTHERS).all(|name| !WITHOUT_EFFECT.contains(name)));
    }
}
