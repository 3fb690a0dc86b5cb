//! The paths of the interpreters and packages that tests/setup prepares under target/.

use std::path::{Path, PathBuf};

/// `target/<name>`, or what the environment variable `override_by` names.
fn prepared(name: &str, override_by: &str) -> PathBuf {
    let default = || Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(name);
    std::env::var_os(override_by).map_or_else(default, PathBuf::from)
}

/// Python, with the redis package.
pub fn python() -> PathBuf {
    let chosen = prepared("venv/bin/python", "REDOUBT_TEST_PYTHON");
    assert!(chosen.is_file(), "there is no {}: run tests/setup --full", chosen.display());
    chosen
}

/// The folder of packages for Node.js that holds ioredis.
#[allow(dead_code)] // Not every test that includes this module runs Node.js.
pub fn node_modules() -> PathBuf {
    let chosen = prepared("npm/node_modules", "REDOUBT_TEST_NODE_MODULES");
    let package = chosen.join("ioredis");
    assert!(package.is_dir(), "there is no {}: run tests/setup --full", package.display());
    chosen
}

/// The folder with `bin/go`, and with the `go.mod` and `go.sum` whose modules are in Go's cache.
#[allow(dead_code)] // Not every test that includes this module runs Go.
pub fn go() -> PathBuf {
    let chosen = prepared("go", "REDOUBT_TEST_GO");
    assert!(chosen.join("go.sum").is_file(), "{} has no go.sum: run tests/setup --long", chosen.display());
    chosen
}

/// The folder with Jedis, Lettuce, and what they need.
#[allow(dead_code)] // Not every test that includes this module runs Java.
pub fn jars() -> PathBuf {
    let chosen = prepared("jars", "REDOUBT_TEST_JARS");
    assert!(chosen.is_dir(), "there is no {}: run tests/setup --long", chosen.display());
    chosen
}

/// A script that lies in a folder beside the tests.
pub fn script(language: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(language).join(name)
}
