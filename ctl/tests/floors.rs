//! The test that keeps the tool's floors, which ARCHITECTURE.md draws.
//!
//! It is an integration test because `cargo test` builds `redoubtctl`, which other packages' tests start, only if there is one.

use std::path::Path;

/// The floors of each crate, from the lowest. A module may use itself, and those of lower floors. The lowest floor is the
/// files that no other floor names.
const FLOORS: [(&str, &str); 2] = [
    ("../crates/admin/src", "link < deployment < transfer < cluster"),
    (
        "src",
        "ctl < folder transfer < verbs::monitoring verbs::backups verbs::migrating verbs::cert < verbs::maintenance \
         < verbs::hosts < verbs::recover < console kubernetes < cli",
    ),
];

/// The floor of a path, and the module of that floor in which it lies.
fn place<'a>(floors: &'a str, path: &str) -> (usize, &'a str) {
    let modules =
        floors.split(" < ").enumerate().flat_map(|(at, all)| all.split(' ').map(move |it| (at, it)));
    modules.skip(1).find(|(_, module)| path.starts_with(module)).unwrap_or_default()
}

/// The paths that a text names from its crate's root.
fn paths_in(code: &str) -> impl Iterator<Item = String> {
    code.split("crate::").skip(1).flat_map(|rest| {
        let (path, rest) =
            rest.split_at(rest.find(|it: char| !it.is_alphanumeric() && !"_:".contains(it)).unwrap());
        let list = rest.strip_prefix('{').and_then(|rest| rest.split(';').next()).unwrap_or_default();
        list.split(',').map(move |name| format!("{path}{}", name.trim()))
    })
}

fn check(floors: &str, folder: &Path, module: &str) {
    for file in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        let module = format!("{module}{}::", file.file_stem().unwrap().display());
        let own = place(floors, &module);
        if file.is_dir() {
            assert!(own.0 > 0 || ["bin::", "link::", "verbs::"].contains(&&*module), "{module} has no floor");
            check(floors, &file, &module);
        } else if !module.ends_with("tests::") {
            let text = std::fs::read_to_string(&file).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            assert!(!code.contains("super::super"), "{module} hides a path from this test");
            for path in paths_in(code) {
                let used = place(floors, &path);
                assert!(used == own || used.0 < own.0, "{} must not use {path}", file.display());
            }
        }
    }
}

#[test]
fn no_floor_uses_one_beside_or_above_it() {
    for (folder, floors) in FLOORS {
        check(floors, &Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), "");
    }
}
