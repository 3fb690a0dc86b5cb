//! Rewrites XADD and XTRIM, which Redis passes on in forms that only a replica accepts.
//!
//! A master makes the trimming exact and leaves LIMIT in. It also leaves IDMP and IDMPAUTO in: with the entry's ID if it
//! has added one, and with `*` if the message was a duplicate.

use std::borrow::Cow;

use redoubt_admin::transfer::spool::is_placeholder;
use redoubt_engine::commands::streams::message_id;

use super::expiry::Words;

const TOO_LONG: &str = "its message is too long for IDMPAUTO in a move. Use IDMP";

/// The commands with which a master does what this XADD or XTRIM has done, or the reason why there are none.
pub fn for_a_master<'a>(args: &[&'a [u8]]) -> Result<Vec<Words<'a>>, &'static str> {
    let (head, mut rest) = args.split_at(2);
    let [mut must_exist, mut references, mut trim, mut message, mut limit] = [&args[..0]; 5];
    while let [option, next @ ..] = rest {
        let (part, len) = match &option.to_ascii_lowercase()[..] {
            b"nomkstream" => (&mut must_exist, 1),
            b"keepref" | b"delref" | b"acked" => (&mut references, 1),
            b"maxlen" | b"minid" => (&mut trim, if matches!(next, [b"=" | b"~", ..]) { 3 } else { 2 }),
            b"idmp" => (&mut message, 3),
            b"idmpauto" => (&mut message, 2),
            b"limit" => (&mut limit, 2),
            _ => break,
        };
        let Some(split) = rest.split_at_checked(len) else { break };
        (*part, rest) = split;
    }
    let words =
        |parts: &[&[&'a [u8]]]| -> Words<'a> { parts.concat().into_iter().map(Cow::Borrowed).collect() };
    let ([_, producer, given @ ..], [entry, pairs @ ..]) = (message, rest) else {
        return Ok(vec![words(&[head, must_exist, trim, references, rest])]);
    };
    let id = match given {
        _ if *entry == b"*" => return Ok(Vec::new()),
        [id] => Cow::Borrowed(*id),
        _ if pairs.iter().any(|word| is_placeholder(word)) => return Err(TOO_LONG),
        _ => Cow::Owned(message_id(pairs).to_vec()),
    };
    // Only an entry that exists can be recorded, so the trim comes last.
    let mut commands = vec![words(&[head, rest]), words(&[&[b"XIDMPRECORD", head[1], producer]])];
    commands[1].extend([id, Cow::Borrowed(*entry)]);
    commands.extend((!trim.is_empty()).then(|| words(&[&[b"XTRIM", head[1]], trim, references])));
    Ok(commands)
}

/// Whether the target's error for the command that begins with `line` loses no entry. A record of a message may come
/// when its entry or its stream is gone, or when the target still remembers what the source had forgotten.
pub fn is_harmless(line: &str, error: &str) -> bool {
    let name = line.split(' ').next().unwrap_or_default().to_ascii_lowercase();
    let causes = ["IID already exists", "No such message", "no such key", "WRONGTYPE"];
    matches!(&name[..], "xidmprecord" | "xcfgset") && causes.iter().any(|cause| error.contains(cause))
}

#[cfg(test)]
mod tests {
    use redoubt_admin::terminal::joined;

    #[test]
    fn the_options_of_a_replica_become_commands_of_a_master() {
        for (line, expected) in [
            ("XADD s NOMKSTREAM MAXLEN = 5 LIMIT 9 1-1 limit 2", "XADD s NOMKSTREAM MAXLEN = 5 1-1 limit 2"),
            ("XADD s 1-1 idmp 2 a b", "XADD s 1-1 idmp 2 a b"),
            ("XTRIM s MINID = 5 LIMIT 9 ACKED", "XTRIM s MINID = 5 ACKED"),
            ("XADD s IDMP p m MAXLEN 0 * a 1", ""),
            ("XADD s IDMP p m 1-1 a 1", "XADD s 1-1 a 1; XIDMPRECORD s p m 1-1"),
            (
                "XADD s DELREF MAXLEN 0 IDMP p m 1-1 a 1",
                "XADD s 1-1 a 1; XIDMPRECORD s p m 1-1; XTRIM s MAXLEN 0 DELREF",
            ),
            ("XADD s IDMP p", "XADD s IDMP p"),
        ] {
            let commands =
                super::for_a_master(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).unwrap();
            let lines = commands.iter().map(|words| words.join(&b' ').escape_ascii().to_string());
            assert_eq!(joined(lines, "; "), expected);
        }
    }
}
