//! The errors a command can answer with, in Redis's wording.
//!
//! Clients match on the first word and people search for the rest, so each text is defined here once, as Redis 7.2
//! spells it.

use std::borrow::Cow;

/// An error reply: its text starts with the code (`ERR`, `WRONGTYPE`, …), without the `-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandError(pub Cow<'static, str>);

/// A handler's result: it has written its reply, or this error is the reply.
pub type Handled = Result<(), CommandError>;

impl CommandError {
    /// An error whose text is built at run time, with parts of the request.
    pub fn new(text: impl Into<String>) -> Self {
        CommandError(Cow::Owned(text.into()))
    }

    /// Whether this is an error that says that the keys are not served here, and that clients act on.
    pub fn is_of_routing(&self) -> bool {
        matches!(self.code(), "MOVED" | "ASK" | "TRYAGAIN" | "CROSSSLOT" | "CLUSTERDOWN" | "REDIRECT")
    }

    /// Whether the error says that the arguments are not understood, whatever the data: a later version may have
    /// written them.
    pub fn is_of_arguments(&self) -> bool {
        const BEGINNINGS: [&str; 9] = [
            "ERR syntax error",
            "ERR unknown",
            "ERR Unrecognized",
            "ERR Unsupported option",
            "ERR wrong number of arguments",
            // An unknown option is parsed as the argument that follows the options, and then causes errors like these.
            "ERR Invalid stream ID",
            "ERR Mandatory argument",
            "ERR DUMP payload version",
            "ERR Bad data format",
        ];
        BEGINNINGS.iter().any(|beginning| self.0.starts_with(beginning))
    }

    /// The error's code: its text up to the first space. `INFO errorstats` counts by it.
    pub fn code(&self) -> &str {
        self.0.split(' ').next().unwrap_or("")
    }
}

macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident = $text:expr;)*) => {
        $($(#[$doc])* pub const $name: CommandError = CommandError(Cow::Borrowed($text));)*
    };
}

errors! {
    /// The key holds another type than the command works on.
    WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value";
    /// An option is unknown, or two options exclude each other.
    SYNTAX = "ERR syntax error";
    /// An argument or a value is not a 64-bit integer.
    NOT_INTEGER = "ERR value is not an integer or out of range";
    /// An argument or a value is not a number.
    NOT_FLOAT = "ERR value is not a valid float";
    /// An index or a count is outside of its range.
    OUT_OF_RANGE = "ERR value is out of range";
    /// A count is not positive.
    NOT_POSITIVE = "ERR value is out of range, must be positive";
    /// The command needs a key that exists (RENAME).
    NO_SUCH_KEY = "ERR no such key";
    /// Source and destination name the same object.
    SAME_OBJECT = "ERR source and destination objects are the same";
    /// A database index is beyond `databases`.
    DB_OUT_OF_RANGE = "ERR DB index is out of range";
    /// A database index is not a number.
    INVALID_DB = "ERR invalid DB index";
    /// An addition would overflow 64 bits.
    OVERFLOW = "ERR increment or decrement would overflow";
    /// A string would be longer than `proto-max-bulk-len`.
    STRING_TOO_LONG = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    /// A command was sent before AUTH.
    NO_AUTH = "NOAUTH Authentication required.";
    /// A write command was sent to a read-only replica.
    READ_ONLY = "READONLY You can't write against a read only replica.";
    /// A write was sent to a restarted master that is not yet confirmed (`master-rejoin-guard`). The code is the one
    /// that makes clients look up the current master, which they have to do.
    FORMER_MASTER = "READONLY You can't write against a former master that waits to be confirmed: a replica that continues with it, a Sentinel, or REPLICAOF NO ONE does that (master-rejoin-guard).";
    /// A write was sent to a master that lost data in a restart, and that a replica therefore refuses to follow.
    FORGETFUL_MASTER = "READONLY You can't write against a former master that has lost data in its restart: wait for the failover to the replica that has them (repl-hold-timeout).";
    /// `min-replicas-to-write` is not met.
    NO_REPLICAS = "NOREPLICAS Not enough good replicas to write.";
    /// A replica has yet to receive its master's data. Libraries match the first words, which are those of `LOADING`.
    NO_COPY = "LOADING Redis is loading the dataset in memory: this replica has no whole copy of its master's data yet";
    /// The link to the master is down, and `replica-serve-stale-data` is off.
    MASTER_DOWN = "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.";
    /// The dataset is still being loaded.
    LOADING = "LOADING Redis is loading the dataset in memory";
    /// A replica's connection has sent a command that reads or writes data.
    REPLICA_CLIENT = "ERR Replica can't interact with the keyspace";
    /// A save failed and `stop-writes-on-bgsave-error` is on.
    MISCONF = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may modify the data set are disabled, because this instance is configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error.";
    /// `maxmemory` is reached and nothing may be evicted.
    OUT_OF_MEMORY = "OOM command not allowed when used memory > 'maxmemory'.";
    /// EXEC was sent after an error while queueing.
    EXEC_ABORT = "EXECABORT Transaction discarded because of previous errors.";
    /// EXEC was sent outside of MULTI.
    EXEC_WITHOUT_MULTI = "ERR EXEC without MULTI";
    /// DISCARD was sent outside of MULTI.
    DISCARD_WITHOUT_MULTI = "ERR DISCARD without MULTI";
    /// MULTI was sent within MULTI.
    NESTED_MULTI = "ERR MULTI calls can not be nested";
    /// WATCH was sent within MULTI.
    WATCH_IN_MULTI = "ERR WATCH inside MULTI is not allowed";
    /// A command that cannot be queued was sent within MULTI.
    NO_MULTI = "ERR Command not allowed inside a transaction";
}

/// The error of a call that the user's ACL rules deny.
pub fn no_permission(why: &str) -> CommandError {
    CommandError::new(format!("NOPERM {why}"))
}

/// The error of a call that the user's ACL rules allowed when it was queued, but deny at EXEC.
pub fn no_longer_permitted(why: &str) -> CommandError {
    CommandError::new(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: {why}"
    ))
}

/// The arity error of command `name` (`config|get` for a subcommand).
pub fn wrong_arity(name: &str) -> CommandError {
    CommandError::new(format!("ERR wrong number of arguments for '{name}' command"))
}

/// The unknown-command error: the name and the first arguments, each cut at 128 bytes in all.
pub fn unknown_command(args: &[&[u8]]) -> CommandError {
    const LIMIT: usize = 128;
    let mut list = String::new();
    for arg in &args[1..] {
        if list.len() >= LIMIT {
            break;
        }
        let room = LIMIT - list.len();
        list.push_str(&format!("'{}' ", printable(&arg[..arg.len().min(room)])));
    }
    let name = printable(&args[0][..args[0].len().min(LIMIT)]);
    CommandError::new(format!("ERR unknown command '{name}', with args beginning with: {list}"))
}

/// The unknown-subcommand error.
pub fn unknown_subcommand(container: &str, sub: &[u8]) -> CommandError {
    let sub = printable(&sub[..sub.len().min(128)]);
    CommandError::new(format!("ERR unknown subcommand '{sub}'. Try {} HELP.", container.to_uppercase()))
}

/// Text from a request, made safe for an error reply: one line, no NUL.
fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace(['\r', '\n', '\0'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_command_quotes_the_first_arguments_only() {
        let long = vec![b'x'; 300];
        let e = unknown_command(&[b"nope", b"a", &long]);
        assert!(e.0.starts_with("ERR unknown command 'nope', with args beginning with: 'a' 'xxx"));
        assert!(e.0.len() < 220);
        assert_eq!(e.code(), "ERR");
    }
}
