//! A node's replication state as clients see it: INFO's section and the reply to ROLE.
//!
//! The fields are plain data, filled in by the code that holds the state. Their names and order are Redis 7.2's, since
//! Sentinel and other tools read them by name and people by eye.

use std::fmt::Write;

use super::hold::Hold;
use super::lineage::ReplId;

/// Appends a line of INFO. A line break in the value becomes a space: tools would read what follows it as further
/// fields, and values such as host names come from clients.
pub fn write_field(out: &mut String, name: &str, value: &dyn std::fmt::Display) {
    const LINE_ENDS: [char; 2] = ['\r', '\n'];
    let start = out.len();
    let _ = write!(out, "{name}:{value}");
    if out[start..].contains(LINE_ENDS) {
        let line = out.split_off(start).replace(LINE_ENDS, " ");
        out.push_str(&line);
    }
    out.push_str("\r\n");
}

/// The state of a replica's link to its master, by the names that ROLE uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Not connected; the replica will try to connect.
    Connect,
    /// Waiting for the connection to the master to be made.
    Connecting,
    /// Exchanging REPLCONF and PSYNC.
    Handshake,
    /// Receiving or loading a snapshot.
    Sync,
    /// The replica follows its master's stream.
    Connected,
}

impl LinkState {
    /// The state's name in ROLE.
    pub fn as_str(self) -> &'static str {
        match self {
            LinkState::Connect => "connect",
            LinkState::Connecting => "connecting",
            LinkState::Handshake => "handshake",
            LinkState::Sync => "sync",
            LinkState::Connected => "connected",
        }
    }
}

/// The progress of a coordinated FAILOVER, as `master_failover_state` shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailoverState {
    /// No FAILOVER is in progress.
    #[default]
    NoFailover,
    /// Waiting for the FAILOVER's target to have the whole stream.
    WaitingForSync,
    /// Asking the FAILOVER's target to take over.
    InProgress,
}

impl FailoverState {
    /// The state's name in INFO.
    pub fn as_str(self) -> &'static str {
        match self {
            FailoverState::NoFailover => "no-failover",
            FailoverState::WaitingForSync => "waiting-for-sync",
            FailoverState::InProgress => "failover-in-progress",
        }
    }
}

/// The progress of a snapshot transfer from the master to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferInfo {
    /// The snapshot's announced size in bytes: -1 before the announcement, 0 if its end is marked instead.
    pub total_bytes: i64,
    /// The number of snapshot bytes received.
    pub read_bytes: u64,
    /// Seconds since the last bytes of the snapshot were received.
    pub last_io_seconds_ago: u64,
}

/// The replication fields of INFO that only a replica shows.
#[derive(Clone, Debug, PartialEq)]
pub struct UpstreamInfo {
    /// The master's host as it was given.
    pub host: String,
    /// The master's port.
    pub port: u16,
    /// The state of the link to the master.
    pub state: LinkState,
    /// Seconds since data last came from the master; `None` unless connected.
    pub last_io_seconds_ago: Option<u64>,
    /// The replication offset received so far; 1, as in Redis, if there is nothing to continue from.
    pub read_offset: u64,
    /// The replication offset applied so far; 1, as in Redis, if there is nothing to continue from.
    pub applied_offset: u64,
    /// The snapshot transfer in progress, if any.
    pub transfer: Option<TransferInfo>,
    /// Seconds since the link to the master was lost; `None` if it never was up.
    pub down_since_seconds: Option<u64>,
    /// `replica-priority`.
    pub priority: u32,
    /// `replica-read-only`.
    pub read_only: bool,
    /// `replica-announced`.
    pub announced: bool,
    /// The number of the master's commands that failed on this replica since its last full sync. If there are any,
    /// their data differ.
    pub failed_commands: u64,
    /// Why the replica keeps its data instead of copying its master.
    pub hold: Option<Hold>,
    /// The replica's data may differ from the master's.
    pub may_differ: bool,
    /// The replica had other numbers of keys than the master at the same offset.
    pub has_other_counts: bool,
    /// The number of stream bytes that this replica buffers until its full synchronisation ends.
    pub ahead_bytes: u64,
}

/// One replica's line in INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// The replica's announced address, or else that of its connection.
    pub ip: String,
    /// The replica's announced port.
    pub port: i64,
    /// The name of the replica's state.
    pub state: &'static str,
    /// The replication offset that the replica has acknowledged.
    pub ack_offset: u64,
    /// Seconds since the replica's last acknowledgement; 0 unless it is online.
    pub lag_seconds: u64,
}

/// The backlog's fields in INFO. Without a backlog, all but the size are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogInfo {
    /// Whether there is a backlog.
    pub active: bool,
    /// `repl-backlog-size`, in bytes.
    pub size: u64,
    /// The offset of the backlog's first byte, counting from 1.
    pub first_byte_offset: u64,
    /// The number of bytes in the backlog.
    pub histlen: u64,
    /// The memory that the backlog uses, in bytes.
    pub memory_bytes: usize,
}

/// The section `# Replication` of INFO.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplicationInfo {
    /// This node is a former master that waits to be confirmed.
    pub guarded: bool,
    /// A replica has reported that this master lost writes in a restart.
    pub forgot: bool,
    /// This node is a master whose data were declared a restore.
    pub restored: bool,
    /// The delay imposed on writers for a replica that is far behind, in ms.
    pub write_delay_ms: u64,
    /// `proxy_sessions` and `proxy_sessions_bytes`, which are shown only if there are any.
    pub sessions: (usize, usize),
    /// The fields about the master; set only on a replica.
    pub upstream: Option<UpstreamInfo>,
    /// The number of replicas, including those without a line of their own in INFO.
    pub connected_replicas: usize,
    /// The number of replicas with a small enough lag, if `min-replicas-to-write` is in force.
    pub good_replicas: Option<usize>,
    /// The replicas that get a line of their own in INFO.
    pub replicas: Vec<ReplicaInfo>,
    /// The hosts and ports of the replicas that cannot attach, since this master waits for its automatic set.
    pub waiting_replicas: Vec<(String, i64)>,
    /// The progress of the running FAILOVER, if any.
    pub failover: FailoverState,
    /// `master_replid`.
    pub replid: ReplId,
    /// `master_replid2`.
    pub replid2: ReplId,
    /// `master_repl_offset`.
    pub offset: u64,
    /// `second_repl_offset`, -1 without a second id.
    pub second_offset: i64,
    /// The backlog's fields in INFO.
    pub backlog: BacklogInfo,
}

impl ReplicationInfo {
    /// Appends the lines of INFO's replication section (without its title) to `out`.
    pub fn format(&self, out: &mut String) {
        let mut field = |name: &str, value: &dyn std::fmt::Display| write_field(out, name, value);
        field("role", &if self.upstream.is_some() { "slave" } else { "master" });
        if self.guarded {
            field("master_rejoin_guard", &"waiting");
        }
        if self.forgot {
            field("master_forgot", &1);
        }
        if self.restored {
            field("master_restored", &1);
        }
        if let Some(upstream) = &self.upstream {
            upstream.format(&mut field);
        }
        field("connected_slaves", &self.connected_replicas);
        if let Some(good) = self.good_replicas {
            field("min_slaves_good_slaves", &good);
        }
        for (i, replica) in self.replicas.iter().enumerate() {
            let ReplicaInfo { ip, port, state, ack_offset, lag_seconds } = replica;
            let line = format!("ip={ip},port={port},state={state},offset={ack_offset},lag={lag_seconds}");
            field(&format!("slave{i}"), &line);
        }
        for (i, (ip, port)) in self.waiting_replicas.iter().enumerate() {
            field(&format!("waiting_replica{i}"), &format!("ip={ip},port={port}"));
        }
        if self.write_delay_ms > 0 {
            field("repl_write_delay_ms", &self.write_delay_ms);
        }
        if let (count @ 1.., bytes) = self.sessions {
            field("proxy_sessions", &count);
            field("proxy_sessions_bytes", &bytes);
        }
        field("master_failover_state", &self.failover.as_str());
        field("master_replid", &self.replid);
        field("master_replid2", &self.replid2);
        field("master_repl_offset", &self.offset);
        field("second_repl_offset", &self.second_offset);
        field("repl_backlog_active", &u8::from(self.backlog.active));
        field("repl_backlog_size", &self.backlog.size);
        field("repl_backlog_first_byte_offset", &self.backlog.first_byte_offset);
        field("repl_backlog_histlen", &self.backlog.histlen);
    }
}

impl UpstreamInfo {
    fn format(&self, field: &mut dyn FnMut(&str, &dyn std::fmt::Display)) {
        let connected = self.state == LinkState::Connected;
        let or_minus_one = |seconds: Option<u64>| seconds.map_or(-1, |s| s as i64);
        field("master_host", &self.host);
        field("master_port", &self.port);
        field("master_link_status", &if connected { "up" } else { "down" });
        field("master_last_io_seconds_ago", &or_minus_one(self.last_io_seconds_ago));
        field("master_sync_in_progress", &u8::from(self.state == LinkState::Sync));
        field("slave_read_repl_offset", &self.read_offset);
        field("slave_repl_offset", &self.applied_offset);
        if let Some(transfer) = &self.transfer {
            transfer.format(field);
        }
        if !connected {
            field("master_link_down_since_seconds", &or_minus_one(self.down_since_seconds));
        }
        field("slave_priority", &self.priority);
        field("slave_read_only", &u8::from(self.read_only));
        field("replica_announced", &u8::from(self.announced));
        if self.ahead_bytes > 0 {
            field("replica_full_sync_buffer_size", &self.ahead_bytes);
        }
        if let Some(hold) = self.hold {
            field("master_sync_held", &hold.as_str());
        }
        if self.may_differ {
            field("replica_may_differ", &1);
        }
        if self.has_other_counts {
            field("replica_keys_differ", &1);
        }
        if self.failed_commands > 0 {
            field("master_failed_commands", &self.failed_commands);
        }
    }
}

impl TransferInfo {
    fn format(&self, field: &mut dyn FnMut(&str, &dyn std::fmt::Display)) {
        let TransferInfo { total_bytes, read_bytes, last_io_seconds_ago } = *self;
        let percent = if total_bytes == 0 { 0.0 } else { read_bytes as f64 / total_bytes as f64 * 100.0 };
        field("master_sync_total_bytes", &total_bytes);
        field("master_sync_read_bytes", &read_bytes);
        field("master_sync_left_bytes", &(total_bytes - read_bytes as i64));
        field("master_sync_perc", &format_args!("{percent:.2}"));
        field("master_sync_last_io_seconds_ago", &last_io_seconds_ago);
    }
}

/// The reply to ROLE, for the server to encode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// A master's reply: `master`, the offset, and each online replica's address, port and acknowledged offset.
    Master {
        /// `master_repl_offset`.
        offset: u64,
        /// Each online replica's address, port and acknowledged offset, all sent as strings.
        replicas: Vec<(String, i64, u64)>,
    },
    /// A replica's reply: `slave`, with its master, link state and offset.
    Replica {
        /// The master's host.
        host: String,
        /// The master's port.
        port: u16,
        /// The state of the link to the master.
        state: LinkState,
        /// The applied replication offset; -1 unless the replica is connected.
        offset: i64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master() -> ReplicationInfo {
        ReplicationInfo {
            guarded: false,
            forgot: false,
            restored: false,
            write_delay_ms: 0,
            sessions: (0, 0),
            upstream: None,
            connected_replicas: 2,
            good_replicas: Some(1),
            waiting_replicas: Vec::new(),
            replicas: vec![ReplicaInfo {
                ip: "10.0.0.2".into(),
                port: 6380,
                state: "online",
                ack_offset: 41,
                lag_seconds: 1,
            }],
            failover: FailoverState::NoFailover,
            replid: ReplId::parse(&[b'a'; 40]).expect("forty letters"),
            replid2: ReplId::NONE,
            offset: 42,
            second_offset: -1,
            backlog: BacklogInfo {
                active: true,
                size: 1 << 20,
                first_byte_offset: 1,
                histlen: 42,
                memory_bytes: 16384,
            },
        }
    }

    #[test]
    fn a_master_shows_its_replicas_and_its_history() {
        let mut text = String::new();
        master().format(&mut text);
        let zeros = "0".repeat(40);
        let id = "a".repeat(40);
        let expected = format!(
            "role:master\r\nconnected_slaves:2\r\nmin_slaves_good_slaves:1\r\n\
             slave0:ip=10.0.0.2,port=6380,state=online,offset=41,lag=1\r\n\
             master_failover_state:no-failover\r\nmaster_replid:{id}\r\nmaster_replid2:{zeros}\r\n\
             master_repl_offset:42\r\nsecond_repl_offset:-1\r\nrepl_backlog_active:1\r\n\
             repl_backlog_size:1048576\r\nrepl_backlog_first_byte_offset:1\r\nrepl_backlog_histlen:42\r\n"
        );
        assert_eq!(text, expected);
    }

    #[test]
    fn a_host_name_adds_no_lines() {
        let mut info = master();
        info.replicas[0].ip = "a\r\nrole:slave".into();
        let mut text = String::new();
        info.format(&mut text);
        assert!(text.contains("\r\nslave0:ip=a  role:slave,port="), "{text}");
    }

    #[test]
    fn a_replica_shows_its_link_and_its_transfer() {
        let upstream = UpstreamInfo {
            host: "10.0.0.1".into(),
            port: 6379,
            state: LinkState::Sync,
            last_io_seconds_ago: None,
            read_offset: 7,
            applied_offset: 5,
            transfer: Some(TransferInfo { total_bytes: 300, read_bytes: 100, last_io_seconds_ago: 2 }),
            down_since_seconds: None,
            priority: 100,
            read_only: true,
            announced: true,
            failed_commands: 0,
            hold: None,
            may_differ: false,
            has_other_counts: false,
            ahead_bytes: 0,
        };
        let mut text = String::new();
        ReplicationInfo { upstream: Some(upstream), ..master() }.format(&mut text);
        let expected = "role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\n\
            master_link_status:down\r\nmaster_last_io_seconds_ago:-1\r\nmaster_sync_in_progress:1\r\n\
            slave_read_repl_offset:7\r\nslave_repl_offset:5\r\nmaster_sync_total_bytes:300\r\n\
            master_sync_read_bytes:100\r\nmaster_sync_left_bytes:200\r\nmaster_sync_perc:33.33\r\n\
            master_sync_last_io_seconds_ago:2\r\nmaster_link_down_since_seconds:-1\r\n\
            slave_priority:100\r\nslave_read_only:1\r\nreplica_announced:1\r\nconnected_slaves:2\r\n";
        assert!(text.starts_with(expected), "{text}");
    }
}
