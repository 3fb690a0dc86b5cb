//! The proxy's directives, which `docs/proxy.md` lists. Relative paths begin at the folder of the file that names them.

use std::ffi::OsStr;
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use redoubt_net::tls::Settings;
use redoubt_wire::directives::declared::read_password;
use redoubt_wire::directives::{ConfigError, Directive, from_start, meant, memory};
use redoubt_wire::log::Level;
use redoubt_wire::secret::Secret;

use crate::core::finder::Address;

/// The least `max-buffer-memory`. One client's pipeline may take several megabytes before the proxy stops reading.
const LEAST_BUFFER_BYTES: u64 = 8 << 20;

#[derive(Debug)]
pub struct Config {
    pub bind: Vec<String>,
    pub port: u16,
    pub unixsocket: Option<PathBuf>,
    pub unixsocketperm: u32,
    pub unixsocketgroup: String,
    pub sentinels: Vec<Address>,
    pub master_name: Option<String>,
    pub cluster_nodes: Vec<Address>,
    /// The login with which the proxy itself asks for the master.
    pub lookup_user: Option<String>,
    pub lookup_password: Option<Secret>,
    /// `None` unless `tls` is on.
    pub tls: Option<Settings>,
    pub master_timeout_secs: u32,
    pub resubscribes: bool,
    pub maxclients: usize,
    pub max_buffer_bytes: usize,
    pub http_bind: Vec<String>,
    pub http_port: u16,
    pub loglevel: Level,
    pub logfile: Option<PathBuf>,
    uses_tls: bool,
}

type Setter = fn(&mut Config, &Directive) -> Result<(), String>;

macro_rules! set {
    ($($field:ident).+ = $value:expr) => {
        |config, directive| {
            let read: fn(&Directive) -> Result<_, String> = $value;
            config.$($field).+ = read(directive)?.into();
            Ok(())
        }
    };
}

const DIRECTIVES: [(&str, Setter); 24] = [
    ("bind", set!(bind = words)),
    ("port", set!(port = number::<u16>)),
    ("unixsocket", set!(unixsocket = path)),
    ("unixsocketperm", set!(unixsocketperm = mode)),
    ("unixsocketgroup", set!(unixsocketgroup = word)),
    ("sentinel", |config, directive| address(directive).map(|address| config.sentinels.push(address))),
    ("master-name", set!(master_name = word)),
    ("cluster-node", |config, directive| {
        address(directive).map(|address| config.cluster_nodes.push(address))
    }),
    ("lookup-user", set!(lookup_user = word)),
    ("lookup-password", set!(lookup_password = |directive| Ok(Secret(only(directive)?.into())))),
    ("lookup-password-file", set!(lookup_password = password_file)),
    ("tls", set!(uses_tls = yes_or_no)),
    ("tls-ca-cert-file", |config, directive| {
        path(directive).map(|path| tls(config).ca_cert_file = Some(path))
    }),
    ("tls-cert-file", |config, directive| path(directive).map(|path| tls(config).cert_file = Some(path))),
    ("tls-key-file", |config, directive| path(directive).map(|path| tls(config).key_file = Some(path))),
    ("tls-expected-peer-name", |config, directive| {
        words(directive).map(|names| tls(config).expected_peer_name = names)
    }),
    ("master-timeout", set!(master_timeout_secs = positive::<u32>)),
    ("resubscribe", set!(resubscribes = yes_or_no)),
    ("maxclients", set!(maxclients = |directive| Ok(positive::<u32>(directive)? as usize))),
    ("max-buffer-memory", set!(max_buffer_bytes = buffer_bytes)),
    ("http-bind", set!(http_bind = words)),
    ("http-port", set!(http_port = number::<u16>)),
    ("loglevel", set!(loglevel = level)),
    ("logfile", set!(logfile = path)),
];

impl Config {
    /// Reads all directives. What they lack as a whole is left to [`Config::problems`].
    pub fn read(directives: &[Directive]) -> Result<Config, ConfigError> {
        let loopback = || vec!["127.0.0.1".into(), "-::1".into()];
        let mut config = Config {
            bind: loopback(),
            port: 6379,
            unixsocket: None,
            unixsocketperm: 0o600,
            unixsocketgroup: String::new(),
            sentinels: Vec::new(),
            master_name: None,
            cluster_nodes: Vec::new(),
            lookup_user: None,
            lookup_password: None,
            tls: None,
            master_timeout_secs: 30,
            resubscribes: true,
            maxclients: 10_000,
            max_buffer_bytes: 1 << 30,
            http_bind: loopback(),
            http_port: 0,
            loglevel: Level::Notice,
            logfile: None,
            uses_tls: false,
        };
        let mut errors = Vec::new();
        for directive in directives {
            let outcome = match DIRECTIVES.iter().find(|(name, _)| *name == directive.name) {
                Some((_, set)) => set(&mut config, directive),
                None => Err(match meant(&directive.name, DIRECTIVES.map(|(name, _)| name)) {
                    Some(name) => {
                        format!("Bad directive or wrong number of arguments. Did you mean '{name}'?")
                    }
                    None => {
                        "Bad directive or wrong number of arguments. docs/proxy.md lists those of a proxy."
                            .into()
                    }
                }),
            };
            errors.extend(outcome.err().map(|why| directive.error(why)));
        }
        if config.uses_tls {
            tls(&mut config);
        }
        ConfigError::of_all(errors).map(|()| config)
    }

    /// The directives that do not fit together, each with the reason and the fix.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let is_local = |host: &String| {
            let host = host.trim_start_matches('-');
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        let has_certificate = self.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some());
        let rules = [
            (
                self.sentinels.is_empty() == self.cluster_nodes.is_empty(),
                "sentinel",
                "The proxy needs one way to find the master. Give either lines `sentinel HOST PORT` or lines `cluster-node HOST PORT`.",
            ),
            (
                self.sentinels.is_empty() == self.master_name.is_some(),
                "master-name",
                "This names the master that the Sentinels watch. Give it together with lines `sentinel`, and only then.",
            ),
            (
                !self.bind.iter().all(is_local),
                "bind",
                "Clients reach the proxy without TLS, so it listens only on loopback. Run one proxy on each host, or in each pod.",
            ),
            (
                has_certificate && self.port != 0,
                "tls-cert-file",
                "The certificate may log in, and every user of this host can reach a port. Set `port 0`, and give a `unixsocket`.",
            ),
            (
                self.tls.is_some() && !self.uses_tls,
                "tls",
                "There are files for TLS, but it is off. Add `tls yes`.",
            ),
            (
                self.lookup_user.is_some() && self.lookup_password.is_none(),
                "lookup-user",
                "This user has no password. Add `lookup-password-file`.",
            ),
        ];
        rules.into_iter().filter(|(is_broken, ..)| *is_broken).map(|(_, name, why)| (name, why)).collect()
    }
}

fn tls(config: &mut Config) -> &mut Settings {
    config.tls.get_or_insert_default()
}

fn only(directive: &Directive) -> Result<&[u8], String> {
    match &directive.args[..] {
        [only] => Ok(only),
        _ => Err("wrong number of arguments: it takes one".into()),
    }
}

fn word(directive: &Directive) -> Result<String, String> {
    Ok(String::from_utf8_lossy(only(directive)?).into())
}

fn words(directive: &Directive) -> Result<Vec<String>, String> {
    if directive.args.is_empty() {
        return Err("wrong number of arguments: it takes one or more".into());
    }
    Ok(directive.args.iter().map(|arg| String::from_utf8_lossy(arg).into()).collect())
}

fn number<T: FromStr>(directive: &Directive) -> Result<T, String> {
    word(directive)?.parse().map_err(|_| "argument is not a whole number, or is out of range".into())
}

fn positive<T: FromStr + Default + PartialEq>(directive: &Directive) -> Result<T, String> {
    let number = number(directive)?;
    if number == T::default() { Err("argument must be 1 or more".into()) } else { Ok(number) }
}

fn mode(directive: &Directive) -> Result<u32, String> {
    let mode = u32::from_str_radix(&word(directive)?, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| "argument must be an octal mode, such as 660".into())
}

fn yes_or_no(directive: &Directive) -> Result<bool, String> {
    match &word(directive)?.to_lowercase()[..] {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err("argument must be 'yes' or 'no'".into()),
    }
}

fn level(directive: &Directive) -> Result<Level, String> {
    let level = Level::from_name(only(directive)?);
    level.ok_or_else(|| format!("argument must be one of: {}", Level::ALL.map(Level::name).join(", ")))
}

fn buffer_bytes(directive: &Directive) -> Result<usize, String> {
    let bytes = memory(only(directive)?).filter(|bytes| *bytes >= LEAST_BUFFER_BYTES);
    let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| "argument must be an amount of memory of 8mb or more".into())
}

fn address(directive: &Directive) -> Result<Address, String> {
    match &words(directive).unwrap_or_default()[..] {
        [host, port] if let Ok(port @ 1..) = port.parse() => Ok(Address { host: host.clone(), port }),
        _ => Err("it takes a host and a port, with a space between them".into()),
    }
}

fn path(directive: &Directive) -> Result<PathBuf, String> {
    let name = Path::new(OsStr::from_bytes(only(directive)?));
    Ok(if directive.origin.is_typed() {
        name.into()
    } else {
        from_start(&directive.origin.file).with_file_name(name)
    })
}

fn password_file(directive: &Directive) -> Result<Secret, String> {
    read_password(Path::new(OsStr::from_bytes(only(directive)?)), &directive.origin.file).map(Secret)
}

#[cfg(test)]
mod tests {
    use redoubt_wire::directives::parse_text;

    use super::*;

    const SOUND: &str = "sentinel 10.0.0.1 26379\nmaster-name m\n";

    fn read(text: &str) -> Result<Config, ConfigError> {
        Config::read(&parse_text(text.as_bytes(), Path::new("/etc/app/proxy.conf")).unwrap())
    }

    #[test]
    fn paths_begin_at_the_file() {
        let config = read(&format!("{SOUND}tls yes\ntls-ca-cert-file ca.crt\nunixsocket /run/p")).unwrap();
        assert_eq!(config.problems(), []);
        assert_eq!(config.tls.unwrap().ca_cert_file.unwrap(), Path::new("/etc/app/ca.crt"));
        assert_eq!(config.unixsocket.unwrap(), Path::new("/run/p"));
    }

    #[test]
    fn a_wrong_line_is_named_with_its_fix() {
        for (line, fix) in [
            ("sentinel 10.0.0.1:26379", "a space between"),
            ("max-clients 5", "Did you mean 'maxclients'"),
            ("max-buffer-memory 1mb", "8mb or more"),
            ("master-timeout 0", "1 or more"),
            ("lookup-password-file missing", "/etc/app/missing"),
        ] {
            let error = read(&format!("{SOUND}{line}")).unwrap_err().to_string();
            assert!(error.contains(fix) && error.contains("line 3"), "{error}");
        }
    }

    #[test]
    fn no_door_opens_beyond_this_host_or_to_a_certificate() {
        for (lines, blamed) in [
            ("bind 0.0.0.0", "bind"),
            ("bind 127.0.0.1 *", "bind"),
            ("tls yes\ntls-cert-file a.crt", "tls-cert-file"),
            ("tls-ca-cert-file ca.crt", "tls"),
            ("cluster-node 10.0.0.1 6379", "sentinel"),
        ] {
            let problems = read(&format!("{SOUND}{lines}")).unwrap().problems();
            assert_eq!(Vec::from_iter(problems.iter().map(|(name, _)| *name)), [blamed]);
        }
    }

    #[test]
    fn the_manual_lists_each_directive() {
        let page = include_str!("../../../docs/proxy.md");
        for (name, _) in DIRECTIVES {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
