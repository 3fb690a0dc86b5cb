//! Reads configuration files, and the files that they include where they include them.
//!
//! As in Redis, a path is relative to the working directory as it is at that point: that of
//! the process, or the last `dir` directive before. A name with a wildcard may match nothing;
//! a name without one must exist.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use super::error::{os_text, unreadable};
use super::{ConfigError, Directive, parse_text, yaml};

/// The maximum nesting of includes: beyond this, a file includes itself or nobody can follow.
const MAX_DEPTH: usize = 16;

/// The working directory when the process first read a configuration. It may change (`dir`), but relative names are
/// still resolved from here, as they will be at a restart.
static STARTED_IN: OnceLock<PathBuf> = OnceLock::new();

/// Reads the directives of `path`, and of what it includes, in order. [YAML](is_yaml) is known by its name, any other
/// file has `redis.conf` syntax.
///
/// # Errors
/// A file that cannot be read, or all lines of a file that cannot be parsed.
pub fn load(path: &Path) -> Result<Vec<Directive>, ConfigError> {
    let directives =
        read(path, path).map_err(|reason| ConfigError::Unreadable { file: path.to_path_buf(), reason })?;
    resolve_includes(directives?)
}

/// Whether the file's name says that it is YAML, or JSON, which is YAML too.
pub fn is_yaml(path: &Path) -> bool {
    path.extension()
        .is_some_and(|ending| ["yaml", "yml", "json"].iter().any(|e| ending.eq_ignore_ascii_case(e)))
}

/// Replaces every `include` by the directives of the files that it names.
pub(super) fn resolve_includes(directives: Vec<Directive>) -> Result<Vec<Directive>, ConfigError> {
    if let Ok(directory) = std::env::current_dir() {
        STARTED_IN.get_or_init(|| directory);
    }
    let mut resolver = Resolver { working_directory: PathBuf::new(), resolved: Vec::new() };
    resolver.resolve(directives, 0)?;
    Ok(resolver.resolved)
}

/// The contents of a configuration file, read again while the process runs.
#[derive(Debug)]
pub struct Reread {
    /// The file's directives, with those of included files inserted in order.
    pub directives: Vec<Directive>,
    /// The errors of `include` directives, which are skipped.
    pub errors: Vec<ConfigError>,
}

/// Reads the directives of `text`, the text of the file at `path`, as a restart would find them.
///
/// # Errors
/// The text cannot be parsed.
pub fn reread(path: &Path, text: &[u8]) -> Result<Reread, ConfigError> {
    let working_directory = STARTED_IN.get().cloned().unwrap_or_default();
    let mut resolver = Resolver { working_directory, resolved: Vec::new() };
    let mut errors = Vec::new();
    for directive in parse(path, text)? {
        let known = resolver.resolved.len();
        if let Err(error) = resolver.resolve(vec![directive], 0) {
            resolver.resolved.truncate(known);
            errors.push(error);
        }
    }
    Ok(Reread { directives: resolver.resolved, errors })
}

/// The outer error is that the file cannot be read, the inner that it cannot be understood.
fn read(path: &Path, shown_as: &Path) -> io::Result<Result<Vec<Directive>, ConfigError>> {
    Ok(parse(shown_as, &fs::read(path)?))
}

fn parse(path: &Path, text: &[u8]) -> Result<Vec<Directive>, ConfigError> {
    if is_yaml(path) { yaml::parse_yaml(text, path) } else { parse_text(text, path) }
}

struct Resolver {
    /// The directory set by `dir` so far; empty while it is the process's own directory.
    working_directory: PathBuf,
    resolved: Vec<Directive>,
}

impl Resolver {
    fn resolve(&mut self, directives: Vec<Directive>, depth: usize) -> Result<(), ConfigError> {
        for directive in directives {
            match (directive.name.as_str(), directive.args.as_slice()) {
                ("include", [pattern]) => self.include(&directive, pattern, depth)?,
                ("include", _) => return Err(directive.error("wrong number of arguments")),
                (name, args) => {
                    if let ("dir", [path]) = (name, args) {
                        self.working_directory.push(Path::new(std::ffi::OsStr::from_bytes(path)));
                    }
                    self.resolved.push(directive);
                }
            }
        }
        Ok(())
    }

    fn include(&mut self, directive: &Directive, pattern: &[u8], depth: usize) -> Result<(), ConfigError> {
        if depth == MAX_DEPTH {
            return Err(directive.error(format!("include nested more than {MAX_DEPTH} files deep")));
        }
        for file in self.files(directive, pattern)? {
            let directives =
                read(&file, &file).map_err(|reason| directive.error(unreadable(&file, &reason)))??;
            self.resolve(directives, depth + 1)?;
        }
        Ok(())
    }

    /// The files that `pattern` names, in alphabetical order.
    fn files(&self, directive: &Directive, pattern: &[u8]) -> Result<Vec<PathBuf>, ConfigError> {
        let name = Path::new(std::ffi::OsStr::from_bytes(pattern));
        if !pattern.iter().any(|byte| b"*?[".contains(byte)) {
            return Ok(vec![self.working_directory.join(name)]);
        }
        let Some(pattern) = name.to_str() else {
            return Err(directive.error("a wildcard in a file name that is not UTF-8"));
        };
        let directory = self.working_directory.to_string_lossy();
        let pattern = Path::new(&glob::Pattern::escape(&directory)).join(pattern);
        let paths = glob::glob(&pattern.to_string_lossy()).map_err(|e| directive.error(e.to_string()))?;
        paths
            .map(|path| {
                path.map_err(|error| {
                    let text = os_text(error.error());
                    directive.error(format!("cannot list '{}': {text}", error.path().display()))
                })
            })
            .collect()
    }
}
