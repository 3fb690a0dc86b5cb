//! A child of the lab that runs one deployment, since that may need a network of its own. Every message to it and from it is a
//! line of JSON.

use std::io::Write;
use std::process::{Child, ChildStdin, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::runner::prepare;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::scratch::Scratch;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::ChildStdout;

/// A child with its deployment. If the lab is killed, the child ends because its input does.
pub(super) struct Deployed {
    pub name: String,
    process: Child,
    input: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    _scratch: Scratch,
}

impl Deployed {
    /// Starts the lab's hidden subcommand `verb`, in the namespaces that `order` needs.
    pub fn start(verb: &str, order: &Order, keep: bool) -> Result<Deployed> {
        let (name, scratch) = (order.system.name.clone(), Scratch::new(keep)?);
        if keep {
            eprintln!("files and logs stay in {}", scratch.path().display());
        }
        let failed = || LabError::io(format!("cannot start a process for {name}"));
        let mut process = Command::new("env")
            .args(prepare(&[order])?.prefix)
            .arg(std::env::current_exe().map_err(failed())?)
            .arg(verb)
            .current_dir(scratch.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed())?;
        let (input, output) = process.stdin.take().zip(process.stdout.take()).expect("both are pipes");
        let answers = BufReader::new(ChildStdout::from_std(output).map_err(failed())?).lines();
        Ok(Deployed { name, process, input, answers, _scratch: scratch })
    }

    pub fn send(&mut self, message: impl Serialize) -> Result<()> {
        writeln!(self.input, "{}", json!(message)).map_err(|_| self.failure())
    }

    pub async fn answer<T: DeserializeOwned>(&mut self) -> Result<T> {
        match self.answers.next_line().await {
            Ok(Some(line)) => parse(&line),
            _ => Err(self.failure()),
        }
    }

    fn failure(&self) -> LabError {
        LabError::Other(format!("{} could not be measured: see the error above", self.name))
    }
}

impl Drop for Deployed {
    fn drop(&mut self) {
        // Let the child end its servers before their folder is removed. It may have ended already.
        let _ = kill(Pid::from_raw(self.process.id() as i32), Signal::SIGTERM);
        let _ = self.process.wait();
    }
}

/// In the child, reads the next message.
pub(super) async fn receive<T: DeserializeOwned>() -> Result<Option<T>> {
    let read = || std::io::stdin().lines().next().transpose().map_err(LabError::io("cannot read the input"));
    aside(read).await?.as_deref().map(parse).transpose()
}

fn parse<T: DeserializeOwned>(line: &str) -> Result<T> {
    serde_json::from_str(line).map_err(|error| {
        LabError::Other(format!("cannot read a message between the lab's processes: {error}"))
    })
}
