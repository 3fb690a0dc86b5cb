//! The manifest: which files make up the append-only file, and in which order they are read.
//!
//! It is a text with a line for each file: `file NAME seq NUMBER type LETTER`. The letter is `b` for the base, `i` for
//! an increment, `h` for a file that a rewrite has replaced and that waits to be deleted. Lines that begin with `#`
//! are comments, and pairs of words that this program does not know are skipped, so that later versions can add some.
//!
//! Redoubt adds two pairs, which Redis skips. `sum` ends each line with a checksum of its other values: one flipped bit
//! turns an `i` into an `h`, and would get the increment deleted. A line without a sum is taken as it is, so people can
//! still write one. `sealed yes` says that a base of commands ends with a checksum, so that a reader notices a lost end.
//!
//! A manifest is a value. A change makes a new one, which [`Folder::replace`](super::Folder::replace) puts into force:
//!
//! ```text
//! { base 1, increments 1 }        the append-only file of a node that has just started
//! .with_new_increment()           a rewrite begins: what changes from its cut on goes to increment 2
//! { base 1, increments 1 2 }
//! .with_new_base(Rdb, 1)          the rewrite is done; the last increment follows its cut
//! { base 2, increments 2, history: increment 1, base 1 }
//! ```

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use redoubt_wire::checksum;
use redoubt_wire::input::decoded;
use redoubt_wire::quoting::{quote, split};

use super::sum::ends_with_sum;

/// Longest line of a manifest in bytes, as in Redis.
const LINE_MAX: usize = 1024;

/// A file that the manifest lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The file's name within the folder.
    pub name: OsString,
    /// The file's sequence number among the files of its kind, counted from 1.
    pub seq: u64,
}

impl Part {
    /// The file's line in a manifest, without the checksum.
    fn line(&self, letter: char, is_sealed: bool) -> String {
        let sealed = if is_sealed { " sealed yes" } else { "" };
        format!("file {} seq {} type {letter}{sealed}", quote(self.name.as_bytes()), self.seq)
    }
}

fn sum_of(line: &str) -> String {
    format!("{:08x}", checksum::of(line.as_bytes()) as u32)
}

/// The format of a base file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BaseFormat {
    /// An RDB (`aof-use-rdb-preamble yes`).
    Rdb,
    /// A file of commands that rebuild the dataset.
    Commands,
}

/// Whether a file is named as a base in the format of an RDB. Such a base has bytes even if the dataset is empty, so
/// one that does not begin as an RDB is damaged, and must not pass for an empty list of commands.
pub fn is_named_as_snapshot(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b".base.rdb")
}

/// The list of files that make up an append-only file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The prefix of new files' names (`appendfilename`).
    stem: String,
    base: Option<Part>,
    is_base_sealed: bool,
    increments: Vec<Part>,
    history: Vec<Part>,
    /// The highest sequence numbers given to files so far.
    last_base: u64,
    last_increment: u64,
}

/// The reason why a manifest cannot be read. The texts are Redis's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The manifest has no lines.
    #[error("Found an empty AOF manifest")]
    Empty,
    /// A line of the manifest is invalid.
    #[error("{what} (line {number} of the manifest: '{}')", .line.escape_ascii())]
    Line {
        /// A description of what is wrong with the manifest's line.
        what: &'static str,
        /// The line's number, counted from 1.
        number: usize,
        /// The line's contents.
        line: Vec<u8>,
    },
}

const BAD_FORMAT: &str = "Invalid AOF manifest file format";
const WRONG_SUM: &str =
    "Wrong checksum in the AOF manifest; if you have edited the line, remove 'sum' and its value";

impl Manifest {
    /// An empty manifest. The names of new files will begin with `stem`.
    pub fn new(stem: &str) -> Manifest {
        Manifest {
            stem: stem.into(),
            base: None,
            is_base_sealed: false,
            increments: Vec::new(),
            history: Vec::new(),
            last_base: 0,
            last_increment: 0,
        }
    }

    /// Reads the text of a manifest.
    ///
    /// # Errors
    /// Fails at the first line that Redis would refuse as well. Changes that editors make are tolerated: their
    /// encodings, and blank lines at either end.
    pub fn parse(stem: &str, text: &[u8]) -> Result<Manifest, ManifestError> {
        let text = decoded(text);
        if text.trim_ascii().is_empty() {
            return Err(ManifestError::Empty);
        }
        let mut manifest = Manifest::new(stem);
        let lines: Vec<&[u8]> = text.split(|&byte| byte == b'\n').collect();
        let is_comment = |line: &[u8]| line.trim_ascii_start().starts_with(b"#");
        let names_file = |line: &&[u8]| !is_comment(line) && !line.trim_ascii().is_empty();
        // Blank lines are allowed only at either end: one in between may be where a file was listed.
        let first = lines.iter().position(names_file).unwrap_or(0);
        let end = lines.iter().rposition(names_file).map_or(0, |last| last + 1);
        for (index, &line) in lines.iter().enumerate().take(end).skip(first) {
            if is_comment(line) {
                continue;
            }
            manifest.take_line(line).map_err(|what| ManifestError::Line {
                what,
                number: index + 1,
                line: line[..line.len().min(LINE_MAX)].to_vec(),
            })?;
        }
        Ok(manifest)
    }

    fn take_line(&mut self, line: &[u8]) -> Result<(), &'static str> {
        if line.len() >= LINE_MAX {
            return Err("The AOF manifest file contains too long line");
        }
        let words = split(line).map_err(|_| BAD_FORMAT)?;
        if words.len() < 6 || words.len() % 2 == 1 {
            return Err(BAD_FORMAT);
        }
        let (mut name, mut seq, mut kind) = (None, None, None);
        let (mut is_sealed, mut sum) = (false, None);
        for pair in words.as_chunks::<2>().0 {
            let value = &pair[1];
            match &*pair[0].to_ascii_lowercase() {
                b"file" if !is_plain_name(value) => return Err("File can't be a path, just a filename"),
                b"file" => name = Some(OsString::from_vec(value.clone())),
                b"seq" => seq = std::str::from_utf8(value).ok().and_then(|digits| digits.parse::<i64>().ok()),
                b"type" => kind = value.first().copied(),
                b"sealed" => is_sealed = value == b"yes",
                b"sum" => sum = Some(value),
                _ => {}
            }
        }
        let (Some(name), Some(seq @ 1..), Some(kind)) = (name, seq, kind) else { return Err(BAD_FORMAT) };
        let part = Part { name, seq: seq as u64 };
        if sum.is_some_and(|sum| *sum != sum_of(&part.line(kind.into(), is_sealed)).as_bytes()) {
            return Err(WRONG_SUM);
        }
        match kind {
            b'b' if self.base.is_some() => return Err("Found duplicate base file information"),
            b'b' => {
                self.last_base = self.last_base.max(part.seq);
                (self.base, self.is_base_sealed) = (Some(part), is_sealed);
            }
            b'i' if self.increments.last().is_some_and(|last| part.seq <= last.seq) => {
                return Err("Found a non-monotonic sequence number");
            }
            b'i' => {
                self.last_increment = self.last_increment.max(part.seq);
                self.increments.push(part);
            }
            b'h' => {
                // Count history files' numbers as used: the name of a file that waits to be deleted must not be given
                // to a new one.
                let is_increment = part.name.as_bytes().ends_with(b".incr.aof");
                let last = if is_increment { &mut self.last_increment } else { &mut self.last_base };
                *last = part.seq.max(*last);
                self.history.push(part);
            }
            _ => return Err("Unknown AOF file type"),
        }
        Ok(())
    }

    /// The text of the manifest.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let parts = |parts: &[Part], letter: char, text: &mut String| {
            for part in parts {
                let line = part.line(letter, letter == 'b' && self.is_base_sealed);
                text.push_str(&format!("{line} sum {}\n", sum_of(&line)));
            }
        };
        parts(self.base.as_slice(), 'b', &mut text);
        parts(&self.history, 'h', &mut text);
        parts(&self.increments, 'i', &mut text);
        text
    }

    /// Whether the manifest lists no file to load.
    pub fn is_empty(&self) -> bool {
        self.base.is_none() && self.increments.is_empty()
    }

    /// The size in bytes of the last increment before `part` that is not empty in `folder`. It is 0 if all are empty,
    /// and `None` if there are none.
    pub fn bytes_before(&self, folder: &Path, part: &Part) -> Option<u64> {
        let earlier = &self.increments[..self.increments.iter().position(|other| other == part)?];
        let sizes =
            earlier.iter().map(|part| folder.join(&part.name).metadata().map_or(0, |file| file.len()));
        sizes.reduce(|before, bytes| if bytes > 0 { bytes } else { before })
    }

    /// The base file: the dataset that the increments change.
    pub fn base(&self) -> Option<&Part> {
        self.base.as_ref()
    }

    /// Whether `part` in `folder` is a sealed base that no longer ends with a checksum.
    pub fn has_lost_its_end(&self, folder: &Path, part: &Part) -> bool {
        self.is_base_sealed
            && self.base() == Some(part)
            && ends_with_sum(&folder.join(&part.name)).is_ok_and(|ends| !ends)
    }

    /// The files of commands, in the order in which they are read. New commands go to the end of the last one.
    pub fn increments(&self) -> &[Part] {
        &self.increments
    }

    /// Files that have been replaced and wait to be deleted.
    pub fn history(&self) -> &[Part] {
        &self.history
    }

    /// The files that are read at startup, in order: the base, then the increments.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.base.iter().chain(&self.increments)
    }

    /// This manifest with a new increment appended, which is `increments().last()`.
    #[must_use]
    pub fn with_new_increment(&self) -> Manifest {
        let mut new = self.clone();
        new.last_increment += 1;
        let seq = new.last_increment;
        new.increments.push(Part { name: format!("{}.{seq}.incr.aof", self.stem).into(), seq });
        new
    }

    /// A manifest with a new base, followed by the last `following` increments, whose commands the base does not
    /// contain. All other files become history.
    #[must_use]
    pub fn with_new_base(&self, format: BaseFormat, following: usize) -> Manifest {
        let mut new = self.clone();
        (new.last_base, new.is_base_sealed) = (new.last_base + 1, false);
        let seq = new.last_base;
        let ending = match format {
            BaseFormat::Rdb => "rdb",
            BaseFormat::Commands => "aof",
        };
        let name = format!("{}.{seq}.base.{ending}", self.stem).into();
        let replaced = new.increments.len().saturating_sub(following);
        let increments = new.increments.drain(..replaced);
        let old = increments.chain(new.base.replace(Part { name, seq }));
        new.history.splice(0..0, old);
        new
    }

    /// This manifest, with the note that its base ends with a checksum if that is a file of commands.
    #[must_use]
    pub fn sealed(self) -> Manifest {
        let is_base_sealed = self.base().is_some_and(|base| !is_named_as_snapshot(Path::new(&base.name)));
        Manifest { is_base_sealed, ..self }
    }

    /// A manifest with `stem` as the base and nothing else, used to adopt the single file of Redis before version 7.
    pub(super) fn of_single_file(stem: &str) -> Manifest {
        Manifest::of_parts(stem, Some(Part { name: stem.into(), seq: 1 }), Vec::new())
    }

    /// Builds a manifest of the given files. The increments are in the order of their numbers.
    pub fn of_parts(stem: &str, base: Option<Part>, increments: Vec<Part>) -> Manifest {
        let last_base = base.as_ref().map_or(0, |part| part.seq);
        let last_increment = increments.last().map_or(0, |part| part.seq);
        Manifest { base, increments, last_base, last_increment, ..Manifest::new(stem) }
    }

    /// Whether the manifest lists the file, even as history.
    pub fn names(&self, name: &OsStr) -> bool {
        self.parts().chain(&self.history).any(|part| part.name == name)
    }

    /// This manifest without its history entries, whose files have been deleted.
    pub(super) fn without_history(&self) -> Manifest {
        Manifest { history: Vec::new(), ..self.clone() }
    }
}

/// Whether a file name stays within its folder when used as a path.
fn is_plain_name(name: &[u8]) -> bool {
    !name.is_empty() && !name.contains(&b'/') && name != b"." && name != b".." && !name.contains(&0)
}

/// The file name of the manifest.
pub fn manifest_name(stem: &str) -> OsString {
    let mut name = OsString::from(stem);
    name.push(OsStr::new(".manifest"));
    name
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    const STEM: &str = "appendonly.aof";

    fn parse(text: &str) -> Result<Manifest, String> {
        Manifest::parse(STEM, text.as_bytes()).map_err(|error| error.to_string())
    }

    /// The manifest's text without its checksums.
    pub(in crate::aof) fn words(manifest: &Manifest) -> String {
        manifest.text().lines().flat_map(|line| [line.rsplit_once(" sum ").unwrap().0, "\n"]).collect()
    }

    fn names(parts: &[Part]) -> Vec<&str> {
        parts.iter().map(|part| part.name.to_str().expect("ASCII")).collect()
    }

    #[test]
    fn a_rewrite_changes_base_and_increments_as_redis_names_them() {
        let first = Manifest::new(STEM).with_new_base(BaseFormat::Rdb, 0).with_new_increment();
        assert_eq!(
            words(&first),
            "file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n"
        );
        let begun = first.with_new_increment();
        assert_eq!(names(begun.increments()), ["appendonly.aof.1.incr.aof", "appendonly.aof.2.incr.aof"]);
        let done = begun.with_new_base(BaseFormat::Commands, 1);
        assert_eq!(
            words(&done),
            "file appendonly.aof.2.base.aof seq 2 type b\n\
             file appendonly.aof.1.incr.aof seq 1 type h\n\
             file appendonly.aof.1.base.rdb seq 1 type h\n\
             file appendonly.aof.2.incr.aof seq 2 type i\n"
        );
        assert_eq!(Manifest::parse(STEM, done.text().as_bytes()).unwrap(), done);
    }

    #[test]
    fn no_flipped_bit_changes_what_a_line_says() {
        let begun =
            Manifest::new(STEM).with_new_base(BaseFormat::Rdb, 0).with_new_increment().with_new_increment();
        let text = begun.with_new_base(BaseFormat::Commands, 1).sealed().text();
        assert_eq!(parse(&text).unwrap().text(), text);
        for (at, bit) in (0..text.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut flipped = text.clone().into_bytes();
            flipped[at] ^= 1 << bit;
            // A flipped line end may hide a line. The folder then has a file that the manifest does not name.
            let Ok(read) = Manifest::parse(STEM, &flipped) else { continue };
            assert!(read.text().lines().all(|line| text.contains(line)), "bit {bit} of byte {at}");
        }
        assert!(parse(&text.replace("type i", "type h")).unwrap_err().starts_with("Wrong checksum"));
    }

    #[test]
    fn numbers_go_on_where_files_still_wait_to_be_deleted() {
        let text = "file a.aof.4.base.rdb seq 4 type b\nfile a.aof.6.incr.aof seq 6 type h\n";
        let next = Manifest::parse("a.aof", text.as_bytes()).unwrap().with_new_increment();
        assert_eq!(names(next.increments()), ["a.aof.7.incr.aof"]);
    }

    #[test]
    fn what_redis_reads_is_read() {
        let text = "# a comment, however long\n\
                    FILE \"a b\\n.1.base.rdb\" seq 1 Type b later-word 7\r\n\
                    file x seq 3 type i\n\
                    file y seq 9 type incremental";
        let manifest = parse(text).unwrap();
        assert_eq!(manifest.base().unwrap().name, "a b\n.1.base.rdb");
        assert_eq!(names(manifest.increments()), ["x", "y"]);
        assert!(words(&manifest).starts_with("file \"a b\\n.1.base.rdb\" seq 1 type b\n"));
    }

    #[test]
    fn a_manifest_reads_as_an_editor_leaves_it() {
        let text = "file a seq 1 type b\nfile b seq 1 type i\n";
        for saved in [
            format!("{text}\n"),
            text.replace('\n', "\r"),
            format!("{text} \t\n\n# edited\n\n"),
            format!("\u{feff}\n{text}\n").replace('\n', "\r\n"),
        ] {
            assert_eq!(parse(&saved), parse(text), "{saved:?}");
        }
        assert_eq!(parse("\r\n \n"), Err("Found an empty AOF manifest".into()));
    }

    #[test]
    fn what_redis_refuses_is_refused_in_its_words_with_the_line() {
        let base = "file a seq 1 type b\n";
        for (text, error) in [
            (String::new(), "Found an empty AOF manifest"),
            (format!("{base}\n{base}"), "Invalid AOF manifest file format (line 2 of the manifest: '')"),
            ("!!!\n".into(), "Invalid AOF manifest file format (line 1 of the manifest: '!!!')"),
            ("file a seq 1 type b more\n".into(), "Invalid AOF manifest file format"),
            ("filx a seq 1 type b\n".into(), "Invalid AOF manifest file format"),
            ("file a seq 0 type b\n".into(), "Invalid AOF manifest file format"),
            ("file \"a seq 1 type b\n".into(), "Invalid AOF manifest file format"),
            (format!("{base}{base}"), "Found duplicate base file information (line 2"),
            ("file ../a seq 1 type b\n".into(), "File can't be a path, just a filename"),
            ("file a seq 1 type x\n".into(), "Unknown AOF file type"),
            ("file a seq 2 type i\nfile b seq 2 type i\n".into(), "Found a non-monotonic sequence number"),
            (
                format!("file {} seq 1 type b\n", "a".repeat(1024)),
                "The AOF manifest file contains too long line",
            ),
        ] {
            let found = parse(&text).unwrap_err();
            assert!(found.starts_with(error), "{text:?}: {found}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "([a-z# \"\\\\./]|file |seq |type |b|i|h|[0-9]|\n){0,80}") {
            if let Ok(manifest) = parse(&text) {
                // Writing a parsed manifest and parsing it again must give the same manifest.
                let again = manifest.text();
                if !again.is_empty() {
                    prop_assert_eq!(parse(&again).unwrap(), manifest);
                }
            }
        }
    }
}
