//! Decides which outdated pod is replaced next. No I/O.
//!
//! Kubernetes would restart a pod of each shard at once, and with them most voters. It would also move a master up to
//! three times, since it knows no roles.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// The time after the end of its grace period within which a working machine removes a pod.
const REMOVAL: SignedDuration = SignedDuration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The pod is ending, or does not exist.
    Gone,
    /// The pod should have ended long ago, so its machine is probably dead.
    Stuck,
    /// The node's container does not run.
    Stopped,
    Unready,
    Ready,
}

#[derive(Debug)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub state: State,
    pub is_outdated: bool,
    /// Whether no machine can take the pod, or its machine has stopped reporting.
    pub lacks_machine: bool,
    /// The reason that Kubernetes gives why the pod has no machine, or why a container does not run.
    pub complaint: Option<String>,
}

impl Pod {
    /// Reads the API's objects of a pod and of its StatefulSet.
    pub fn new(name: String, pod: &Value, set: &Value, now: Timestamp) -> Pod {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        let list = |name: &str| status[name].as_array().into_iter().flatten();
        let end = metadata["deletionTimestamp"].as_str();
        let state = if end
            .and_then(|end| end.parse::<Timestamp>().ok())
            .is_some_and(|end| now.duration_since(end) > REMOVAL)
        {
            State::Stuck
        } else if pod.is_null() || end.is_some() {
            State::Gone
        } else if list("conditions").any(|it| it["type"] == "Ready" && it["status"] == "True") {
            State::Ready
        } else if list("containerStatuses")
            .any(|it| it["name"] == "node" && it["state"]["running"].is_object())
        {
            State::Unready
        } else {
            State::Stopped
        };
        let is_outdated = metadata["labels"]["controller-revision-hash"] != set["status"]["updateRevision"];
        let containers = list("initContainerStatuses").chain(list("containerStatuses"));
        let is_well = |it: &&Value| {
            it["state"]["running"].is_object()
                || (it["name"] == "zone" && it["state"]["terminated"]["exitCode"] == 0)
        };
        let failures = containers.filter(|it| !is_well(it)).flat_map(|it| {
            [&it["state"]["terminated"], &it["lastState"]["terminated"], &it["state"]["waiting"]]
        });
        let mut reports = list("conditions").filter(|it| it["type"] == "PodScheduled").chain(failures);
        let complaint = reports.find_map(|it| it["message"].as_str()).map(|text| text.trim().into());
        let has = |kind: &str, key: &str, value: &str| {
            list("conditions").any(|it| it["type"] == kind && it[key] == value)
        };
        // For a silent machine, Kubernetes withdraws the readiness of the pod, and leaves that of its containers.
        let is_silent = has("Ready", "status", "False") && has("ContainersReady", "status", "True");
        let lacks_machine =
            state == State::Stuck || is_silent || has("PodScheduled", "reason", "Unschedulable");
        Pod {
            name,
            uid: metadata["uid"].as_str().unwrap_or_default().into(),
            state,
            is_outdated,
            lacks_machine,
            complaint,
        }
    }
}

/// An outdated pod that need not wait for a healthy deployment, since the new template may be its cure.
pub fn broken(pods: &[Pod]) -> Option<&Pod> {
    let is_only_one = pods.iter().filter(|pod| pod.state != State::Ready).count() == 1;
    // The kubelet restarts a container that has merely crashed, so a template in doubt must not take its pod.
    let is_on_trial = pods.iter().any(|pod| match pod.state {
        State::Gone => true,
        State::Stopped => !pod.is_outdated,
        State::Unready => !pod.is_outdated && pod.complaint.is_some(),
        State::Stuck | State::Ready => false,
    });
    pods.iter().filter(|pod| pod.is_outdated).find(|pod| match pod.state {
        State::Stopped => !is_on_trial,
        State::Unready => is_only_one,
        State::Gone | State::Stuck | State::Ready => false,
    })
}

/// The next pod of a healthy deployment.
pub fn next(pods: &[Pod], is_master: impl Fn(&str) -> bool) -> Option<&Pod> {
    pods.iter().filter(|pod| pod.is_outdated).min_by_key(|pod| is_master(&pod.name))
}

/// Whether no pod has to be replaced, and all are ready except for some that lack a machine.
pub fn awaits_only_machines(pods: &[Pod]) -> bool {
    let is_done = |pod: &Pod| !pod.is_outdated && (pod.state == State::Ready || pod.lacks_machine);
    pods.iter().all(is_done) && pods.iter().any(|pod| pod.lacks_machine)
}

#[cfg(test)]
mod tests {
    use super::State::*;
    use super::*;

    fn pods(all: [(State, bool); 3]) -> Vec<Pod> {
        let pod = |(name, (state, is_outdated)): (&str, _)| Pod {
            name: name.into(),
            uid: name.into(),
            state,
            is_outdated,
            lacks_machine: false,
            complaint: None,
        };
        ["a", "b", "c"].into_iter().zip(all).map(pod).collect()
    }

    #[test]
    fn a_bad_template_reaches_no_second_running_node_and_a_rollback_replaces_the_first() {
        for state in [Gone, Stopped, Unready] {
            assert!(broken(&pods([(state, false), (Unready, true), (Ready, true)])).is_none());
            assert_eq!(
                broken(&pods([(state, true), (Ready, false), (Ready, false)])).is_some(),
                state != Gone
            );
        }
    }

    #[test]
    fn a_crashed_pod_gets_no_template_that_is_in_doubt() {
        let beside = |first, last| pods([first, (Stopped, true), last]);
        assert!(broken(&beside((Stopped, false), (Ready, true))).is_none());
        assert!(broken(&beside((Gone, true), (Ready, true))).is_none());
        assert!(broken(&beside((Stopped, false), (Ready, false))).is_none());
        // The first pod may be waiting for the others, unless one of its containers fails.
        let mut all = beside((Unready, false), (Stopped, true));
        assert!(broken(&all).is_some());
        all[0].complaint = Some("Bad directive".into());
        assert!(broken(&all).is_none());
    }

    #[test]
    fn a_failure_to_read_the_zone_counts_only_until_that_has_succeeded() {
        for (code, complaint) in [(1, Some("403")), (0, None)] {
            let state =
                |code: u8, message| serde_json::json!({"terminated": {"exitCode": code, "message": message}});
            let zone = serde_json::json!({"name": "zone", "state": state(code, None), "lastState": state(1, Some("403"))});
            let pod = serde_json::json!({"status": {"initContainerStatuses": [zone]}});
            assert_eq!(
                Pod::new("a".into(), &pod, &Value::Null, Timestamp::now()).complaint.as_deref(),
                complaint
            );
        }
    }

    #[test]
    fn a_pod_on_a_dead_machine_holds_up_no_cure() {
        let ending = serde_json::json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        for (now, is_cured) in [("2026-01-01T00:00:10Z", false), ("2026-01-01T00:01:00Z", true)] {
            let mut all = pods([(Ready, true), (Stopped, true), (Ready, true)]);
            all[0] = Pod::new("a".into(), &ending, &Value::Null, now.parse().unwrap());
            assert_eq!(broken(&all).is_some(), is_cured);
        }
    }

    #[test]
    fn a_missing_machine_is_excused_only_if_no_pod_has_to_be_replaced() {
        use serde_json::json;
        let unready = |containers| json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": containers}]);
        let drained = json!([{"type": "PodScheduled", "reason": "Unschedulable"}]);
        for (conditions, is_excused) in [(drained, true), (unready("True"), true), (unready("False"), false)]
        {
            let mut all = pods([(Ready, false); 3]);
            assert!(!awaits_only_machines(&all));
            all[0] = Pod::new(
                "a".into(),
                &json!({"status": {"conditions": conditions}}),
                &Value::Null,
                Timestamp::now(),
            );
            assert_eq!(awaits_only_machines(&all), is_excused);
            all[1].is_outdated = true;
            assert!(!awaits_only_machines(&all));
        }
    }

    #[test]
    fn the_master_goes_last() {
        let chosen = |all| next(&pods(all), |name| name == "a").map(|pod| pod.name.clone());
        assert_eq!(chosen([(Ready, true), (Ready, false), (Ready, true)]).unwrap(), "c");
        assert_eq!(chosen([(Ready, true), (Ready, false), (Ready, false)]).unwrap(), "a");
        assert_eq!(chosen([(Ready, false); 3]), None);
    }
}
