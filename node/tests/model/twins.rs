//! Our node and a Redis that are sent the same commands, and a second Redis that is sent our node's stream of effects.
//! For commands that are newer than Redis 7.2, a second node also follows the peer as its replica.

use redoubt_wire::resp::value::Value;

use crate::dice::{Words, words};
use crate::server::{Client, Program, Server, value};
use crate::sorted_sets::FRACTIONS;

/// The marker that ends the events and the effects of a round.
const MARK: &str = "end-of-round";

/// Limits of the small encodings, which seeds cycle through. Low ones let values take their large encodings.
const LIMITS: [(&str, [&str; 3]); 6] = [
    // The limit is no lower than the pairs of one HSET: since 7.2 their number alone converts a hash to a table, even
    // if fields repeat.
    ("hash-max-listpack-entries", ["512", "6", "4"]),
    ("zset-max-listpack-entries", ["24", "24", "6"]),
    ("list-max-listpack-size", ["-2", "6", "2"]),
    ("list-compress-depth", ["0", "0", "1"]),
    ("set-max-intset-entries", ["512", "9", "4"]),
    ("stream-node-max-entries", ["100", "100", "5"]),
];

pub struct Twins {
    peer: Program,
    /// The two servers: Redis, and ours.
    servers: [Server; 2],
    listeners: [Client; 2],
    replica: Server,
    effects: Client,
    /// Two replicas of the peer: one of its own kind, and ours. They are compared with each other, since Redis 8.8 lets
    /// its replicas miss some changes of streams.
    followers: Option<[Server; 2]>,
    seed: u64,
    history: Vec<Words>,
}

impl Twins {
    pub fn start(peer: Program) -> Twins {
        Twins::with_replica(peer, peer)
    }

    /// Starts the servers for commands that Redis 7 lacks: it must still understand our effects, and a node must follow
    /// the peer.
    pub fn start_for_newer_commands(peer: Program) -> Twins {
        Twins::start_with_followers(peer, Program::Redis7)
    }

    /// Starts the servers with a `replica` that must understand our effects, and a node that must follow the peer.
    pub fn start_with_followers(peer: Program, replica: Program) -> Twins {
        let mut twins = Twins::with_replica(peer, replica);
        twins.followers = Some([peer, Program::Ours].map(|program| twins.servers[0].start_replica(program)));
        twins
    }

    fn with_replica(peer: Program, replica: Program) -> Twins {
        let config = ["--notify-keyspace-events", "KEAn", "--repl-diskless-sync-delay", "0"];
        let servers = [peer, Program::Ours].map(|program| Server::start(program, &config, None));
        let mut listeners = servers.each_ref().map(Server::connect);
        listeners.iter_mut().for_each(|client| drop(client.ask(words(["PSUBSCRIBE", "*"]))));
        let mut effects = servers[1].connect();
        effects.sync();
        Twins {
            peer,
            servers,
            listeners,
            replica: Server::start(replica, &[], None),
            effects,
            followers: None,
            seed: 0,
            history: Vec::new(),
        }
    }

    fn both(&mut self, command: &str, arguments: &[&[u8]]) -> [Value; 2] {
        self.servers.each_mut().map(|server| server.run(command, arguments))
    }

    /// Begins with an empty dataset, and the protocol and limits of a seed.
    pub fn begin(&mut self, seed: u64) {
        (self.seed, self.history) = (seed, Vec::new());
        self.both("FLUSHALL", &[]);
        self.replica.run("FLUSHALL", &[]);
        for server in
            self.servers.iter_mut().chain([&mut self.replica]).chain(self.followers.iter_mut().flatten())
        {
            server.run(&format!("HELLO {}", 2 + seed % 2), &[]);
            for (name, values) in LIMITS {
                server.run(&format!("CONFIG SET {name} {}", values[seed as usize % 3]), &[]);
            }
        }
    }

    /// Runs the commands, and compares replies, events and datasets.
    pub fn round(&mut self, commands: Vec<Words>) {
        self.servers.iter_mut().for_each(|server| server.client.send(&commands));
        for command in commands {
            let replies = self.servers.each_mut().map(|server| comparable(&command, &server.client.reply()));
            self.history.push(command.clone());
            self.expect_same("the last reply", &command[1..command.len().min(3)], replies);
        }
        self.compare_events();
        self.replicate();
        self.compare_datasets();
        self.compare_followers();
    }

    /// Makes each server restore what the other has dumped, and checks that they are equal again.
    pub fn exchange(&mut self) {
        // Redis 8.8 counts a group's `entries-read` across a trim, which Redis 7 and a node do not.
        let progress = |server: &mut Server, key: &[u8]| {
            if key.starts_with(b"groups") { String::new() } else { progress(server, key) }
        };
        for key in self.servers[0].sorted("KEYS *", &[]) {
            let before =
                self.servers.each_mut().map(|server| progress(server, &key) + &contents(server, &key));
            let [theirs, ours] = self.servers.each_mut().map(|server| server.bytes("DUMP", &[&key]));
            self.servers[0].restore(&key, &ours);
            self.servers[1].restore(&key, &theirs);
            let after =
                self.servers.each_mut().map(|server| progress(server, &key) + &contents(server, &key));
            // Skip most sorted sets: one may be restored as a listpack, which has no negative zero.
            if key == FRACTIONS || self.servers[0].bytes("TYPE", &[&key]) != b"zset" {
                self.expect_same("a restored value", &[key], [before.concat(), after.concat()]);
            }
        }
        self.round(vec![words([b"DEL", FRACTIONS])]);
        let digests = self.servers.each_mut().map(Server::digest);
        self.expect_same("the digest", &[], digests);
    }

    fn compare_events(&mut self) {
        self.both("PUBLISH end", &[MARK.as_bytes()]);
        let events = self.listeners.each_mut().map(|listener| listener.replies_until(MARK));
        if events[0] != events[1] {
            let same = events[0].iter().zip(&events[1]).take_while(|(theirs, ours)| theirs == ours).count();
            let around = |events: Vec<Vec<u8>>| {
                let near = events.iter().skip(same.saturating_sub(4)).step_by(2).take(6);
                near.map(|event| line(&strings(event)[2..]) + "; ").collect()
            };
            self.expect_same("the events", &[], events.map(around));
            panic!("seed {}: event {same} differs", self.seed);
        }
    }

    /// Sends our effects, up to the round's marker, to the second Redis.
    fn replicate(&mut self) {
        let effects: Vec<Words> =
            self.effects.replies_until(MARK).iter().map(|effect| strings(effect)).collect();
        self.replica.client.send(&effects);
        for effect in effects {
            let reply = self.replica.client.reply();
            assert_ne!(reply[0], b'-', "seed {}: {}: {}", self.seed, line(&effect), reply.escape_ascii());
        }
    }

    fn compare_datasets(&mut self) {
        let [keys, ours] = self.servers.each_mut().map(|server| server.sorted("KEYS *", &[]));
        let replicated = self.replica.sorted("KEYS *", &[]);
        self.expect_same("the keys", &[], [line(&keys), line(&ours)]);
        self.expect_same("the replica's keys", &[], [line(&keys), line(&replicated)]);
        for key in &keys {
            let concerned = std::slice::from_ref(key);
            let [theirs, ours] = self.servers.each_mut().map(|server| contents(server, key));
            let replicated = contents(&mut self.replica, key);
            self.expect_same("the replica's value", concerned, [theirs.clone(), replicated]);
            if key != FRACTIONS {
                self.expect_same("a value", concerned, [theirs, ours]);
            }
            let kind = self.servers[0].bytes("TYPE", &[key]);
            // Small lists and sets are listpacks since 7.2 only, and 8.8 embeds other strings than 7.2.
            let differ: &[&[u8]] =
                if self.peer == Program::Redis7 { &[b"list", b"set"] } else { &[b"string"] };
            // Redis's SORT converts the sorted set that it reads to a skiplist.
            let sorted = kind == b"zset" && self.history.iter().any(|command| command[0] == b"SORT");
            if !differ.contains(&&kind[..]) && !sorted {
                let forms =
                    self.servers.each_mut().map(|server| line(&[server.bytes("OBJECT ENCODING", &[key])]));
                // In Redis a mere attempt to set an expiry makes a `listpackex`.
                if forms != ["listpackex", "listpack"] {
                    self.expect_same("an encoding", concerned, forms);
                }
            }
        }
    }

    fn compare_followers(&mut self) {
        let Some(mut followers) = self.followers.take() else { return };
        assert_eq!(self.servers[0].run("WAIT 2 50000", &[]).as_integer(), Some(2), "seed {}", self.seed);
        let [keys, ours] = followers.each_mut().map(|server| server.sorted("KEYS *", &[]));
        self.expect_same("the followers' keys", &[], [line(&keys), line(&ours)]);
        for key in keys {
            let values = followers.each_mut().map(|server| contents(server, &key));
            self.expect_same("the followers' value", &[key], values);
        }
        self.followers = Some(followers);
    }

    /// Asserts that both results are equal; a failure shows the latest commands that name any of `keys`.
    fn expect_same(&self, what: &str, keys: &[Vec<u8>], [theirs, ours]: [String; 2]) {
        if theirs != ours {
            let concerned =
                self.history.iter().rev().filter(|command| keys.iter().any(|key| command.contains(key)));
            let story: Vec<String> = concerned.take(30).map(|command| line(command)).collect();
            let (seed, keys, story) = (self.seed, line(keys), story.join("\n"));
            panic!("seed {seed}: {what} {keys}\nRedis: {theirs}\nours:  {ours}\nThe latest first:\n{story}");
        }
    }
}

/// How far the groups of a stream have read. A replica that is a Redis 7.0 loses count of that, so [`contents`] leaves it out.
pub fn progress(server: &mut Server, key: &[u8]) -> String {
    without_negative_lags(&server.client.ask(words([&b"XINFO"[..], b"GROUPS", key])))
}

/// A reply of XINFO as text. Where Redis has a negative lag, a node has 0.
fn without_negative_lags(reply: &[u8]) -> String {
    let text = reply.escape_ascii().to_string();
    let parts = text.split(r"lag\r\n:-").enumerate();
    let parts = parts.map(|(n, part)| if n == 0 { part } else { part.trim_start_matches(char::is_numeric) });
    parts.collect::<Vec<_>>().join(r"lag\r\n:0")
}

/// The contents of a key: its digest, and the details that a digest leaves out.
pub fn contents(server: &mut Server, key: &[u8]) -> String {
    let mut questions = vec![words([b"DEBUG", &b"DIGEST-VALUE"[..], key]), words([b"PEXPIRETIME", key])];
    let mut pending = String::new();
    match &server.bytes("TYPE", &[key])[..] {
        b"stream" if key.starts_with(b"groups") => {
            pending = [b"g", b"h"].map(|group| pending_entries(server, key, group)).concat()
        }
        b"stream" if key.starts_with(b"produced") => pending = producers(server, key),
        b"stream" => questions.extend([b"g", b"h"].map(|group| words([b"XPENDING", key, group]))),
        b"hash" if key.starts_with(b"expiring") => {
            let fields = server.sorted("HKEYS", &[key]);
            questions.push(
                [words([b"HPEXPIRETIME", key, b"FIELDS", fields.len().to_string().as_bytes()]), fields]
                    .concat(),
            );
        }
        _ => {}
    }
    server.client.send(&questions);
    questions.iter().map(|_| server.client.reply().escape_ascii().to_string()).chain([pending]).collect()
}

/// A stream's retention, and its numbers of producers and records. A node leaves them out for a stream without any.
fn producers(server: &mut Server, key: &[u8]) -> String {
    let info = server.run("XINFO STREAM", &[key]);
    let pairs: Vec<(Value, Value)> = match info {
        Value::Map(pairs) => pairs,
        flat => flat
            .as_slice()
            .expect("fields")
            .chunks(2)
            .map(|pair| (pair[0].clone(), pair[1].clone()))
            .collect(),
    };
    let fields = [("idmp-duration", 100), ("idmp-maxsize", 100), ("pids-tracked", 0), ("iids-tracked", 0)];
    let figure = |(name, usual): (&str, i64)| {
        let found = pairs.iter().find(|(field, _)| field.as_bytes() == Some(name.as_bytes()));
        found.and_then(|(_, figure)| figure.as_integer()).unwrap_or(usual)
    };
    format!("{:?}", fields.map(figure))
}

/// The pending entries of a group, each with its consumer and its delivery count.
pub fn pending_entries(server: &mut Server, key: &[u8], group: &[u8]) -> String {
    let reply = value(&server.client.ask(words([&b"XPENDING"[..], key, group, b"-", b"+", b"9999"])));
    let entries = reply.as_slice().unwrap_or_default().iter().filter_map(Value::as_slice);
    entries
        .map(|entry| {
            format!(
                "{} {:?}; ",
                line(&words(entry.iter().filter_map(Value::as_bytes))),
                entry[3].as_integer()
            )
        })
        .collect()
}

/// A reply as text, with its elements sorted if they have no order.
fn comparable(command: &Words, reply: &[u8]) -> String {
    let together = match &command[0][..] {
        // Which members leave this set is random.
        b"SPOP" if command[1] == b"pool" => return strings(reply).len().to_string(),
        b"KEYS" | b"SCAN" | b"ZRANDMEMBER" | b"SMEMBERS" | b"SUNION" | b"SINTER" | b"SDIFF" | b"SSCAN"
        | b"SRANDMEMBER" | b"SPOP" | b"HKEYS" | b"HVALS" => 1,
        b"HSCAN" if command.contains(&b"NOVALUES".to_vec()) => 1,
        b"ZSCAN" if command.contains(&b"NOSCORES".to_vec()) => 1,
        b"HGETALL" | b"HSCAN" | b"HRANDFIELD" | b"ZSCAN" => 2,
        b"HEXPIREAT" | b"HGETEX" | b"HSETEX" if is_about_fields_clause(reply) => {
            return "a malformed FIELDS clause".into();
        }
        // The idle time of an entry that was delivered in 1970 has 13 digits, and depends on the clock.
        b"XREADGROUP" => {
            let lines =
                reply.split(|byte| *byte == b'\n').filter(|line| !(line.len() == 15 && line[0] == b':'));
            return lines.map(|line| line.escape_ascii().to_string()).collect();
        }
        // The other fields of a client's line differ between servers.
        b"CLIENT" if command[1] == b"LIST" && reply[0] != b'-' => {
            let text = String::from_utf8_lossy(reply);
            let names = ["name=", "flags=", "db=", "user=", "resp=", "lib-name=", "lib-ver="];
            let fields = text.split_whitespace().filter(|field| names.iter().any(|it| field.starts_with(it)));
            return Vec::from_iter(fields).join(" ");
        }
        b"XINFO" => return without_negative_lags(reply),
        _ => return reply.escape_ascii().to_string(),
    };
    let strings = strings(reply);
    let mut elements: Vec<_> =
        strings.rchunks(together).map(|element| element.join(&b'=').escape_ascii().to_string()).collect();
    elements.sort();
    let head = reply.split(|byte| *byte == b'\r').next().unwrap_or_default();
    format!("{} {elements:?}", head.escape_ascii())
}

/// Whether a reply refuses a malformed FIELDS clause. Redis 8.8 words these errors differently from 8.2, whose texts a node has.
fn is_about_fields_clause(reply: &[u8]) -> bool {
    let texts = [
        "-ERR unknown argument",
        "-ERR wrong number of arguments",
        "-ERR invalid number of fields",
        "-ERR Mandatory argument FIELDS",
        "-ERR The `numfields` parameter",
        "-ERR Number of fields",
    ];
    texts.iter().any(|text| reply.starts_with(text.as_bytes()))
}

/// All strings in a reply, at any depth.
fn strings(reply: &[u8]) -> Words {
    fn flat(value: &Value) -> Words {
        match (value, value.as_slice()) {
            (Value::Map(pairs), _) => {
                pairs.iter().flat_map(|(key, value)| [flat(key), flat(value)].concat()).collect()
            }
            (_, Some(items)) => items.iter().flat_map(flat).collect(),
            _ => words(value.as_bytes()),
        }
    }
    flat(&value(reply))
}

/// A command's arguments as a readable line.
fn line(words: &[Vec<u8>]) -> String {
    let shown = |word: &Vec<u8>| match word.len() {
        0..40 => word.escape_ascii().to_string(),
        len => format!("<{len} bytes>"),
    };
    words.iter().map(shown).collect::<Vec<_>>().join(" ")
}
