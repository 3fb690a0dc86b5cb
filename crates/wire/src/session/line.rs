//! A connection's line in CLIENT LIST, which tools parse and log lines quote.

use std::fmt;

use crate::resp::reply::Protocol;

/// The fields of a CLIENT LIST line, in order. Times are in seconds, sizes in bytes.
#[derive(Clone, Debug)]
pub struct ClientLine<'a> {
    pub id: u64,
    pub addr: &'a str,
    pub laddr: &'a str,
    /// The file descriptor of the connection; -1 if there is none.
    pub fd: i32,
    pub name: &'a [u8],
    pub age_s: u64,
    pub idle_s: u64,
    /// The flag letters, each with whether it is set.
    pub flags: &'a [(bool, char)],
    pub db: usize,
    pub channels: usize,
    pub patterns: usize,
    pub shard_channels: usize,
    /// The number of commands queued for EXEC; `None` outside of MULTI.
    pub queued: Option<usize>,
    pub queued_bytes: usize,
    pub input: usize,
    pub input_free: usize,
    /// The size of the replies that are not sent yet.
    pub replies: usize,
    /// The size of the pending pushes, which are kept apart from replies.
    pub pushes: usize,
    /// The connection's total memory.
    pub total: usize,
    pub command: Option<&'a str>,
    pub user: &'a str,
    /// The client that invalidation messages are redirected to, as CLIENT GETREDIR answers.
    pub redirection: i64,
    pub protocol: Protocol,
    pub lib_name: &'a [u8],
    pub lib_version: &'a [u8],
}

impl fmt::Display for ClientLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy;
        write!(f, "id={} addr={} laddr={} fd={} ", self.id, self.addr, self.laddr, self.fd)?;
        write!(f, "name={} age={} idle={} flags=", text(self.name), self.age_s, self.idle_s)?;
        if !self.flags.iter().any(|(holds, _)| *holds) {
            f.write_str("N")?;
        }
        for (_, letter) in self.flags.iter().filter(|(holds, _)| *holds) {
            write!(f, "{letter}")?;
        }
        let multi = self.queued.map_or(-1, |queued| queued as i64);
        write!(f, " db={} sub={} psub={} ", self.db, self.channels, self.patterns)?;
        write!(f, "ssub={} multi={multi} ", self.shard_channels)?;
        write!(f, "qbuf={} qbuf-free={} argv-mem=0 ", self.input, self.input_free)?;
        write!(f, "multi-mem={} rbs={1} rbp={1} obl={1} oll=0 ", self.queued_bytes, self.replies)?;
        write!(f, "omem={} tot-mem={} events=r ", self.pushes, self.total)?;
        write!(f, "cmd={} user={} ", self.command.unwrap_or("NULL"), self.user)?;
        write!(f, "redir={} resp={} ", self.redirection, self.protocol as u8 + 2)?;
        write!(f, "lib-name={} lib-ver={}", text(self.lib_name), text(self.lib_version))
    }
}
