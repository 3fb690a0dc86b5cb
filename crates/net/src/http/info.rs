//! Turns the text of INFO into metrics, so that a figure exists once and both show the same.
//!
//! Fields that are one number are looked up in `names.rs`. This file has those with parts, such as a replica's line, and those
//! whose labels come from other fields. A new numeric field needs no entry: it appears as `redoubt_` and its name.

use std::collections::HashMap;

use super::metrics::{Kind, Labels, Metrics};
use super::names::{self, Place};

/// The fields that are labels of `redis_instance_info`.
const INSTANCE_LABELS: [&str; 10] = [
    "role",
    "redis_version",
    "redis_build_id",
    "redis_mode",
    "os",
    "maxmemory_policy",
    "tcp_port",
    "run_id",
    "process_id",
    "master_replid",
];

/// The codes of the errors that the programs themselves answer with.
const ERROR_CODES: &str = "ASK BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT INPROG INVALIDOBJ IOERR LOADING \
    MASTERDOWN MISCONF MOVED NOAUTH NOGOODSLAVE NOGROUP NOMASTERLINK NOPERM NOPROOF NOPROTO NOQUORUM NOREPLICAS NOSCRIPT \
    NOTBUSY NOTREADY OOM READONLY REDIRECT TRYAGAIN UNBLOCKED UNCOMMITTED UNKILLABLE WRONGPASS WRONGTYPE";

/// The fields of one INFO, by name.
struct Fields<'a>(HashMap<&'a str, &'a str>);

impl<'a> Fields<'a> {
    /// The value of an INFO field; empty if there is none.
    fn get(&self, name: &str) -> &'a str {
        self.0.get(name).copied().unwrap_or_default()
    }
}

impl Metrics {
    /// Adds the figures of `info`, which has the form of INFO or CLUSTER INFO. Returns the fields that this module does not know
    /// what to do with, so that tests can require that there are none.
    pub fn add_info<'a>(&mut self, info: &'a str) -> Vec<&'a str> {
        let lines =
            || info.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(':'));
        let fields = Fields(lines().collect());
        self.add_instance(&fields);
        lines()
            .filter(|(name, value)| self.add_field(name, value, &fields).is_none())
            .map(|(name, _)| name)
            .collect()
    }

    /// Adds what redis_exporter says of a server as a whole.
    fn add_instance(&mut self, fields: &Fields<'_>) {
        if fields.get("redis_version").is_empty() {
            return;
        }
        self.gauge("redis_up", "Always 1. A server that is down has 'up' 0 instead.", &[], 1.0);
        let labels = INSTANCE_LABELS.map(|name| (name, fields.get(name)));
        self.gauge("redis_instance_info", "The server's role, versions and ids.", &labels, 1.0);
        if let Some((now_us, uptime)) =
            number(fields.get("server_time_usec")).zip(number(fields.get("uptime_in_seconds")))
        {
            self.gauge(
                "redis_start_time_seconds",
                "Unix time of the start.",
                &[],
                (now_us / 1e6 - uptime).floor(),
            );
        }
        if fields.get("role") == "slave" {
            let [host, port] = master_labels(fields);
            let labels = [host, port, ("read_only", fields.get("slave_read_only"))];
            self.gauge("redis_slave_info", "The replica's master.", &labels, 1.0);
        }
        // INFO leaves an empty database out, and a graph of an empty node would have no line.
        if !fields.get("role").is_empty() {
            self.add_database("db0", "keys=0,expires=0");
        }
    }

    /// Adds the samples of one field. Returns `None` if the field has no place.
    fn add_field(&mut self, name: &str, value: &str, fields: &Fields<'_>) -> Option<()> {
        let is_numbered = |prefix| name.strip_prefix(prefix).is_some_and(|n: &str| n.parse::<u32>().is_ok());
        let certificate =
            name.strip_prefix("tls_").and_then(|rest| rest.strip_suffix("_cert_expires_in_seconds"));
        if let Some(place) = names::place_of(name) {
            self.add_listed(name, value, place, fields)?;
        } else if let Some(command) = name.strip_prefix("cmdstat_") {
            self.add_command(command, value);
        } else if let Some(command) = name.strip_prefix("latency_percentiles_usec_") {
            self.add_percentiles(command, value, fields.get(&format!("cmdstat_{command}")));
        } else if let Some(code) = name.strip_prefix("errorstat_") {
            self.add_errors(code, value, fields)?;
        } else if is_numbered("db") {
            self.add_database(name, value);
        } else if is_numbered("slave") {
            self.add_replica(value)?;
        } else if is_numbered("master") {
            self.add_watched_master(value)?;
        } else if let Some(kind) = certificate {
            // INFO shows 0 for a certificate that is not set, which must not look like one that has expired.
            if fields.get(&format!("tls_{kind}_cert_serial")) != "none" {
                let (metric, source) =
                    ("redoubt_tls_cert_expires_in_seconds", "tls_*_cert_expires_in_seconds");
                self.add_sample(metric, source, &[("kind", kind)], number(value)?);
            }
        } else if !(is_numbered("listener") || name.ends_with("_human") || INSTANCE_LABELS.contains(&name)) {
            self.add_unlisted(name, number(value)?)?;
        }
        Some(())
    }

    /// Adds the count of an error code. A script chooses its own codes, which may be keys, so those get one label.
    fn add_errors(&mut self, code: &str, value: &str, fields: &Fields<'_>) -> Option<()> {
        let is_known = |code: &str| ERROR_CODES.split(' ').any(|known| known == code);
        let (mut label, mut count) = (code, part(value, "count")?);
        if !is_known(code) {
            let is_other = |name: &str| name.strip_prefix("errorstat_").is_some_and(|code| !is_known(code));
            let others = fields.0.iter().filter(|(name, _)| is_other(name));
            (label, count) = ("other", others.filter_map(|(_, value)| part(value, "count")).sum());
        }
        self.add_sample("redis_errors_total", "errorstat_*", &[("err", label)], count);
        Some(())
    }

    fn add_listed(&mut self, name: &str, value: &str, place: &Place, fields: &Fields<'_>) -> Option<()> {
        match place {
            Place::Number { metric, divisor } => {
                let value = number(value)?;
                // A time of -1 means "never" in any unit.
                self.add_sample(metric, name, &[], if value < 0.0 { value } else { value / divisor });
            }
            Place::OfMaster(metric) => self.add_sample(metric, name, &master_labels(fields), number(value)?),
            Place::State(metric) => self.add_sample(metric, name, &[("state", value)], 1.0),
            Place::LeftOut => {}
        }
        Some(())
    }

    fn add_unlisted(&mut self, name: &str, value: f64) -> Option<()> {
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return None;
        }
        let (metric, value) = match name.strip_suffix("_ms") {
            // redis_exporter passes all of CLUSTER INFO on under its names.
            _ if name.starts_with("cluster_") => (format!("redis_{name}"), value),
            Some(time) => (format!("redoubt_{time}_seconds"), value / 1e3),
            None => (format!("redoubt_{name}"), value),
        };
        self.family(&metric, Kind::Untyped, &help(name)).add("", &[], value);
        Some(())
    }

    fn add_command(&mut self, command: &str, parts: &str) {
        for (metric, name, divisor) in [
            ("redis_commands_total", "calls", 1.0),
            ("redis_commands_duration_seconds_total", "usec", 1e6),
            ("redis_commands_rejected_calls_total", "rejected_calls", 1.0),
            ("redis_commands_failed_calls_total", "failed_calls", 1.0),
        ] {
            if let Some(value) = part(parts, name) {
                self.add_sample(metric, "cmdstat_*", &[("cmd", command)], value / divisor);
            }
        }
    }

    /// Adds a command's percentiles as a summary. As in redis_exporter, `quantile` is in percent.
    fn add_percentiles(&mut self, command: &str, percentiles: &str, totals: &str) {
        let Some((sum, count)) = part(totals, "usec").zip(part(totals, "calls")) else { return };
        let family =
            self.family("redis_latency_percentiles_usec", Kind::Summary, &help("latency_percentiles_usec_*"));
        family.add("_sum", &[("cmd", command)], sum);
        family.add("_count", &[("cmd", command)], count);
        for (name, value) in percentiles.split(',').filter_map(|part| part.split_once('=')) {
            if let Some((percent, value)) = name.strip_prefix('p').zip(number(value)) {
                family.add("", &[("cmd", command), ("quantile", percent)], value);
            }
        }
    }

    fn add_database(&mut self, db: &str, parts: &str) {
        for (metric, name, divisor) in [
            ("redis_db_keys", "keys", 1.0),
            ("redis_db_keys_expiring", "expires", 1.0),
            ("redis_db_avg_ttl_seconds", "avg_ttl", 1e3),
            ("redoubt_db_hashes_with_expiring_fields", "subexpiry", 1.0),
        ] {
            if let Some(value) = part(parts, name) {
                self.add_sample(metric, "db*", &[("db", db)], value / divisor);
            }
        }
    }

    fn add_replica(&mut self, line: &str) -> Option<()> {
        // The replica chooses its address, which may have commas.
        let (ip, parts) = line.strip_prefix("ip=")?.rsplit_once(",port=")?;
        let port = parts.split(',').next()?;
        let labels = [("slave_ip", ip), ("slave_port", port), ("slave_state", word(parts, "state")?)];
        self.add_sample("redis_connected_slave_offset_bytes", "slave*", &labels, part(parts, "offset")?);
        self.add_sample("redis_connected_slave_lag_seconds", "slave*", &labels, part(parts, "lag")?);
        Some(())
    }

    fn add_watched_master(&mut self, line: &str) -> Option<()> {
        // A master's name may have commas.
        let (name, parts) = line.strip_prefix("name=")?.rsplit_once(",status=")?;
        let status = parts.split(',').next()?;
        let labels =
            [("master_name", name), ("master_address", word(parts, "address")?), ("master_status", status)];
        self.add_sample("redis_sentinel_master_status", "master*", &labels, u8::from(status == "ok").into());
        self.add_sample("redis_sentinel_master_slaves", "master*", &labels[..2], part(parts, "slaves")?);
        self.add_sample(
            "redis_sentinel_master_sentinels",
            "master*",
            &labels[..2],
            part(parts, "sentinels")?,
        );
        Some(())
    }

    /// Adds a sample of `metric`, which comes from `field`.
    fn add_sample(&mut self, metric: &str, field: &str, labels: Labels<'_>, value: f64) {
        self.family(metric, names::kind_of(metric), &help(field)).add("", labels, value);
    }
}

fn help(field: &str) -> String {
    format!("From the field {field} of INFO.")
}

fn master_labels<'a>(fields: &Fields<'a>) -> [(&'a str, &'a str); 2] {
    ["master_host", "master_port"].map(|name| (name, fields.get(name)))
}

/// A field's value as a number. A status is 1 if all is well.
fn number(text: &str) -> Option<f64> {
    match text {
        "ok" | "up" => Some(1.0),
        "err" | "fail" | "down" => Some(0.0),
        _ => text.parse().ok().filter(|number: &f64| number.is_finite()),
    }
}

/// The value of `name` in `a=1,b=2`.
fn word<'a>(parts: &'a str, name: &str) -> Option<&'a str> {
    parts.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

fn part(parts: &str, name: &str) -> Option<f64> {
    number(word(parts, name)?)
}
