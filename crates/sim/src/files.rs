//! Which history of writes a model node holds, and what it finds in its folder when it is started.
//!
//! A promotion and a restart each begin a new history. A node can name only its own and the one before, as in Redis. The
//! world knows the whole tree, so that a rule can ask what a node really holds.

use super::world::World;

/// The id of the history that all nodes of the first master start with; the other masters get the following ids.
const FIRST: u64 = 1;

/// The contents of a node's folder at its next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Folder {
    /// All the data that the node had.
    #[default]
    Whole,
    /// An older snapshot, taken at half of the node's offset.
    Older,
    /// Only the node's configuration.
    Empty,
    /// The node's own configuration, and the data of the given node.
    FilesOf(usize),
    /// The configuration and the data of the given node, which makes this one a clone.
    CloneOf(usize),
    /// The configuration and the data of another deployment's master, which has taken over the node's address.
    Stranger,
    /// An old backup, which an operator has declared a restore.
    Restore,
}

/// The state that a node keeps with its data.
#[derive(Clone, Copy, Debug)]
pub struct Files {
    /// The history of the node's data.
    pub(super) history: u64,
    /// The master to which the node's link was up until that master died, unless the node has synchronised since.
    pub(super) lost_master: Option<usize>,
    /// Whether a Sentinel has told the node that it is supervised.
    pub(super) is_supervised: bool,
}

impl Files {
    pub(super) fn of_group(group: usize) -> Files {
        Files::of_history(FIRST + group as u64)
    }

    fn of_history(history: u64) -> Files {
        Files { history, lost_master: None, is_supervised: false }
    }
}

/// For each history, the one that it continues and the offset at which they part.
#[derive(Debug)]
pub(super) struct Histories(Vec<Option<(u64, u64)>>);

impl Histories {
    pub(super) fn new(masters: usize) -> Histories {
        Histories(vec![None; FIRST as usize + masters])
    }

    pub(super) fn begin(&mut self, before: Option<(u64, u64)>) -> u64 {
        self.0.push(before);
        self.0.len() as u64 - 1
    }

    pub(super) fn before(&self, history: u64) -> Option<(u64, u64)> {
        self.0[history as usize]
    }

    /// The history in which the byte before `offset` was written.
    fn origin(&self, mut history: u64, offset: u64) -> u64 {
        while let Some((earlier, _)) = self.before(history).filter(|(_, end)| offset <= *end) {
            history = earlier;
        }
        history
    }

    /// Whether a node at `whole` has all that a node at `part` has. Each is a history and an offset.
    pub(super) fn contains(&self, whole: (u64, u64), part: (u64, u64)) -> bool {
        part.1 == 0 || (part.1 <= whole.1 && self.origin(whole.0, part.1) == self.origin(part.0, part.1))
    }

    /// Like `contains`, but only as far as nodes can tell: each node knows just two history ids.
    pub(super) fn is_known_to_contain(&self, whole: (u64, u64), part: (u64, u64)) -> bool {
        [Some(whole), self.before(whole.0)]
            .into_iter()
            .flatten()
            .any(|(id, end)| id == part.0 && part.1 <= end)
    }
}

impl World {
    /// A node's history and offset.
    pub(super) fn place(&self, n: usize) -> (u64, u64) {
        (self.nodes[n].files.history, self.offset(n))
    }

    /// Loads a folder's contents into a node, and returns their offset.
    pub(super) fn load_folder(&mut self, n: usize, folder: Folder) -> u64 {
        let (own, offset) = (self.nodes[n].files, self.offset(n));
        let (files, offset) = match folder {
            Folder::Whole => return offset,
            Folder::Older => {
                (Files { history: self.histories.origin(own.history, offset / 2), ..own }, offset / 2)
            }
            Folder::Empty => (Files::of_history(self.histories.begin(None)), 0),
            Folder::FilesOf(other) | Folder::CloneOf(other) => (self.nodes[other].files, self.offset(other)),
            Folder::Stranger => (Files::of_history(self.histories.begin(None)), 2 * offset + 1000),
            Folder::Restore => (Files::of_history(self.histories.begin(None)), offset / 2 + 1000),
        };
        self.trace(|w| {
            format!("{} finds {folder:?}: history {} up to {offset}", w.node_name(n), files.history)
        });
        match folder {
            Folder::CloneOf(other) => self.nodes[n].of_on_disk = self.nodes[other].of_on_disk,
            Folder::Stranger => self.nodes[n].of_on_disk = None,
            _ => {}
        }
        self.nodes[n].files = files;
        self.nodes[n].claim = None;
        offset
    }

    /// Begins a new history for a node that is promoted, or started as a master, at `offset`. Nodes with a store keep
    /// their histories in their logs.
    pub(super) fn begin_history(&mut self, n: usize, offset: u64) {
        let history = self.nodes[n].files.history;
        // If nothing was written to the node's current history, the new history continues that history's predecessor
        // instead.
        let unused = self.histories.before(history).filter(|(_, end)| *end == offset);
        if self.stores.is_empty() {
            let before = unused.or(Some((history, offset))).filter(|_| offset > 0);
            self.nodes[n].files.history = self.histories.begin(before);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_contains_those_before_it_up_to_where_they_part() {
        let mut histories = Histories::new(1);
        let second = histories.begin(Some((FIRST, 100)));
        let third = histories.begin(Some((second, 200)));
        assert!(
            histories.contains((third, 300), (FIRST, 100)) && !histories.contains((third, 300), (FIRST, 101))
        );
        assert!(!histories.contains((third, 300), (third, 301)));
        assert!(!histories.is_known_to_contain((third, 300), (FIRST, 100)));
        assert!(histories.is_known_to_contain((third, 300), (second, 200)));
    }
}
