//! The report of `compare`, made from invented results and looked at in a real browser.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use redoubt_harness::binaries::find_in_path;
use redoubt_harness::compare::results::*;
use redoubt_harness::process::Process;
use redoubt_harness::scratch::Scratch;
use serde_json::{Value, json};

use crate::lab::{ends, lab};

const MARKUP: &str = "</pre><img src=x><script>alert()</script> | *a* &amp;";

fn store(results: &Comparison, folder: &Path) {
    fs::write(folder.join("results.json"), serde_json::to_vec(results).unwrap()).unwrap();
}

/// An invented round of ten seconds, with a fault at the third second and latencies that cover the whole plot.
fn round(number: usize, outage_ms: f64, requests: usize) -> Round {
    let outage = Outage { range: 0, from_ms: 3_000.0, to_ms: 3_000.0 + outage_ms, is_open: false };
    let point = |index: usize| {
        let due_ms = 1e4 * index as f64 / requests as f64;
        let outcome =
            if (outage.from_ms..outage.to_ms).contains(&due_ms) { Outcome::Failed } else { Outcome::Ok };
        Point {
            due_ms,
            latency_ms: 10f64.powf((index * 618 % 997) as f64 / 250.0 - 1.0),
            op: if index % 50 == 7 { Op::Read } else { Op::Write },
            outcome,
            range: 0,
            is_lost: number == 3 && (2_900.0..3_000.0).contains(&due_ms),
        }
    };
    let event = |index| Event {
        at_ms: 4_000.0 + index as f64,
        source: "node-2".into(),
        text: format!("{index} {MARKUP}"),
    };
    Round {
        number,
        duration_ms: 1e4,
        faults: vec![FaultRegion {
            name: "kill master".into(),
            victims: vec!["node-1".into()],
            from_ms: 3e3,
            to_ms: 7e3,
        }],
        findings: Counts {
            requests,
            acknowledged: requests / 2,
            failed: requests / 7,
            lost: number / 3 * 17,
            ..Counts::default()
        },
        clients: ["sentinel", "cluster", "virtual-address", "plain"]
            .map(|kind| ClientFigures { kind: kind.into(), outage_ms, ..ClientFigures::default() })
            .into(),
        alone_ms: Some(410.0),
        longest_pause_ms: Some(outage_ms + 5.0),
        written_bytes: Some(12_345_678),
        status_findings: Some(Vec::new()),
        ranges: 1,
        outages: vec![outage],
        outage,
        phases: Some(Phases {
            detection_ms: outage_ms - 300.0,
            election_ms: 170.3,
            promotion_ms: 9.44,
            discovery_ms: 120.26,
        }),
        cost: (number < 3).then_some(Cost {
            processes: 6,
            memory_bytes: 77_000_000,
            connections: 26,
            messages_per_s: 88.8,
            bytes_per_s: 9_000.0,
            cpu_percent: 0.333,
        }),
        events: (0..requests / 100).map(event).collect(),
        requests: (0..requests).map(point).collect(),
        ..Round::default()
    }
}

/// An invented comparison. A system whose name ends in `+set` has an in-sync set.
fn comparison(name: &str, systems: &[&str], requests: usize) -> Comparison {
    let sides =
        systems.iter().map(|system| system.strip_suffix("+set").map_or((*system, 0), |name| (name, 1)));
    let series = sides.flat_map(|(system, target_sync_replicas)| {
        [(Mode::Sentinel, 1_000.0), (Mode::Cluster, 2_000.0)].map(|(mode, outage_ms)| Series {
            system: system.to_string(),
            version: "1.2.3".into(),
            mode,
            target_sync_replicas,
            deployment: "3 masters, 3 replicas".into(),
            rounds: (1..=3)
                .map(|number| round(number, outage_ms + (number * number) as f64 * 10.1, requests))
                .collect(),
            lab_failures: Vec::new(),
        })
    });
    let scenario = ScenarioText {
        name: name.into(),
        description: MARKUP.into(),
        yaml: MARKUP.into(),
        down_after_ms: 1_000,
        ..ScenarioText::default()
    };
    Comparison {
        scenario,
        command: "redoubt-lab compare".into(),
        jobs: 1,
        series: series.collect(),
        ..Comparison::default()
    }
}

/// An invented comparison with two systems, very many requests, faults and events, long words, and failures.
fn crowded() -> Comparison {
    let mut crowded =
        comparison("crowded", &["redoubt", "redoubt+set", "another-system-with-a-long-name"], 100_000);
    crowded.scenario.yaml = "x".repeat(2_000_000);
    crowded.series[2].lab_failures.push("y".repeat(1_000));
    for round in &mut crowded.series[1].rounds {
        round.not_recovered = Some(MARKUP.into());
        let fault = |at_ms| FaultRegion {
            name: MARKUP.into(),
            victims: Vec::new(),
            from_ms: at_ms,
            to_ms: at_ms + 20.0,
        };
        round.faults.extend((7_000..10_000).step_by(70).map(f64::from).map(fault));
    }
    crowded
}

fn chromium(scratch: &Scratch, options: &str, page: &str) -> String {
    let usual = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-sync \
                 --disable-component-update --user-data-dir=profile --enable-logging=stderr --hide-scrollbars";
    let mut args = Vec::from_iter(usual.split(' ').chain(options.split(' ')).map(String::from));
    args.push("--host-resolver-rules=MAP * ~NOTFOUND".into());
    // Chromium's sandbox does not work for root.
    args.extend(nix::unistd::geteuid().is_root().then(|| "--no-sandbox".into()));
    args.push(format!("file://{}/{page}", scratch.path().display()));
    let program = find_in_path("chromium").expect("there is no chromium: run tests/setup --full");
    let ended = Process::run_to_end(&program, &args, scratch.path(), Duration::from_secs(120)).unwrap();
    let complaints = Vec::from_iter(ended.output.lines().filter(|line| line.contains(":CONSOLE")));
    assert!(complaints.is_empty(), "{complaints:?}");
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    ended.output
}

fn numbers(text: &str) -> BTreeSet<String> {
    let text = text.replace(',', "");
    let words = text.split(|sign: char| !sign.is_ascii_digit() && sign != '.');
    words.filter_map(|word| Some(word.trim_matches('.').parse::<f64>().ok()?.to_string())).collect()
}

fn check_view(seen: &Value, json: &str) {
    let what = format!("{} at {} pixels", seen["report"], seen["width"]);
    let figures: Value = serde_json::from_str(json).unwrap();
    let series = figures["series"].as_array().unwrap();
    assert_eq!((&seen["overflowing"], &seen["scrollWidth"]), (&json!([]), &seen["width"]), "{what}");
    assert_eq!(seen["plots"], json!(vec![series.len(); 7]), "{what}");
    assert_eq!(seen["colours"], series.len() / 2, "{what}: each system and setting has its own");
    assert!(seen["header"].as_str().unwrap().contains("down after 1,000"), "{what}");

    let text = seen["text"].as_str().unwrap();
    assert!(text.contains(MARKUP) && seen["foreign"] == 0, "{what}: a text became markup");
    assert_eq!(&numbers(text) - &numbers(json), BTreeSet::new(), "{what}: not in report.json");
    let medians: Vec<(String, Vec<String>)> = serde_json::from_value(seen["medians"].clone()).unwrap();
    assert_eq!(medians.len(), series[0]["figures"].as_object().unwrap().len());
    for (key, cells) in medians {
        let stored = series.iter().map(|column| column["figures"][&key]["median"].as_f64());
        assert!(
            cells.iter().map(|cell| cell.replace(',', "").parse().ok()).eq(stored),
            "{what}: {key} {cells:?}"
        );
    }
}

#[test]
fn with_chromium_the_report_fits_phone_desk_and_two_pages_and_agrees_with_its_json() {
    let scratch = crate::scratch();
    let folders = ["usual", "crowded"].map(|name| (name, scratch.subdir(name).unwrap()));
    store(&comparison("usual", &["redoubt", "redoubt+set"], 2_000), &folders[0].1);
    store(&crowded(), &folders[1].1);
    let summary = ends(0, &mut lab(&scratch, "report ."));
    fs::write(scratch.path().join("look.html"), include_str!("lab_report.html")).unwrap();
    for (scheme, paper) in [(0, "rgb(19, 22, 27)"), (1, "rgb(255, 255, 255)")] {
        let options = format!(
            "--dump-dom --allow-file-access-from-files --blink-settings=preferredColorScheme={scheme}"
        );
        let output = chromium(&scratch, &options, "look.html");
        let views: Vec<Value> =
            serde_json::from_str(output.lines().find_map(|line| line.strip_prefix("seen ")).expect(&output))
                .unwrap();
        assert_eq!(Vec::from_iter(views.iter().map(|seen| seen["width"].clone())), [390, 1_280, 390, 1_280]);
        for seen in &views {
            assert_eq!(seen["paper"], paper);
            let json = scratch.path().join(seen["report"].as_str().unwrap()).join("report.json");
            check_view(seen, &fs::read_to_string(json).unwrap());
        }
    }
    assert!(summary.contains("With redoubt, Sentinel mode lost 17 acknowledged writes"), "{summary}");
    for (name, folder) in folders {
        assert!(fs::metadata(folder.join("report.html")).unwrap().len() < 1_000_000);
        chromium(&scratch, &format!("--print-to-pdf={name}/report.pdf"), &format!("{name}/report.html"));
        let pdf = fs::read(folder.join("report.pdf")).unwrap();
        assert_eq!(memchr::memmem::find_iter(&pdf, "/Type /Page\n").count(), 2, "pages of {name}");
    }
}

#[test]
fn stored_results_give_the_summary_and_the_tables_again() {
    let scratch = crate::scratch();
    assert!(ends(1, &mut lab(&scratch, "report .")).contains("there is no results.json"));
    let mut failed = comparison("failed", &["redoubt"], 0);
    for series in &mut failed.series {
        (series.rounds, series.lab_failures) = (Vec::new(), vec!["a port is taken".into()]);
    }
    for (folder, results) in [("a", comparison("kill|9", &["redoubt"], 100)), ("b", failed)] {
        // The released version wrote neither of these fields.
        let text = json!(results)
            .to_string()
            .replace(r#","target_sync_replicas":0"#, "")
            .replace(r#""is_lost":true,"#, "")
            .replace(r#","is_lost":true"#, "");
        assert!(!text.contains("target_sync_replicas") && !text.contains("is_lost"));
        fs::write(scratch.subdir(folder).unwrap().join("results.json"), text).unwrap();
    }
    let said = ends(0, &mut lab(&scratch, "report ."));
    for part in [
        "Sentinel mode lost 17 acknowledged writes in 3 rounds, Cluster mode 17; try",
        "down after 1,000 ms",
        "0 (0–17)",
        "Report: ./a/report.html",
        "no verdict",
        "Failure of the lab: redoubt Cluster: a port",
    ] {
        assert!(said.contains(part), "{said}");
    }
    let page = fs::read_to_string(scratch.path().join("a/report.html")).unwrap();
    assert!(page.contains("17 writes lost, at times that were not recorded"));
    assert!(!said.contains("Warning"), "{said}");
    assert!(said.lines().all(|line| line.chars().count() <= 80), "{said}");
    let tables = fs::read_to_string(scratch.path().join("comparison.md")).unwrap();
    assert!(
        tables.contains("| kill\\|9 | 1,040 (1,010–1,091) | 2,040 (2,010–2,091) |\n| failed | - | - |"),
        "{tables}"
    );

    fs::write(scratch.path().join("b/results.json"), "{").unwrap();
    assert!(ends(1, &mut lab(&scratch, "report .")).contains("b/results.json is not as"));
}

#[test]
fn both_modes_are_drawn_under_the_faults_of_the_same_round() {
    let (scratch, mut results) = (crate::scratch(), comparison("random", &["redoubt"], 100));
    results.series[1].rounds = vec![round(1, 1_000.0, 100), round(2, 5_000.0, 100), round(3, 2_000.0, 100)];
    results.series.iter_mut().flat_map(|series| &mut series.rounds).for_each(|round| round.findings.lost = 0);
    let shown = |results: &Comparison| {
        store(results, scratch.path());
        ends(0, &mut lab(&scratch, "report ."));
        let json: Value =
            serde_json::from_slice(&fs::read(scratch.path().join("report.json")).unwrap()).unwrap();
        [0, 1].map(|mode| json["series"][mode]["shown_round"]["number"].clone())
    };
    assert_eq!(shown(&results), [3, 3]);
    results.series[0].rounds[1].findings.lost = 1;
    assert_eq!(shown(&results), [2, 2], "a round that lost a write goes first");
}
