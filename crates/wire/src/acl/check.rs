//! A call as ACL rules see it, and the reasons for denying it.

use std::cell::OnceCell;
use std::ops::Range;

use smallvec::SmallVec;

use super::catalog::CommandId;
use super::selector::Access;
use super::user::User;
use crate::commands::spec::ChannelArgs;

/// A key that a call touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// The key's argument index in the call.
    pub position: usize,
    /// The access that the call needs to the key. A call that neither reads nor writes (EXISTS) is allowed by either
    /// permission.
    pub access: Access,
}

/// The keys of a call.
pub type KeyUses = SmallVec<KeyUse, 4>;

/// The arguments of a call that are channels, or patterns of channels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChannelUses {
    /// The range of the channel arguments' indexes.
    pub words: Range<usize>,
    /// The arguments are patterns, as for PSUBSCRIBE.
    pub are_patterns: bool,
}

impl ChannelUses {
    /// The channel arguments of a call with `words` arguments, for a command whose spec says `channels`.
    pub fn of(channels: ChannelArgs, words: usize) -> ChannelUses {
        match channels {
            ChannelArgs::None => ChannelUses::default(),
            ChannelArgs::First => ChannelUses { words: 1..words.min(2), are_patterns: false },
            ChannelArgs::All => ChannelUses { words: 1..words, are_patterns: false },
            ChannelArgs::AllPatterns => ChannelUses { words: 1..words, are_patterns: true },
        }
    }
}

/// A command call to be checked against ACL rules.
pub struct Call<'a> {
    /// The command or subcommand.
    pub command: CommandId,
    /// The command may be called before logging in, so no rule can deny it.
    pub before_login: bool,
    /// All arguments of the call, the command's name first.
    pub words: &'a [&'a [u8]],
    /// Finds the keys among the arguments. Called at most once, and only if some rule limits keys.
    pub keys: &'a dyn Fn() -> KeyUses,
    /// The channels among the arguments.
    pub channels: ChannelUses,
}

/// The part of a call that no rule allows. Of several selectors' reasons the greatest is reported: a channel before a
/// key before the command, and within one kind the last argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// The command itself is denied.
    Command,
    /// The key at this argument index is denied.
    Key(usize),
    /// The channel at this argument index is denied.
    Channel(usize),
}

impl Denied {
    /// The name that the ACL log shows: of the command, the key or the channel.
    pub fn object<'a>(self, command: &'a str, words: &[&'a [u8]]) -> &'a [u8] {
        match self {
            Denied::Command => command.as_bytes(),
            Denied::Key(at) | Denied::Channel(at) => words[at],
        }
    }

    /// The error text for the client, without its code.
    pub fn text(self, user: &User, command: &str) -> String {
        match self {
            Denied::Command => {
                format!("User {} has no permissions to run the '{command}' command", user.shown_name())
            }
            Denied::Key(_) => "No permissions to access a key".into(),
            Denied::Channel(_) => "No permissions to access a channel".into(),
        }
    }

    /// The error text for ACL DRYRUN, which may name the key or channel.
    pub fn full_text(self, user: &User, command: &str, words: &[&[u8]]) -> String {
        let named = |at: usize, kind: &str| {
            let name = String::from_utf8_lossy(words[at]);
            format!("User {} has no permissions to access the '{name}' {kind}", user.shown_name())
        };
        match self {
            Denied::Command => self.text(user, command),
            Denied::Key(at) => named(at, "key"),
            Denied::Channel(at) => named(at, "channel"),
        }
    }

    /// The reason why EXEC denies a command that could be queued, as the end of its error.
    pub fn text_in_exec(self) -> &'static str {
        match self {
            Denied::Command => "no permission to execute the command or subcommand",
            Denied::Key(_) => "no permission to touch the specified keys",
            Denied::Channel(_) => "no permission to access one of the channels used as arguments",
        }
    }
}

impl User {
    /// Checks whether one of the user's selectors allows the call.
    ///
    /// # Errors
    /// The part of the call that no selector allows.
    pub fn check(&self, call: &Call<'_>) -> Result<(), Denied> {
        let keys = OnceCell::new();
        let mut worst = Denied::Command;
        for selector in self.selectors() {
            match selector.check(call, || keys.get_or_init(|| (call.keys)())) {
                Ok(()) => return Ok(()),
                Err(denied) => worst = worst.max(denied),
            }
        }
        Err(worst)
    }

    /// Whether the user may read this key, and so may learn that it exists.
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.selectors().any(|selector| selector.allows_key(key, Access::READ))
    }

    /// Whether one selector allows both the call and this access to every key, as a call needs whose keys depend on the
    /// data.
    pub fn check_with_all_keys(&self, call: &Call<'_>, access: Access) -> bool {
        let keys = OnceCell::new();
        self.selectors().any(|selector| {
            selector.allows_all_keys(access)
                && selector.check(call, || keys.get_or_init(|| (call.keys)())).is_ok()
        })
    }
}
