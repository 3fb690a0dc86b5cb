//! The manual's commands, and a terminal into which a test types them.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Stdio};

use redoubt_harness::wait;

use super::machine::{Booted, LIMIT, sources};

/// The machines on which a block of commands is typed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum On {
    EachHost,
    FirstHost,
    YourMachine,
}

/// The text of a page between a heading of the second level and the next one.
pub fn section(page: &str, heading: &str) -> String {
    let text = fs::read_to_string(sources().join(page)).unwrap();
    let section = text.split("\n## ").find_map(|section| section.strip_prefix(heading)?.strip_prefix('\n'));
    section.unwrap_or_else(|| panic!("{page} has no section \"{heading}\"")).to_owned()
}

/// The indented lines of a text, which are its commands.
pub fn commands(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix("    "))
}

/// The blocks of commands in a section, each with the machines that the manual last named before it.
pub fn blocks(page: &str, heading: &str) -> Vec<(On, String)> {
    let places = [
        ("**on each host**", On::EachHost),
        ("**on the first host**", On::FirstHost),
        ("**on your machine**", On::YourMachine),
    ];
    let (mut blocks, mut on) = (Vec::new(), None);
    for paragraph in section(page, heading).split("\n\n") {
        if !paragraph.trim_start_matches('\n').starts_with("    ") {
            let text = paragraph.to_lowercase().replace('\n', " ");
            on = places.iter().find(|(words, _)| text.contains(words)).map(|(_, place)| *place).or(on);
        } else {
            let block = commands(paragraph).map(|command| format!("{command}\n")).collect();
            blocks.push((on.expect("the manual says where to type"), block));
        }
    }
    blocks
}

/// A terminal of a machine: one shell, which exits when a command fails.
pub struct Terminal {
    shell: Child,
    input: ChildStdin,
    log: PathBuf,
    typed: usize,
}

impl Terminal {
    /// Opens a terminal in the machine's `/tmp`.
    pub fn open(machine: &Booted, log: &Path) -> Terminal {
        let output = fs::File::create(log).unwrap();
        let mut shell = machine
            .command("bash")
            .args(["-c", "cd /tmp && exec bash -e"])
            .stdin(Stdio::piped())
            .stderr(output.try_clone().unwrap())
            .stdout(output)
            .spawn()
            .unwrap();
        let input = shell.stdin.take().unwrap();
        Terminal { shell, input, log: log.to_path_buf(), typed: 0 }
    }

    /// All output so far.
    pub fn shown(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    /// Types a block without waiting for its end. A command that asks a question gets no answer.
    pub fn begin(&mut self, block: &str) {
        self.typed += 1;
        let typed = format!("{{\n{block}\n}} </dev/null\necho done-{}\n", self.typed);
        self.input.write_all(typed.as_bytes()).unwrap();
    }

    /// Types a block of commands, and returns its output.
    pub async fn run(&mut self, block: &str) -> String {
        let before = self.shown().len();
        self.begin(block);
        let done = format!("done-{}\n", self.typed);
        wait::calmly_until(&format!("these commands have ended: {block}"), 10 * LIMIT, async || {
            let ended = self.shell.try_wait().unwrap();
            let shown = self.shown()[before..].to_string();
            assert!(ended.is_none(), "{block}\nfailed:\n{shown}");
            shown.strip_suffix(&done).map(str::to_string).ok_or(shown)
        })
        .await
        .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Types a command again and again until it succeeds, as a reader does who was too quick. Returns its last output.
    pub async fn repeat(&mut self, command: &str) -> String {
        let command = command.trim_end();
        self.run(&format!(
            "limit=$((SECONDS + {}))\n\
             until said=$({{ {command}; }} 2>&1); do\n\
                 [ $SECONDS -lt $limit ] || {{ echo \"$said\"; exit 1; }}\n\
                 sleep 0.5\n\
             done\n\
             echo \"$said\"",
            2 * LIMIT.as_secs()
        ))
        .await
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}
