//! The verbs that `redoubt-lab` shares with `redoubt-demo`, and the way in which both programs run and end.

pub mod args;
mod demo;
mod history;
mod up;

use std::process::ExitCode;

use clap::Subcommand;
use redoubt_vip_hook::output;
use tokio::signal::unix::{SignalKind, signal};

use crate::binaries::own_name;
use crate::launcher::Launch;
use crate::{LabError, Result, standing};

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Show one failover: a master is killed under load, a replica takes over, the old master returns.
    Demo(demo::DemoArgs),
    /// Start a deployment, say how to reach it, and keep it running until Ctrl-C or `down`.
    ///
    /// The servers end with this process, however it ends.
    Up(up::UpArgs),
    /// Watch the servers of `up`: roles, keys, load, and each change.
    ///
    /// The view is live on a terminal. In a pipe, the table is printed once.
    Status(up::StatusArgs),
    /// End a deployment of `up`, and wait until its servers are gone.
    ///
    /// Also removes the files of an `up` that was killed, unless it had --keep.
    Down(up::DownArgs),
    /// Look into what the clients of a run did and saw.
    #[command(subcommand)]
    History(history::HistoryVerb),
    /// Become a server that dies with the process that asked for it.
    #[command(name = crate::launcher::VERB, hide = true)]
    RunChild(Launch),
    /// Run the round of a comparison whose folder is the working directory.
    #[command(name = crate::compare::round::VERB, hide = true)]
    RunRound,
}

impl Verb {
    pub async fn run(self) -> Result<()> {
        match self {
            Verb::Demo(args) => demo::run(args).await,
            Verb::Up(args) => up::run(args).await,
            Verb::Status(args) => standing::status::show(args.id, args.once).await,
            Verb::Down(args) => standing::down(args.id, args.all).await,
            Verb::History(verb) => history::run(verb),
            Verb::RunChild(launch) => Err(launch.run()),
            Verb::RunRound => crate::compare::round::run().await,
        }
    }
}

/// Replaces this process with a server, before a runtime has touched its signals. Returns only if that fails.
pub fn become_server(launch: Launch) -> ExitCode {
    eprintln!("{}: {}", own_name(), launch.run());
    ExitCode::FAILURE
}

/// Does a program's work until it is done or interrupted, and reports its failure.
pub fn to_the_end(work: impl Future<Output = Result<()>>) -> ExitCode {
    // Use a single-threaded runtime: servers die with the thread that started them, so that has to be the main thread.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("{}: cannot start the runtime: {error}", own_name());
            return ExitCode::FAILURE;
        }
    };
    // When the first branch of the `select!` ends, the others are dropped, and with them every server and directory.
    let outcome = runtime.block_on(async {
        tokio::select! {
            outcome = work => outcome,
            interrupted = interruption() => interrupted,
            () = output::ended() => Ok(()),
        }
    });
    match outcome.and_then(|()| output::outcome().map_err(LabError::Other)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(LabError::Interrupted) => ExitCode::from(130),
        Err(error) => {
            eprintln!("{}: {error}", own_name());
            if let LabError::Start { .. } = error {
                eprintln!("(with --keep, the servers' files and logs stay)");
            }
            if let LabError::Finding(_) = error { ExitCode::from(3) } else { ExitCode::FAILURE }
        }
    }
}

async fn interruption() -> Result<()> {
    let listen = |kind| signal(kind).map_err(LabError::io("cannot listen for signals"));
    let (mut interrupt, mut terminate, mut hangup) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?, listen(SignalKind::hangup())?);
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    Err(LabError::Interrupted)
}
