//! Finding the programs that act as node, Sentinel and agent, and having cargo build them.
//!
//! Every role can be played by Redis's own program, which is how the harness itself is
//! proved, and how a peer is measured under the same conditions.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{LabError, Result};

/// The environment variable that overrides the program of the data nodes.
pub const NODE_ENV: &str = "REDOUBT_NODE_BIN";
/// The environment variable that overrides the program of the Sentinels.
pub const SENTINEL_ENV: &str = "REDOUBT_SENTINEL_BIN";

pub(crate) const LAB: &str = "redoubt-lab";
pub(crate) const DEMO: &str = "redoubt-demo";
const NODE: &str = "redoubt-node";
const SENTINEL: &str = "redoubt-sentinel";
const VIP_HOOK: &str = "redoubt-vip-hook";

/// The programs of a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binaries {
    /// The data node's program, which takes `FILE` or Redis's command-line options.
    pub node: PathBuf,
    /// The Sentinel's program, which takes `FILE`.
    pub sentinel: PathBuf,
}

impl Binaries {
    /// Finds the programs: those given, else those named by the environment, else those beside our own executable.
    pub fn locate(node: Option<PathBuf>, sentinel: Option<PathBuf>) -> Result<Binaries> {
        Ok(Binaries {
            node: choose(node, NODE_ENV, NODE)?,
            sentinel: choose(sentinel, SENTINEL_ENV, SENTINEL)?,
        })
    }

    /// Like `locate`, but if the lab was started by `cargo run`, has cargo rebuild the programs beside the lab's
    /// executable. Cargo shows its progress.
    pub fn locate_and_build(node: Option<PathBuf>, sentinel: Option<PathBuf>) -> Result<Binaries> {
        let binaries = Binaries::locate(node, sentinel)?;
        let dir = own_dir()?;
        let stale: Vec<&str> = [(&binaries.node, NODE), (&binaries.sentinel, SENTINEL)]
            .into_iter()
            .filter(|(path, name)| **path == dir.join(name))
            .map(|(_, name)| name)
            .collect();
        build(&stale, &dir)?;
        Ok(binaries)
    }

    /// Redis's own programs, from the search path.
    pub fn redis() -> Result<Binaries> {
        let find = |name| {
            find_in_path(name).ok_or_else(|| {
                LabError::Other(format!(
                    "{name} is not installed: run tests/peers, and add target/peers/path to PATH"
                ))
            })
        };
        Ok(Binaries { node: find("redis-server")?, sentinel: find("redis-sentinel")? })
    }
}

/// The path of the program that moves virtual IPs, beside the lab's executable.
pub fn vip_hook() -> Result<PathBuf> {
    built(VIP_HOOK)
}

/// The path of a program of this project, beside the running executable.
pub fn built(name: &str) -> Result<PathBuf> {
    Ok(own_dir()?.join(name))
}

/// The hook program given, or else Redoubt's own, rebuilt as by [`Binaries::locate_and_build`].
pub fn vip_hook_built(asked: Option<PathBuf>) -> Result<PathBuf> {
    given_or_built(asked, VIP_HOOK)
}

/// The `redoubtctl` given, or else Redoubt's own, rebuilt as by [`Binaries::locate_and_build`].
pub fn ctl_built(asked: Option<PathBuf>) -> Result<PathBuf> {
    given_or_built(asked, "redoubtctl")
}

/// Redoubt's proxy, rebuilt as by [`Binaries::locate_and_build`].
pub fn proxy_built() -> Result<PathBuf> {
    given_or_built(None, "redoubt-proxy")
}

/// A command for a `redoubtctl` with this configuration, and with none of the user's settings.
pub fn ctl_command(program: &Path, configuration: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env("REDOUBTCTL_CONFIG", configuration).env("REDOUBT_VIP_CONFIG", "/dev/null");
    command.stdin(Stdio::null());
    command
}

fn given_or_built(asked: Option<PathBuf>, name: &str) -> Result<PathBuf> {
    match asked {
        Some(path) => std::path::absolute(&path).map_err(LabError::file("resolve", &path)),
        None => build(&[name], &own_dir()?).and_then(|()| built(name)),
    }
}

/// Whether `program` is a Redoubt program. Others are only expected to produce Redis's texts.
pub fn is_ours(program: &Path) -> bool {
    program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("redoubt"))
}

/// The first executable called `name` on the search path.
pub fn find_in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|candidate| candidate.is_file())
}

fn choose(asked: Option<PathBuf>, env: &str, name: &str) -> Result<PathBuf> {
    let path = match asked.or_else(|| std::env::var_os(env).map(PathBuf::from)) {
        // A program name without a folder is looked up on the search path, as in a shell.
        Some(path) if path.components().count() == 1 && !path.is_file() => {
            path.to_str().and_then(find_in_path).ok_or_else(|| {
                LabError::Other(format!("there is no program {} on the search path", path.display()))
            })?
        }
        Some(path) => path,
        None => return Ok(own_dir()?.join(name)),
    };
    // Servers run in their own directories, so make the path absolute. Keep symbolic links, since Redis decides by its
    // program name whether it is a Sentinel.
    std::path::absolute(&path).map_err(LabError::file("resolve", &path))
}

/// The name of the program whose verbs a message should suggest.
pub fn own_name() -> &'static str {
    if std::env::current_exe().is_ok_and(|own| own.ends_with(DEMO)) { DEMO } else { LAB }
}

/// The folder that holds the programs: `target/<profile>`.
pub fn own_dir() -> Result<PathBuf> {
    let own = std::env::current_exe().map_err(LabError::io("cannot find the lab's own executable"))?;
    let dir = own.parent().unwrap_or(Path::new("/"));
    // Cargo puts a test's executable into target/<profile>/build/<package>/<hash>/out.
    let build = dir.ancestors().nth(3).filter(|build| dir.ends_with("out") && build.ends_with("build"));
    Ok(build.and_then(Path::parent).unwrap_or(dir).to_path_buf())
}

/// Has cargo bring programs in `dir` up to date, if `cargo run` started the lab. An installed lab has no sources, and may
/// inherit cargo's variables from another project.
fn build(names: &[&str], dir: &Path) -> Result<()> {
    let is_own_package = std::env::var("CARGO_PKG_NAME").is_ok_and(|name| name == LAB);
    if names.is_empty() || std::env::var_os("CARGO").is_none() || !is_own_package {
        return Ok(());
    }
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR")
        .map(|package| Path::new(&package).with_file_name("Cargo.toml"))
        .ok_or_else(|| LabError::Other("CARGO is set, but CARGO_MANIFEST_DIR is not".into()))?;
    let profile = match dir.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(profile) => profile,
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.arg("build").arg("--profile").arg(profile).arg("--manifest-path").arg(&manifest);
    for name in names {
        command.arg("--bin").arg(name);
    }
    eprintln!("building {} (profile {profile}) ...", names.join(" and "));
    let status = command.status().map_err(LabError::io("cannot start cargo"))?;
    if !status.success() {
        return Err(LabError::Other(format!(
            "{} could not be built; fix that, or name other programs with --node-bin and --sentinel-bin",
            names.join(" and ")
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_lie_beside_our_own_executable() {
        let dir = own_dir().unwrap();
        assert!(dir.join("build/redoubt-harness").is_dir(), "{}", dir.display());
        assert_eq!(choose(None, "REDOUBT_NO_SUCH_VARIABLE", NODE).unwrap(), dir.join(NODE));
    }

    #[test]
    fn a_bare_name_is_looked_up_and_its_absence_named() {
        let found = choose(Some("sh".into()), "REDOUBT_NO_SUCH_VARIABLE", NODE).unwrap();
        assert!(found.is_absolute() && found.ends_with("sh"));
        let error = choose(Some("no-such-program".into()), "REDOUBT_NO_SUCH_VARIABLE", NODE).unwrap_err();
        assert!(error.to_string().contains("no-such-program"));
    }
}
