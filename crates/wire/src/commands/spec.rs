//! The static description of a command: one [`CommandSpec`] for each command and subcommand.
//!
//! From a spec come the checks before a command runs (arity, flags, ACL categories, keys) and
//! everything that COMMAND reports. The specs are constants, written in tables with the `const`
//! functions below, one statement a command; the handler is paired with the spec elsewhere. Facts
//! (arity, flags, categories, key positions, argument syntax, versions) are those of Redis 7.2.

use std::borrow::Cow;

use super::keys::{KeyFinder, KeySpec};
pub use crate::acl::Categories;
use crate::bits;

bits! {
    /// Flags of a command: what it may do, and when it may run.
    pub struct Flags(u32) {
        /// The command may change data: it is refused on read only replicas, and counted as dirty.
        WRITE = 0,
        /// The command reads data and changes none.
        READONLY = 1,
        /// The command may need memory: it is refused at `maxmemory` if nothing can be evicted.
        DENYOOM = 2,
        /// An administrative command.
        ADMIN = 3,
        /// The command is part of Pub/Sub.
        PUBSUB = 4,
        /// The command cannot be called from scripts.
        NOSCRIPT = 5,
        /// The command may block its client.
        BLOCKING = 6,
        /// The command runs while a dataset is being loaded.
        LOADING = 7,
        /// The command runs on a replica that has lost its master and must not serve stale data.
        STALE = 8,
        /// The command is not shown to MONITOR.
        SKIP_MONITOR = 9,
        /// The command is not entered in SLOWLOG.
        SKIP_SLOWLOG = 10,
        /// The command implies ASKING: it is accepted for slots that are being imported.
        ASKING = 11,
        /// The command takes constant or logarithmic time.
        FAST = 12,
        /// The command runs before authentication.
        NO_AUTH = 13,
        /// The command is not a write, but may put something in the stream of effects.
        MAY_REPLICATE = 14,
        /// The command runs while a script keeps the node busy.
        ALLOW_BUSY = 15,
        /// The command is not allowed inside MULTI.
        NO_MULTI = 16,
        /// The command does not run while a replica loads a second dataset beside the one it serves.
        NO_ASYNC_LOADING = 17,
        /// The command may be called without a key, although it has key positions.
        NO_MANDATORY_KEYS = 18,
        /// The command touches keys that it does not name, so its effects are not put in one transaction.
        TOUCHES_ARBITRARY_KEYS = 19,
        /// The command runs only as its own directive allows (`enable-debug-command`).
        PROTECTED = 20,
        /// The command exists in Sentinel too.
        SENTINEL = 21,
    }
}

bits! {
    /// The documentation flags of a command.
    pub struct DocFlags(u8) {
        /// The command is deprecated: another one does its work.
        DEPRECATED = 0,
        /// The command is for use between nodes, not by users.
        SYSCMD = 1,
    }
}

/// The chapter of the documentation that a command belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Commands on keys of any type.
    Generic,
    /// String commands.
    String,
    /// List commands.
    List,
    /// Set commands.
    Set,
    /// Sorted set commands.
    SortedSet,
    /// Hash commands.
    Hash,
    /// Geospatial commands.
    Geo,
    /// Bitmap commands.
    Bitmap,
    /// HyperLogLog commands.
    HyperLogLog,
    /// Stream commands.
    Stream,
    /// Lua scripts and functions.
    Scripting,
    /// Cluster commands.
    Cluster,
    /// Pub/Sub commands.
    Pubsub,
    /// Transaction commands, such as MULTI and EXEC.
    Transactions,
    /// Commands about the connection itself.
    Connection,
    /// Commands about the server.
    Server,
    /// Sentinel's commands.
    Sentinel,
}

impl Group {
    /// The name that COMMAND DOCS prints.
    pub const fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Hash => "hash",
            Group::Geo => "geo",
            Group::Bitmap => "bitmap",
            Group::HyperLogLog => "hyperloglog",
            Group::Stream => "stream",
            Group::Scripting => "scripting",
            Group::Cluster => "cluster",
            Group::Pubsub => "pubsub",
            Group::Transactions => "transactions",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Sentinel => "sentinel",
        }
    }
}

/// A command's deprecation: since which version, and its replacement.
#[derive(Clone, Copy, Debug)]
pub struct Deprecation {
    /// The version since which the command is deprecated.
    pub since: &'static str,
    /// The replacement for the command.
    pub replaced_by: &'static str,
}

/// A command's documentation, as COMMAND DOCS reports it.
#[derive(Clone, Copy, Debug)]
pub struct Docs {
    /// A description of the command in one sentence.
    pub summary: &'static str,
    /// The version of Redis that introduced the command.
    pub since: &'static str,
    /// The command's chapter of the documentation.
    pub group: Group,
    /// The command's time complexity.
    pub complexity: &'static str,
    /// Whether the command is deprecated, or for use between nodes.
    pub flags: DocFlags,
    /// For deprecated commands: since when, and what to use.
    pub deprecation: Option<Deprecation>,
    /// The command's arguments after its name.
    pub arguments: &'static [Argument],
}

/// Which arguments are channels, or patterns of channels, to be checked against a user's ACL rules. Unsubscribing needs
/// no permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelArgs {
    /// No argument is a channel.
    None,
    /// The first argument is a channel.
    First,
    /// All arguments are channels.
    All,
    /// All arguments are channel patterns.
    AllPatterns,
}

/// The static description of a command.
#[derive(Debug)]
pub struct CommandSpec {
    /// The command's name in lower case; for a subcommand, without its container's.
    pub name: &'static str,
    /// For a subcommand, the command that it belongs to.
    pub parent: Option<&'static str>,
    /// The number of arguments of a call, names included; negative for a minimum.
    pub arity: i16,
    /// The flags that say what the command may do, and when it may run.
    pub flags: Flags,
    /// The command's ACL categories besides those that follow from its flags; see [`Self::categories`].
    pub own_categories: Categories,
    /// The specs that locate the command's keys.
    pub key_specs: &'static [KeySpec],
    /// Finds the keys of a call that the key specs cannot describe.
    pub key_finder: Option<KeyFinder>,
    /// Which arguments are channels that the command publishes or subscribes to.
    pub channels: ChannelArgs,
    /// Hints for proxies and clients.
    pub tips: &'static [&'static str],
    /// The command's documentation.
    pub docs: Docs,
    /// The subcommands of a container.
    pub subcommands: &'static [&'static CommandSpec],
}

impl CommandSpec {
    /// The name as replies print it: `get`, `config|get`.
    pub fn full_name(&self) -> Cow<'static, str> {
        match self.parent {
            Some(parent) => format!("{parent}|{}", self.name).into(),
            None => self.name.into(),
        }
    }

    /// Whether `words` arguments, names included, satisfy the command's arity.
    #[inline]
    pub const fn accepts(&self, words: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { words >= arity } else { words == arity }
    }

    /// All ACL categories of the command: its own and those that follow from its flags.
    pub const fn categories(&self) -> Categories {
        let (flags, mut all) = (self.flags, self.own_categories);
        if flags.has(Flags::WRITE) {
            all = all.with(Categories::WRITE);
        }
        if flags.has(Flags::READONLY) && !all.has(Categories::SCRIPTING) {
            all = all.with(Categories::READ);
        }
        if flags.has(Flags::ADMIN) {
            all = all.with(Categories::ADMIN).with(Categories::DANGEROUS);
        }
        if flags.has(Flags::PUBSUB) {
            all = all.with(Categories::PUBSUB);
        }
        if flags.has(Flags::BLOCKING) {
            all = all.with(Categories::BLOCKING);
        }
        all.with(if flags.has(Flags::FAST) { Categories::FAST } else { Categories::SLOW })
    }

    /// The subcommand `name`, in any case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        self.subcommands.iter().copied().find(|sub| sub.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

/// A command's spec from its lowercase name, arity, chapter, first version, complexity and summary.
pub const fn command(
    name: &'static str,
    arity: i16,
    group: Group,
    since: &'static str,
    complexity: &'static str,
    summary: &'static str,
) -> CommandSpec {
    let docs =
        Docs { summary, since, group, complexity, flags: DocFlags::NONE, deprecation: None, arguments: &[] };
    CommandSpec {
        name,
        parent: None,
        arity,
        flags: Flags::NONE,
        own_categories: Categories::NONE,
        key_specs: &[],
        key_finder: None,
        channels: ChannelArgs::None,
        tips: &[],
        docs,
        subcommands: &[],
    }
}

/// Builder methods that complete a command's spec.
impl CommandSpec {
    /// Makes the command a subcommand of `parent`.
    pub const fn of(self, parent: &'static str) -> Self {
        CommandSpec { parent: Some(parent), ..self }
    }

    /// Sets the command's flags.
    pub const fn flags(self, flags: Flags) -> Self {
        CommandSpec { flags, ..self }
    }

    /// Sets the command's own ACL categories.
    pub const fn acl(self, own_categories: Categories) -> Self {
        CommandSpec { own_categories, ..self }
    }

    /// Sets the specs that locate the command's keys.
    pub const fn keys(self, key_specs: &'static [KeySpec]) -> Self {
        CommandSpec { key_specs, ..self }
    }

    /// Sets the function that finds keys that the key specs cannot describe.
    pub const fn key_finder(self, finder: KeyFinder) -> Self {
        CommandSpec { key_finder: Some(finder), ..self }
    }

    /// Sets which arguments are channels.
    pub const fn channels(self, channels: ChannelArgs) -> Self {
        CommandSpec { channels, ..self }
    }

    /// Sets the hints for proxies and clients.
    pub const fn tips(self, tips: &'static [&'static str]) -> Self {
        CommandSpec { tips, ..self }
    }

    /// Sets the documentation of the command's arguments.
    pub const fn args(self, arguments: &'static [Argument]) -> Self {
        CommandSpec { docs: Docs { arguments, ..self.docs }, ..self }
    }

    /// Sets the command's subcommands.
    pub const fn subcommands(self, subcommands: &'static [&'static CommandSpec]) -> Self {
        CommandSpec { subcommands, ..self }
    }

    /// Marks the command as for use between nodes.
    pub const fn syscmd(self) -> Self {
        CommandSpec { docs: Docs { flags: self.docs.flags.with(DocFlags::SYSCMD), ..self.docs }, ..self }
    }

    /// Marks the command as deprecated since a version, and names its replacement.
    pub const fn deprecated(self, since: &'static str, replaced_by: &'static str) -> Self {
        let flags = self.docs.flags.with(DocFlags::DEPRECATED);
        let deprecation = Some(Deprecation { since, replaced_by });
        CommandSpec { docs: Docs { flags, deprecation, ..self.docs }, ..self }
    }
}

bits! {
    /// The flags that say whether an argument is optional or may be repeated.
    pub struct ArgumentFlags(u8) {
        /// The argument may be left out.
        OPTIONAL = 0,
        /// The argument may be repeated.
        MULTIPLE = 1,
        /// When the argument is repeated, so is its token.
        MULTIPLE_TOKEN = 2,
    }
}

/// The type of an argument.
#[derive(Clone, Copy, Debug)]
pub enum ArgumentType {
    /// The argument is any string.
    String,
    /// The argument is an integer.
    Integer,
    /// The argument is a floating point number.
    Double,
    /// The argument is a key.
    Key,
    /// The argument is a glob pattern.
    Pattern,
    /// The argument is a Unix time, in seconds or milliseconds.
    UnixTime,
    /// The argument is a token without a value.
    PureToken,
    /// A choice of exactly one of the given arguments.
    OneOf(&'static [Argument]),
    /// A group of arguments that appear together.
    Block(&'static [Argument]),
}

/// An argument of a command's syntax.
#[derive(Clone, Copy, Debug)]
pub struct Argument {
    /// The argument's name.
    pub name: &'static str,
    /// The name to show in a synopsis, if it differs.
    pub display: Option<&'static str>,
    /// The argument's type.
    pub kind: ArgumentType,
    /// The index of the key spec that finds the argument, if it is a key or refers to keys.
    pub key_spec: Option<u8>,
    /// The keyword that comes before the argument.
    pub token: Option<&'static str>,
    /// The version that introduced the argument, if that is later than the command.
    pub since: Option<&'static str>,
    /// The version since which the argument is deprecated.
    pub deprecated_since: Option<&'static str>,
    /// Whether the argument is optional or may be repeated.
    pub flags: ArgumentFlags,
}

/// An argument of this name and type.
pub const fn arg(name: &'static str, kind: ArgumentType) -> Argument {
    Argument {
        name,
        display: None,
        kind,
        key_spec: None,
        token: None,
        since: None,
        deprecated_since: None,
        flags: ArgumentFlags::NONE,
    }
}

/// A string argument.
pub const fn string(name: &'static str) -> Argument {
    arg(name, ArgumentType::String)
}

/// An integer argument.
pub const fn integer(name: &'static str) -> Argument {
    arg(name, ArgumentType::Integer)
}

/// A key argument, found by the key spec with index `spec`.
pub const fn key(name: &'static str, spec: u8) -> Argument {
    arg(name, ArgumentType::Key).key_spec(spec)
}

/// An argument that is a token without a value.
pub const fn flag(name: &'static str, token: &'static str) -> Argument {
    arg(name, ArgumentType::PureToken).token(token)
}

/// An argument that is a choice of one of several.
pub const fn one_of(name: &'static str, arguments: &'static [Argument]) -> Argument {
    arg(name, ArgumentType::OneOf(arguments))
}

/// An argument that is a group of several which appear together.
pub const fn block(name: &'static str, arguments: &'static [Argument]) -> Argument {
    arg(name, ArgumentType::Block(arguments))
}

/// Builder methods that complete an argument.
impl Argument {
    /// Sets the key spec that finds the argument.
    pub const fn key_spec(self, index: u8) -> Self {
        Argument { key_spec: Some(index), ..self }
    }

    /// Sets the keyword that comes before the argument.
    pub const fn token(self, token: &'static str) -> Self {
        Argument { token: Some(token), ..self }
    }

    /// Sets the name to show in a synopsis.
    pub const fn shown_as(self, display: &'static str) -> Self {
        Argument { display: Some(display), ..self }
    }

    /// Sets the version that introduced the argument.
    pub const fn since(self, since: &'static str) -> Self {
        Argument { since: Some(since), ..self }
    }

    /// Sets the version since which the argument is deprecated.
    pub const fn deprecated_since(self, since: &'static str) -> Self {
        Argument { deprecated_since: Some(since), ..self }
    }

    /// Marks the argument as optional.
    pub const fn optional(self) -> Self {
        Argument { flags: self.flags.with(ArgumentFlags::OPTIONAL), ..self }
    }

    /// Marks the argument as repeatable.
    pub const fn multiple(self) -> Self {
        Argument { flags: self.flags.with(ArgumentFlags::MULTIPLE), ..self }
    }

    /// Marks the argument as repeatable together with its token.
    pub const fn multiple_token(self) -> Self {
        Argument {
            flags: self.flags.with(ArgumentFlags::MULTIPLE).with(ArgumentFlags::MULTIPLE_TOKEN),
            ..self
        }
    }
}

/// Writes a set of flags as a list of their names.
#[macro_export]
macro_rules! command_flags {
    ($($flag:ident)*) => { $crate::commands::spec::Flags::NONE$(.with($crate::commands::spec::Flags::$flag))* };
}

/// Writes a set of ACL categories as a list of their names.
#[macro_export]
macro_rules! command_categories {
    ($($category:ident)*) => { $crate::commands::spec::Categories::NONE$(.with($crate::commands::spec::Categories::$category))* };
}

pub use command_categories as acl;
pub use command_flags as flags;
