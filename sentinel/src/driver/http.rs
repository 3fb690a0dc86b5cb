//! The Sentinel's answers on `http-port`. A question comes through the loop's queue, as a client's command does.

use redoubt_net::http::{Answer, Metrics, Question, Request};

use super::{Driver, info};
use crate::core::timers::Ms;

/// The fields of SENTINEL MASTER that are metrics: field, metric, and the divisor of its value.
const OF_MASTER: [(&str, &str, f64); 7] = [
    ("quorum", "redis_sentinel_master_setting_ckquorum", 1.0),
    ("failover-timeout", "redis_sentinel_master_setting_failover_timeout", 1.0),
    ("parallel-syncs", "redis_sentinel_master_setting_parallel_syncs", 1.0),
    ("config-epoch", "redis_sentinel_master_config_epoch", 1.0),
    ("last-ok-ping-reply", "redis_sentinel_master_last_ok_ping_reply_seconds", 1e3),
    ("down-after-milliseconds", "redoubt_sentinel_master_setting_down_after_seconds", 1e3),
    ("insync-replicas", "redoubt_sentinel_master_insync_replicas", 1.0),
];

impl Driver {
    /// Answers a question of the HTTP server.
    pub(super) fn answer_http(&self, request: Request, now: Ms) {
        let is_protected =
            self.settings.protected_mode == Some(true) && self.acl.default_user().needs_no_password();
        let answer = match request.question {
            _ if is_protected && !request.is_local => Answer::Forbidden(
                "This Sentinel is in protected mode, and answers only on the loopback. Give the default user a password, or \
                 set 'protected-mode no'.",
            ),
            Question::Metrics => {
                Answer::Figures { info: info::text(self, &[], now), metrics: self.metrics(now) }
            }
            Question::Ready => Answer::Check(self.core.check_ready().map_err(String::from)),
            Question::Master | Question::Replica { .. } => Answer::NoNode,
        };
        request.answer(answer);
    }

    /// The metrics that INFO does not have.
    fn metrics(&self, now: Ms) -> Metrics {
        let mut metrics = Metrics::of_program("sentinel", self.core.check_ready().is_ok());
        for master in self.core.figures(now) {
            let field = |name: &str| {
                master.fields.iter().find(|field| field.0 == name).map_or("", |field| field.1.as_str())
            };
            let address = format!("{}:{}", field("ip"), field("port"));
            let labels = [("master_name", field("name")), ("master_address", address.as_str())];
            for (name, metric, divisor) in OF_MASTER {
                if let Ok(value) = field(name).parse::<f64>() {
                    metrics.gauge(
                        metric,
                        &format!("From the field {name} of SENTINEL MASTER."),
                        &labels,
                        value / divisor,
                    );
                }
            }
            for (metric, help, count) in [
                ("redis_sentinel_master_ok_slaves", "The replicas that are not down.", master.replicas_up),
                (
                    "redis_sentinel_master_ok_sentinels",
                    "The Sentinels that are not down.",
                    master.sentinels_up,
                ),
            ] {
                metrics.gauge(metric, help, &labels, count as f64);
            }
            for host in &master.hosts {
                let labels = [labels[0], ("node_address", host.node.as_str())];
                metrics.flag(
                    "redoubt_sentinel_vip_host_able",
                    "Whether the node's host could hold the virtual IP.",
                    &labels,
                    host.is_able,
                );
                metrics.flag(
                    "redoubt_sentinel_vip_host_holding",
                    "Whether the node's host answers for the virtual IP.",
                    &labels,
                    host.is_holding,
                );
            }
            let is_failing_over = field("flags").contains("failover_in_progress");
            let metric = "redoubt_sentinel_master_failover_in_progress";
            metrics.flag(metric, "Whether this Sentinel has begun a failover.", &labels, is_failing_over);
            let (Ok(message) | Err(message)) = &master.quorum;
            metrics.flag(
                "redis_sentinel_master_ckquorum_status",
                "Whether SENTINEL CKQUORUM finds that a failover is possible.",
                &[labels[0], ("message", message.as_str())],
                master.quorum.is_ok(),
            );
        }
        metrics
    }
}
