//! Scenarios as they are shipped and as people write them, and the schedules that they give.

use serde_json::Value;

use super::*;

#[test]
fn the_shipped_scenarios_load_and_every_key_is_documented() {
    fn documented(value: &Value) {
        value.as_array().into_iter().flatten().for_each(documented);
        for (key, inner) in value.as_object().into_iter().flatten() {
            assert!(include_str!("../../../../configs/lab/README.md").contains(&format!("`{key}`")), "{key}");
            documented(inner);
        }
    }
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../configs/lab");
    for (scenario, text) in
        Scenarios::load(&[folder.into(), format!("{folder}/size").into()], None).unwrap().0
    {
        assert!(!text.description.is_empty(), "{}", text.name);
        let ordered = serde_json::to_value(&scenario).unwrap();
        documented(&ordered);
        assert_eq!(serde_json::from_value::<Scenario>(ordered).unwrap(), scenario);
    }
}

#[test]
fn every_shipped_scenario_runs_on_the_files_of_init_as_they_are() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../configs/lab");
    let mut scenarios = Scenarios::load(&[folder.into()], None).unwrap();
    scenarios.use_init(&[]).unwrap();
    for (scenario, text) in scenarios.0 {
        assert_eq!(scenario.targets(scenario.modes[0]), [1], "{}", text.name);
        assert_eq!(scenario.with_target(1), scenario, "{}", text.name);
    }
}

#[test]
fn a_mistake_is_named_with_its_place() {
    let fault = |more: &str| format!("faults:\n- {{do: kill, at-ms: 0, {more}}}");
    for (yaml, complaint) in [
        ("# nothing", "the file is empty"),
        ("load:\n  rat: 5", "unknown field `rat`, expected one of `rate`"),
        ("load:\n\trate: 50", "line 2 is indented with a tab"),
        ("load: {rate: 0}", "load.rate: expected 10 to 100000, found 0"),
        ("load: {value-bytes: [16, 1000000]}", "the MB of a round"),
        ("target-sync-replicas: [0, 9]", "target-sync-replicas: expected 0 to 4, found 9"),
        ("dataset: {value-bytes: 1000}", "dataset: add `keys`"),
        ("dataset: {keys: 1e12}", "the GB of the dataset"),
        ("slow-disks: {sync-ms: 5, mb-per-s: 0}", "slow-disks.mb-per-s: expected 1 to"),
        ("duration-ms: 5s", "duration-ms: invalid type"),
        ("cluster: {clients: [{kind: sentinel, count: 1}]}", "belongs to the other mode"),
        ("sentinel: {clients: []}", "name some clients"),
        ("random: {do: [], every-ms: 100, for-ms: 100}", "a list of words"),
        (&fault("target: boss, for-ms: 1"), "expected one of `master`"),
        (&fault("target: master, for-ms: 9000"), "raise duration-ms"),
        (&fault("target: master, for-ms: 1, kbit: 9"), "faults[0].kbit: only `do: slow-link`"),
        (&fault("target: master, for-ms: 1, times: 2"), "only `do: rolling-restart`"),
        (&fault("target: master, for-ms: 1, how: empty"), "only `do: damage`"),
        (&fault("target: master, for-ms: 1, how: burn"), "expected one of `flip-bit`"),
        ("random: {do: rolling-restart, every-ms: 100, for-ms: 100}", "cannot be drawn at random"),
        ("{Repeat: '2', load: {rate: fast}}", "load.rate: invalid type"),
        ("init-options: --no-tls", "add `init: true`"),
        ("{init: true, init-options: --port=1}", "leave out --port"),
        ("{init: true, cluster: {masters: 2}}", "`init` needs three hosts"),
        ("cluster: {hosts: 3}", "add `init: true`"),
        ("{init: true, cluster: {masters: 11}}", "the number of `hosts`"),
        ("{init: true, cluster: {masters: 4, hosts: 3}}", "an equal share of the nodes"),
        ("{init: true, cluster: {masters: 6, replicas: 3, hosts: 3}}", "cluster.hosts: expected 4 to 10"),
        ("{init: true, sentinel: {sentinels: 5}}", "one more than `replicas`"),
        (&fault("target: zone, for-ms: 1"), "needs the key `zones`"),
        ("faults: {do: kill-agent, target: master, at-ms: 0, for-ms: 1}", "`virtual-address`"),
        ("faults: {do: unplug-clients, target: master, at-ms: 0, for-ms: 1}", "needs `init: true`"),
        ("faults: {do: hang-sentinel, target: all, at-ms: 0, for-ms: 1}", "needs `modes: sentinel`"),
        ("{Repeat: 2, repeat: 3}", "`repeat` stands twice"),
    ] {
        let error = Scenario::parse(yaml).unwrap_err();
        assert!(error.contains(complaint), "{error}");
    }
}

#[test]
fn quotes_capitals_and_a_single_value_for_a_list_mean_the_same() {
    let plain = "{description: ZIPF 10, modes: [cluster], duration-ms: 2000, idle-ms: 1000, host-names: true,
        node-config: [requirepass A_b], load: {distribution: zipf, value-bytes: [16, 20]},
        faults: [{do: clock-jump, target: [master], at-ms: 0, for-ms: 1000, by-ms: -5}]}";
    let other = "{description: ZIPF 10, modes: Cluster, duration_ms: '2000', Idle-MS: 1e3, host-names: 'Yes',
        node-config: requirepass A_b, load: {distribution: ZIPF, value-bytes: ['16', 20]},
        faults: {do: CLOCK_JUMP, target: Master, at-ms: 0, for-ms: 1_000, by-ms: '-5'}}";
    assert_eq!(Scenario::parse(other).unwrap(), Scenario::parse(plain).unwrap());
}

#[test]
fn a_scenario_runs_with_a_set_and_without_unless_its_own_lines_decide() {
    let targets =
        |yaml| [Mode::Sentinel, Mode::Cluster].map(|mode| Scenario::parse(yaml).unwrap().targets(mode));
    assert_eq!(targets("faults: []"), [[0, 1], [0, 1]]);
    assert_eq!(targets("target-sync-replicas: 2"), [[2], [2]]);
    assert_eq!(targets("sentinel: {redoubt-config: target-sync-replicas 2}"), [vec![2], vec![0, 1]]);
    assert_eq!(targets("node-config: max-unacknowledged-ms 100"), [[0], [0]]);
    assert_eq!(targets("init: true"), [[1], [1]]);
    assert_eq!(targets("{init: true, init-options: --no-in-sync}"), [[0], [0]]);
}

#[test]
fn a_name_stays_in_the_folder_of_the_run_and_a_description_stays_text() {
    let folder = tempfile::tempdir().unwrap();
    let load = |name| {
        let path = folder.path().join(name);
        std::fs::write(&path, r#"description: "a\e[2Jb""#).unwrap();
        Scenario::load(&path)
    };
    assert!(load("...yaml").unwrap_err().to_string().contains("rename it"));
    assert_eq!(load("own.yaml").unwrap().1.description, "a [2Jb");
}

#[test]
fn a_file_from_windows_means_the_same() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!("\u{feff}{}", DEFAULT.replace('\n', "\r\n"));
    std::fs::write(&file, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    assert_eq!(Scenario::load(file.path()).unwrap().0, Scenario::parse(DEFAULT).unwrap());
}

#[test]
fn a_seed_repeats_a_random_schedule_that_ends_with_the_load() {
    let scenario =
        Scenario::parse("random: {do: [kill, partition], every-ms: [100, 500], for-ms: [0, 3000]}").unwrap();
    let draw = |seed| schedule::draw(&scenario, &mut schedule::generator(seed));
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
    assert!(draw(1).len() > 10 && draw(1).iter().all(|fault| fault.check(scenario.duration_ms).is_ok()));
}
