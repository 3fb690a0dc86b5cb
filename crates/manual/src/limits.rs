//! The table of limits, whose numbers are read from the sources. So the constants can stay private to their modules.

use std::fs;

use crate::{check_table, in_repository};

const DIRECTIVES: &str = "crates/engine/src/config/table.rs";
const REQUESTS: &str = "crates/wire/src/resp/request.rs";
const INPUT: &str = "crates/wire/src/input.rs";
const AGENT: &str = "vip-hook/src/config/file.rs";

/// The programs, the input, its limit, and the file that sets the limit. `{NAME}` stands for the value of a constant or
/// field in that file, and `{NAME bytes}` for a size.
#[rustfmt::skip]
const LIMITS: &[[&str; 4]] = &[
    ["node", "one argument of a command, or one cluster bus message", "`proto-max-bulk-len`, {proto_max_bulk_len bytes}, for an argument. The limit for a bus message is about twice `proto-max-bulk-len`.", DIRECTIVES],
    ["node", "a client's requests that wait to be run", "`client-query-buffer-limit`, {client_query_buffer_limit bytes}", DIRECTIVES],
    ["node", "SRANDMEMBER, HRANDFIELD or ZRANDMEMBER with a negative count", "a reply of {MOST_REPEATED} elements or {MOST_REPEATED_BYTES bytes}", "crates/engine/src/commands/random.rs"],
    ["node", "the memory of Lua", "`lua-memory-limit`: the [room of a command](#the-room-of-a-command) but at least {LEAST_BYTES bytes}, or {USUAL_BYTES bytes} if the room has no limit. A script that has written [gets more](commands.md#the-memory-of-a-script).", "crates/engine/src/scripts/memory.rs"],
    ["node", "the scripts of SCRIPT LOAD that are replicated and saved", "{MOST_SCRIPTS} scripts, with {MOST_BYTES bytes} in all. A further script is loaded only on the node that got it.", "crates/engine/src/scripts/loaded.rs"],
    ["node", "a message about a shard's in-sync set", "{LONGEST_NOTE bytes}", "crates/cluster/src/insync/note.rs"],
    ["node", "the nodes of a cluster", "{MAX_NODES}", "crates/cluster/src/members.rs"],
    ["node, Sentinel", "clients", "`maxclients`, {maxclients}", DIRECTIVES],
    ["node, Sentinel", "a command before the login", "{UNAUTHENTICATED_MAX_MULTIBULK} arguments of {UNAUTHENTICATED_MAX_BULK_LEN bytes}", REQUESTS],
    ["node, Sentinel", "an inline command", "{max_inline bytes}", REQUESTS],
    ["node, Sentinel", "`*` wildcards in a glob pattern", "{MAX_STARS}. A pattern with more wildcards matches nothing.", "crates/wire/src/glob.rs"],
    ["node, Sentinel", "TLS handshakes at once", "{MOST_HANDSHAKES}, and {MOST_SLOW} more that wait for a slow client", "crates/net/src/listen/handshakes.rs"],
    ["node, Sentinel", "included files", "{MOST_FILES} files, nested {MAX_DEPTH} deep", "crates/wire/src/directives/include.rs"],
    ["node, Sentinel", "a password file", "{MOST_BYTES bytes}", "crates/wire/src/directives/declared/passwords.rs"],
    ["Sentinel", "a command", "{max_multibulk} arguments of {max_bulk_len bytes}", "sentinel/src/driver/server.rs"],
    ["Sentinel", "a reply of a node or another Sentinel", "strings of {max_blob_len bytes}, and arrays of {max_elements} elements, nested {max_depth} deep", "sentinel/src/driver/links.rs"],
    ["Sentinel", "a hello message, not counting the master's name", "{MAX_LEN bytes}", "sentinel/src/core/hello.rs"],
    ["agent", "its configuration", "{MAX_SENTINELS} Sentinels, and {MAX_MASTERS} masters with {MAX_ADDRESSES} addresses each", AGENT],
    ["agent", "a password file", "{MAX_PASSWORD_FILE bytes}", AGENT],
    ["agent", "a reply of a node or Sentinel", "{value_bytes bytes}", "vip-hook/src/agent/links/connection.rs"],
    ["agent", "a request on its socket", "{LONGEST_REQUEST bytes}", "vip-hook/src/control.rs"],
    ["`redoubtctl`", "a password file", "{LONGEST_SECRET_BYTES bytes}", "crates/admin/src/access.rs"],
    ["`redoubtctl`", "the members of a deployment", "{MOST_MEMBERS}", "crates/admin/src/deployment/survey.rs"],
    ["`redoubtctl`", "a string in a reply", "{max_blob_len bytes}", "crates/wire/src/resp/value.rs"],
    ["all", "a configuration file, all included files together, an ACL file, or a file of state such as `nodes.conf`", "{MOST_BYTES bytes}", INPUT],
    ["all", "nesting depth of brackets in YAML", "{MOST_NESTED}", INPUT],
    ["all", "HTTP", "{MOST_HEAD_BYTES bytes} for a request's line and headers. Beyond {MOST_CONNECTIONS} connections, the oldest is closed.", "crates/net/src/http/listener.rs"],
    ["all", "a PEM file", "{MOST_BYTES bytes}", "crates/net/src/tls/files.rs"],
    ["all", "intermediate CAs in a certificate chain", "{MOST_INTERMEDIATES}", "crates/net/src/tls/verify.rs"],
    ["all", "key derivation for an encrypted private key", "{MOST_ROUNDS} rounds. A key with the scrypt parameters N, r and p counts as 4 × N × r × p rounds.", "crates/net/src/tls/keys.rs"],
];

/// The value of a number, a product or a shift.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((number, bits)) = expression.split_once("<<") {
        return Some(evaluate(number)? << evaluate(bits)?);
    }
    let factor = |word: &str| match word.trim() {
        "MIB" => Some(1 << 20),
        digits => digits.replace('_', "").parse::<u64>().ok(),
    };
    expression.split('*').map(factor).product()
}

/// The first value that `source` gives to a name, as in `NAME: usize = 1 << 20;` or `name: 64 * 1024,`.
fn value_in(source: &str, name: &str) -> Option<u64> {
    let value = |rest: &str| evaluate(rest.split([';', ',', '}']).next()?.rsplit('=').next()?);
    source.split(&format!(" {name}: ")).skip(1).find_map(value)
}

fn with_commas(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", with_commas(thousands), number % 1000),
    }
}

fn as_size(bytes: u64) -> String {
    let power = (bytes.trailing_zeros() as usize / 10).min(3);
    format!("{} {}", with_commas(bytes >> (10 * power)), ["bytes", "KiB", "MiB", "GiB"][power])
}

fn filled(template: &str, file: &str) -> String {
    let source = fs::read_to_string(in_repository(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    let value = |name| value_in(&source, name).unwrap_or_else(|| panic!("{file} gives no number to {name}"));
    let fill = |piece| match str::split_once(piece, '}') {
        None => String::from(piece),
        Some((name, rest)) => match name.strip_suffix(" bytes") {
            Some(name) => as_size(value(name)) + rest,
            None => with_commas(value(name)) + rest,
        },
    };
    template.split('{').map(fill).collect()
}

#[test]
fn the_manual_has_the_limits_that_the_sources_set() {
    let row = |[programs, input, limit, file]: &[&str; 4]| {
        format!("| {programs} | {input} | {} |", filled(limit, file))
    };
    check_table("docs/limits.md", "| program | input | limit |", LIMITS.iter().map(row));
}

#[test]
fn a_value_is_found_past_its_declaration_and_is_never_guessed() {
    let source = "struct S { most: usize } const A: S = S { most: 4 * 1_024 }; const B: u8 = 3 << 2; const C: u8 = B + 1;";
    assert_eq!(["most", "B", "C"].map(|name| value_in(source, name)), [Some(4096), Some(12), None]);
}
