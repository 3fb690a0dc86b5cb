//! A release named `redoubt`, in a namespace of its own that enforces the restricted Pod Security level.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use redoubt_harness::scratch::Scratch;
use serde_json::{Value, json};

use crate::writer::Login;
use crate::{CHART, Mode, block, containing, must, output, root, scratch, script, until};

pub const MEMBERS: &str = "-l redoubt/member-of";

pub struct Release {
    pub mode: Mode,
    pub namespace: String,
    /// The name with which those of the objects begin.
    pub name: &'static str,
    /// One of [`crate::HELMS`].
    pub helm: &'static str,
    pub scratch: Scratch,
}

impl Release {
    pub fn new(mode: Mode) -> Release {
        let namespace = format!("{mode:?}-{:06x}", rand::random::<u32>() >> 8).to_lowercase();
        let release = Release::at(mode, &namespace, "redoubt");
        release.kubectl(&format!("create namespace {namespace}"));
        release
            .kubectl(&format!("label namespace {namespace} pod-security.kubernetes.io/enforce=restricted"));
        release
    }

    /// A deployment whose namespace something else creates.
    pub fn at(mode: Mode, namespace: &str, name: &'static str) -> Release {
        Release { mode, namespace: namespace.into(), name, helm: "helm", scratch: scratch() }
    }

    pub fn installed(mode: Mode) -> Release {
        let release = Release::new(mode);
        release.install("");
        release
    }

    /// Returns the notes.
    pub fn install(&self, options: &str) -> String {
        self.install_chart(CHART, options)
    }

    pub fn install_chart(&self, chart: &str, options: &str) -> String {
        let mode = if self.mode == Mode::Cluster { "--set mode=cluster" } else { "" };
        must(self.helm(&format!("install redoubt {chart} --timeout 10m {mode} {options}")))
    }

    pub fn try_upgrade(&self, options: &str) -> Result<String, String> {
        self.helm(&format!("upgrade redoubt {CHART} --reuse-values {options}"))
    }

    pub fn upgrade(&self, options: &str) {
        must(self.try_upgrade(&format!("--timeout 10m {options}")));
    }

    /// Runs an upgrade that cannot end. After `meanwhile`, its hook loses its account, as when Helm's time runs out.
    pub fn hanging_upgrade(&self, options: &str, complaint: &str, meanwhile: impl FnOnce()) {
        std::thread::scope(|scope| {
            let upgrade = scope.spawn(|| self.try_upgrade(&format!("{options} --timeout 10m")));
            until(|| containing(self.try_kubectl("logs job/redoubt-settle")?, complaint));
            meanwhile();
            self.kubectl("delete serviceaccount redoubt-hooks");
            upgrade.join().unwrap().unwrap_err();
            must(containing(self.kubectl("logs job/redoubt-settle"), "The time is up"));
        });
    }

    /// Requires that `helm test` passes. On a busy machine it may meet a passing change of the in-sync set.
    pub fn passes_its_test(&self) {
        must(until(|| match self.helm("test redoubt --logs") {
            Err(why) if why.contains("(set-changes)") => Err(why),
            result => Ok(result),
        }));
    }

    /// Requires that the hook `prepare` refuses an upgrade for this reason.
    pub fn refuses(&self, options: &str, why: &str) {
        self.try_upgrade(options).unwrap_err();
        must(containing(self.kubectl("logs job/redoubt-prepare"), why));
        assert_eq!(self.get("job redoubt-prepare", ".status.failed"), ["1"]);
    }

    /// Runs lines of the shell, in which `kubectl` and `helm` mean this namespace, beside the files of [`Release::file`].
    pub fn shell(&self, lines: &str) -> Result<String, String> {
        let folder = self.scratch.path().display();
        let lines =
            format!("cd '{folder}'\nkubectl() {{ command kubectl -n {} \"$@\"; }}\n{lines}", self.namespace);
        output(
            Command::new("bash")
                .env("HELM_NAMESPACE", &self.namespace)
                .args(["-eo", "pipefail", "-c", &lines]),
        )
    }

    /// Runs the manual's commands that have these words.
    pub fn as_in_the_manual(&self, words: &str) -> String {
        self.as_in_the_manual_with("", words)
    }

    /// Likewise, after a line that sets the commands' variables.
    pub fn as_in_the_manual_with(&self, variables: &str, words: &str) -> String {
        let manual = fs::read_to_string(root().join("docs/kubernetes.md")).unwrap();
        let chart = format!("'{}'", root().join(CHART).display());
        must(self.shell(&format!("{variables}\n{}", block(&manual, words).replace(CHART, &chart))))
    }

    pub fn helm(&self, line: &str) -> Result<String, String> {
        script(&format!("run {} -n {} {line}", self.helm, self.namespace))
    }

    pub fn try_kubectl(&self, line: &str) -> Result<String, String> {
        script(&format!("tool kubectl -n {} {line}", self.namespace))
    }

    #[track_caller]
    pub fn kubectl(&self, line: &str) -> String {
        must(self.try_kubectl(line))
    }

    pub fn first_pod(&self) -> String {
        format!("{}{}-0", self.name, if self.mode == Mode::Cluster { "-shard0" } else { "" })
    }

    pub fn ctl(&self, line: &str) -> Result<String, String> {
        self.try_kubectl(&format!("exec {} -- redoubtctl {line} --probe-timeout 5s", self.first_pod()))
    }

    /// Waits until all pods are ready, and `status` has no finding.
    pub fn heals(&self) {
        self.finds_only(&[]);
    }

    /// Likewise, after a fault at which the manual lets a node set its data aside: a power cut, a failover that may break
    /// off, or the return of a volume that has left its shard. Deletes such files as the manual says, and reports them.
    pub fn heals_with_data_set_aside(&self) {
        self.deletes_data_set_aside(&[]);
    }

    /// Likewise, while `status` may have the findings with these names. Returns those that it has.
    fn deletes_data_set_aside(&self, names: &[&str]) -> Vec<Value> {
        let findings = self.finds_only(&[names, &["data-set-aside"]].concat());
        let Some(finding) = findings.iter().find(|it| it["name"] == "data-set-aside") else {
            return findings;
        };
        println!("{finding}");
        self.as_in_the_manual("dump.rdb.aside");
        self.finds_only(names)
    }

    /// If all pods are on two machines, requires that `status` says so, and moves a replica as the manual says.
    pub fn spreads_over_three_machines(&self) {
        let machines = || BTreeSet::from_iter(self.of_pods("spec.nodeName")).len();
        if machines() == 3 {
            return;
        }
        assert!(!self.deletes_data_set_aside(&["zone-stops-service"]).is_empty());
        let masters = Login::of(self).masters(self);
        let replica = self.of_pods("metadata.name").into_iter().find(|pod| !masters.contains(pod)).unwrap();
        let machine = self.machine_of(&replica);
        self.as_in_the_manual_with(&format!("replica={replica}"), "pvc/data-$replica");
        until(|| (machines() == 3).then_some(()).ok_or(format!("{replica} is not on the third machine")));
        let answer = self.as_in_the_manual_with(&format!("machine=node{machine}"), "uncordon $machine");
        assert_eq!(answer.trim(), format!("node/node{machine} uncordoned"));
    }

    /// Waits until all pods are ready, and `status` has only findings with these names. Returns them.
    fn finds_only(&self, names: &[&str]) -> Vec<Value> {
        until(|| {
            self.try_kubectl(&format!("wait pod {MEMBERS} --for condition=Ready --timeout 20s"))?;
            let status: Value = serde_json::from_str(&self.ctl("status --json")?).unwrap();
            let findings = status["findings"].as_array().unwrap();
            let trouble = findings.iter().find(|it| !names.iter().any(|name| it["name"] == *name));
            trouble.map_or(Ok(findings.clone()), |finding| Err(finding.to_string()))
        })
    }

    /// The number of the deployed revision.
    pub fn revision(&self) -> String {
        self.get("secret -l owner=helm,status=deployed", ".items[0].metadata.labels.version").remove(0)
    }

    /// Runs the command of `kubectl` that a message advises.
    pub fn obey(&self, advice: &str) {
        must(self.shell(advice.split('`').find(|part| part.starts_with("kubectl")).expect(advice)));
    }

    /// The number of a pod's machine.
    pub fn machine_of(&self, pod: &str) -> String {
        self.get(&format!("pod {pod}"), ".spec.nodeName")[0].replace("node", "")
    }

    /// Kills a pod's node, and waits until it is started again.
    pub fn kill(&self, pod: &str) {
        let container = self.get(&format!("pod {pod}"), ".status.containerStatuses[0].containerID").remove(0);
        let restarts = || self.get(&format!("pod {pod}"), ".status.containerStatuses[0].restartCount");
        let before = restarts();
        must(script(&format!("kill {} {}", self.machine_of(pod), container.replace("containerd://", ""))));
        until(|| (restarts() != before).then_some(()).ok_or(format!("{pod} is not restarted")));
    }

    pub fn host(&self, service: &str) -> String {
        format!("{service}.{}.svc.cluster.local", self.namespace)
    }

    /// The words at a JSONPath of some objects.
    pub fn get(&self, objects: &str, path: &str) -> Vec<String> {
        self.kubectl(&format!("get {objects} -o jsonpath={{{path}}}"))
            .split_whitespace()
            .map(String::from)
            .collect()
    }

    /// A field of each member's pod.
    pub fn of_pods(&self, path: &str) -> Vec<String> {
        self.get(&format!("pod {MEMBERS}={}", self.name), &format!(".items[*].{path}"))
    }

    pub fn secret(&self, name: &str, key: &str) -> String {
        let template = self.file("template", &format!("{{{{index .data {key:?} | base64decode}}}}"));
        self.kubectl(&format!("get secret {name} -o go-template-file={}", template.display()))
    }

    pub fn apply(&self, object: &Value) {
        self.kubectl(&format!("apply -f {}", self.file("object.json", &object.to_string()).display()));
    }

    pub fn add_claim_for_backups(&self) {
        self.apply(&json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        }));
    }

    /// The option of Helm that passes these values.
    pub fn values(&self, values: &Value) -> String {
        format!("-f {}", self.file("values.json", &values.to_string()).display())
    }

    pub fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.scratch.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = "logs -l app.kubernetes.io/name --all-containers --prefix --ignore-errors --tail 400";
            for (name, line) in
                [("pods", "get pod -o wide --show-labels"), ("events", "events"), ("logs", logs)]
            {
                self.file(
                    name,
                    &self.try_kubectl(&format!("{line} --request-timeout 20s")).unwrap_or_else(|why| why),
                );
            }
        }
        drop(
            self.try_kubectl(&format!(
                "delete namespace {} --wait=false --request-timeout 20s",
                self.namespace
            )),
        );
    }
}
