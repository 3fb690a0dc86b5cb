//! What the `sentinel …` directives describe, and the order in which they take effect. Each is a row in `options/`.
//!
//! Redis reads some of them before all others and every `monitor` before the rest, so that
//! an option of a master may stand above the line that introduces the master.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::insync::Record;
use super::mistakes::Planted;
use super::options::{self, NO_MASTER};
use super::scripts::ScriptCall;
use super::timers::{Ms, Timers};
use super::vip;

/// Settings of one monitored master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterConfig {
    /// The master's name, which clients ask for.
    pub name: String,
    /// How many Sentinels must agree that the master is down.
    pub quorum: u32,
    /// The silence after which an instance counts as down.
    pub down_after_ms: Ms,
    /// How long a master's host may refuse connections before the master counts as down; 0: a refusal counts like any
    /// other silence. `None` is `auto`, which depends on the in-sync set.
    pub down_on_refused_ms: Option<Ms>,
    /// How long the kernel of a node's host may answer nothing before the node counts as down; 0: only down-after
    /// applies. It counts only while replies wait for an in-sync set.
    pub down_on_silent_host_ms: Ms,
    /// Whether the Sentinels go on with the fullest copy once all nodes of an in-sync set are back from a power cut.
    pub recover_after_power_cut: bool,
    /// Whether an empty or outdated replica may replace a master that is down.
    pub promote_any_replica: bool,
    /// The timeout for the steps of a failover, and the base of the pause between failed attempts.
    pub failover_timeout_ms: Ms,
    /// The end of a pause of automatic failover, in seconds since 1970; 0 without a pause.
    pub failover_paused_until_secs: u32,
    /// The number of replicas that are pointed at the new master at a time.
    pub parallel_syncs: u32,
    /// The script that is called with every event of level warning.
    pub notification_script: Option<String>,
    /// The script that is called when the master's address changes.
    pub client_reconfig_script: Option<String>,
    /// The user for logging in to the nodes; `default` if absent.
    pub auth_user: Option<String>,
    /// The password for logging in to the nodes.
    pub auth_pass: Option<String>,
    /// Time a restarted master has to answer PING with PONG; 0 means no limit.
    pub reboot_down_after_ms: Ms,
    /// The commands that the nodes know under another name, by lower-case name.
    pub renames: BTreeMap<String, String>,
    /// The virtual IPs: addresses that move with the master and are no instance's own.
    pub vips: Vec<IpAddr>,
    /// The nodes that the operator has listed, whatever their roles.
    pub nodes: Vec<(String, u16)>,
    /// The Sentinels that have to agree on the first master of the listed nodes; 0: as many as there are nodes.
    pub founders: u32,
}

impl MasterConfig {
    /// The default settings for a master called `name`.
    pub fn new(name: &str, quorum: u32, timers: &Timers) -> Self {
        MasterConfig {
            name: name.to_string(),
            quorum,
            down_after_ms: timers.default_down_after,
            down_on_refused_ms: None,
            down_on_silent_host_ms: redoubt_insync::DOWN_ON_SILENT_HOST_MS,
            recover_after_power_cut: true,
            promote_any_replica: false,
            failover_timeout_ms: timers.default_failover_timeout,
            failover_paused_until_secs: 0,
            parallel_syncs: 1,
            notification_script: None,
            client_reconfig_script: None,
            auth_user: None,
            auth_pass: None,
            reboot_down_after_ms: 0,
            renames: BTreeMap::new(),
            vips: Vec::new(),
            nodes: Vec::new(),
            founders: 0,
        }
    }

    /// The name under which this master's nodes know `command`.
    pub fn command(&self, command: &str) -> String {
        self.renames.get(&command.to_ascii_lowercase()).cloned().unwrap_or_else(|| command.to_string())
    }
}

/// A master as the file describes it: settings and remembered state.
#[derive(Clone, Debug)]
pub struct MasterEntry {
    /// The master's settings.
    pub cfg: MasterConfig,
    /// The master's host name or IP.
    pub host: String,
    /// The master's TCP port.
    pub port: u16,
    /// The epoch of the master's current address.
    pub config_epoch: u64,
    /// The epoch of our last vote.
    pub leader_epoch: u64,
    /// The addresses of the master's replicas.
    pub replicas: Vec<(String, u16)>,
    /// Address and id of the other Sentinels.
    pub sentinels: Vec<(String, u16, String)>,
    /// The id under which records of the master's in-sync set name this Sentinel.
    pub insync_id: Option<u64>,
    /// The newest record of the master's in-sync set.
    pub insync_record: Option<Record>,
}

/// The settings and state that concern all masters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Globals {
    /// This Sentinel's id; generated if the file has none.
    pub my_id: Option<String>,
    /// The highest epoch seen.
    pub current_epoch: u64,
    /// The address to announce instead of the socket's.
    pub announce_ip: Option<String>,
    /// The port to announce instead of the listening port.
    pub announce_port: Option<u16>,
    /// Whether SENTINEL SET may change scripts; false unless configured.
    pub allow_scripts_reconfig: bool,
    /// The user for logging in to the other Sentinels.
    pub sentinel_user: Option<String>,
    /// The password for logging in to the other Sentinels; `requirepass` if absent.
    pub sentinel_pass: Option<String>,
    /// Whether only Sentinels that prove themselves are spoken to and counted.
    pub strict_trust: bool,
    /// The secret with which Sentinels prove themselves to each other.
    pub trust_secret: Option<String>,
    /// Whether a certificate can be a proof: links use TLS, clients are asked for theirs, and `tls-expected-peer-name` is set.
    pub expects_peer_names: bool,
    /// Whether host names are accepted as addresses.
    pub resolve_hostnames: bool,
    /// Whether host names are announced instead of IPs.
    pub announce_hostnames: bool,
    /// The port this Sentinel listens on.
    pub port: u16,
    /// Our own default user's password.
    pub requirepass: Option<String>,
    /// The user whose password logs in without a name.
    pub password_only_user: Option<String>,
    /// The user whose rights a client has before it logs in.
    pub anonymous_user: Option<String>,
    /// The level of the log, as `SENTINEL CONFIG GET loglevel` shows it.
    pub loglevel: String,
    /// The site that `availability-zone` names.
    pub site: redoubt_insync::Site,
}

impl Globals {
    /// The port that our hellos name.
    pub(super) fn announced_port(&self) -> u16 {
        self.announce_port.unwrap_or(self.port)
    }

    /// Checks that strict trust, if it is on, leaves peers a way to prove themselves.
    ///
    /// # Errors
    /// Fails with a message that names the missing settings.
    pub fn check_trust(&self) -> Result<(), &'static str> {
        if self.strict_trust && self.trust_secret.is_none() && !self.expects_peer_names {
            return Err(
                "'sentinel strict-trust yes' needs 'sentinel trust-secret', or 'tls-replication yes' with \
                'tls-expected-peer-name' and 'tls-auth-clients' yes or optional: without them no other Sentinel can prove itself.",
            );
        }
        Ok(())
    }
}

/// The configuration file's settings and state for monitoring.
#[derive(Clone, Debug)]
pub struct Config {
    /// The settings and state that concern all masters.
    pub globals: Globals,
    /// The masters in the order of the file.
    pub masters: Vec<MasterEntry>,
    /// The script calls that were still pending when this Sentinel last stopped.
    pub scripts: Vec<ScriptCall>,
    /// Checks whether a script exists and may be run. The driver supplies it, since the core does no I/O.
    pub executable: fn(&str) -> bool,
    /// A mistake that a simulator plants, to show that it would be found. No configuration file can set it.
    #[doc(hidden)]
    pub planted: Planted,
}

/// The pass (0 to 2) in which a directive is read.
fn turn(option: &str) -> usize {
    match options::row(option) {
        Some(row) if !row.is_of_master() => 0,
        Some(row) if row.name == "monitor" => 1,
        _ => 2,
    }
}

impl Config {
    /// An empty configuration, without masters.
    pub fn new(executable: fn(&str) -> bool) -> Self {
        Config {
            globals: Globals::default(),
            masters: Vec::new(),
            scripts: Vec::new(),
            executable,
            planted: Planted::default(),
        }
    }

    /// Takes a Sentinel's seat and record for a master from a note in its file, unless directives have given them.
    pub fn take_seat(&mut self, master: &str, id: u64, record: Option<Record>) {
        if let Some(entry) =
            self.masters.iter_mut().find(|entry| entry.cfg.name == master && entry.insync_id.is_none())
        {
            (entry.insync_id, entry.insync_record) = (Some(id), record);
        }
    }

    /// Reads the arguments of `sentinel` directives, each with its tag (a line's position in the file, say).
    ///
    /// # Errors
    /// Fails with all invalid directives, each with its tag and Redis's error text.
    pub fn load<T: Clone>(&mut self, directives: &[(T, Vec<String>)]) -> Result<(), Vec<(T, String)>> {
        let mut errors = Vec::new();
        // The masters whose `monitor` line is invalid. Other lines about them may still be right.
        let mut missing: Vec<&str> = Vec::new();
        for wanted in 0..3 {
            for (tag, args) in directives {
                let option = args.first().map(|a| a.to_ascii_lowercase()).unwrap_or_default();
                let rest: Vec<&str> = args.iter().skip(1).map(String::as_str).collect();
                if turn(&option) != wanted {
                    continue;
                }
                let Err(text) = options::read(self, &option, &rest) else { continue };
                let name = rest.first().copied().unwrap_or_default();
                if option == "monitor" {
                    missing.push(name);
                }
                if text != NO_MASTER || !missing.contains(&name) {
                    errors.push((tag.clone(), text));
                }
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    /// Checks that no monitored host name resolves to a virtual IP, given the addresses of names.
    ///
    /// # Errors
    /// Fails with a message that names the host and says what to do.
    pub fn refuse_virtual_masters(&self, resolved: &BTreeMap<String, String>) -> Result<(), String> {
        for master in &self.masters {
            let ip = resolved.get(&master.host).and_then(|ip| ip.parse::<IpAddr>().ok());
            let owner = self.masters.iter().find(|m| ip.is_some_and(|ip| m.cfg.vips.contains(&ip)));
            if let (Some(ip), Some(owner)) = (ip, owner) {
                let text = vip::not_to_be_monitored(ip, &owner.cfg.name);
                return Err(format!("'{}' leads to {ip}: {text}", master.host));
            }
        }
        Ok(())
    }
}

/// Whether a master's name is safe to put into hello messages and lines of the file.
pub fn valid_master_name(name: &str) -> bool {
    !name.is_empty() && !name.chars().any(|c| c.is_whitespace() || c.is_control() || c == ',')
}

/// Parses `yes` or `no`, ignoring case.
pub fn yes_no(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(lines: &[&str]) -> Result<Config, (usize, String)> {
        let directives: Vec<(usize, Vec<String>)> = lines
            .iter()
            .enumerate()
            .map(|(n, l)| (n + 1, l.split_whitespace().map(str::to_string).collect()))
            .collect();
        let mut config = Config::new(|_| false);
        config.load(&directives).map(|()| config).map_err(|mut errors| errors.remove(0))
    }

    #[test]
    fn an_option_may_stand_before_its_monitor_line() {
        let config = load(&["down-after-milliseconds a 5", "monitor a 10.0.0.1 30000 2"]).unwrap();
        assert_eq!(config.masters[0].cfg.down_after_ms, 5);
        assert_eq!(config.masters[0].cfg.quorum, 2);
    }

    #[test]
    fn errors_carry_the_line_and_redis_text() {
        let cases = [
            ("parallel-syncs b 1", NO_MASTER),
            ("monitor b 1.2.3.4 1 0", "Quorum must be 1 or greater."),
            ("monitor a 1.2.3.4 1 1", "Duplicate master name."),
            ("monitor b 1.2.3.4 99999 1", "Invalid port number."),
            ("failover-timeout a 0", "negative or zero time parameter."),
            ("myid short", "Malformed Sentinel id in myid option."),
            ("no-such a", "Unrecognized sentinel configuration statement."),
            (
                "monitor b 1.2.3.4",
                "Unrecognized sentinel configuration statement.\nWrite 'sentinel monitor <master> <ip> <port> <quorum>'.",
            ),
            (
                "auth-pass a my secret",
                "Unrecognized sentinel configuration statement.\nWrite 'sentinel auth-pass <master> <password>'.",
            ),
            ("notification-script a /no/such", "Notification script seems non existing or non executable."),
        ];
        for (line, text) in cases {
            assert_eq!(load(&["monitor a 1.2.3.4 1 1", line]).unwrap_err(), (2, text.to_string()), "{line}");
        }
    }

    #[test]
    fn all_that_is_wrong_is_told_and_what_follows_from_it_is_not() {
        let lines = ["monitor a 1.2.3.4 1 0", "quorum a 1", "auth-pass a x", "down-after-milisecond a 5"];
        let directives: Vec<(usize, Vec<String>)> =
            lines.iter().map(|l| l.split(' ').map(str::to_string).collect()).enumerate().collect();
        let errors = Config::new(|_| false).load(&directives).unwrap_err();
        let unknown = "Unrecognized sentinel configuration statement.";
        assert_eq!(
            errors,
            [
                (0, "Quorum must be 1 or greater.".to_string()),
                (1, unknown.to_string()),
                (3, format!("{unknown}\nDid you mean 'down-after-milliseconds'?")),
            ]
        );
    }

    #[test]
    fn nothing_is_remembered_twice() {
        let id = "0123456789012345678901234567890123456789";
        let sentinel = |port: u16| format!("known-sentinel a 1.2.3.7 {port} {id}");
        for (first, second, text) in [
            (
                "known-slave a 1.2.3.5 2",
                "known-replica a 1.2.3.5 2",
                "Duplicate hostname and port for replica.",
            ),
            (&sentinel(1), &sentinel(2), "Duplicate runid for sentinel."),
            (
                "rename-command a CONFIG x",
                "rename-command a config y",
                "Same command renamed multiple times with rename-command.",
            ),
        ] {
            let error = load(&["monitor a 1.2.3.4 1 1", first, second]).unwrap_err();
            assert_eq!(error, (3, text.to_string()));
        }
    }

    #[test]
    fn remembered_state_is_read_under_both_names() {
        let config = load(&[
            "monitor a 1.2.3.4 1 1",
            "known-slave a 1.2.3.5 2",
            "known-replica a 1.2.3.6 3",
            "known-sentinel a 1.2.3.7 4 0123456789012345678901234567890123456789",
            "config-epoch a 7",
            "leader-epoch a 8",
            "current-epoch 9",
        ])
        .unwrap();
        let a = &config.masters[0];
        assert_eq!(a.replicas, [("1.2.3.5".to_string(), 2), ("1.2.3.6".to_string(), 3)]);
        assert_eq!((a.sentinels.len(), a.config_epoch, a.leader_epoch), (1, 7, 8));
        assert_eq!(config.globals.current_epoch, 9);
    }
}
