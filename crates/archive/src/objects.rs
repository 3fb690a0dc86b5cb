//! Reads and writes the bases and segments of an archive, and the marker that says whose it is.
//!
//! The object with the name of a base or segment ends with the number of the pieces before it, in four bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use redoubt_wire::slot_set::SlotSet;

use crate::catalog::Catalog;
use crate::content::{Content, Context};
use crate::cut::Listed;
use crate::name::{BASES, Base, Name, Point, Segment, segments_at};
use crate::seal::Secret;
use crate::store::{MARKER, Store};
use crate::{Error, Result};

/// The size of a piece. An upload has about twice this in memory.
pub(crate) const PIECE_BYTES: usize = if cfg!(test) { 2000 } else { 8 << 20 };
/// The start of the marker. An empty sealed object follows, which only this deployment's secret opens.
pub const FORMAT: &[u8] = b"An archive of Redoubt, format 1.\n";
/// The number of bases that are tried in the place of a missing marker, since one may be damaged.
const PROOFS: usize = 3;
/// The most downloads of an object after one that has not opened.
const FURTHER_DOWNLOADS: usize = 4;

/// A store, and the secret of its objects.
pub struct Archive {
    store: Mutex<Arc<dyn Store>>,
    secret: Secret,
}

/// The outcome of reading an object.
enum Fetched {
    /// The object has opened, and these are its contents.
    Sound(Vec<u8>),
    Missing,
    /// The store really holds these bytes, and they do not open.
    Unsound(Vec<u8>),
}

/// A base or segment that is being written. It does not exist until it is finished.
pub struct Upload<'a> {
    archive: &'a Archive,
    name: Name,
    pieces: u32,
    buffer: Vec<u8>,
    tries_again: &'a mut dyn FnMut(&Error) -> bool,
}

impl std::fmt::Display for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.store().fmt(f)
    }
}

impl Archive {
    /// The archive in a store, which is not contacted yet.
    pub fn new(store: Box<dyn Store>, secret: Secret) -> Archive {
        Archive { store: Mutex::new(store.into()), secret }
    }

    /// Reaches the same store through another client from now on, also in uploads that are waiting.
    pub fn reconnect(&self, store: Box<dyn Store>) {
        *self.store.lock() = store.into();
    }

    pub(crate) fn store(&self) -> Arc<dyn Store> {
        self.store.lock().clone()
    }

    /// Writes the marker, unless it is there. Returns whether it was missing.
    pub fn create(&self) -> Result<bool> {
        if self.store().get(MARKER)?.is_some() {
            return self.check().map(|()| false);
        }
        // Objects that have lost their marker must not become another deployment's, which would prune them.
        self.has_own_bases()?;
        self.write_marker().map(|()| true)
    }

    /// Fails unless the store holds this deployment's archive. Without a marker, the bases prove that.
    pub fn check(&self) -> Result {
        self.has_marker().map(drop)
    }

    /// Like [`Archive::check`], and puts a missing marker back. A folder takes no object without it. A bucket that
    /// was emptied begins anew.
    pub fn check_for_writing(&self) -> Result {
        if !self.store().may_be_unmounted() {
            return self.create().map(drop);
        }
        if self.has_marker()? { Ok(()) } else { self.write_marker() }
    }

    /// Writes the marker anew, so that a rule which expires old objects does not take it.
    pub fn renew_marker(&self) -> Result {
        self.check()?;
        self.write_marker()
    }

    fn write_marker(&self) -> Result {
        self.store().put(MARKER, &[FORMAT, &self.secret.seal(MARKER, b"")].concat())
    }

    /// Whether there are bases. Fails if none of the newest opens with the secret.
    fn has_own_bases(&self) -> Result<bool> {
        let mut bases = self.bases()?;
        bases.sort_by_key(|base| base.time_ms);
        for base in bases.iter().rev().take(PROOFS) {
            let name = Name::Base(*base).to_string();
            if self.store().get(&name)?.is_some_and(|object| self.secret.open(&name, object).is_some()) {
                return Ok(true);
            }
        }
        if bases.is_empty() { Ok(false) } else { Err(self.foreign()) }
    }

    /// Whether this deployment's archive has its marker. Fails if the store holds no archive, or another's.
    fn has_marker(&self) -> Result<bool> {
        match self.fetch(MARKER, |marker| self.secret.open(MARKER, marker.strip_prefix(FORMAT)?.into()))? {
            Fetched::Sound(_) => Ok(true),
            Fetched::Missing if self.has_own_bases()? => Ok(false),
            Fetched::Missing => Err(crate::store::no_marker(self)),
            Fetched::Unsound(marker) if marker.starts_with(FORMAT) => Err(self.foreign()),
            Fetched::Unsound(_) => Err(Error::Store(format!(
                "The object {MARKER} in {self} is of a later release, or damaged. Upgrade redoubtctl. If it is damaged, \
                 delete it and run `redoubtctl archive create`."
            ))),
        }
    }

    fn foreign(&self) -> Error {
        let secret = &self.secret.0;
        let slip = if secret.len() == 64 && secret.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f')) {
            ""
        } else {
            " A secret of `init` has 64 characters of 0-9 and a-f, and this one has not."
        };
        Error::Store(format!(
            "The archive {self} belongs to another deployment, or the secret is wrong.{slip} To read it, pass --archive with \
             an archive.conf that has its secret, or with the folder of `init` that made it. A new deployment needs a URL of its own."
        ))
    }

    pub(crate) fn names(&self, folder: &str, after: &str, take: &mut dyn FnMut(Name)) -> Result {
        self.store().list(folder, after, &mut |name| Name::parse(name).into_iter().for_each(&mut *take))
    }

    /// Checks the marker, and lists all objects.
    pub fn list(&self) -> Result<Listed<'_>> {
        self.check()?;
        Ok(Listed {
            archive: self,
            catalog: Catalog::of(|take| self.names("", "", take))?,
            wanted: SlotSet::full(),
        })
    }

    /// Lists only the bases.
    pub fn bases(&self) -> Result<Vec<Base>> {
        Ok(Catalog::of(|take| self.names(BASES, "", take))?.bases)
    }

    /// One of these bases and segments, or of their pieces, that the store does not list. Each folder is listed only from
    /// the first of them on.
    pub fn find_missing(&self, names: impl Iterator<Item = Name>) -> Result<Option<String>> {
        let mut missing = BTreeSet::new();
        for name in names {
            let bytes = match name {
                Name::Base(base) => base.bytes,
                Name::Segment(segment) => segment.bytes(),
                Name::Piece(..) => 0,
            };
            let pieces = (0..bytes / PIECE_BYTES as u64).map(|index| Name::Piece(name.tag(), index as u32));
            missing.extend(pieces.chain([name]).map(|it| it.to_string()));
        }
        while let Some(first) = missing.first().cloned() {
            let folder = first.trim_end_matches(|it| it != '/');
            self.store().list(folder, &first[..first.len() - 1], &mut |name| _ = missing.remove(name))?;
            if missing.first().is_some_and(|name| name.starts_with(folder)) {
                break;
            }
        }
        Ok(missing.pop_first())
    }

    /// The last segment that a master can continue, which holds each of these histories up to its offset. Only those that
    /// end at the offset `lowest` or later are listed.
    pub fn end_within(&self, histories: &[Point], lowest: u64) -> Result<Option<Segment>> {
        let mut end: Option<Segment> = None;
        for limit in histories.iter().filter(|limit| limit.offset >= lowest) {
            let (folder, after) = segments_at(Point { offset: lowest, ..*limit });
            self.names(&folder, &after, &mut |name| {
                if let Name::Segment(segment) = name
                    && (end.map_or(lowest, |end| end.to.offset)..=limit.offset).contains(&segment.to.offset)
                {
                    end = Some(segment);
                }
            })?;
        }
        Ok(end)
    }

    /// The part of a segment that ends at this point between two of its commands, and the context there.
    pub fn part_up_to(&self, point: Point) -> Result<Option<(Segment, Context)>> {
        let ((folder, after), mut across, mut part) = (segments_at(point), None, None);
        self.names(&folder, &after, &mut |name| match name {
            Name::Segment(segment) if segment.from.offset < point.offset => across = Some(segment),
            _ => {}
        })?;
        let Some(segment) = across else { return Ok(None) };
        self.content(&segment)?.visit(|step| {
            if step.end == point.offset {
                part = Some((Segment { to: point, to_ms: step.time_ms, ..segment }, step.context.clone()));
            }
        })?;
        Ok(part)
    }

    /// Begins to write a base or segment. After each failure, `tries_again` pauses and says whether to go on.
    pub fn upload<'a>(&'a self, name: Name, tries_again: &'a mut dyn FnMut(&Error) -> bool) -> Upload<'a> {
        Upload { archive: self, name, pieces: 0, buffer: Vec::new(), tries_again }
    }

    /// Hands a base or segment to `take`, a piece at a time.
    pub fn read<E: From<Error>>(
        &self,
        name: Name,
        mut take: impl FnMut(Vec<u8>) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let open = |object: Name| {
            let damaged = |how| match object {
                Name::Piece(..) => Error::damaged(&name, format!("needs {object}, which {how}")),
                _ => Error::damaged(&name, how),
            };
            let object = object.to_string();
            match self.fetch(&object, |sealed| self.secret.open(&object, sealed))? {
                Fetched::Sound(plain) => Ok(plain),
                Fetched::Missing => Err(damaged("is missing")),
                Fetched::Unsound(_) => Err(damaged("is damaged, or of another archive")),
            }
        };
        let mut last = open(name)?;
        let count = *last.last_chunk().ok_or_else(|| Error::damaged(&name, "is too short"))?;
        for index in 0..u32::from_be_bytes(count) {
            take(open(Name::Piece(name.tag(), index))?)?;
        }
        last.truncate(last.len() - count.len());
        take(last)
    }

    /// Reads an object and opens it. A proxy may cut a download short without a sign, and an unsound object gets deleted.
    /// So it counts as unsound only when two further downloads agree.
    fn fetch(&self, name: &str, open: impl Fn(Vec<u8>) -> Option<Vec<u8>>) -> Result<Fetched> {
        let Some(first) = self.store().get(name)? else { return Ok(Fetched::Missing) };
        if let Some(plain) = open(first) {
            return Ok(Fetched::Sound(plain));
        }
        let mut earlier = None;
        for _ in 0..FURTHER_DOWNLOADS {
            let Some(bytes) = self.store().get(name)? else { return Ok(Fetched::Missing) };
            if earlier.as_ref() == Some(&bytes) {
                return Ok(Fetched::Unsound(bytes));
            }
            match open(bytes.clone()) {
                Some(plain) => return Ok(Fetched::Sound(plain)),
                None => earlier = Some(bytes),
            }
        }
        Err(Error::Store(format!(
            "Each download of {name} from {self} brings other bytes. Check the network and any proxy, and try again."
        )))
    }

    /// Checks that a base or segment is as it was written.
    pub fn read_back(&self, name: Name) -> Result {
        self.read(name, |_| Ok(()))
    }

    /// Reads a segment.
    pub fn content(&self, segment: &Segment) -> Result<Content> {
        let mut bytes = Vec::new();
        self.read(Name::Segment(*segment), |piece| {
            if bytes.is_empty() {
                bytes = piece
            } else {
                bytes.extend(piece)
            }
            Result::Ok(())
        })?;
        Content::parse(*segment, bytes)
    }

    /// Deletes one object.
    pub fn delete(&self, name: Name) -> Result {
        self.store().delete(&name.to_string())
    }
}

impl Upload<'_> {
    /// Adds bytes.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result {
        while let Some((head, rest)) = bytes.split_at_checked(PIECE_BYTES - self.buffer.len()) {
            self.buffer.extend_from_slice(head);
            self.put(Name::Piece(self.name.tag(), self.pieces))?;
            (self.pieces, bytes) = (self.pieces + 1, rest);
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes the object that makes the base or segment exist.
    pub fn finish(mut self) -> Result {
        self.buffer.extend(self.pieces.to_be_bytes());
        self.put(self.name)
    }

    fn put(&mut self, name: Name) -> Result {
        let name = name.to_string();
        let object = self.archive.secret.seal(&name, &std::mem::take(&mut self.buffer));
        loop {
            match self.archive.store().put(&name, &object) {
                Err(error) if (self.tries_again)(&error) => {}
                outcome => return outcome,
            }
        }
    }
}
