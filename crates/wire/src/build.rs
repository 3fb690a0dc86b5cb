//! The version and the commit of the running program.
//!
//! A program's main file sets the commit at its start, so that no library has to be compiled again for a new one.

use std::sync::{LazyLock, OnceLock};

use crate::REDIS_VERSION;

const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<Option<&str>> = OnceLock::new();

/// Sets the commit, which is `None` if the build did not know it. Only the first call counts.
pub fn set_commit(id: Option<&'static str>) {
    COMMIT.get_or_init(|| id);
}

/// The value of `redis_git_sha1` in INFO: the commit, or zeros.
pub fn git_sha1() -> &'static str {
    commit().unwrap_or("00000000")
}

/// The words after a tool's name in `--version`, such as `0.3.0 (commit 76d70cf5)`.
pub fn version() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{VERSION}{}", suffix()));
    &TEXT
}

/// The line of `--version` for a node or a Sentinel.
pub fn server_version(program: &str) -> String {
    format!("{program} {VERSION} (speaks Redis {REDIS_VERSION}){}", suffix())
}

fn commit() -> Option<&'static str> {
    *COMMIT.get()?
}

fn suffix() -> String {
    commit().map(|id| format!(" (commit {id})")).unwrap_or_default()
}
