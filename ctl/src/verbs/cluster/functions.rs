//! Function libraries and loaded scripts belong to no slot, but clients call them where their keys are. So a node that
//! gets keys gets those first.
//!
//! Libraries are sent as source code, which servers of all versions can read, unlike a dump.

use std::collections::BTreeSet;

use redoubt_wire::resp::value::Value;

use redoubt_admin::link::{Link, is_error, named, text};
use redoubt_admin::transfer::scripts;
use redoubt_admin::{Admin, Result, error};

/// A function library on a server.
struct Library<'a> {
    server: &'a Link,
    name: String,
    /// The names of the library's functions, in lowercase.
    functions: Vec<String>,
    code: Vec<u8>,
}

/// The function libraries and scripts that a server lacks and is to be sent.
pub(super) struct Delivery<'a> {
    target: &'a Link,
    missing: Vec<Library<'a>>,
    scripts: BTreeSet<Vec<u8>>,
    /// The target has a library that none of the sources has.
    pub target_has_others: bool,
}

impl<'a> Delivery<'a> {
    /// Compares the function libraries without changing anything. With `replace`, the plan overwrites the target's
    /// libraries of the same name.
    ///
    /// # Errors
    /// Fails if two different libraries or functions would have the same name.
    pub fn plan(
        admin: &Admin,
        sources: impl IntoIterator<Item = &'a Link>,
        target: &'a Link,
        replace: bool,
    ) -> Result<Delivery<'a>> {
        let sources = Vec::from_iter(sources);
        let scripts = scripts::missing(sources.iter().copied(), &[target])?;
        let mut delivery = Delivery { target, missing: Vec::new(), scripts, target_has_others: false };
        let Some(mut present) = list(admin, target)? else { return Ok(delivery) };
        let mut wanted = Vec::<Library<'_>>::new();
        for source in sources {
            for library in list(admin, source)?.into_iter().flatten() {
                if wanted.iter().all(|other| other.code != library.code) {
                    wanted.iter().try_for_each(|other| library.fits_beside(other))?;
                    wanted.push(library);
                }
            }
        }
        delivery.target_has_others = present.iter().any(|own| wanted.iter().all(|new| new.code != own.code));
        wanted.retain(|new| present.iter().all(|own| own.code != new.code));
        present.retain(|own| !replace || wanted.iter().all(|new| new.name != own.name));
        wanted.iter().try_for_each(|new| present.iter().try_for_each(|own| new.fits_beside(own)))?;
        delivery.missing = wanted;
        Ok(delivery)
    }

    /// The names of the libraries that are to be loaded.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.missing.iter().map(|library| library.name.as_str())
    }

    pub fn carry_out(&self, admin: &Admin) -> Result {
        for Library { name, code, .. } in &self.missing {
            admin
                .out
                .say(format_args!(">>> Loading the function library '{name}' on {}", self.target.address));
            self.target.call_words(&[b"FUNCTION", b"LOAD", b"REPLACE", code])?;
        }
        if !self.scripts.is_empty() {
            admin.out.say(format_args!(
                ">>> Loading {} scripts on {}",
                self.scripts.len(),
                self.target.address
            ));
        }
        scripts::send(admin, self.target, &self.scripts)
    }
}

impl Library<'_> {
    fn fits_beside(&self, other: &Library<'_>) -> Result {
        let (name, here, there) = (&self.name, &self.server.address, &other.server.address);
        if *name == other.name {
            return Err(error!(
                "{here} and {there} have different code in the function library '{name}'. Give both the same with FUNCTION LOAD REPLACE."
            ));
        }
        match self.functions.iter().find(|function| other.functions.contains(function)) {
            Some(function) => Err(error!(
                "The function '{function}' is in the library '{name}' on {here}, and in '{}' on {there}. Rename one, or remove it with \
                 FUNCTION DELETE.",
                other.name
            )),
            None => Ok(()),
        }
    }
}

/// The libraries of a server, or `None` if the user may not see them.
fn list<'a>(admin: &Admin, server: &'a Link) -> Result<Option<Vec<Library<'a>>>> {
    let reply = server.try_call("FUNCTION LIST WITHCODE")?;
    if is_error(&reply, "unknown command") {
        return Ok(Some(Vec::new()));
    }
    if is_error(&reply, "NOPERM") {
        admin.out.say(format_args!(
            "[WARNING] Functions stay where they are: on {} the user lacks the right +function.",
            server.address
        ));
        return Ok(None);
    }
    let library = |entry: &Value| {
        let functions = named(entry, "functions").as_slice()?.iter();
        let name =
            |function| Some(str::from_utf8(named(function, "name").as_bytes()?).ok()?.to_ascii_lowercase());
        Some(Library {
            server,
            name: text(named(entry, "library_name")),
            functions: functions.map(name).collect::<Option<_>>()?,
            code: named(entry, "library_code").as_bytes()?.to_vec(),
        })
    };
    let all = server.accept(reply)?.as_slice().and_then(|entries| entries.iter().map(library).collect());
    all.map(Some).ok_or_else(|| error!("Node {} gave an invalid FUNCTION LIST reply.", server.address))
}
