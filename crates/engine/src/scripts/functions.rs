//! Libraries of functions. They belong to the dataset: snapshots hold their sources, and changes to them are effects.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use smallvec::SmallVec;

use super::flags::shebang;
use super::host::Load;
use super::vm::{Code, Family, Vm};
use crate::Engine;

/// The timeout for a library's top-level code, in ns. No client is answered meanwhile.
const LOAD_NS: u64 = 500_000_000;

pub(super) const BAD_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// A function that FCALL can call.
#[derive(Debug)]
pub struct Function {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub code: Code,
}

/// A library of functions, from one FUNCTION LOAD.
#[derive(Debug)]
pub struct Library {
    pub name: String,
    pub source: Box<[u8]>,
    pub functions: Vec<Arc<Function>>,
}

/// How existing libraries are treated when new ones are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// All libraries stay, so a name that is taken is an error.
    Append,
    /// Libraries with the same names are removed.
    Replace,
    /// All existing libraries are removed.
    Flush,
}

/// Why libraries were not added.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("ERR Library {0} already exists")]
    /// A library of this name already exists.
    Exists(String),
    /// Any other failure, with the whole error reply.
    #[error("{0}")]
    Other(String),
}

/// All libraries and their interpreter.
#[derive(Debug, Default)]
pub struct Libraries {
    pub(super) vm: Option<Box<Vm>>,
    by_name: BTreeMap<String, Library>,
    /// The functions, by lowercase name.
    functions: HashMap<Vec<u8>, Arc<Function>, ahash::RandomState>,
}

impl Function {
    fn key(&self) -> Vec<u8> {
        self.name.as_bytes().to_ascii_lowercase()
    }
}

impl Libraries {
    /// The libraries, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.by_name.values()
    }

    /// The libraries' sources, which a snapshot stores.
    pub fn sources(&self) -> impl Iterator<Item = &[u8]> {
        self.iter().map(|library| &*library.source)
    }

    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// The memory of the sources and their index, in bytes.
    pub fn memory(&self) -> usize {
        self.sources().map(<[u8]>::len).sum::<usize>() + self.function_count() * 2 * size_of::<Function>()
    }

    /// The memory of the Lua interpreter, in bytes.
    pub fn vm_memory(&self) -> usize {
        self.vm.as_ref().map_or(0, |vm| vm.memory())
    }

    /// The function of this name, in any case.
    pub fn function(&self, name: &[u8]) -> Option<&Arc<Function>> {
        let mut name = SmallVec::<u8, 64>::from(name);
        name.make_ascii_lowercase();
        self.functions.get(&name[..])
    }

    /// Deletes a library; returns whether it existed.
    pub fn delete(&mut self, name: &str) -> bool {
        let Some(library) = self.by_name.remove(name) else { return false };
        for function in &library.functions {
            self.functions.remove(&function.key());
        }
        self.release(&library);
        true
    }

    fn release(&mut self, library: &Library) {
        if let Some(vm) = &mut self.vm {
            library.functions.iter().for_each(|function| vm.release(function.code));
        }
    }

    /// Adds all of `sources` or none, and returns the name of the last one.
    fn add(&mut self, engine: &mut Engine, sources: &[&[u8]], policy: Policy) -> Result<String, LoadError> {
        let mut new = Vec::new();
        let built = sources.iter().try_for_each(|source| self.build(engine, source, &mut new));
        let leaving = built.map_err(LoadError::Other).and_then(|()| self.displaced_by(&new, policy));
        for name in leaving.inspect_err(|_| new.iter().for_each(|library| self.release(library)))? {
            self.delete(&name);
        }
        let last = new.last().map(|library| library.name.clone());
        for library in new {
            self.functions
                .extend(library.functions.iter().map(|function| (function.key(), function.clone())));
            self.by_name.insert(library.name.clone(), library);
        }
        Ok(last.unwrap_or_default())
    }

    /// Runs a library's code. The functions that it registers go to `into` even if it fails, so that they can be
    /// released.
    fn build(&mut self, engine: &mut Engine, source: &[u8], into: &mut Vec<Library>) -> Result<(), String> {
        let (name, code) = library_name(source)?;
        let vm =
            self.vm.get_or_insert_with(|| Vm::new(Family::Functions, rand::Rng::next_u64(&mut engine.rng)));
        let deadline_ns =
            if engine.running.is_repeating() { u64::MAX } else { (engine.driver.ticks)() + LOAD_NS };
        let mut functions = BTreeMap::new();
        let loaded = vm.load(code, Load { engine, deadline_ns, functions: &mut functions });
        let is_empty = functions.is_empty();
        into.push(Library {
            name,
            source: source.into(),
            functions: functions.into_values().map(Arc::new).collect(),
        });
        loaded?;
        if is_empty { Err("ERR No functions registered".into()) } else { Ok(()) }
    }

    /// The names of the libraries that `new` ones replace. Fails if a name would then exist twice.
    fn displaced_by(&self, new: &[Library], policy: Policy) -> Result<Vec<String>, LoadError> {
        let leaving: Vec<&Library> = match policy {
            Policy::Append => Vec::new(),
            Policy::Replace => new.iter().filter_map(|library| self.by_name.get(&library.name)).collect(),
            Policy::Flush => self.iter().collect(),
        };
        let freed: HashSet<_> = leaving.iter().flat_map(|old| &old.functions).map(|old| old.key()).collect();
        let (mut libraries, mut functions) = (HashSet::new(), HashSet::new());
        for library in new {
            if !libraries.insert(&library.name)
                || policy == Policy::Append && self.by_name.contains_key(&library.name)
            {
                return Err(LoadError::Exists(library.name.clone()));
            }
            for function in &library.functions {
                let key = function.key();
                if self.functions.contains_key(&key) && !freed.contains(&key) || functions.contains(&key) {
                    return Err(LoadError::Other(format!("ERR Function {} already exists", function.name)));
                }
            }
            // Redis lets one library have both `f` and `F`, so its files may hold such a library.
            functions.extend(library.functions.iter().map(|function| function.key()));
        }
        Ok(leaving.iter().map(|library| library.name.clone()).collect())
    }
}

pub(super) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// The name in a library's first line (`#!lua name=mine`), and its code.
///
/// # Errors
/// The text of the error reply, if the first line is invalid.
pub fn library_name(source: &[u8]) -> Result<(String, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let (words, code) = shebang(source).ok_or("ERR Invalid library metadata")?;
    let names = words[1..].iter().map(|word| match word.split_once('=') {
        Some((option, name)) if option.eq_ignore_ascii_case("name") => Ok(name),
        _ => Err(format!("ERR Invalid metadata value given: {word}")),
    });
    let language = &words[0]["#!".len()..];
    match names.collect::<Result<Vec<_>, _>>()?[..] {
        [] => Err("ERR Library name was not given".into()),
        [name] if !is_name(name.as_bytes()) => Err(BAD_NAME.into()),
        [name] if language.eq_ignore_ascii_case("lua") => Ok((name.into(), code)),
        [_] => Err(format!("ERR Engine '{language}' not found")),
        _ => Err("ERR Invalid metadata value, name argument was given multiple times".into()),
    }
}

impl Engine {
    /// Adds all libraries or none, and returns the name of the last one.
    pub(crate) fn add_libraries(&mut self, sources: &[&[u8]], policy: Policy) -> Result<String, LoadError> {
        let mut libraries = std::mem::take(&mut self.scripts.libraries);
        let added = libraries.add(self, sources, policy);
        self.scripts.libraries = libraries;
        added
    }

    /// Loads a library from an RDB.
    pub fn load_library(&mut self, source: &[u8]) -> Result<String, LoadError> {
        let Some(mut incoming) = self.scripts.incoming.take() else {
            return self.add_libraries(&[source], Policy::Replace);
        };
        let added = incoming.add(self, &[source], Policy::Replace);
        self.scripts.incoming = Some(incoming);
        added
    }
}
