//! The command line of `redoubt-lab history`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::history::{History, check};
use crate::{LabError, Result};

#[derive(Subcommand, Debug)]
pub enum HistoryVerb {
    /// Find lost writes, stale reads, two masters and outages in a history.
    ///
    /// Exit status: 0 if every key is linearizable, 3 if not, 1 if the file cannot be checked.
    Check {
        /// A history-N.jsonl, as in each round's folder of `compare`; `demo` leaves one with --keep
        file: PathBuf,
        /// List every case, not only the first three of each kind
        #[arg(long)]
        all: bool,
    },
}

pub fn run(HistoryVerb::Check { file, all }: HistoryVerb) -> Result<()> {
    let findings = check(&History::load(&file)?);
    if all {
        print!("{findings:#}")
    } else {
        print!("{findings}")
    }
    if findings.is_clean() {
        Ok(())
    } else {
        Err(LabError::Finding("no single server could have given these answers".into()))
    }
}
