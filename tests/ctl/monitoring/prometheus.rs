//! A Prometheus with the shipped files, at short intervals and with alerts that fire at once, and `promtool`.

use std::collections::BTreeSet;
use std::process::Command;

use redoubt_harness::tool::output_of;
use serde_json::Value;

use super::*;

pub struct Prometheus {
    _process: Process,
    port: PortLease,
    /// The alerts that the test has not yet seen firing.
    pub unseen: BTreeSet<String>,
}

impl Prometheus {
    /// Starts it with these targets for the jobs of nodes, Sentinels and agents, and with `more_jobs`.
    pub fn start(dir: &Path, targets: [&[PortLease]; 3], more_jobs: &str) -> Prometheus {
        output_of(Command::new("promtool").args(["check", "config"]).arg(shipped("prometheus.yml")), "")
            .unwrap();
        let list = |addresses: Vec<String>| format!("{addresses:?}");
        let mut changes = vec![("15s".to_owned(), "1s".to_owned())];
        changes.extend(targets.into_iter().zip(9121..).map(|(ports, usual)| {
            let old = (1..=3).map(|host| format!("10.0.0.{host}:{usual}")).collect();
            (list(old), list(ports.iter().map(|port| port.addr().to_string()).collect()))
        }));
        std::fs::write(dir.join("prometheus.yml"), adapted("prometheus.yml", &changes) + more_jobs).unwrap();
        let rules = adapted("alerts.yml", &[]);
        let at_once: Vec<&str> =
            rules.lines().filter(|line| !line.trim_start().starts_with("for: ")).collect();
        std::fs::write(dir.join("alerts.yml"), at_once.join("\n")).unwrap();
        let unseen =
            rules.lines().filter_map(|line| Some(line.split_once("- alert: ")?.1.to_owned())).collect();
        let [port] = ports();
        let listen = format!("--web.listen-address={}", port.addr());
        let process =
            start("prometheus", &["--config.file=prometheus.yml", "--storage.tsdb.path=data", &listen], dir);
        Prometheus { _process: process, port, unseen }
    }

    /// The `data` of an answer of Prometheus's API.
    async fn api(&self, path: &str) -> Result<Value, String> {
        match get(self.port.addr(), &format!("/api/v1/{path}")).await? {
            (200, body) => Ok(serde_json::from_str::<Value>(&body).unwrap()["data"].take()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Waits until `query` has a result.
    pub async fn has_data(&self, query: &str) {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let probe = async || match self.api(&format!("query?query={encoded}")).await?["result"].get(0) {
            Some(_) => Ok(()),
            None => Err("no data".to_owned()),
        };
        wait::calmly_until(query, LIMIT, probe).await.unwrap();
    }

    async fn alerts(&self) -> Result<Vec<Value>, String> {
        Ok(self.api("alerts").await?["alerts"].as_array().cloned().unwrap_or_default())
    }

    /// Waits until all rules have been evaluated after this call, and none fires.
    pub async fn is_silent(&self) {
        let mut first_rounds = None;
        let probe = async || {
            let rules = self.api("rules").await?;
            let rounds: Vec<Value> = rules["groups"]
                .as_array()
                .unwrap()
                .iter()
                .map(|group| group["lastEvaluation"].clone())
                .collect();
            if first_rounds
                .get_or_insert_with(|| rounds.clone())
                .iter()
                .zip(&rounds)
                .any(|(first, last)| first == last)
            {
                return Err("a group of rules has not been evaluated".to_owned());
            }
            let alerts = self.alerts().await?;
            if alerts.is_empty() { Ok(()) } else { Err(Value::from(alerts).to_string()) }
        };
        wait::calmly_until("no alert fires", LIMIT, probe).await.unwrap();
    }

    /// Waits until the alert `name` fires: for the program at `port`, or without one for the deployment.
    pub async fn fires(&mut self, name: &str, port: Option<&PortLease>) {
        let instance = Value::from(port.map(|port| port.addr().to_string()));
        let is_wanted =
            |alert: &&Value| alert["labels"]["alertname"] == name && alert["labels"]["instance"] == instance;
        let probe = async || {
            let alerts = self.alerts().await?;
            let found = alerts.iter().find(is_wanted).cloned();
            found.ok_or_else(|| {
                Value::from_iter(alerts.iter().map(|alert| alert["labels"].clone())).to_string()
            })
        };
        let alert = wait::calmly_until(&format!("{name} fires for {instance}"), LIMIT, probe).await.unwrap();
        let summary = alert["annotations"]["summary"].as_str().unwrap();
        assert!(!summary.contains("error expanding") && !summary.contains("  "), "{alert}");
        assert!(alert["labels"]["deployment"].is_string(), "{alert}");
        self.unseen.remove(name);
    }
}

/// Requires that `promtool` has no complaint about the metrics at `port`.
pub async fn promtool_accepts(port: &PortLease) {
    let metrics = answers(port, "/metrics", 200, "redoubt_build_info").await;
    output_of(Command::new("promtool").args(["check", "metrics"]), &metrics).unwrap();
}

/// The queries of the dashboard's panels and variables, with all nodes of the deployment `main` chosen.
pub fn dashboard_queries() -> Vec<String> {
    let chosen = [("$deployment", "main"), ("$instance", ".+"), ("$__rate_interval", "1m")];
    let text = adapted("dashboard.json", &chosen.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let all = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let targets = all(&dashboard["panels"]).into_iter().flat_map(|panel| all(&panel["targets"]));
    let variables = all(&dashboard["templating"]["list"]).into_iter().filter_map(|variable| {
        let (series, label) = variable["query"]
            .as_str()?
            .strip_prefix("label_values(")?
            .strip_suffix(')')?
            .rsplit_once(", ")?;
        Some(format!(
            "label_replace({series}, \"found\", \"yes\", \"{label}\", \".+\") unless on (found) vector(1)"
        ))
    });
    targets.map(|target| target["expr"].as_str().unwrap().to_owned()).chain(variables).collect()
}
