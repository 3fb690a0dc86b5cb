//! The lines that `init` has gained since it wrote an older folder. No I/O.
//!
//! A line is offered only to a file that says nothing of its setting, not even in a comment. So the operator's own
//! values stay, and a line that was turned down does not come back. The one value that is offered for another is
//! `appendfsync always`, where the comment shows that `everysec` was the default and nobody's choice.

use std::collections::BTreeSet;

use redoubt_admin::terminal::joined;

use super::plan::{Machine, Site};
use crate::folder::blueprint::AppendFsync;
use crate::folder::settings::Settings;
use crate::folder::{files, includes, texts};

/// The settings of `init` without which an older folder can lose or leak data, each with those that have to be on in the nodes' files.
/// `init` gives each of them a paragraph of its own.
const GAINED: [(&str, &[&str]); 2] = [
    ("tls-cluster", &["tls-port", "tls-replication"]),
    ("runtime-dir", &["target-sync-replicas", "appendonly"]),
];

/// The paragraph that `init` wrote by default up to release 0.5.
const FORMER_DEFAULT: [&str; 3] = [
    "# A power cut costs this node a second or two of writes; with `always`, none (docs/backups.md).",
    "appendonly yes",
    "appendfsync everysec",
];

fn line_end(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}

/// A paragraph that one file lacks.
struct Offer {
    host: String,
    file: String,
    comment: String,
    line: String,
}

impl Site {
    /// The text that offers the lines, if the folder lacks any.
    pub fn news(&self) -> Vec<String> {
        let offers = BTreeSet::from_iter(self.offers().into_iter().map(|it| [it.comment, it.line]));
        let mut text = Vec::from_iter(offers.iter().flatten().map(|line| format!("    {line}")));
        if !text.is_empty() {
            text.insert(0, "*** `init` now writes these lines, and the folder lacks them:".into());
            text.push(
                "*** --add-new-lines adds them. To turn one down, put it into the files with a # before it."
                    .into(),
            );
        }
        let unsynced = self.unsynced_files();
        if !unsynced.is_empty() {
            text.push("*** `init` now writes `appendfsync always`, with which a power cut loses no acknowledged write.".into());
            let times =
                self.machines.iter().filter(|it| unsynced.iter().any(|(host, _)| *host == it.host.name));
            let times = Vec::from_iter(times.filter_map(|Machine { host, facts, .. }| {
                Some(format!("{:.1} ms on {}", facts.sync_us? as f64 / 1000.0, host.name))
            }));
            if !times.is_empty() {
                text.push(format!(
                    "*** Each write then waits for a sync, which takes {}.",
                    joined(times, ", ")
                ));
            }
            text.push("*** --add-new-lines changes it. To keep `everysec`, delete the comment above it in the nodes' files.".into());
        }
        text
    }

    /// The hosts and names of the files in which the former default of `appendfsync` is in force.
    fn unsynced_files(&self) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (host, own) in &self.folder.hosts {
            for (name, text) in own.iter().filter(|(name, _)| files::port_of(name).is_some()) {
                let settings = includes::settings(own, name);
                let is_in_force = settings.is_on("appendonly")
                    && settings.value("appendfsync").is_some_and(|it| it == "everysec");
                if is_in_force && text.contains(&FORMER_DEFAULT.join(line_end(text))) {
                    found.push((host.clone(), name.clone()));
                }
            }
        }
        found
    }

    fn sync_always(&mut self) {
        let (unsynced, comment) = (self.unsynced_files(), format!("# {}", texts::SYNCS_ALWAYS));
        for (host, file) in &unsynced {
            if let Some(text) = self.folder.hosts.get_mut(host).and_then(|own| own.get_mut(file)) {
                let end = line_end(text);
                *text = text.replace(
                    &FORMER_DEFAULT.join(end),
                    &[&comment, "appendonly yes", "appendfsync always"].join(end),
                );
            }
        }
        if !unsynced.is_empty() {
            self.folder.blueprint.appendfsync = AppendFsync::Always;
            self.edits.push("Set `appendfsync always` in the folder's files.".into());
        }
    }

    pub fn add_new_lines(&mut self) {
        self.sync_always();
        let mut added = BTreeSet::new();
        for Offer { host, file, comment, line } in self.offers() {
            let Some(text) = self.folder.hosts.get_mut(&host).and_then(|own| own.get_mut(&file)) else {
                continue;
            };
            *text = [text.trim_end(), "", &comment, &line, ""].join(line_end(text));
            added.insert(line);
        }
        if !added.is_empty() {
            self.edits.push(format!("Add `{}` to the folder's files.", joined(added, "`, `")));
        }
    }

    fn offers(&self) -> Vec<Offer> {
        let nodes = self.folder.hosts.values().flat_map(|own| {
            let names = own.keys().filter(|name| files::port_of(name).is_some());
            names.map(|name| includes::settings(own, name))
        });
        let nodes = Vec::from_iter(nodes);
        let is_on = |name: &&str| {
            nodes
                .iter()
                .all(|file| file.value(*name).is_some_and(|it| it != "0" && !it.eq_ignore_ascii_case("no")))
        };
        let fitting =
            Vec::from_iter(GAINED.iter().filter(|(_, needs)| needs.iter().all(is_on)).map(|it| it.0));
        self.machines.iter().flat_map(|machine| self.offers_to(machine, &fitting)).collect()
    }

    fn offers_to(&self, Machine { host, .. }: &Machine, fitting: &[&str]) -> Vec<Offer> {
        let (own, mut all) = (&self.folder.hosts[&host.name], Vec::new());
        for (name, fresh) in texts::of_host(&self.folder.blueprint, host, false) {
            let Some(text) = own.get(&name) else { continue };
            let present = includes::settings(own, &name);
            let uncommented =
                joined(text.lines().map(|line| line.trim_start_matches(['#', ' ', '\t'])), "\n");
            let mentioned = Settings::parse(&name, &uncommented);
            for paragraph in fresh.split("\n\n") {
                let [comment, line] = Vec::from_iter(paragraph.lines())[..] else { continue };
                let parsed = Settings::parse(&name, line);
                let Some((key, _)) = parsed.iter().next() else { continue };
                let is_known = present.has(key) || mentioned.has(key) || text.contains(comment);
                if fitting.contains(&&*key.name) && !is_known {
                    let (host, file) = (host.name.clone(), name.clone());
                    all.push(Offer { host, file, comment: comment.into(), line: line.into() });
                }
            }
        }
        all
    }
}
