//! Parses the fields that a Sentinel needs out of an INFO reply.

use redoubt_insync::Status;

use super::model::{Position, Role};
use super::timers::Ms;

/// A `slave<N>` line in a master's INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaLine {
    /// The replica's host and port.
    pub addr: (String, u16),
    /// Whether the replica is online and follows the stream.
    pub online: bool,
    /// The offset that the replica has acknowledged.
    pub offset: u64,
}

/// The fields of one INFO. `None` where a field was absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Info {
    /// The node's `run_id`.
    pub run_id: Option<String>,
    /// `uptime_in_seconds`, in milliseconds.
    pub uptime_ms: Ms,
    /// Whether the node is loading its dataset (`loading:1`).
    pub loading: bool,
    /// Whether the node has keys or functions, if the reply has the keyspace section.
    pub has_keys: Option<bool>,
    /// The node's `role`.
    pub role: Option<Role>,
    /// The replicas that a master lists in its `slave<N>` and `waiting_replica<N>` lines.
    pub replicas: Vec<ReplicaLine>,
    /// `master_link_down_since_seconds`, in milliseconds.
    pub link_down_ms: Ms,
    /// The host of a replica's master (`master_host`).
    pub master_host: Option<String>,
    /// The port of a replica's master (`master_port`).
    pub master_port: Option<u16>,
    /// Whether a replica's link to its master is up (`master_link_status:up`).
    pub link_up: Option<bool>,
    /// A replica's priority (`slave_priority`).
    pub priority: Option<i64>,
    /// A replica's replication offset (`slave_repl_offset`).
    pub offset: Option<u64>,
    /// Whether a replica is to be shown to clients (`replica_announced`).
    pub announced: Option<bool>,
    /// The node's `master_repl_offset`.
    pub master_offset: Option<u64>,
    /// The node's replication id (`master_replid`).
    pub replid: Option<String>,
    /// `master_replid2`; none if it is all zeros.
    pub replid2: Option<String>,
    /// `second_repl_offset`; none if it is -1.
    pub second_offset: Option<u64>,
    /// `master_rejoin_guard:waiting` (redoubt-node only): the master refuses writes until a majority confirms it.
    pub guarded: bool,
    /// `master_forgot:1` (redoubt-node only): the master is guarded because a replica has reported that it holds more.
    pub forgot: bool,
    /// `master_sync_in_progress:1`: this replica is receiving a snapshot.
    pub syncing: bool,
    /// `master_restored:1` (redoubt-node only): an operator has declared this master's data a restore.
    pub restored: bool,
    /// `master_sync_held:master-forgot` (redoubt-node only): this replica keeps its data and does not copy its master,
    /// which was restarted with less.
    pub holds_back: bool,
    /// `replica_may_differ:1`, or `master_failed_commands` above 0 (redoubt-node only): this replica's data may not be
    /// what its offset says.
    pub may_differ: bool,
    /// `insync_blank:1` (redoubt-node only): the node is meant for an in-sync set, knows of none, and has no data.
    pub is_blank: bool,
    /// The `insync_` fields (redoubt-node only).
    pub insync: Option<Status>,
}

impl Info {
    /// Parses the text of INFO; lines that are not understood are skipped.
    pub fn parse(text: &str) -> Info {
        let mut info = Info { insync: Status::parse(text), ..Info::default() };
        for line in text.split("\r\n") {
            if let Some((field, value)) = line.split_once(':') {
                info.field(field, value);
            } else if line == "# Keyspace" {
                info.has_keys.get_or_insert(false);
            }
        }
        info
    }

    /// The node's replication history and offset. A replica with nothing to continue from reports offset 1 at most.
    pub fn position(&self) -> Option<Position> {
        let offset = match self.role? {
            Role::Master => self.master_offset,
            Role::Slave => self.offset.filter(|offset| *offset > 1),
        };
        // `second_repl_offset` is the offset of the first byte that the two histories do not share.
        let before =
            self.replid2.clone().zip(self.second_offset).map(|(id, next)| (id, next.saturating_sub(1)));
        Some(Position { replid: self.replid.clone()?, offset: offset?, before })
    }

    fn field(&mut self, field: &str, value: &str) {
        match field {
            "run_id" => self.run_id = value.get(..40).map(str::to_string),
            "uptime_in_seconds" => self.uptime_ms = value.parse::<Ms>().unwrap_or(0).saturating_mul(1000),
            "loading" => self.loading = value == "1",
            "number_of_libraries" if value != "0" => self.has_keys = Some(true),
            _ if field.starts_with("db") && value.starts_with("keys=") && !value.starts_with("keys=0,") => {
                self.has_keys = Some(true);
            }
            "role" if value.starts_with("master") => self.role = Some(Role::Master),
            "role" if value.starts_with("slave") => self.role = Some(Role::Slave),
            "master_host" => self.master_host = Some(value.to_string()),
            "master_port" => self.master_port = value.parse().ok(),
            "master_link_status" => self.link_up = Some(value.eq_ignore_ascii_case("up")),
            "slave_priority" => self.priority = value.parse().ok(),
            "slave_repl_offset" => self.offset = value.parse().ok(),
            "master_repl_offset" => self.master_offset = value.parse().ok(),
            "master_replid" => self.replid = Some(value.to_string()),
            "master_replid2" => {
                self.replid2 = Some(value.to_string()).filter(|id| id.contains(|c| c != '0'));
            }
            "second_repl_offset" => self.second_offset = value.parse().ok(),
            "master_rejoin_guard" => self.guarded = value == "waiting",
            "master_restored" => self.restored = value == "1",
            "master_sync_held" => self.holds_back = value == "master-forgot",
            "insync_blank" => self.is_blank = value == "1",
            "master_forgot" => self.forgot = value == "1",
            "master_sync_in_progress" => self.syncing = value == "1",
            "replica_may_differ" | "master_failed_commands" => self.may_differ |= value != "0",
            "replica_announced" => self.announced = Some(value != "0"),
            "master_link_down_since_seconds" => {
                // Some versions report -1 for a link that was never up; count that as 0.
                self.link_down_ms = value.parse::<i64>().map_or(0, |s| s.max(0) as Ms * 1000);
            }
            _ if matches!(
                field.trim_end_matches(|c: char| c.is_ascii_digit()),
                "slave" | "waiting_replica"
            ) =>
            {
                // A client that copies the dataset and listens on no port, such as a backup tool, is not a replica to
                // watch.
                self.replicas.extend(replica_line(value).filter(|line| line.addr.1 != 0));
            }
            _ => {}
        }
    }
}

/// Parses a replica's line in INFO: `ip=10.0.0.1,port=6379,state=…`, or `10.0.0.1,6379,online` of old versions.
fn replica_line(value: &str) -> Option<ReplicaLine> {
    let mut parts = value.split(',');
    if value.contains("ip=") {
        let find = |key: &str| value.split(',').find_map(|p| p.strip_prefix(key));
        let addr = (find("ip=")?.to_string(), find("port=")?.parse().ok()?);
        let offset = find("offset=").and_then(|offset| offset.parse().ok()).unwrap_or(0);
        Some(ReplicaLine { addr, online: find("state=") == Some("online"), offset })
    } else {
        let addr = (parts.next()?.to_string(), parts.next()?.parse().ok()?);
        Some(ReplicaLine { addr, online: parts.next() == Some("online"), offset: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_names_its_replicas_in_both_forms_and_backups_among_them() {
        let info = Info::parse(
            "# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
             slave0:ip=127.0.0.1,port=6380,state=online,offset=14,lag=0\r\nslave1:10.0.0.1,6381,online\r\n\
             slave_bad:ip=1,port=2\r\nslave3:ip=1.1.1.1,port=abc\r\nslave4:ip=10.0.0.9,port=0,state=online\r\n",
        );
        assert_eq!(info.role, Some(Role::Master));
        let line = |host: &str, port, offset| ReplicaLine { addr: (host.into(), port), online: true, offset };
        assert_eq!(info.replicas, [line("127.0.0.1", 6380, 14), line("10.0.0.1", 6381, 0)]);
    }

    #[test]
    fn a_node_tells_which_history_it_holds() {
        let (ours, old, none) = ("a".repeat(40), "b".repeat(40), "0".repeat(40));
        let position = |text: &str| Info::parse(text).position();
        let master = format!("role:master\r\nmaster_replid:{ours}\r\nmaster_repl_offset:60\r\n");
        let restarted = format!("{master}master_replid2:{old}\r\nsecond_repl_offset:51\r\n");
        let before = Some((old, 50));
        assert_eq!(position(&restarted), Some(Position { replid: ours.clone(), offset: 60, before }));
        let fresh = format!("{master}master_replid2:{none}\r\nsecond_repl_offset:-1\r\n");
        assert_eq!(position(&fresh), Some(Position { replid: ours.clone(), offset: 60, before: None }));
        let replica = format!("role:slave\r\nmaster_replid:{ours}\r\nmaster_repl_offset:60\r\n");
        assert_eq!(
            position(&format!("{replica}slave_repl_offset:1\r\n")),
            None,
            "it has nothing to continue from"
        );
        assert_eq!(position(&format!("{replica}slave_repl_offset:59\r\n")).map(|p| p.offset), Some(59));
    }

    #[test]
    fn a_node_tells_what_is_known_about_its_data() {
        assert!(Info::parse("master_restored:1\r\n").restored);
        assert!(Info::parse("master_sync_held:master-forgot\r\n").holds_back);
        assert!(!Info::parse("master_sync_held:stranger\r\n").holds_back);
        assert!(Info::parse("replica_may_differ:1\r\nmaster_failed_commands:0\r\n").may_differ);
        assert!(Info::parse("master_failed_commands:3\r\n").may_differ);
        assert_eq!(Info::parse("master_failed_commands:0\r\n"), Info::default());
    }

    #[test]
    fn a_replica_tells_its_standing() {
        let info = Info::parse(
            "run_id:0123456789012345678901234567890123456789\r\nrole:slave\r\nmaster_host:h\r\nmaster_port:6379\r\n\
             master_link_status:down\r\nmaster_link_down_since_seconds:3\r\nslave_priority:0\r\n\
             slave_repl_offset:77\r\nreplica_announced:0\r\n",
        );
        assert_eq!(info.run_id.unwrap().len(), 40);
        assert_eq!((info.role, info.link_up, info.link_down_ms), (Some(Role::Slave), Some(false), 3000));
        assert_eq!((info.priority, info.offset, info.announced), (Some(0), Some(77), Some(false)));
        assert_eq!((info.master_host.as_deref(), info.master_port), (Some("h"), Some(6379)));
    }
}
