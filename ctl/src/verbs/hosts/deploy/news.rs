//! The lines that `init` has gained or dropped since it wrote an older folder. No I/O.
//!
//! A line is offered only to a file that says nothing of its setting, not even in a comment. So the operator's own
//! values stay, and a line that was turned down does not come back. A dropped line is removed only while it stands as
//! `init` wrote it, below its comment.

use std::collections::BTreeSet;

use redoubt_admin::terminal::joined;

use super::plan::{Machine, Site};
use crate::folder::settings::Settings;
use crate::folder::{files, includes, resources, texts};

/// The settings that `init` has gained since release 0.2, each with those that have to be on in the nodes' files.
/// `init` gives each of them a paragraph of its own.
const GAINED: [(&str, &[&str]); 11] = [
    ("reported-redis-version", &[]),
    ("tls-cluster", &["tls-port", "tls-replication"]),
    ("runtime-dir", SET_AND_FILE),
    ("recover-after-power-cut", SET_AND_FILE),
    ("sentinel recover-after-power-cut", SET_AND_FILE),
    ("sync-when-alone", SET_AND_FILE),
    ("save", &["appendonly"]),
    ("disable-thp", &[]),
    ("cluster-down-on-silent-host", &["target-sync-replicas"]),
    ("sentinel down-on-silent-host", &["target-sync-replicas"]),
    ("cluster-require-full-coverage", &["target-sync-replicas"]),
];
const SET_AND_FILE: &[&str] = &["target-sync-replicas", "appendonly"];

/// The comment above the limit for Lua that `init` wrote up to release 0.4. The default `auto` gives scripts more.
const ABOVE_LUA_LIMIT: &str =
    "# Scripts have this memory besides, and fail beyond it (docs/configuration.md).";

/// A paragraph that one file lacks.
struct Offer {
    host: String,
    file: String,
    comment: String,
    line: String,
}

impl Site {
    /// The text that offers the lines, if the folder lacks any or has dropped ones.
    pub fn news(&self) -> Vec<String> {
        let offers = BTreeSet::from_iter(self.offers().into_iter().map(|it| [it.comment, it.line]));
        let mut text = Vec::from_iter(offers.iter().flatten().map(|line| format!("    {line}")));
        if !self.for_older_programs.is_empty() {
            return Vec::new();
        }
        if !text.is_empty() {
            text.insert(0, "*** `init` now writes these lines, and the folder lacks them:".into());
            text.push(
                "*** --add-new-lines adds them. To turn one down, put it into the files with a # before it."
                    .into(),
            );
        }
        if let Some((_, _, line)) = self.dropped().first() {
            text.push(format!("*** `init` no longer writes `{line}`, which makes large scripts fail."));
            text.push("*** --add-new-lines removes it. To keep it, remove the comment above it.".into());
        }
        text
    }

    pub fn add_new_lines(&mut self) {
        let mut added = BTreeSet::new();
        for Offer { host, file, comment, line } in self.offers() {
            let Some(text) = self.folder.hosts.get_mut(&host).and_then(|own| own.get_mut(&file)) else {
                continue;
            };
            let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
            *text = [text.trim_end(), "", &comment, &line, ""].join(end);
            added.insert(line);
        }
        if !added.is_empty() {
            self.edits.push(format!("Add `{}` to the folder's files.", joined(added, "`, `")));
        }
        let dropped = self.dropped();
        for (host, name, _) in &dropped {
            let Some(own) = self.folder.hosts.get_mut(host) else { continue };
            files::edit(own, name, |file| file.remove(&["lua-memory-limit".into()]));
        }
        if let Some((_, _, line)) = dropped.first() {
            self.edits.push(format!("Remove `{line}` from the folder's files."));
        }
    }

    /// The host, the file and the line of each limit for Lua that stands as `init` wrote it.
    fn dropped(&self) -> Vec<(String, String, String)> {
        let mut all = Vec::new();
        let (Some(maxmemory), false) = (self.folder.blueprint.maxmemory, self.goes_back()) else {
            return all;
        };
        let line = format!("lua-memory-limit {}", resources::former_lua_limit(maxmemory));
        for (host, own) in &self.folder.hosts {
            for (name, text) in own {
                let lines = Vec::from_iter(text.lines());
                let is_as_written = lines.windows(2).any(|pair| pair == [ABOVE_LUA_LIMIT, &line]);
                if is_as_written && text.matches("lua-memory-limit").count() == 1 {
                    all.push((host.clone(), name.clone(), line.clone()));
                }
            }
        }
        all
    }

    fn offers(&self) -> Vec<Offer> {
        if self.goes_back() {
            return Vec::new();
        }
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
