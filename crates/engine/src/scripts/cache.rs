//! The compiled scripts of EVAL, found by their text or by its SHA-1.
//!
//! EVAL looks the text itself up, which costs a fraction of its SHA-1. An application that writes values into its scripts would fill
//! the cache without end, so scripts that came by EVAL alone are dropped when there are too many.
//! The texts of SCRIPT LOAD also belong to the dataset (`loaded.rs`), and are found by their SHA-1 even if they are not compiled.

use std::collections::HashMap;
use std::sync::Arc;

use sha1::{Digest, Sha1};
use slab::Slab;

use super::flags::ScriptFlags;
use super::loaded::Loaded;
use super::vm::{Code, Family, Vm};
use crate::Engine;
use crate::error::CommandError;

/// The maximum number of cached scripts that did not come by SCRIPT LOAD.
const MOST_UNPINNED: usize = 10_000;
/// The most bytes of their texts, which count towards `maxmemory`.
const MOST_UNPINNED_BYTES: usize = 4 << 20;
/// The number of them that stays whatever their size. Redis keeps this many, and so clients may rely on it.
const FEWEST_UNPINNED: usize = 500;
/// The number of unpinned scripts that are dropped at a time, least recently run first.
const DROPPED_AT_ONCE: usize = 500;

/// A SHA-1 in lowercase hexadecimal digits.
pub type Sha = [u8; 40];

/// The SHA-1 that names a script with this text.
pub(crate) fn sha_of(text: &[u8]) -> Sha {
    hex::encode(Sha1::digest(text)).as_bytes().try_into().expect("two digits for each of twenty bytes")
}

fn parse_sha(word: &[u8]) -> Option<Sha> {
    let mut sha = Sha::try_from(word).ok()?;
    sha.make_ascii_lowercase();
    Some(sha)
}

#[derive(Debug)]
struct Script {
    sha: Sha,
    body: Arc<[u8]>,
    code: Code,
    /// The cache's call counter when the script last ran.
    last_call: u64,
    is_pinned: bool,
}

/// The cache of compiled scripts, with their interpreter.
#[derive(Debug, Default)]
pub struct Cache {
    pub(super) vm: Option<Box<Vm>>,
    pub(crate) loaded: Loaded,
    scripts: Slab<Script>,
    by_body: HashMap<Arc<[u8]>, usize, ahash::RandomState>,
    by_sha: HashMap<Sha, usize, ahash::RandomState>,
    calls: u64,
    pinned: usize,
    body_bytes: usize,
    pinned_bytes: usize,
}

impl Cache {
    /// The number of cached scripts.
    pub fn count(&self) -> usize {
        self.scripts.len()
    }

    /// The memory of the scripts' texts and their index, in bytes.
    pub fn memory(&self) -> usize {
        self.body_bytes + self.loaded.bytes() + self.count() * 2 * size_of::<Script>()
    }

    /// The memory of the Lua interpreter, in bytes.
    pub fn vm_memory(&self) -> usize {
        self.vm.as_ref().map_or(0, |vm| vm.memory())
    }

    /// The flags of the script with this SHA-1, if there is one.
    pub fn flags_of(&self, sha: &[u8]) -> Option<ScriptFlags> {
        match self.find(sha) {
            Some(index) => Some(self.scripts[index].code.flags),
            None => Some(ScriptFlags::of_script(self.text_of(sha)?).ok()?.0),
        }
    }

    /// The text of the script with this SHA-1, if there is one.
    pub fn text_of(&self, sha: &[u8]) -> Option<&[u8]> {
        match self.find(sha) {
            Some(index) => Some(&self.scripts[index].body),
            None => self.loaded.text_of(&parse_sha(sha)?),
        }
    }

    fn find(&self, sha: &[u8]) -> Option<usize> {
        self.by_sha.get(&parse_sha(sha)?).copied()
    }

    fn call(&mut self, index: usize, pin: bool) -> (Sha, Code) {
        let script = &mut self.scripts[index];
        self.calls += 1;
        script.last_call = self.calls;
        if pin && !script.is_pinned {
            script.is_pinned = true;
            self.pinned += 1;
            self.pinned_bytes += script.body.len();
        }
        (script.sha, script.code)
    }

    fn add(&mut self, body: &[u8], seed: u64, limit: usize) -> Result<usize, CommandError> {
        let (flags, source) = ScriptFlags::of_script(body)?;
        let vm = self.vm.get_or_insert_with(|| Vm::new(Family::Scripts, seed));
        let code = vm.compile(source, flags, limit)?;
        let (sha, body) = (sha_of(body), Arc::<[u8]>::from(body));
        self.body_bytes += body.len();
        let index =
            self.scripts.insert(Script { sha, body: body.clone(), code, last_call: 0, is_pinned: false });
        self.by_sha.entry(sha).or_insert(index);
        self.by_body.insert(body, index);
        Ok(index)
    }

    /// Drops the oldest scripts if there are too many. Returns how many it has dropped.
    fn make_room(&mut self) -> usize {
        let (count, bytes) = (self.count() - self.pinned, self.body_bytes - self.pinned_bytes);
        let is_full = count >= MOST_UNPINNED
            || bytes >= MOST_UNPINNED_BYTES && count >= FEWEST_UNPINNED + DROPPED_AT_ONCE;
        let (true, Some(vm)) = (is_full, &mut self.vm) else { return 0 };
        let unpinned = self.scripts.iter().filter(|(_, script)| !script.is_pinned);
        let mut ages: Vec<_> = unpinned.map(|(index, script)| (script.last_call, index)).collect();
        for (_, index) in ages.select_nth_unstable(DROPPED_AT_ONCE).0 {
            let script = self.scripts.remove(*index);
            self.by_sha.remove(&script.sha);
            self.by_body.remove(&script.body);
            self.body_bytes -= script.body.len();
            vm.release(script.code);
        }
        DROPPED_AT_ONCE
    }
}

impl Engine {
    /// The script with this SHA-1, to be run. One that came with the dataset is compiled now.
    pub(crate) fn script_by_sha(&mut self, sha: &[u8]) -> Result<(Sha, Code), CommandError> {
        let cache = &mut self.scripts.cache;
        if let Some(index) = cache.find(sha) {
            return Ok(cache.call(index, false));
        }
        let text = cache.text_of(sha).map(<[u8]>::to_vec);
        let text = text.ok_or_else(|| CommandError::new("NOSCRIPT No matching script. Please use EVAL."))?;
        self.script_of(&text, true)
    }

    /// The script with this text, which is compiled if it is new. With `pin` it stays until SCRIPT FLUSH.
    pub(crate) fn script_of(&mut self, body: &[u8], pin: bool) -> Result<(Sha, Code), CommandError> {
        let index = match self.scripts.cache.by_body.get(body) {
            Some(index) => *index,
            None => {
                let (seed, limit) = (rand::Rng::next_u64(&mut self.rng), self.lua_limit());
                self.figures.stats.evicted_scripts += self.scripts.cache.make_room() as u64;
                self.scripts.cache.add(body, seed, limit)?
            }
        };
        Ok(self.scripts.cache.call(index, pin))
    }
}
