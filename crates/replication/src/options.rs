//! REPLCONF: what a replica tells its master about itself, before and while it follows.
//!
//! The options belong to a connection from its first REPLCONF on, long before PSYNC makes a
//! replica of it. Source: the REPLCONF command of Redis 7.2, whose error texts these are.

use redoubt_insync::Site;
use redoubt_wire::quoting;
use redoubt_wire::resp::number::parse_integer as integer;

/// A replica's capabilities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// `capa eof`: accepts a payload whose end is marked rather than announced.
    pub eof: bool,
    /// `capa psync2`: accepts a new replication id with `+CONTINUE`.
    pub psync2: bool,
}

impl Capabilities {
    /// The capabilities that both `self` and `other` have.
    pub fn and(self, other: Capabilities) -> Capabilities {
        Capabilities { eof: self.eof && other.eof, psync2: self.psync2 && other.psync2 }
    }

    /// Whether these capabilities include all of `other`'s.
    pub fn covers(self, other: Capabilities) -> bool {
        self.and(other) == other
    }
}

/// How a replica's snapshot differs from the RDB file: what it wants left out (`rdb-filter-only`), and its version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RdbFilter {
    /// Leave the keys out of the snapshot.
    pub without_data: bool,
    /// Leave the functions out of the snapshot.
    pub without_functions: bool,
    /// Avoid the RDB versions and types that Valkey does not load.
    pub for_valkey: bool,
}

impl RdbFilter {
    /// Whether anything is left out of the snapshot.
    pub fn is_filtered(self) -> bool {
        self.without_data || self.without_functions
    }
}

/// All options that a connection has set with REPLCONF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaOptions {
    /// The port that the replica says it listens on; 0 if it has not said.
    pub listening_port: i64,
    /// The address that the replica announces, if not the one it connects from.
    pub ip_address: Option<String>,
    /// The replica's capabilities.
    pub capabilities: Capabilities,
    /// The replica wants a snapshot and no stream.
    pub rdb_only: bool,
    /// The parts that the replica wants left out of the snapshot.
    pub filter: RdbFilter,
    /// `capa rdb-channel-repl`: the replica can open a second connection for a snapshot, as Redis 8 does.
    pub speaks_rdb_channel: bool,
    /// `capa dual-channel`: the replica can open a second connection for a snapshot, as Valkey 8 does.
    pub speaks_dual_channel: bool,
    /// `capa introduction`: the replica wants the master to describe itself in the reply to its `version`.
    pub wants_introduction: bool,
    /// `capa observer`: a tool reads the stream and keeps no copy, so it counts for neither WAIT nor
    /// `min-replicas-to-write`, and a shutdown does not wait for it.
    pub is_observer: bool,
    /// `capa archiver`: an observer that is always there. It is listed as no replica, and no writer is slowed for it.
    pub is_archiver: bool,
    /// `capa site:<name>`: the replica's site. No writer is slowed for one that stands by.
    pub site: Site,
    /// The major number of the replica's `version`; 0 if it has not said.
    pub major_version: u32,
    /// `rdb-channel`: this is a replica's second connection, for a snapshot.
    pub rdb_channel: bool,
    /// The ticket that pairs the two connections of a replica.
    pub ticket: Option<i64>,
}

/// The version that a replica reports to its master. Valkey chooses a snapshot's format by it, and sends expiring fields
/// only to 9.0 and later.
pub(crate) const REPORTED_VERSION: &str = "9.0.0";

/// The first number of a version of the form `major.minor.patch`.
fn major_version(value: &[u8]) -> Option<u32> {
    let is_number =
        |number: &&str| (1..=3).contains(&number.len()) && number.bytes().all(|b| b.is_ascii_digit());
    let numbers: Vec<&str> = std::str::from_utf8(value).ok()?.split('.').collect();
    (numbers.len() == 3 && numbers.iter().all(is_number)).then(|| numbers[0].parse().ok())?
}

/// The action to take after a REPLCONF.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replconf {
    /// Reply `+OK`.
    Ok,
    /// Reply `+OK` and `Feed::introduction`.
    Introduce,
    /// Reply `+OK`, and pass the replica's remaining hold-back time, in ms, to `Feed::handle_ahead`.
    Ahead(u64),
    /// Reply with the given error, whose text has its code and no leading `-`.
    Error(String),
    /// Send no reply.
    Silent,
    /// Send no reply; if the connection is a replica's, pass the acknowledged offsets to `Feed::handle_ack`.
    Ack {
        /// Stream offset applied by the replica.
        offset: i64,
        /// The stream offset that the replica's AOF has on disk, if it reported one.
        fsynced: Option<i64>,
    },
    /// Send no reply, and if we follow a master, send it an acknowledgement at once.
    GetAck,
}

/// The longest address accepted in `ip-address`, in bytes (Redis: 255).
const ADDRESS_MAX: usize = 255;
const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

impl ReplicaOptions {
    /// Carries out `REPLCONF args…`. Options take effect one by one until the first bad one.
    pub fn replconf(&mut self, args: &[&[u8]]) -> Replconf {
        if !args.len().is_multiple_of(2) {
            return Replconf::Error("ERR syntax error".into());
        }
        for (i, pair) in args.as_chunks::<2>().0.iter().enumerate() {
            let (name, value) = (pair[0], pair[1]);
            let outcome = match name.to_ascii_lowercase().as_slice() {
                b"listening-port" => self.set_listening_port(value),
                b"ip-address" => self.set_ip_address(value),
                b"capa" => {
                    self.capabilities.eof |= value.eq_ignore_ascii_case(b"eof");
                    self.capabilities.psync2 |= value.eq_ignore_ascii_case(b"psync2");
                    self.speaks_rdb_channel |= value.eq_ignore_ascii_case(b"rdb-channel-repl");
                    self.speaks_dual_channel |= value.eq_ignore_ascii_case(b"dual-channel");
                    self.wants_introduction |= value.eq_ignore_ascii_case(b"introduction");
                    self.is_archiver |= value.eq_ignore_ascii_case(b"archiver");
                    let site = str::from_utf8(value).ok().and_then(|value| value.strip_prefix("site:"));
                    self.site = site.and_then(Site::parse).unwrap_or(self.site);
                    self.is_observer |= self.is_archiver || value.eq_ignore_ascii_case(b"observer");
                    Ok(())
                }
                b"ack" => return acknowledgement(&args[2 * i..]),
                b"getack" => return Replconf::GetAck,
                b"ahead" => match integer(value).and_then(|ms| u64::try_from(ms).ok()) {
                    Some(for_ms) => return Replconf::Ahead(for_ms),
                    None => Err(NOT_AN_INTEGER.into()),
                },
                b"rdb-only" => switch(value).map(|on| self.rdb_only = on),
                b"rdb-channel" => switch(value).map(|on| self.rdb_channel = on),
                b"main-ch-client-id" | b"set-rdb-client-id" => self.set_ticket(value),
                b"rdb-filter-only" => self.set_filter(value),
                b"version" => match self.set_version(value) {
                    Ok(()) if self.wants_introduction => return Replconf::Introduce,
                    outcome => outcome,
                },
                _ => Err(format!("ERR Unrecognized REPLCONF option: {}", String::from_utf8_lossy(name))),
            };
            if let Err(text) = outcome {
                return Replconf::Error(text);
            }
        }
        Replconf::Ok
    }

    /// Whether this connection receives the snapshot for a replica that receives the stream on another.
    pub fn is_second(&self) -> bool {
        self.rdb_only && self.rdb_channel
    }

    /// Whether the connection is a tool's: it wants a snapshot that will replace no replica's data.
    pub fn is_tool(&self) -> bool {
        self.rdb_only && !self.rdb_channel
    }

    /// The kind of snapshot that this connection needs. Valkey is recognised by reporting a version of 8 or later
    /// without asking for an introduction. Its second connection reports no version, but is the only kind without a
    /// ticket.
    pub fn snapshot_filter(&self) -> RdbFilter {
        let for_valkey = (self.major_version >= 8 && !self.wants_introduction)
            || (self.is_second() && self.ticket.is_none());
        RdbFilter { for_valkey, ..self.filter }
    }

    fn set_version(&mut self, value: &[u8]) -> Result<(), String> {
        let unknown = || format!("ERR Unrecognized version format: {}", String::from_utf8_lossy(value));
        self.major_version = major_version(value).ok_or_else(unknown)?;
        Ok(())
    }

    fn set_listening_port(&mut self, value: &[u8]) -> Result<(), String> {
        self.listening_port = integer(value).ok_or(NOT_AN_INTEGER)?;
        Ok(())
    }

    fn set_ip_address(&mut self, value: &[u8]) -> Result<(), String> {
        if value.len() > ADDRESS_MAX {
            let length = value.len();
            return Err(format!(
                "ERR REPLCONF ip-address provided by replica instance is too long: {length} bytes"
            ));
        }
        self.ip_address = Some(String::from_utf8_lossy(value).into_owned());
        Ok(())
    }

    fn set_ticket(&mut self, value: &[u8]) -> Result<(), String> {
        self.ticket = Some(integer(value).ok_or(NOT_AN_INTEGER)?);
        Ok(())
    }

    fn set_filter(&mut self, value: &[u8]) -> Result<(), String> {
        let names = quoting::split(value).map_err(|_| "ERR Missing rdb-filter-only values")?;
        (self.filter.without_data, self.filter.without_functions) = (true, true);
        for name in names {
            if !name.eq_ignore_ascii_case(b"functions") {
                let name = String::from_utf8_lossy(&name);
                return Err(format!("ERR Unsupported rdb-filter-only option: {name}"));
            }
            self.filter.without_functions = false;
        }
        Ok(())
    }
}

fn switch(value: &[u8]) -> Result<bool, String> {
    match integer(value).ok_or(NOT_AN_INTEGER)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err("ERR value is out of range, value must between 0 and 1".into()),
    }
}

/// Parses `ack <offset> [fack <offset>]`. Invalid input is silently ignored, as there is no reply to this option.
fn acknowledgement(args: &[&[u8]]) -> Replconf {
    let Some(offset) = integer(args[1]) else { return Replconf::Silent };
    let fsynced = match args.get(2..4) {
        Some([name, value]) if name.eq_ignore_ascii_case(b"fack") => integer(value),
        _ => None,
    };
    Replconf::Ack { offset, fsynced }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(options: &mut ReplicaOptions, line: &str) -> Replconf {
        options.replconf(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    fn error(line: &str) -> String {
        match run(&mut ReplicaOptions::default(), line) {
            Replconf::Error(text) => text,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn a_replica_introduces_itself() {
        let mut options = ReplicaOptions::default();
        assert_eq!(run(&mut options, "listening-port 6380"), Replconf::Ok);
        assert_eq!(run(&mut options, "IP-address 10.0.0.7"), Replconf::Ok);
        assert_eq!(run(&mut options, "capa eof capa PSYNC2 capa tea"), Replconf::Ok);
        assert_eq!(run(&mut options, "version 9.0.1"), Replconf::Ok);
        assert_eq!(run(&mut options, "rdb-only 1"), Replconf::Ok);
        assert_eq!(options.listening_port, 6380);
        assert_eq!(options.ip_address.as_deref(), Some("10.0.0.7"));
        assert_eq!(options.capabilities, Capabilities { eof: true, psync2: true });
        assert!(options.rdb_only && !options.filter.is_filtered());
    }

    #[test]
    fn valkey_is_told_from_redis_and_from_every_version_of_ours() {
        for (line, is_valkey) in [
            ("capa eof version 9.1.0", true),
            ("rdb-only 1 rdb-channel 1", true),
            ("capa eof", false),
            ("capa eof version 7.2.4", false),
            ("capa introduction version 9.0.0", false),
            ("rdb-only 1 rdb-channel 1 main-ch-client-id 7", false),
            ("rdb-only 1", false),
        ] {
            let mut options = ReplicaOptions::default();
            run(&mut options, line);
            assert_eq!(options.snapshot_filter().for_valkey, is_valkey, "{line}");
        }
    }

    #[test]
    fn errors_are_those_of_redis() {
        assert_eq!(error("capa"), "ERR syntax error");
        assert_eq!(error("listening-port x"), "ERR value is not an integer or out of range");
        assert_eq!(error("listening-port 0123"), "ERR value is not an integer or out of range");
        for version in ["9", "9.0.x", "9.0.1.2", "9..1"] {
            assert_eq!(
                error(&format!("version {version}")),
                format!("ERR Unrecognized version format: {version}")
            );
        }
        assert_eq!(error("rdb-only 2"), "ERR value is out of range, value must between 0 and 1");
        assert_eq!(error("Frob 1"), "ERR Unrecognized REPLCONF option: Frob");
        assert_eq!(error("rdb-filter-only keys"), "ERR Unsupported rdb-filter-only option: keys");
        let long = format!("ip-address {}", "1".repeat(256));
        assert!(error(&long).ends_with("is too long: 256 bytes"), "{}", error(&long));
    }

    #[test]
    fn filters_say_what_stays() {
        let mut options = ReplicaOptions::default();
        assert_eq!(run(&mut options, "rdb-filter-only functions"), Replconf::Ok);
        assert_eq!(
            options.filter,
            RdbFilter { without_data: true, without_functions: false, for_valkey: false }
        );
        assert_eq!(options.replconf(&[b"rdb-filter-only", b""]), Replconf::Ok);
        assert_eq!(
            options.filter,
            RdbFilter { without_data: true, without_functions: true, for_valkey: false }
        );
    }

    #[test]
    fn a_filter_with_an_open_quote_is_refused() {
        assert_eq!(error("rdb-filter-only \"functions"), "ERR Missing rdb-filter-only values");
    }

    #[test]
    fn acknowledgements_get_no_reply() {
        let run = |line| run(&mut ReplicaOptions::default(), line);
        assert_eq!(run("ACK 17"), Replconf::Ack { offset: 17, fsynced: None });
        assert_eq!(run("ack 17 FACK 9"), Replconf::Ack { offset: 17, fsynced: Some(9) });
        assert_eq!(run("ack x"), Replconf::Silent);
        assert_eq!(run("getack *"), Replconf::GetAck);
    }
}
