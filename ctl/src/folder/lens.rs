//! One group's part of a host's files, and the way back. No I/O.
//!
//! Through a lens the files look like those of hosts with one group, so the code for one group serves each of several.
//!
//! | file | through the lens |
//! |---|---|
//! | `node-PORT.conf` | hidden if it is another group's |
//! | `groups/NAME/*` | the group's own appear as `redoubtctl.conf` and `archive.conf`, and the others are hidden |
//! | `vip-hook.yaml` | without the other groups' masters, and hidden if it has only those |
//! | `sentinel.conf` | whole, since each line names its master. A cluster does not see it |
//! | all others | shared by all groups |

use redoubt_admin::groups::FOLDER;

use super::files::{self, AGENT, ARCHIVE, CTL, Files, SENTINEL};
use super::key::Key;
use super::settings::Settings;

/// The way from a further group's folder to the host's.
const TO_TOP: &str = "../../";

#[derive(Clone, Default)]
pub struct Lens {
    /// The name of the group's folder in `groups`. The first group has none.
    pub folder: Option<String>,
    /// The group's master, unless it is a cluster.
    pub master: Option<String>,
    pub other_ports: Vec<u16>,
    pub other_masters: Vec<String>,
}

impl Lens {
    /// Whether the lens shows all files as they are.
    pub fn is_clear(&self) -> bool {
        self.folder.is_none() && self.other_ports.is_empty()
    }

    /// The path of a file that the group knows by this name.
    pub fn path_of(&self, name: &str) -> String {
        match &self.folder {
            Some(folder) if [CTL, ARCHIVE].contains(&name) => format!("{FOLDER}/{folder}/{name}"),
            _ => name.into(),
        }
    }

    pub fn is_others_node(&self, name: &str) -> bool {
        files::port_of(name).is_some_and(|port| self.other_ports.contains(&port))
    }

    /// Whether a line of the Sentinel's file is about another group.
    pub fn is_others_line(&self, key: &Key) -> bool {
        key.name.starts_with("sentinel ") && self.other_masters.contains(&key.subject)
    }

    pub fn view(&self, whole: &Files) -> Files {
        if self.is_clear() {
            return whole.clone();
        }
        let mut view = whole.clone();
        view.retain(|name, _| {
            let is_of_a_group =
                name.starts_with(&format!("{FOLDER}/")) || [CTL, ARCHIVE].contains(&name.as_str());
            let is_of_sentinels = [SENTINEL, AGENT].contains(&name.as_str());
            !is_of_a_group && !self.is_others_node(name) && (self.master.is_some() || !is_of_sentinels)
        });
        for name in [CTL, ARCHIVE] {
            view.extend(
                whole
                    .get(&self.path_of(name))
                    .map(|text| (name.into(), self.with_paths(name, text, TO_TOP, ""))),
            );
        }
        if let Some(text) = view.remove(AGENT) {
            let mut file = AgentFile::parse(&text);
            let had_masters = !file.masters.is_empty();
            file.masters.retain(|item| !self.is_others_item(item));
            if !file.masters.is_empty() || !had_masters {
                view.insert(AGENT.into(), file.text());
            }
        }
        view
    }

    /// The path and the text that a file of the group has among the `whole` files.
    pub fn unfold(&self, whole: &Files, name: &str, text: &str) -> (String, String) {
        if name != AGENT || !self.has_others_in_agent(whole) {
            return (self.path_of(name), self.with_paths(name, text, "", TO_TOP));
        }
        let (present, new) = (AgentFile::parse(&whole[AGENT]), AgentFile::parse(text));
        let model = if text.is_empty() { &present } else { &new };
        let depth = depth_of(&model.masters.first().unwrap_or(&present.masters[0])[..]);
        let mut masters = present.masters.clone();
        let at = masters.iter().position(|item| !self.is_others_item(item)).unwrap_or(masters.len());
        masters.retain(|item| self.is_others_item(item));
        masters.splice(at..at, new.masters.iter().cloned());
        let masters = masters.iter().map(|item| indented(item, depth)).collect();
        (name.into(), AgentFile { head: model.head.clone(), masters, tail: model.tail.clone() }.text())
    }

    /// Writes the group's files into the `whole` ones. An agent's first address leaves that file's other settings alone.
    pub fn merge(&self, whole: &mut Files, view: &Files) {
        for (name, text) in view {
            let mut text = text.clone();
            if name == AGENT && self.has_others_in_agent(whole) && !self.view(whole).contains_key(AGENT) {
                let present = AgentFile::parse(&whole[AGENT]);
                let depth = depth_of(&present.masters[0]);
                let masters =
                    Vec::from_iter(AgentFile::parse(&text).masters.iter().map(|it| indented(it, depth)));
                text = if masters.is_empty() { text } else { AgentFile { masters, ..present }.text() };
            }
            let (path, text) = self.unfold(whole, name, &text);
            whole.insert(path, text);
        }
    }

    /// Whether the agent's file among these has a master of another group.
    pub fn has_others_in_agent(&self, whole: &Files) -> bool {
        let masters = whole.get(AGENT).map(|text| AgentFile::parse(text).masters).unwrap_or_default();
        masters.iter().any(|item| self.is_others_item(item))
    }

    /// The text of a Sentinel's file, with the other groups' lines as `model` has them.
    pub fn with_others_of(&self, text: &str, model: &str) -> String {
        let (mut file, model) = (Settings::parse(SENTINEL, text), Settings::parse(SENTINEL, model));
        let mut keys =
            Vec::from_iter(file.differences(&model).into_iter().filter(|key| self.is_others_line(key)));
        if keys.is_empty() {
            return text.into();
        }
        // A master's `monitor` line has to stand before its other lines.
        keys.sort_by_key(|key| !key.is_monitor());
        keys.iter().for_each(|key| file.copy(key, &model));
        file.drop_emptied_paragraphs(text);
        file.to_string()
    }

    /// The paths in `redoubtctl.conf` begin at that file. This changes the way from there to the shared folder `tls`.
    fn with_paths(&self, name: &str, text: &str, from: &str, to: &str) -> String {
        let mut text = text.to_owned();
        for key in ["cacert", "cert", "key"].iter().filter(|_| name == CTL && self.folder.is_some()) {
            text = text.replace(&format!("\n{key} {from}tls/"), &format!("\n{key} {to}tls/"));
        }
        text
    }

    fn is_others_item(&self, item: &str) -> bool {
        Settings::parse(AGENT, item).value("name").is_some_and(|name| self.other_masters.contains(&name))
    }
}

/// The agent's file, parted around the items of its list `masters`.
struct AgentFile {
    head: String,
    masters: Vec<String>,
    tail: String,
}

impl AgentFile {
    fn parse(text: &str) -> AgentFile {
        let mut file = AgentFile { head: String::new(), masters: Vec::new(), tail: String::new() };
        let mut is_in_list = false;
        for line in text.split_inclusive('\n') {
            let is_setting = line.starts_with(|first: char| first.is_alphabetic());
            let is_at_depth = file.masters.first().is_none_or(|first| depth_of(first) == depth_of(line));
            if !file.tail.is_empty() || (is_in_list && is_setting) {
                file.tail += line;
            } else if is_in_list && is_at_depth && line.trim_start().starts_with('-') {
                file.masters.push(line.into());
            } else {
                *file.masters.last_mut().unwrap_or(&mut file.head) += line;
                is_in_list |= line.starts_with("masters:");
            }
        }
        file
    }

    fn text(&self) -> String {
        let mut text = self.head.clone();
        for part in self.masters.iter().chain([&self.tail]).filter(|part| !part.is_empty()) {
            if !text.ends_with('\n') {
                text.push('\n');
            }
            text += part;
        }
        text
    }
}

fn depth_of(text: &str) -> usize {
    text.len() - text.trim_start_matches(' ').len()
}

/// An item of a list, moved to this depth.
fn indented(item: &str, depth: usize) -> String {
    let present = depth_of(item);
    if present == depth {
        return item.into();
    }
    let moved = |line: &str| format!("{:depth$}{}", "", &line[depth_of(line).min(present)..]);
    item.split_inclusive('\n').map(moved).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lens() -> Lens {
        let (folder, master) = (Some("b".into()), Some("b".into()));
        Lens { folder, master, other_ports: vec![1], other_masters: vec!["a".into()] }
    }

    #[test]
    fn a_master_comes_and_goes_in_an_agents_file_of_any_form() {
        let own = "lease-ms: 1\nmasters:\n  - name: b\n    addresses:\n      - address: x\n";
        for text in [
            "# Ours.\r\nmasters: # All.\r\n- name: 'a'\r\n  addresses:\r\n  - address: y\r\nlease-ms: 2\r\n",
            "lease-ms: 2\nmasters:\n    -   node: n\n        name: a\n",
        ] {
            let mut whole = Files::from([(AGENT.into(), text.into())]);
            assert!(lens().view(&whole).is_empty());
            lens().merge(&mut whole, &[(AGENT.into(), own.into())].into());
            let file: serde_yaml::Value = serde_yaml::from_str(&whole[AGENT]).unwrap();
            assert_eq!(file["lease-ms"], 2);
            assert_eq!(file["masters"][0]["name"], "a");
            assert_eq!(file["masters"][1]["addresses"][0]["address"], "x");
            let (view, before) = (lens().view(&whole), whole.clone());
            assert_eq!(files::settings(&view, AGENT).get("name").len(), 1);
            lens().merge(&mut whole, &view);
            assert_eq!(whole, before);
            lens().merge(&mut whole, &[(AGENT.into(), String::new())].into());
            assert_eq!(whole[AGENT], text);
        }
    }

    #[test]
    fn a_sentinels_file_keeps_the_other_groups_lines_of_its_model() {
        let (of_a, of_b) =
            ("sentinel monitor a h 1 2\nsentinel auth-pass a x\n", "sentinel monitor b h 2 2\n");
        assert_eq!(lens().with_others_of(&format!("{of_b}\n# Of a.\n{of_a}"), ""), format!("{of_b}\n"));
        assert_eq!(lens().with_others_of(of_b, &format!("{of_a}loglevel debug\n")), format!("{of_b}{of_a}"));
    }
}
