//! `redoubt-lab bench clients` and the benchmarks of the proxy, with the libraries that tests/setup installs.

use serde_json::Value;

use crate::compare::results;
use crate::lab::{ends, lab};

#[test]
fn with_python_and_with_node_js_the_recommended_settings_follow_a_failover_in_both_modes() {
    let scratch = crate::scratch();
    let line = "bench clients --library redis-py,ioredis,node-redis,redis-rs --fault sigkill --rounds 1 --patience-s 40 --json figures";
    let said = ends(0, &mut lab(&scratch, line));
    let all: Vec<Value> =
        serde_json::from_slice(&std::fs::read(scratch.path().join("figures")).unwrap()).unwrap();
    assert_eq!(all.len(), 4 * 2 * 2, "{said}");
    for series in all.iter().filter(|series| series["settings"] == "recommended") {
        // 100 ms is ten times a client driver's pause, so a longer gap must come from the failover.
        assert!(series["rounds"][0]["outage_ms"].as_f64() > Some(100.0), "{series}\n{said}");
    }
}

#[test]
fn a_missing_library_is_named_with_its_installation_and_the_others_run() {
    let scratch = crate::scratch();
    let line = "bench clients --mode sentinel --fault sigstop --rounds 1 --markdown --library";
    let said = ends(0, lab(&scratch, line).arg("redis-rb,redis-rs").env("PATH", scratch.path()));
    assert!(said.contains("apt-get install ruby ruby-redis") && said.contains("| redis-rs 1."), "{said}");
    let said = ends(1, lab(&scratch, line).arg("redis-rb").env("PATH", scratch.path()));
    assert!(said.contains("none of these libraries"), "{said}");
}

#[test]
fn with_python_and_with_node_js_libraries_log_in_to_the_deployment_of_init_and_lose_no_write() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let line = "bench clients --init --library redis-py,ioredis,node-redis,redis-rs --fault sigkill --rounds 1 --patience-s 40";
    let all: Vec<Value> = results(&scratch, &format!("{line} --json run/results.json"));
    assert_eq!(all.len(), 4 * 2 * 2, "{all:?}");
    for series in &all {
        assert_eq!(series["logged_in"], series["library"] != "redis-rs", "{series}");
        loses_nothing_and_resumes_as_recommended(series);
    }
}

#[test]
fn with_netns_with_python_and_with_node_js_libraries_leave_a_host_that_is_cut_off() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let line = "bench clients --init --library redis-py,ioredis,node-redis --fault cut --vip --keys 100 --rounds 1 --jobs 3";
    let all: Vec<Value> = results(&scratch, &format!("{line} --patience-s 20 --json run/results.json"));
    assert_eq!(all.len(), 3 * 3 * 2, "{all:?}");
    all.iter().for_each(loses_nothing_and_resumes_as_recommended);
    assert!(all.iter().any(|series| series["mode"] == "vip" && series["fault"] == "cut"), "{all:?}");
}

fn loses_nothing_and_resumes_as_recommended(series: &Value) {
    assert_eq!(series["rounds"][0]["lost"], 0, "{series}");
    assert!(series["settings"] == "installed" || series["rounds"][0]["outage_ms"].is_number(), "{series}");
}

#[test]
fn with_netns_with_python_and_with_node_js_libraries_see_only_pauses_behind_the_proxy() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let line = "bench proxy-faults --library redis-py,ioredis,node-redis,redis-rs --faults 4 --json run/results.json";
    let series: Value = results(&scratch, line);
    let counts = ["libraries", "pauses_ms"].map(|name| series[name].as_array().unwrap().len());
    assert!(counts == [4, 4] && series["closed"] == 0, "{series}");
}

#[test]
fn with_haproxy_both_proxies_are_measured_under_every_load() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let samples: Vec<Value> =
        results(&scratch, "bench proxy --rounds 1 --duration-ms 20 --json run/results.json");
    assert_eq!(samples.len(), 8, "{samples:?}");
    for sample in &samples {
        assert!([2, 3].iter().all(|route| sample["costs"][route]["proxy"].as_f64() > Some(0.0)), "{sample}");
    }
}
