//! The list of Sentinels of the virtual IP's agent on this host.
//!
//! An agent needs the word of most Sentinels in its list, so it holds no address while the list names mostly dead ones.
//! Only a list on one line, as `init` writes it, is edited. For other forms and other hosts, the operator gets the line to copy.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use redoubt_admin::deployment::{Deployment, Sentinel};
use redoubt_admin::{Result, error};
use redoubt_wire::input::decoded;

use crate::folder::files::AGENT;
use crate::folder::settings::Settings;

const USUAL_FILE: &str = "/etc/redoubt/vip-hook.yaml";
const RELOAD: [&str; 3] = ["--no-ask-password", "reload", "redoubt-vip-agent"];

/// The agent's file, with the text that it should have.
pub struct NewList {
    file: PathBuf,
    text: String,
}

impl NewList {
    /// The change that this host's agent needs when the Sentinels `gone` are given up, if it needs one.
    pub fn without(deployment: &Deployment, gone: &[&Sentinel]) -> Option<NewList> {
        deployment.virtual_ips.first()?;
        let file = std::env::var_os("REDOUBT_VIP_CONFIG").map_or(USUAL_FILE.into(), PathBuf::from);
        let file = file.canonicalize().ok()?;
        let text = String::from_utf8(decoded(&redoubt_wire::input::read(&file).ok()?).into_owned()).ok()?;
        let names =
            |entry: &str, sentinel: &Sentinel| entry.parse().is_ok_and(|it| sentinel.member.is_at(&it));
        let is_gone = |entry: &str| gone.iter().any(|sentinel| names(entry, sentinel));
        let is_ours = |entry: &str| deployment.sentinels.iter().any(|sentinel| names(entry, sentinel));
        Some(NewList { text: shortened(&text, &deployment.name, is_gone, is_ours)?, file })
    }

    pub fn step(&self) -> String {
        format!("Take them out of {}, and reload this host's agent.", self.file.display())
    }

    pub fn apply(&self) -> Result {
        redoubt_wire::replace::replace(&self.file, self.text.as_bytes())
            .map_err(|why| error!("Could not write {}: {why}.", self.file.display()))?;
        let failure =
            |why: &dyn std::fmt::Display| error!("`systemctl reload redoubt-vip-agent` has failed: {why}");
        let done = Command::new("systemctl")
            .args(RELOAD)
            .stdin(Stdio::null())
            .output()
            .map_err(|why| failure(&why))?;
        if done.status.success() {
            Ok(())
        } else {
            Err(failure(&String::from_utf8_lossy(&done.stderr).trim()))
        }
    }
}

/// The file's text without the entries that are gone. A list that another master shares, or that keeps none of our
/// Sentinels, is not ours to change.
fn shortened(
    text: &str,
    master: &str,
    is_gone: impl Fn(&str) -> bool,
    is_ours: impl Fn(&str) -> bool,
) -> Option<String> {
    redoubt_wire::input::check_nesting(text).ok()?;
    let whole: serde_yaml::Value = serde_yaml::from_str(text).ok()?;
    if whole["masters"].as_sequence()?.iter().any(|other| other["name"] != master) {
        return None;
    }
    let mut file = Settings::parse(AGENT, text);
    let mut kept = file.get("sentinels").first()?.words.clone();
    let has_gone = kept.extract_if(.., |entry| is_gone(entry)).count() > 0;
    let is_ours = kept.iter().any(|entry| is_ours(entry));
    (has_gone && is_ours && file.update_list("sentinels", kept)).then(|| file.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_dead_sentinels_of_our_own_list_are_taken_out() {
        let file = |list: &str| {
            format!("# sentinels: [\"b:1\"]\r\nsentinels: {list}\r\nmasters:\r\n- name: shop\r\n")
        };
        let edited = |list| shortened(&file(list), "shop", |entry| entry == "b:1", |entry| entry != "x:1");
        assert_eq!(edited(r#"["a:1", "b:1", "x:1"]"#), Some(file(r#"["a:1", "x:1"]"#)));
        for left_alone in [r#"["a:1"]"#, r#"["b:1"]"#, r#"["b:1", "x:1"]"#, "\n  - a:1\n  - b:1"] {
            assert_eq!(edited(left_alone), None, "{left_alone}");
        }
        let shared = file(r#"["a:1", "b:1"]"#) + "- name: other\r\n";
        assert_eq!(shortened(&shared, "shop", |entry| entry == "b:1", |_| true), None);
    }
}
