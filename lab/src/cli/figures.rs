//! The command line of `redoubt-lab figures`.

use std::path::{Path, PathBuf};

use clap::Args;
use redoubt_harness::{LabError, Result, binaries};

use super::common::count;
use crate::figures::{self, Options};

#[derive(Args, Debug)]
pub struct FiguresArgs {
    /// The parts to measure, or single steps such as scenarios/kill [default: all]
    parts: Vec<String>,
    /// The folder with the programs to measure, and the lab that measures them [default: that of this program]
    #[arg(long, value_name = "DIR")]
    build: Option<PathBuf>,
    /// The folder that has the peers and the client libraries; the results stay in its subfolder `figures`
    #[arg(long, value_name = "DIR", default_value = "target")]
    target: PathBuf,
    /// How many steps of the part `scenarios` run at once
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = count(1..=9))]
    jobs: usize,
}

pub async fn run(FiguresArgs { parts, build, target, jobs }: FiguresArgs) -> Result<()> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(LabError::file("resolve", path));
    let build = build.as_deref().map_or_else(binaries::own_dir, absolute)?;
    figures::run(&Options { root: ".".into(), build, target: absolute(&target)?, jobs, parts }).await
}
