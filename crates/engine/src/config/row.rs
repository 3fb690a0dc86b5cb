//! A row of the directive table: its name, its rules, and the typed field it stands for.
//!
//! A directive is either *live* (bound to a field of [`Config`] by a codec that knows how the value is read, shown, and
//! written to a file) or *fixed* (Redis 7.2 has it and this version does not act on it, so it has one value). A fixed
//! directive is still a row, so that a real-world file gets a precise answer instead of "unknown".

use std::borrow::Cow;

use redoubt_wire::bits;
use redoubt_wire::directives::memory;

use super::table::Config;

/// The source of a directive's arguments; a few directives accumulate in a file, but are replaced by a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A configuration file or the command line. `first`: no earlier line set the same directive.
    File {
        /// Whether this is the first line of this directive.
        first: bool,
    },
    /// The arguments come from `CONFIG SET`.
    Command,
}

/// The reason why a value was refused, in Redis's wording where there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(pub Cow<'static, str>);

impl From<&'static str> for ValueError {
    fn from(text: &'static str) -> Self {
        ValueError(Cow::Borrowed(text))
    }
}

impl From<String> for ValueError {
    fn from(text: String) -> Self {
        ValueError(Cow::Owned(text))
    }
}

/// The error of a directive that got too many or too few arguments.
pub(super) const WRONG_NUMBER: &str = "wrong number of arguments";

/// How a value of type `T` is read, shown and written.
pub trait Codec<T>: Sync {
    /// Reads the value that `args` spell.
    fn parse(&self, args: &[&[u8]]) -> Result<T, ValueError>;

    /// Parses `args` into `value`. Directives whose lines accumulate override this.
    fn set(&self, value: &mut T, args: &[&[u8]], _source: Source) -> Result<(), ValueError> {
        *value = self.parse(args)?;
        Ok(())
    }

    /// The value as `CONFIG GET` prints it.
    fn show(&self, value: &T) -> Vec<u8>;

    /// The text after the name on each line that gives the value in a file, quoted as the file needs it.
    fn lines(&self, value: &T) -> Vec<Vec<u8>> {
        vec![self.show(value)]
    }

    /// For a directive whose lines accumulate: the argument of a line that discards the earlier ones.
    fn anew(&self) -> Option<&'static [u8]> {
        None
    }
}

/// A live directive with its types erased, so that rows of all types fit in one table.
pub trait Binding: Sync {
    /// Parses `args` into the field of `config`.
    fn set(&self, config: &mut Config, args: &[&[u8]], source: Source) -> Result<(), ValueError>;
    /// The field's value as `CONFIG GET` prints it.
    fn show(&self, config: &Config) -> Vec<u8>;
    /// The text after the name on the field's lines in a file: see `Codec::lines`.
    fn lines(&self, config: &Config) -> Vec<Vec<u8>>;
    /// The argument of a line that discards the directive's earlier lines: see `Codec::anew`.
    fn anew(&self) -> Option<&'static [u8]>;
    /// Gives the field of `to` the value that it has in `from`.
    fn copy(&self, from: &Config, to: &mut Config);
    /// Whether the field has the same value in both configurations.
    fn same(&self, a: &Config, b: &Config) -> bool;
}

/// Binds a field to the codec of its values.
pub(super) struct Bound<T, C> {
    pub field: fn(&Config) -> &T,
    pub field_mut: fn(&mut Config) -> &mut T,
    pub codec: C,
}

impl<T: Clone + PartialEq, C: Codec<T>> Binding for Bound<T, C> {
    fn set(&self, config: &mut Config, args: &[&[u8]], source: Source) -> Result<(), ValueError> {
        self.codec.set((self.field_mut)(config), args, source)
    }

    fn show(&self, config: &Config) -> Vec<u8> {
        self.codec.show((self.field)(config))
    }

    fn lines(&self, config: &Config) -> Vec<Vec<u8>> {
        self.codec.lines((self.field)(config))
    }

    fn anew(&self) -> Option<&'static [u8]> {
        self.codec.anew()
    }

    fn copy(&self, from: &Config, to: &mut Config) {
        *(self.field_mut)(to) = (self.field)(from).clone();
    }

    fn same(&self, a: &Config, b: &Config) -> bool {
        (self.field)(a) == (self.field)(b)
    }
}

bits! {
    /// The rules of a directive, as a set. Without any: one argument, changeable at run time, shown by any pattern.
    pub struct Rules(u8) {
        /// The directive can be set only at startup.
        IMMUTABLE = 0,
        /// The directive holds a secret, which is kept out of SLOWLOG and MONITOR.
        SENSITIVE = 1,
        /// The directive takes several arguments; `CONFIG SET` splits its one argument at spaces.
        MULTI_ARG = 2,
        /// `CONFIG GET` shows the directive only by its exact name, not by a pattern.
        HIDDEN = 3,
        /// The directive can be changed at run time only as `enable-protected-configs` allows.
        PROTECTED = 4,
        /// The directive cannot be changed while a dataset is being loaded.
        DENY_LOADING = 5,
    }
}

/// The reaction to a file that changes the value of a directive which this version does not act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deviation {
    /// Another value is accepted with a warning: it tunes something that does not exist here.
    Warn,
    /// Another value is refused: without it data or access would not be as safe as the file says.
    Refuse,
}

/// Whether this version acts on a directive.
pub enum Standing {
    /// This version acts on the directive, which is bound to a field of [`Config`].
    Live(&'static dyn Binding),
    /// This version ignores the directive: `value` holds, whatever a file says.
    Fixed {
        /// The value in force, as `CONFIG GET` prints it.
        value: &'static str,
        /// The reaction to a file that asks for another value.
        deviation: Deviation,
        /// The reason why the directive has no effect, worded as the end of a sentence.
        why: &'static str,
    },
}

/// One row of the directive table.
pub struct Row {
    /// The directive's name, as files and commands spell it.
    pub name: &'static str,
    /// An older name of the directive that still works.
    pub alias: Option<&'static str>,
    /// The rules for setting and showing the directive.
    pub rules: Rules,
    /// The directive's help text, with units.
    pub doc: &'static str,
    /// The field that the directive is bound to, or its one fixed value.
    pub standing: Standing,
}

impl std::fmt::Debug for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Row").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Row {
    /// The directive's name, then its older one.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.alias)
    }

    /// The value as `CONFIG GET` prints it.
    pub fn show(&self, config: &Config) -> Vec<u8> {
        match &self.standing {
            Standing::Live(binding) => binding.show(config),
            Standing::Fixed { value, .. } => value.as_bytes().to_vec(),
        }
    }

    /// The directive's entry in the help: name, default, when it may change, what it does.
    pub fn help(&self) -> String {
        let older = self.alias.map_or(String::new(), |alias| format!(" (older name {alias})"));
        let default = String::from_utf8_lossy(&self.show(&Config::default())).into_owned();
        let when = match self.rules.has(Rules::IMMUTABLE) {
            true => "set at start",
            false => "changeable at run time",
        };
        format!("{}{older}, default \"{default}\", {when}\n   {}\n", self.name, self.doc)
    }

    /// Whether the two configurations differ in this directive.
    pub fn differs(&self, a: &Config, b: &Config) -> bool {
        match &self.standing {
            Standing::Live(binding) => !binding.same(a, b),
            Standing::Fixed { .. } => false,
        }
    }

    /// Whether `args` spell the value that a fixed directive has anyway, however they spell it.
    pub(super) fn is_fixed_at(&self, args: &[&[u8]]) -> bool {
        let Standing::Fixed { value, .. } = &self.standing else { return false };
        let given = args.join(&b' ');
        let amount = memory(value.as_bytes());
        given.eq_ignore_ascii_case(value.as_bytes()) || (amount.is_some() && memory(&given) == amount)
    }

    /// The error for a value that differs from the one that a fixed directive has.
    pub(super) fn refusal(&self, why: &str) -> ValueError {
        format!("not available: {why}").into()
    }

    /// Checks how many arguments there are, for directives that take exactly one.
    pub(super) fn check_count(&self, args: &[&[u8]]) -> Result<(), ValueError> {
        if !self.rules.has(Rules::MULTI_ARG) && args.len() != 1 {
            return Err(WRONG_NUMBER.into());
        }
        Ok(())
    }
}
