//! Runs `figures` in a scratch repository, whose programs are a script that hands out prepared results.

use std::fs;
use std::time::Duration;

use redoubt_harness::compare::results::{Comparison, Mode, Round, Series};
use redoubt_harness::compare::scenario::{INIT_DOWN_AFTER_MS, Scenario};
use redoubt_harness::json::write_json;
use redoubt_harness::tool::output_of;
use redoubt_harness::wait;
use serde_json::json;

use super::*;
use crate::bench::speed::rows::ROWS;

const STUB: &str = r#"#!/bin/sh
[ "$1" = --version ] && exec echo 'redoubt-node 9.9.9 (speaks Redis 7) (commit abc)'
for out; do :; done
step=$(basename "$(dirname "$out")")
echo "$step" >>calls
[ -e "$step.sh" ] && . "./$step.sh"
[ "$1" = compare ] && mkdir "$out" && out=$out/results.json
cp "$step.json" "$out"
"#;
const TEMPLATE: &str = "{{version}}
{{run scenarios/* compare --scenario faults/*.yaml --also …}}
{{scenarios}}
harmed: {{harmed}}; misread: {{misread}}; behind: {{behind}}
{{run node/speed bench speed --server …}}
{{speed node/speed get}}
";
const README: &str = "a <!-- loss --><!-- /loss --> b <!-- figures -->old<!-- /figures --> c";
const PLACES: &str = "<!-- loss -->{{lost scenarios/kill sentinel}}<!-- /loss -->
<!-- figures -->{{outage scenarios/hang cluster redoubt}}<!-- /figures -->";

struct Repository(tempfile::TempDir);

impl Repository {
    fn new() -> Repository {
        let it = Repository(tempfile::Builder::new().prefix("redoubt figures").tempdir().unwrap());
        for (file, text) in
            [(template::PAGE, TEMPLATE), (template::README, PLACES), ("README.md", README), ("stub", STUB)]
        {
            it.put(file, text);
        }
        // Another process writes the programs, since a file that another test's child has inherited open cannot be run.
        for name in store::PROGRAMS.iter().chain(&["redoubt-lab"]) {
            let mut install = std::process::Command::new("install");
            output_of(install.arg("-D").arg(it.path("stub")).arg(it.path("build").join(name)), "").unwrap();
        }
        SYSTEMS[1..].iter().for_each(|peer| it.put(&format!("target/peers/{peer}"), peer));
        it.scenario("hang", &[Mode::Sentinel, Mode::Cluster], |rounds| {
            (rounds[0].outage.to_ms, rounds[0].findings.lost) = (9_000.0, 4);
        });
        it.scenario("kill", &[Mode::Sentinel], |rounds| {
            (rounds[0].findings.stale_reads, rounds[1].findings.lost) = (1, 7);
            (rounds[2].unchecked, rounds[2].not_recovered) = (true, Some("no master".into()));
        });
        it.speeds(&[3.0, 2.0, 6.0]);
        it
    }

    /// Prepares a scenario with one round for each system.
    fn scenario(&self, name: &str, modes: &[Mode], change: fn(&mut [Round])) {
        let mut round = Round::default();
        (round.outage.to_ms, round.findings.acknowledged) = (1_000.0, 500);
        let (mut rounds, mut comparison) = (vec![round; 3], Comparison::default());
        change(&mut rounds);
        (comparison.scenario.name, comparison.scenario.down_after_ms) = (name.into(), 3_000);
        for (system, round) in SYSTEMS.into_iter().zip(rounds) {
            comparison.series.extend(modes.iter().map(|&mode| {
                let (version, target_sync_replicas, deployment, lab_failures) = Default::default();
                let (system, rounds) = (system.into(), vec![round.clone()]);
                Series { system, version, mode, target_sync_replicas, deployment, rounds, lab_failures }
            }));
        }
        self.put(&format!("faults/{name}.yaml"), "");
        write_json(&self.path(&format!("{name}.json")), &comparison).unwrap();
    }

    fn speeds(&self, costs: &[f64]) {
        let samples = SYSTEMS.iter().zip(costs).map(|(server, cost)| {
            json!({"server": server, "request": "get", "pipeline": 1, "cpu_us": cost, "per_second": 1, "p50_us": 1, "p99_us": 1})
        });
        write_json(&self.path("speed.json"), &Vec::from_iter(samples)).unwrap();
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn put(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        write(&self.path(file), text).unwrap();
    }

    fn text(&self, file: &str) -> String {
        read(&self.path(file)).unwrap()
    }

    async fn run(&self, parts: &str) -> Result<()> {
        let [root, build, target] = ["", "build", "target"].map(|folder| self.path(folder));
        run(&Options {
            root,
            build,
            target,
            jobs: 1,
            parts: parts.split_whitespace().map(String::from).collect(),
        })
        .await
    }

    async fn refuses(&self, parts: &str, expected: &str) {
        let error = self.run(parts).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!self.path("docs/figures.md").exists());
        assert_eq!(self.text("README.md"), README);
    }
}

#[tokio::test]
async fn the_manual_is_written_only_when_all_is_measured_and_shows_the_bad_results_too() {
    let it = Repository::new();
    it.put("hang.sh", "exit 1");
    it.put("speed.sh", "echo 'leaving out a row' >&2");
    it.refuses("", "scenarios/hang: the lab ended with exit status 1: see ").await;
    assert!(it.text("target/figures/figures.md").contains("node/speed is not measured yet"));
    it.put("hang.sh", "");
    it.put("speed.sh", "");
    for _ in 0..2 {
        it.run("").await.unwrap();
        assert_eq!(it.text("calls"), "hang\nkill\nspeed\nhang\nspeed\n");
        assert_eq!(
            it.text("docs/figures.md"),
            "9.9.9 (commit abc)
redoubt-lab compare --scenario faults/*.yaml --also …
| `hang` | 3 | 9,000 (**4**) | 1,000 | 1,000 | 9,000 (**4**) | 1,000 | 1,000 |
| `kill` | 3 | 1,000 | 1,000 (**7**) | 1,000† (**?**) | - | - | - |
harmed: `hang` in both modes; misread: `kill` under Sentinels; behind: `hang` in both modes
redoubt-lab bench speed --server …
3.00 | 2.00 | 6.00 | 1.50
"
        );
        assert_eq!(
            it.text("README.md"),
            "a <!-- loss -->0 of 500 | 7 of 500 | at least 0 of 500†<!-- /loss --> b \
             <!-- figures -->9,000 (9,000), **4 lost**<!-- /figures --> c"
        );
        assert_eq!(it.text("docs/figures.svg").matches("does not apply").count(), 2);
    }
}

#[tokio::test]
async fn an_interrupted_run_ends_its_lab_and_goes_on_with_that_step() {
    let it = Repository::new();
    it.put("kill.sh", "trap 'kill $!; : >ended; exit' TERM; sleep 100 & : >hangs; wait");
    let appears =
        async |file| wait::until(file, Duration::from_secs(60), async || read(&it.path(file))).await.unwrap();
    tokio::select! {
        outcome = it.run("") => panic!("{outcome:?}"),
        _ = appears("hangs") => {}
    }
    appears("ended").await;
    it.put("kill.sh", "");
    it.run("").await.unwrap();
    assert_eq!(it.text("calls"), "hang\nkill\nkill\nspeed\n");
}

#[tokio::test]
async fn results_outlast_the_lab_but_not_their_scenario_or_their_build() {
    let it = Repository::new();
    it.refuses("speed", "there is no part 'speed': choose from node, scenarios").await;
    it.run("scenarios").await.unwrap();
    it.put("faults/kill.yaml", "repeat: 2");
    it.run("scenarios").await.unwrap();
    it.put("build/redoubt-lab", "another");
    it.run("scenarios/hang").await.unwrap();
    assert_eq!(it.text("calls"), "hang\nkill\nkill\n");
    for file in ["build/redoubt-sentinel", "target/peers/valkey-9.1", "target/figures/origin.json"] {
        let before = it.text(file);
        it.put(file, &(before.replace(" cores", "0 cores") + "\n"));
        it.refuses("", "has results of another build or machine (9.9.9").await;
        it.put(file, &before);
    }
    fs::remove_file(it.path("build/redoubtctl")).unwrap();
    it.refuses("", "run 'make lab'").await;
}

#[tokio::test]
async fn a_missing_figure_is_an_error() {
    let it = Repository::new();
    for (place, error) in [
        ("{{cpu_percent scenarios/kill sentinel}}", "the results lack cpu_percent of redoubt"),
        ("{{lost scenarios/kill cluster}}", "the results lack redoubt in cluster mode"),
        ("{{speed node/speed set}}", "the results lack the row 'set'"),
        ("{{speed node/other get}}", "there is no step node/other"),
    ] {
        it.put(template::PAGE, &format!("{TEMPLATE}{place}"));
        it.refuses("", error).await;
    }
    for costs in [&[3.0, 2.0][..], &[0.0; 3]] {
        let it = Repository::new();
        it.speeds(costs);
        it.refuses("", "the results lack a figure").await;
    }
}

#[tokio::test]
async fn redoubt_stands_beside_the_peers_with_either_policy() {
    let (it, mut samples) = (Repository::new(), Vec::new());
    for (system, rate) in [("redoubt-node", 1), (SYSTEMS[1], 2), (SYSTEMS[2], 3)] {
        for (is_durable, per_second) in [(true, rate), (false, 10 * rate)] {
            samples.push(json!({
                "system": system, "version": "", "is_peer": rate > 1, "is_durable": is_durable, "load": "one client",
                "round": 1, "per_second": per_second, "p50_ms": 1, "p99_ms": 1
            }));
        }
    }
    write_json(&it.path("rates.json"), &samples).unwrap();
    let places = "{{run durable/rates bench durable --also …}}
{{durable durable/rates always everysec one client}}; {{durable durable/rates always always one client}}";
    it.put(template::PAGE, &format!("{TEMPLATE}{places}"));
    it.run("").await.unwrap();
    assert!(it.text("docs/figures.md").ends_with("\n1 | 20 | 30; 1 | 2 | 3"));
}

#[test]
fn the_lab_accepts_the_commands_of_the_real_template() {
    for step in template::steps(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap() {
        let mut words = Vec::from_iter(step.words.iter().map(String::as_str));
        if words.ends_with(&["…"]) {
            words.truncate(words.len() - 2);
        }
        words.insert(0, "redoubt-lab");
        words.extend([if step.is_comparison() { "--out" } else { "--json" }, "results"]);
        if let Err(error) = crate::command().try_get_matches_from(words) {
            panic!("{}: {error}", step.name);
        }
    }
}

#[test]
fn the_real_templates_name_only_their_steps_and_leave_the_settings_of_init_alone() {
    let (it, root) = (Repository::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    let steps = template::steps(&root).unwrap();
    let options =
        Options { root, build: it.path("build"), target: it.path("target"), jobs: 1, parts: Vec::new() };
    let (store, root) = (Store::open(&options).unwrap(), &options.root);
    let [page, places] = [template::PAGE, template::README]
        .map(|file| Page::load(&store, &steps).unwrap().fill(&root.join(file)).unwrap());
    template::with_marked_places(read(&root.join("README.md")).unwrap(), &places).unwrap();
    ROWS.iter().for_each(|row| assert!(page.contains(&format!("| `{}`", row.name)), "{}", row.name));
    for step in steps.iter().filter(|step| step.is_comparison() && !step.is_in(SCENARIOS)) {
        let scenario = Scenario::parse(step.recipe.split_once('\n').unwrap().1).unwrap();
        assert!(scenario.init && !scenario.memory_disks, "{}", step.name);
        if step.name == "loss/sentinel" {
            // The peers get their safeguard, which Redoubt's own lines set back to the defaults.
            assert_eq!(scenario.node_config, ["min-replicas-to-write 1", "min-replicas-max-lag 2"]);
            assert_eq!(
                scenario.sentinel.redoubt_config,
                ["min-replicas-to-write 0", "min-replicas-max-lag 10"]
            );
            assert_eq!(scenario.directives().len(), 2);
        } else {
            assert!(scenario.directives().is_empty(), "{}", step.name);
        }
        assert_eq!((scenario.down_after_ms, scenario.dataset.keys), (INIT_DOWN_AFTER_MS, 1_000_000));
    }
}
