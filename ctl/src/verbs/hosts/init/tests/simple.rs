//! `--simple-login` and `--cache` in the folder.

use super::{HOSTS, contents, init};
use crate::folder::files::{self, SENTINEL};
use crate::folder::{Folder, adopt};

const NODE: &str = "node-6379.conf";

#[test]
fn both_options_reach_a_new_host_and_a_rebuilt_folder() {
    for layout in
        ["sentinel --witness 10.0.0.3 --no-tls", "sentinel --vip 10.0.0.9/24 --haproxy", "cluster --shards 5"]
    {
        let scratch = tempfile::tempdir().unwrap();
        init(scratch.path(), &format!("--mode {layout} --cache --simple-login --out @ {HOSTS}")).unwrap();
        init(scratch.path(), "--join @ --replaces 10.0.0.1 10.0.0.4").unwrap();
        let folder = Folder::read(scratch.path()).unwrap();
        let blueprint = adopt::blueprint_of_all(folder.blueprint.hosts.clone(), &folder.hosts).unwrap();
        let mut rebuilt = Folder::new(scratch.path(), blueprint);
        rebuilt.adopt(&folder.hosts).unwrap();
        for folder in [folder, rebuilt] {
            for (name, own) in folder.hosts.values().flat_map(|own| own.keys().map(move |name| (name, own))) {
                let file = files::settings(own, name);
                if name == SENTINEL {
                    assert!(file.is_on("sentinel promote-any-replica mymaster"));
                    assert!(file.has("sentinel anonymous-user") && file.has("user anonymous"));
                } else if files::is_server(name) {
                    assert!(file.is_of_cache() && file.has("password-only-user"), "{file}");
                    assert!(!own[name].contains("replicaof 10.0.0.1"), "{file}");
                    assert_eq!(
                        own[name].contains(&format!("/{name}.cluster\n")),
                        file.is_on("cluster-enabled")
                    );
                }
            }
            if let Some(text) = folder.hosts["10.0.0.2"].get(SENTINEL) {
                assert!(text.contains("known-replica mymaster 10.0.0.4"), "{text}");
            }
        }
    }
}

#[test]
fn simple_logins_only_add_lines_and_do_so_once() {
    let scratch = tempfile::tempdir().unwrap();
    init(scratch.path(), &format!("--mode sentinel --out @ {HOSTS}")).unwrap();
    let host = || Folder::read(scratch.path()).unwrap().hosts["10.0.0.2"].clone();
    let before = host();
    init(scratch.path(), "--change @ --simple-login").unwrap();
    let after = host();
    assert!(before.iter().all(|(name, text)| after[name].starts_with(text)));
    for (name, count) in [(NODE, 1), (SENTINEL, 2)] {
        let added = files::settings(&before, name).differences(&files::settings(&after, name));
        assert_eq!(added.into_iter().filter(|key| key.name.ends_with("-user")).count(), count);
    }
    init(scratch.path(), "--change @ --simple-login").unwrap();
    assert_eq!(host(), after);
}

#[test]
fn what_would_cost_data_or_give_away_rights_is_refused_with_a_way_forward() {
    let scratch = tempfile::tempdir().unwrap();
    init(scratch.path(), &format!("--mode sentinel --out @ {HOSTS}")).unwrap();
    let mut folder = Folder::read(scratch.path()).unwrap();
    let own = folder.hosts.get_mut("10.0.0.3").unwrap();
    files::edit(own, SENTINEL, |file| file.put("user anonymous", &["on", ">word", "+@all"]));
    folder.save().unwrap();
    let before = contents(scratch.path());
    for (words, advice) in [
        ("--change @ --simple-login".into(), "Rename it"),
        ("--change @ --cache".into(), "maxmemory-policy allkeys-lru"),
        (format!("--mode cluster --cache --one-shard --out @ {HOSTS}"), "--mode sentinel"),
        (format!("--mode cluster --cache --shards 2 --out @ {HOSTS}"), "Raise --shards"),
    ] {
        let why = init(scratch.path(), &words).unwrap_err();
        assert!(why.contains(advice), "{why}");
    }
    assert_eq!(contents(scratch.path()), before);
}
