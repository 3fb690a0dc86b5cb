//! A file of the folder as settings that can be read and changed. No I/O.
//!
//! The file is the operator's, so its comments, its order, its line ends and all lines that do not change stay as they
//! are. In `redis.conf` syntax a setting is one directive or several. In the agent's YAML it is a name at any depth, with
//! the lines that continue its value.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::ops::Range;
use std::path::Path;

use redoubt_admin::terminal::joined;
use redoubt_wire::directives::{declared, is_yaml, parse_text};
use redoubt_wire::input::check_nesting;
use redoubt_wire::quoting::quote;
use serde_json::json;

use super::key::Key;

pub struct Settings {
    is_yaml: bool,
    line_end: &'static str,
    lines: Vec<Line>,
}

#[derive(Clone, Debug, Default)]
pub struct Line {
    /// The line as it is written, with its end.
    pub text: String,
    /// A comment and a blank line have none.
    pub key: Option<Key>,
    /// The words after the name, without their quotes.
    pub words: Vec<String>,
    /// Where those stand in the text.
    place: Range<usize>,
}

impl Settings {
    /// Reads the text of the file with this name. A line with a mistake is kept, and left to the program's own check.
    pub fn parse(name: &str, text: &str) -> Settings {
        let is_from_windows = text.split_once('\n').is_some_and(|(first, _)| first.ends_with('\r'));
        let line_end = if is_from_windows { "\r\n" } else { "\n" };
        let mut file = Settings { is_yaml: is_yaml(Path::new(name)), line_end, lines: Vec::new() };
        for text in text.split_inclusive('\n') {
            let above = file.lines.iter().rev().find_map(|line| line.key.as_ref());
            file.lines.push(if file.is_yaml { Line::of_yaml(text, above) } else { Line::of_conf(text) });
        }
        file
    }

    /// The lines of all settings.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Line)> {
        self.lines.iter().filter_map(|line| Some((line.key.as_ref()?, line)))
    }

    pub fn get(&self, key: impl Into<Key>) -> Vec<&Line> {
        let key = Some(key.into());
        self.lines.iter().filter(|line| line.key == key).collect()
    }

    pub fn has(&self, key: impl Into<Key>) -> bool {
        !self.get(key).is_empty()
    }

    /// The last word of a setting.
    pub fn value(&self, key: impl Into<Key>) -> Option<String> {
        self.get(key).last()?.words.last().cloned()
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.value(name).is_some_and(|word| word.eq_ignore_ascii_case("yes"))
    }

    /// Whether a program only reads this file. A *classic* file, in contrast, has the program's state.
    pub fn is_declared(&self) -> bool {
        self.is_on(declared::DIRECTIVE)
    }

    /// The keys of the settings in which two files differ.
    pub fn differences(&self, other: &Settings) -> BTreeSet<Key> {
        let keys = self.iter().chain(other.iter()).map(|(key, _)| key);
        keys.filter(|key| self.get(*key) != other.get(*key)).cloned().collect()
    }

    /// Puts `lines` in the place of a setting's lines, or else at the end.
    pub fn replace(&mut self, key: &Key, lines: impl IntoIterator<Item = Line>) {
        let is_meant = |line: &Line| line.key.as_ref() == Some(key);
        let at = self.lines.iter().position(is_meant).unwrap_or(self.lines.len());
        self.lines.retain(|line| !is_meant(line));
        self.insert(at, lines);
    }

    /// Removes settings, and the comments of the paragraphs that have nothing else.
    pub fn remove(&mut self, keys: &[Key]) {
        let before = self.to_string();
        keys.iter().for_each(|key| self.replace(key, []));
        self.drop_emptied_paragraphs(&before);
    }

    /// Inserts lines with the file's own kind of line end.
    fn insert(&mut self, at: usize, lines: impl IntoIterator<Item = Line>) {
        let end = self.line_end;
        let ended = |line: &Line| format!("{}{end}", line.text.trim_end_matches(['\r', '\n']));
        if let Some(last) = self.lines.last_mut().filter(|line| !line.text.ends_with('\n')) {
            last.text = ended(last);
        }
        self.lines.splice(at..at, lines.into_iter().map(|line| Line { text: ended(&line), ..line }));
    }

    /// Makes one directive the only line of its setting.
    pub fn put(&mut self, start: impl Display, words: &[impl AsRef<str>]) {
        let line = Line::new(start, words);
        if let Some(key) = line.key.clone() {
            self.replace(&key, [line]);
        }
    }

    /// Begins a paragraph at the end, for the new settings that follow.
    pub fn begin_paragraph(&mut self, comment: &str) {
        let lines = [String::new(), format!("# {comment}")].map(|text| Line { text, ..Line::default() });
        self.insert(self.lines.len(), lines);
    }

    /// Replaces the last word of a setting, if the file has that setting.
    pub fn update(&mut self, key: impl Into<Key>, word: &str) {
        let key = Some(key.into());
        for line in self.lines.iter_mut().filter(|line| line.key == key) {
            line.words.pop();
            line.words.push(word.into());
            line.write(&if self.is_yaml { json!(word).to_string() } else { quoted(&line.words) });
        }
    }

    /// Replaces a list in YAML. Returns `false`, and changes nothing, unless the file has it once and on one line.
    pub fn update_list(&mut self, key: &str, words: Vec<String>) -> bool {
        let Some(line) = self.only_line(&key.into()) else { return false };
        line.write(&format!("[{}]", joined(words.iter().map(|word| json!(word)), ", ")));
        line.words = words;
        true
    }

    /// Gives a setting the lines that it has in another file. In YAML a line's meaning depends on its place, so only a
    /// single value is copied, and a line is added only at the top level.
    pub fn copy(&mut self, key: &Key, model: &Settings) {
        let wanted = model.get(key);
        if !self.is_yaml {
            return self.replace(key, wanted.into_iter().cloned());
        }
        let [new @ Line { words, .. }] = wanted[..] else { return };
        if words.is_empty() {
            return;
        }
        if let Some(line) = self.only_line(key) {
            line.write(&new.text[new.place.clone()]);
            line.words.clone_from(words);
        } else if !self.has(key) && new.text.starts_with(&key.name) {
            self.replace(key, [new.clone()]);
        }
    }

    /// Removes the comments of each paragraph that has lost all the settings which it has in `earlier`.
    pub fn drop_emptied_paragraphs(&mut self, earlier: &str) {
        let text_of = |lines: &[Line]| String::from_iter(lines.iter().map(|line| line.text.as_str()));
        let stays = |lines: &&[Line]| match lines.last() {
            _ if lines.iter().any(|it| it.key.is_some()) => true,
            Some(last) if last.text.trim().is_empty() => earlier.contains(&text_of(lines)),
            // The last paragraph has no blank line that would show where it has ended.
            _ => earlier.ends_with(&text_of(lines)),
        };
        let paragraphs = self.lines.split_inclusive(|line| line.text.trim().is_empty());
        self.lines = paragraphs.filter(stays).flatten().cloned().collect();
    }

    fn only_line(&mut self, key: &Key) -> Option<&mut Line> {
        let mut lines = self.lines.iter_mut().filter(|line| line.key.as_ref() == Some(key));
        let first = lines.next()?;
        (lines.next().is_none() && !first.words.is_empty()).then_some(first)
    }
}

impl Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| f.write_str(&line.text))
    }
}

impl Line {
    /// A directive that begins with `start`, and has these words of free text.
    pub fn new(start: impl Display, words: &[impl AsRef<str>]) -> Line {
        Line::of_conf(&format!("{start} {}", quoted(words)))
    }

    fn of_conf(text: &str) -> Line {
        let parse = |text: &str| parse_text(text.as_bytes(), Path::new(""));
        // A line with unbalanced quotes still shows its key, and the secret that no error may repeat.
        let parsed = parse(text).or_else(|_| parse(&quoted(&Vec::from_iter(text.split_whitespace()))));
        let Some(directive) = parsed.unwrap_or_default().pop() else {
            return Line { text: text.into(), ..Line::default() };
        };
        let words = directive.args.iter().map(|word| String::from_utf8_lossy(word).into()).collect();
        let written = text.trim();
        let rest = written.split_once(char::is_whitespace).unwrap_or_default().1.trim_start();
        let end = text.trim_end().len();
        Line { text: text.into(), key: Some(Key::of(&directive)), words, place: end - rest.len()..end }
    }

    /// A line without a name continues the setting `above`.
    fn of_yaml(text: &str, above: Option<&Key>) -> Line {
        let entry = text.trim_end().trim_start_matches([' ', '-']);
        if entry.is_empty() || entry.starts_with('#') {
            return Line { text: text.into(), ..Line::default() };
        }
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let (key, rest) = match entry.split_once(':') {
            Some((name, rest)) if is_name(name) && rest.chars().next().is_none_or(char::is_whitespace) => {
                (Some(name.into()), rest.trim_start())
            }
            _ => (above.cloned(), entry),
        };
        let (words, start) = (scalars(rest), text.trim_end().len() - rest.len());
        // Within quotes a `#` begins no comment.
        let mut before_comment = rest.match_indices('#').map(|(at, _)| rest[..at].trim_end());
        let value = before_comment.find(|value| scalars(value) == words).unwrap_or(rest);
        Line { text: text.into(), key, words, place: start..start + value.len() }
    }

    fn write(&mut self, value: &str) {
        let gap = if self.place.is_empty() { " " } else { "" };
        self.text.replace_range(self.place.clone(), &format!("{gap}{value}"));
        let start = self.place.start + gap.len();
        self.place = start..start + value.len();
    }
}

/// Lines are equal if they mean the same, however they are written.
impl PartialEq for Line {
    fn eq(&self, other: &Line) -> bool {
        self.key == other.key && self.words == other.words
    }
}

fn quoted(words: &[impl AsRef<str>]) -> String {
    joined(words.iter().map(|word| quote(word.as_ref().as_bytes())), " ")
}

/// The items of a list in YAML, or its one scalar. Any other text is one word.
fn scalars(yaml: &str) -> Vec<String> {
    let read = || {
        check_nesting(yaml).ok()?;
        serde_yaml::from_str(yaml).or_else(|_| serde_yaml::from_str(yaml).map(|word| vec![word])).ok()
    };
    read().unwrap_or_else(|| vec![yaml.into()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_found_in_any_spelling_and_changed_in_its_place() {
        let text = "# slave-priority 1\nSLAVE-PRIORITY 2\r\nuser a on\nreplica-priority 3\nuser b on";
        let mut file = Settings::parse("a.conf", text);
        file.put("replica-priority", &["4"]);
        file.replace(&Key::user("a"), []);
        file.put("save", &[""]);
        assert_eq!(file.to_string(), "# slave-priority 1\nreplica-priority 4\nuser b on\nsave \"\"\n");
    }

    #[test]
    fn differences_ignore_quotes_and_name_no_value() {
        let one =
            Settings::parse("", "masterauth a\nsentinel auth-pass m b\nsentinel sentinel-pass \"c d\"\n");
        assert_eq!(
            Vec::from_iter(
                one.differences(&Settings::parse("", "# Mine.\nmasterauth \"a\"\n"))
                    .iter()
                    .map(Key::to_string)
            ),
            ["sentinel auth-pass m", "sentinel sentinel-pass"]
        );
    }

    #[test]
    fn a_file_from_windows_keeps_its_form() {
        let mut file = Settings::parse("a.conf", "  Sentinel\tMONITOR m a 1 '2'\r\nuser \"a b\" on\r\n");
        file.update(Key::sentinel("monitor", "m"), "3");
        file.put(Key::user("a b"), &["off"]);
        assert_eq!(file.to_string(), "  Sentinel\tMONITOR m a 1 3\r\nuser \"a b\" off\r\n");
    }

    #[test]
    fn values_in_yaml_change_within_their_lines() {
        let text = "sentinels: # Ours.\n- a:1\nmasters:\n-  password: 'a # b' # Mine.\r\n   user: 012\n";
        let mut file = Settings::parse("a.yaml", text);
        assert_eq!([file.value("password"), file.value("user")].map(Option::unwrap), ["a # b", "012"]);
        assert!(!file.update_list("sentinels", vec!["b:1".into()]));
        file.update("password", "c\"");
        assert_eq!(file.to_string(), text.replace("'a # b'", r#""c\"""#));
    }
}
