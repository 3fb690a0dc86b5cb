//! Steps from directives to a configuration, which a start, a reload and `--check-config` share.

use std::ffi::OsString;
use std::path::Path;

use redoubt_engine::config::{Config, Loaded};
use redoubt_wire::directives::declared::check_start_apart;
use redoubt_wire::directives::{CommandLine, ConfigError, Directive};

/// Reads directives, and checks that they fit together.
pub(crate) fn load(directives: &[Directive]) -> Result<Loaded, ConfigError> {
    let mut loaded = Config::load(directives)?;
    loaded.config.keep_file_by_default(directives);
    check_start_apart(directives)?;
    loaded.config.fit_to_cluster(directives)?;
    loaded.config.check_insync(directives).map(|()| loaded)
}

/// The default of `shutdown-on-sigterm` that a service's unit gives by environment variable. On the command line it
/// would override the user's file.
pub(crate) fn defaults_of_unit() -> Result<Vec<Directive>, String> {
    const NAME: &str = "REDOUBT_SHUTDOWN_ON_SIGTERM";
    let words = std::env::var(NAME).unwrap_or_default();
    if words.is_empty() {
        return Ok(Vec::new());
    }
    let args = ["--shutdown-on-sigterm"].into_iter().chain(words.split_whitespace()).map(OsString::from);
    let directives = CommandLine::parse(args).load(&mut std::io::empty());
    let checked = directives.and_then(|directives| Config::load(&directives).map(|_| directives));
    checked.map_err(|error| format!("The environment variable {NAME} is wrong: {}", error.brief()))
}

/// Changes to the working directory.
pub(crate) fn enter(dir: &Path) -> Result<(), String> {
    std::env::set_current_dir(dir).map_err(|e| {
        format!(
            "Can't chdir to '{}': {e}. Make the directory, or correct the directive 'dir'.",
            dir.display()
        )
    })
}
