//! The client libraries that the lab has a driver for, and how each driver is made ready to run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::find_in_path;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::process::Process;

use super::redis_rs;

/// A client library.
#[derive(Debug)]
pub struct Library {
    /// The library's name on the command line and in tables.
    pub name: &'static str,
    /// Whether the library has a cluster client.
    pub knows_clusters: bool,
    /// Whether the driver can use TLS, a password, and the file that `init` writes for the library.
    pub logs_in: bool,
    /// The command that installs the library.
    pub install: &'static str,
    language: Language,
    source: &'static str,
}

#[derive(Debug)]
enum Language {
    Python,
    NodeJs,
    Rust,
    C,
    /// Another language, with the name of its interpreter.
    Other(&'static str),
}

/// All client libraries, in table order.
pub static LIBRARIES: [Library; 8] = [
    Library {
        name: "redis-py",
        knows_clusters: true,
        logs_in: true,
        install: "pip install redis",
        language: Language::Python,
        source: include_str!("drivers/redis_py.py"),
    },
    Library {
        name: "ioredis",
        knows_clusters: true,
        logs_in: true,
        install: "npm install ioredis",
        language: Language::NodeJs,
        source: include_str!("drivers/ioredis.js"),
    },
    Library {
        name: "node-redis",
        knows_clusters: true,
        logs_in: true,
        install: "npm install redis",
        language: Language::NodeJs,
        source: include_str!("drivers/node_redis.js"),
    },
    Library {
        name: "redis-rs",
        knows_clusters: true,
        logs_in: false,
        install: "cargo build -p redoubt-lab",
        language: Language::Rust,
        source: include_str!("redis_rs.rs"),
    },
    Library {
        name: "hiredis",
        knows_clusters: false,
        logs_in: false,
        install: "apt-get install gcc libhiredis-dev",
        language: Language::C,
        source: include_str!("drivers/hiredis.c"),
    },
    Library {
        name: "phpredis",
        knows_clusters: true,
        logs_in: true,
        install: "apt-get install php-cli php-redis",
        language: Language::Other("php"),
        source: include_str!("drivers/phpredis.php"),
    },
    Library {
        name: "redis-rb",
        knows_clusters: true,
        logs_in: true,
        install: "apt-get install ruby ruby-redis",
        language: Language::Other("ruby"),
        source: include_str!("drivers/redis_rb.rb"),
    },
    Library {
        name: "perl-redis",
        knows_clusters: false,
        logs_in: false,
        install: "apt-get install libredis-perl",
        language: Language::Other("perl"),
        source: include_str!("drivers/redis_pm.pl"),
    },
];

/// A driver that is ready to run.
#[derive(Debug)]
pub struct Driver {
    /// The library that the driver uses.
    pub library: &'static Library,
    /// The library's version.
    pub version: String,
    /// The program to run: the interpreter, or the driver itself.
    pub program: PathBuf,
    /// The arguments before the driver's own.
    pub args: Vec<String>,
}

impl Library {
    /// Writes the driver into an empty folder, and checks that it finds its library.
    pub fn prepare(&'static self, dir: &Path) -> Result<Driver> {
        let write = |name: &str, text: &str| {
            let file = dir.join(name);
            std::fs::write(&file, text)
                .map_err(LabError::file("write", &file))
                .map(|()| file.display().to_string())
        };
        let script = write("driver", self.source)?;
        let (program, args) = match self.language {
            Language::Python => (
                prepared("venv/bin/python", "REDOUBT_TEST_PYTHON").map_or_else(|| on_path("python3"), Ok)?,
                vec![script],
            ),
            Language::NodeJs => {
                write("application.js", include_str!("drivers/application.js"))?;
                link_node_modules(dir)?;
                (on_path("node")?, vec![script])
            }
            Language::Rust => (
                std::env::current_exe().map_err(LabError::io("cannot find the lab's own executable"))?,
                vec![redis_rs::VERB.into()],
            ),
            Language::C => {
                output_of(
                    &on_path("cc")?,
                    &["-xc", "driver", "-lhiredis", "-o", "built"].map(String::from),
                    dir,
                )?;
                (dir.join("built"), Vec::new())
            }
            Language::Other(interpreter) => (on_path(interpreter)?, vec![script]),
        };
        let version = output_of(&program, &args, dir)?.lines().last().unwrap_or_default().into();
        Ok(Driver { library: self, version, program, args })
    }
}

/// Lets the scripts in `dir` find the packages for Node.js.
pub(super) fn link_node_modules(dir: &Path) -> Result<()> {
    let here = std::fs::canonicalize("node_modules").ok();
    let Some(packages) = here.or_else(|| prepared("npm/node_modules", "REDOUBT_TEST_NODE_MODULES")) else {
        return Ok(());
    };
    std::os::unix::fs::symlink(&packages, dir.join("node_modules"))
        .map_err(LabError::file("link to", &packages))
}

/// The path in the environment variable `variable`, or else the path that `tests/clients` has prepared under `target/`.
fn prepared(name: &str, variable: &str) -> Option<PathBuf> {
    match std::env::var_os(variable) {
        Some(named) => std::path::absolute(named).ok(),
        None => {
            Some(redoubt_harness::binaries::own_dir().ok()?.with_file_name(name)).filter(|path| path.exists())
        }
    }
}

fn on_path(name: &str) -> Result<PathBuf> {
    find_in_path(name).ok_or_else(|| LabError::Other(format!("there is no {name} on the search path")))
}

fn output_of(program: &Path, args: &[String], dir: &Path) -> Result<String> {
    let ended = Process::run_to_end(program, args, dir, Duration::from_secs(60))?;
    if ended.code == Some(0) { Ok(ended.output) } else { Err(LabError::Other(complaint(&ended.output))) }
}

/// The line of an interpreter's output that most likely says what is wrong.
pub(super) fn complaint(output: &str) -> String {
    let line = output.lines().find(|line| line.to_lowercase().contains("error")).or(output.lines().next());
    line.unwrap_or("it says nothing").trim().chars().take(200).collect()
}
