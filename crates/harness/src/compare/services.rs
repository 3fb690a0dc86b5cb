//! The verbs of `redoubtctl` that keep running beside a deployment from `init`, such as the archiver.

use std::fs;
use std::path::Path;

use redoubt_wire::quoting::quote;

use super::filling::LIMIT;
use super::stage::Stage;
use crate::error::{LabError, Result};
use crate::process::Process;
use crate::wait;

impl Stage {
    /// Starts a verb of the program `ctl`, in the folder of its log.
    pub fn start_ctl(&self, ctl: &Path, verb: &str, log: &Path) -> Result<Process> {
        // The user's own address and passwords would override those in the deployment's file.
        let unset = ["REDOUBTCTL_ADDRESS", "REDISCLI_AUTH", "REDOUBTCTL_SENTINEL_AUTH"];
        let mut words = Vec::from_iter(unset.map(|name| format!("-u{name}")));
        // An archiver that is killed leaves its spools behind.
        words.push(format!("TMPDIR={}", log.with_file_name("").display()));
        let [ctl, file] = [ctl, &self.ctl_file()].map(|path| path.display().to_string());
        words.extend([ctl, "--config".into(), file].into_iter().chain(verb.split(' ').map(String::from)));
        Process::spawn(Path::new("/usr/bin/env"), &words, None, &log.with_file_name(""), log)
    }

    /// Starts one archiver for all hosts, and waits until the new `folder` has each master's snapshot. The nodes need
    /// `repl-stamps yes`.
    pub async fn start_archiver(&self, ctl: &Path, folder: &Path) -> Result<Process> {
        let (file, log) = (self.ctl_file().with_file_name("archive.conf"), folder.with_extension("log"));
        let url = quote(folder.as_os_str().as_encoded_bytes());
        let settings = format!("url {url}\nsecret {:032x}\n", rand::random::<u128>());
        fs::write(&file, settings).map_err(LabError::file("write", &file))?;
        let said = || fs::read_to_string(&log).unwrap_or_default();
        if !self.start_ctl(ctl, "archive create", &log)?.ended(LIMIT).await?.success() {
            return Err(LabError::Other(said()));
        }
        let archiver = self.start_ctl(ctl, "archive run", &log)?;
        for seat in &self.masters {
            let has_begun =
                async || match self.nodes()[*seat].info("persistence").await?.get("archive_reach_time") {
                    Some(time) if time != "0" => Ok(()),
                    _ => Err(LabError::Other(said())),
                };
            wait::calmly_until("the archive has begun", LIMIT, has_begun).await?;
        }
        Ok(archiver)
    }
}
