//! Sends commands to the target's masters by slot, to all of them side by side, and follows redirections.
//!
//! An error of the kind [`Refused`](crate::Kind::Refused) is final. After the others, the masters have to be found again.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use redoubt_net::blocking::Connection;
use redoubt_wire::resp::reply::put_header;
use redoubt_wire::resp::value::{Value, decode, encode_command};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::spool::{Extent, is_placeholder};
use crate::deployment::side::Side;
use crate::deployment::{Deployment, Mode};
use crate::link::{Address, Link, strings, text};
use crate::pauses::Backoff;
use crate::terminal::joined;
use crate::{Admin, Error, Result, error};

const CHUNK_BYTES: usize = 256 << 10;
/// After these errors the same commands are sent again, since the cause passes by itself or is soon fixed.
const TRY_AGAIN: [&str; 6] = ["MOVED", "ASK", "TRYAGAIN", "BUSY", "NOREPLICAS", "OOM"];
/// These errors come with a failover or a restart, after which the masters have to be found again.
const START_AGAIN: [&str; 5] = ["CLUSTERDOWN", "READONLY", "LOADING", "MASTERDOWN", "MISCONF"];

/// Encoded commands, whose long arguments may lie on disk.
#[derive(Default)]
pub struct Commands {
    parts: Vec<Part>,
    /// The number of commands.
    pub count: usize,
}

enum Part {
    Bytes(Vec<u8>),
    /// One argument.
    Far(Extent),
}

/// Commands for one slot, which either all take effect or can be sent again.
pub struct Job {
    /// The slot of the commands' keys.
    pub slot: u16,
    /// The commands, which begin and end in database 0.
    pub commands: Commands,
    /// The index of the reply that tells the outcome.
    pub decisive: usize,
}

/// The parts of a job's replies that its sender needs.
pub struct Answer {
    /// The reply that tells the outcome.
    pub decisive: Value,
    /// The second reply was 1, which the guard of a transaction answers if it has found its ticket gone.
    pub is_fenced: bool,
    /// The first error, with the index of its command.
    pub error: Option<(usize, String)>,
}

/// The connections to the target.
pub struct Target<'a> {
    connect: Box<Connect<'a>>,
    timeout: Duration,
    /// The sender notices if a slot's new owner lacks earlier writes, as one may after a failover.
    follows_slots: bool,
    /// The target is a cluster.
    pub is_cluster: bool,
    /// The target is one server, which no other can replace.
    pub is_alone: bool,
    /// A link to each master.
    pub links: Vec<Link>,
    /// For each slot, the index of its owner's link.
    owners: Vec<usize>,
}

type Connect<'a> = dyn Fn(&Address) -> Result<Link> + 'a;

/// The pauses between attempts. Their end is a final error.
pub struct Patience(Backoff);

impl Patience {
    /// Pauses that end `limit` after the first.
    pub fn new(limit: Duration) -> Patience {
        Patience(Backoff::new(limit))
    }

    /// Pauses, or fails if `obstacle` or others like it have lasted too long.
    pub fn wait(&mut self, obstacle: &str) -> Result {
        crate::interrupt::check().map_err(Error::refused)?;
        let advice = "When that is fixed, run this again to go on.";
        self.0.pause(&obstacle).map_err(|error| Error::refused(error.advise(advice)))
    }
}

/// The start of a command, for a message.
pub fn describe(args: &[impl AsRef<[u8]>]) -> String {
    let word = |word: &[u8]| match word.len() {
        _ if is_placeholder(word) => "…".to_owned(),
        ..=60 => word.escape_ascii().to_string(),
        _ => format!("{}…", word[..60].escape_ascii()),
    };
    let more = if args.len() > 3 { " …" } else { "" };
    format!("{}{more}", joined(args.iter().take(3).map(|it| word(it.as_ref())), " "))
}

impl Commands {
    /// These commands, which have no placeholders.
    pub fn of(all: &[&[&[u8]]]) -> Commands {
        let mut commands = Commands::default();
        all.iter().for_each(|words| _ = commands.push(words, &[]));
        commands
    }

    fn tail(&mut self) -> &mut Vec<u8> {
        if !matches!(self.parts.last(), Some(Part::Bytes(_))) {
            self.parts.push(Part::Bytes(Vec::new()));
        }
        match self.parts.last_mut() {
            Some(Part::Bytes(bytes)) => bytes,
            _ => unreachable!("bytes were just added"),
        }
    }

    /// Appends a command, and returns its size.
    pub fn push(&mut self, words: &[impl AsRef<[u8]>], far: &[Extent]) -> u64 {
        self.count += 1;
        if far.is_empty() {
            let (before, tail) = (self.tail().len(), self.tail());
            encode_command(tail, words);
            return (tail.len() - before) as u64;
        }
        put_header(self.tail(), b'*', words.len() as i64);
        let sizes = words.iter().map(AsRef::as_ref).map(|word| match Extent::behind(word, far) {
            Some(extent) => {
                self.parts.push(Part::Far(extent.clone()));
                extent.bytes()
            }
            None => put_argument(self.tail(), word),
        });
        sizes.sum()
    }

    /// Appends commands that were built apart.
    pub fn append(&mut self, mut other: Commands) {
        self.parts.append(&mut other.parts);
        self.count += other.count;
    }

    /// Appends a command with `count` arguments that are already encoded.
    pub fn push_encoded(&mut self, name: &[u8], count: usize, arguments: Vec<u8>) {
        put_header(self.tail(), b'*', count as i64 + 1);
        put_argument(self.tail(), name);
        self.parts.extend([Part::Bytes(arguments), Part::Bytes(Vec::new())]);
        self.count += 1;
    }

    /// The start of one of the commands, for a message.
    pub fn describe(&self, index: usize) -> String {
        let parts = self.parts.iter().map(|part| match part {
            Part::Bytes(bytes) => &bytes[..],
            Part::Far(_) => b"$3\r\n...\r\n",
        });
        let (bytes, mut at) = (parts.collect::<Vec<_>>().concat(), 0);
        let mut commands = std::iter::from_fn(|| {
            let (command, len) = decode(&bytes[at..]).ok()??;
            at += len;
            Some(command)
        });
        commands.nth(index).map_or(String::new(), |command| describe(&strings(&command)))
    }

    fn write_to(&self, out: &mut impl Write) -> io::Result<()> {
        self.parts.iter().try_for_each(|part| match part {
            Part::Bytes(bytes) => out.write_all(bytes),
            Part::Far(extent) => {
                write!(out, "${}\r\n", extent.bytes())?;
                extent.read(|chunk| out.write_all(chunk))?;
                out.write_all(b"\r\n")
            }
        })
    }
}

/// Encodes one argument, and returns its size.
pub fn put_argument(out: &mut Vec<u8>, word: &[u8]) -> u64 {
    let before = out.len();
    put_header(out, b'$', word.len() as i64);
    out.extend_from_slice(word);
    out.extend_from_slice(b"\r\n");
    (out.len() - before) as u64
}

impl Job {
    /// One command in `db`, whose first argument is a key.
    pub fn of(db: u32, words: &[&[u8]]) -> Job {
        Job::in_database(db, words[1], Commands::of(&[words]))
    }

    /// A transaction in `db`, on keys in the slot of `key`.
    pub fn transaction(db: u32, key: &[u8], queued: Commands) -> Job {
        let mut commands = Commands::of(&[&[b"MULTI"]]);
        commands.append(queued);
        commands.push(&["EXEC"], &[]);
        Job::in_database(db, key, commands)
    }

    fn in_database(db: u32, key: &[u8], commands: Commands) -> Job {
        let mut job = Job { slot: key_slot(key), decisive: commands.count - 1, commands };
        if db != 0 {
            let select = Commands::of(&[&[b"SELECT", db.to_string().as_bytes()]]);
            let commands = std::mem::replace(&mut job.commands, select);
            job.commands.append(commands);
            job.commands.push(&["SELECT", "0"], &[]);
            job.decisive += 1;
        }
        job
    }

    /// The decisive reply, unless any is an error. After a refused SELECT, commands succeed in the wrong database.
    pub fn accept(&self, answer: Answer) -> Result<Value> {
        match answer.error {
            Some((index, error)) => Err(Error::refused(format!(
                "The target refuses `{}`: {error}",
                self.commands.describe(index)
            ))),
            None => Ok(answer.decisive),
        }
    }
}

impl Answer {
    /// The error because of which the job did nothing.
    fn refusal(&self) -> Option<&str> {
        let (_, error) = self.decisive.error_text().and(self.error.as_ref())?;
        Some(error.trim_start_matches("EXECABORT Transaction discarded because of: "))
    }
}

impl<'a> Target<'a> {
    /// Connects to the present masters of a side.
    pub fn connect(side: &'a Side) -> Result<Target<'a>> {
        let masters = side.masters()?;
        let all = masters.all.iter().map(|master| (&master.address, &master.slots));
        // A move's jobs leave a WATCH behind, and a link that has lent its stream is never renewed.
        let connect = |address: &Address| {
            side.connect(address).and_then(|link| link.with_stream(|_| Ok(())).map(|()| link))
        };
        Ok(Target {
            follows_slots: true,
            ..Target::open(Box::new(connect), side.timeout, masters.mode, all)?
        })
    }

    /// Connects to the masters that a survey has found, and keeps to them.
    pub fn of(admin: &'a Admin, deployment: &Deployment) -> Result<Target<'a>> {
        let serving = deployment.masters().filter(|master| deployment.serves(master));
        let all = serving.map(|master| (&master.member.address, &deployment.shards[master.shard].slots));
        Target::open(Box::new(|address| admin.connect(address)), admin.timeout, deployment.mode, all)
    }

    fn open<'m>(
        connect: Box<Connect<'a>>,
        timeout: Duration,
        mode: Mode,
        masters: impl Iterator<Item = (&'m Address, &'m SlotSet)>,
    ) -> Result<Target<'a>> {
        let (mut links, mut owners) = (Vec::new(), vec![usize::MAX; SLOT_COUNT.into()]);
        for (address, slots) in masters {
            slots.iter().for_each(|slot| owners[usize::from(slot)] = links.len());
            links.push(connect(address)?);
        }
        if let Some(slot) = owners.iter().position(|owner| *owner == usize::MAX) {
            return Err(error!("Slot {slot} of the target has no owner. Run `redoubtctl cluster fix`."));
        }
        let (is_cluster, is_alone) = (mode == Mode::Cluster, mode == Mode::Standalone);
        Ok(Target { connect, timeout, follows_slots: false, is_cluster, is_alone, links, owners })
    }

    /// The index in `links` of the master that is taken for the owner of this key.
    pub fn owner_of(&self, key: &[u8]) -> usize {
        self.owners[usize::from(key_slot(key))]
    }

    /// Runs one command in database 0, whose first argument is a key.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Value> {
        Ok(self.call_all(&[Job::of(0, words)])?.remove(0))
    }

    /// Runs jobs, and returns their decisive replies. Any error fails the call.
    pub fn call_all(&mut self, jobs: &[Job]) -> Result<Vec<Value>> {
        let (answers, outcome) = self.exchange(jobs);
        outcome?;
        jobs.iter().zip(answers.into_iter().flatten()).map(|(job, answer)| job.accept(answer)).collect()
    }

    /// Runs jobs. Returns the answers that have come, and the reason why others have not.
    pub fn exchange(&mut self, jobs: &[Job]) -> (Vec<Option<Answer>>, Result) {
        let mut answers: Vec<Option<Answer>> = jobs.iter().map(|_| None).collect();
        let outcome = self.run_until_answered(jobs, &mut answers);
        (answers, outcome)
    }

    fn run_until_answered(&mut self, jobs: &[Job], answers: &mut [Option<Answer>]) -> Result {
        let mut patience = Patience::new(self.timeout);
        loop {
            let mut shares = vec![Vec::new(); self.links.len()];
            for (index, job) in jobs.iter().enumerate().filter(|(index, _)| answers[*index].is_none()) {
                shares[self.owners[usize::from(job.slot)]].push(index);
            }
            let (mut outcome, mut obstacle) = (Ok(()), None);
            for (node, (got, ended)) in run_shares(&mut self.links, jobs, &shares).into_iter().enumerate() {
                outcome = outcome.and(ended);
                for (&index, answer) in shares[node].iter().zip(got) {
                    let error = answer.refusal().unwrap_or_default();
                    let code = error.split(' ').next().unwrap_or_default();
                    let said = || format!("Node {} of the target replies: {error}", self.links[node].address);
                    if START_AGAIN.contains(&code) || (code == "MOVED" && !self.follows_slots) {
                        outcome = outcome.and_then(|()| Err(Error::passing(said())));
                    } else if TRY_AGAIN.contains(&code) && !answer.is_fenced {
                        obstacle = Some(said());
                        outcome = outcome.and_then(|()| self.redirect(node, jobs[index].slot, error));
                    } else {
                        answers[index] = Some(answer);
                    }
                }
            }
            outcome?;
            match obstacle {
                Some(obstacle) => patience.wait(&obstacle)?,
                None => return Ok(()),
            }
        }
    }

    /// Notes the new owner of a slot, if this error of the node at `from` names one.
    fn redirect(&mut self, from: usize, slot: u16, error: &str) -> Result {
        let ["MOVED", _, place] = error.split(' ').collect::<Vec<_>>()[..] else { return Ok(()) };
        // A node that does not know the host means its own.
        let host = if place.starts_with(':') { self.links[from].address.host.as_str() } else { "" };
        let address: Address = format!("{host}{place}").parse()?;
        let known = self.links.iter().position(|link| link.address == address);
        if known.is_none() {
            self.links.push((self.connect)(&address)?);
        }
        self.owners[usize::from(slot)] = known.unwrap_or(self.links.len() - 1);
        Ok(())
    }

    /// Waits until the replicas of all masters have what was written. Returns the masters for which that has failed.
    pub fn wait_for_replicas(&self, limit_ms: u64) -> Result<Vec<&Address>> {
        let mut lagging = Vec::new();
        for link in &self.links {
            let info = link.info("INFO replication")?;
            let count = info.replicas.iter().filter(|it| it.state == "online" && it.port != 0).count();
            if count > 0
                && link.try_call(format!("WAIT {count} {limit_ms}"))?.as_integer() < Some(count as i64)
            {
                lagging.push(&link.address);
            }
        }
        Ok(lagging)
    }
}

/// Sends each master its share of the jobs. Returns for each the answers that came, and how its connection fared.
fn run_shares(links: &mut [Link], jobs: &[Job], shares: &[Vec<usize>]) -> Vec<(Vec<Answer>, Result)> {
    let run = |link: &Link, share: &[usize]| {
        let mut answers = Vec::new();
        if share.is_empty() {
            return (answers, Ok(()));
        }
        let ended = link.with_renewed_stream(|stream| {
            let mut out = BufWriter::with_capacity(CHUNK_BYTES, &mut *stream);
            let sent = share.iter().try_for_each(|index| jobs[*index].commands.write_to(&mut out));
            let sent = sent.and_then(|()| out.flush());
            // Dropping the writer would try again to send what has failed.
            drop(out.into_parts());
            sent?;
            share
                .iter()
                .try_for_each(|index| receive(stream, &jobs[*index]).map(|answer| answers.push(answer)))
        });
        (answers, ended)
    };
    let is_small = jobs.len() < 64 && shares.iter().filter(|share| !share.is_empty()).count() < 2;
    if is_small || links.len() == 1 {
        return links.iter().zip(shares).map(|(link, share)| run(link, share)).collect();
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            links.iter_mut().zip(shares).map(|(link, share)| scope.spawn(move || run(link, share))).collect();
        threads.into_iter().map(super::joined_thread).collect()
    })
}

fn receive(stream: &mut Connection, job: &Job) -> io::Result<Answer> {
    let mut answer = Answer { decisive: Value::Null, is_fenced: false, error: None };
    for index in 0..job.commands.count {
        let reply = stream.receive()?;
        answer.is_fenced |= index == 1 && job.decisive > 1 && reply == Value::Integer(1);
        if reply.error_text().is_some() && answer.error.is_none() {
            answer.error = Some((index, text(&reply)));
        }
        if index == job.decisive {
            answer.decisive = reply;
        }
    }
    Ok(answer)
}
