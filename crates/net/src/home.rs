//! The check with which a node or a Sentinel finds out, before it listens, whether its state is a copy.
//!
//! The rules are in [`redoubt_wire::directives::declared::home`].

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use redoubt_wire::directives::Directive;
use redoubt_wire::directives::declared::home::{Answer, Home, Verdict, has_addresses, login_mark};
use redoubt_wire::directives::declared::{Store, Stored};
use redoubt_wire::resp::value::Value;

use crate::blocking::Connection;
use crate::tls::{Certificates, Checked};
use crate::values::Limits;

/// The longest wait for a connection to the former address. It leaves room for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for each reply of a server that listens there.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The errors of a server that hangs or ends, as opposed to one with another protocol or certificate.
const NO_REPLY: [ErrorKind; 4] =
    [ErrorKind::TimedOut, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe, ErrorKind::UnexpectedEof];
const LONGEST_REPLY_BYTES: usize = 4096;

/// How a member asks another of its kind for its id.
pub struct Question<'a> {
    /// The files of TLS, if members use it between them.
    pub tls: Option<Checked>,
    /// The user that members log in as.
    pub user: Option<&'a str>,
    /// That user's password.
    pub password: Option<&'a [u8]>,
    /// The command that returns the id.
    pub command: [&'a str; 2],
}

impl std::fmt::Debug for Question<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Question").field("command", &self.command).finish_non_exhaustive()
    }
}

/// Makes `here` the home in `stored`, in the place of `former`. Returns whether the member has to forget its original
/// before it writes that state.
///
/// # Errors
/// The state is a copy, or may be one, and the member must not start.
pub fn settle(
    store: &Store,
    stored: &mut Stored,
    mut here: Home,
    former: Home,
    question: Question<'_>,
    warnings: &mut Vec<String>,
) -> Result<bool, String> {
    here.login = login_mark(question.password.unwrap_or_default());
    let mut is_silent = false;
    let verdict = here.judge(&former, || {
        let answer = question.ask(&former);
        is_silent = answer.as_ref().is_err_and(|error| NO_REPLY.contains(&error.kind()));
        answer.unwrap_or(Answer::Unknown)
    });
    // An original that hangs is the one whose place a copy would take at once.
    if is_silent {
        let (path, Home { host, port, .. }) = (store.path.display(), former);
        return Err(format!(
            "{path} may be a copy: a server listens at this member's former address, {host} port {port}, and does not say who it is. The next start asks again. For a copy, see 'start-apart NAME' in docs/hosts.md. If the member has merely moved, delete this file's lines '#= home' and '#= sum'."
        ));
    }
    match verdict {
        Verdict::Copy => {
            let refusal = former.refusal(&here, &store.path);
            stored.ledger.home = Some(Home { is_copy: true, ..former });
            let text = stored.ledger.text(stored.state.iter().map(Directive::to_line));
            store.write(&text).map_err(|error| format!("{refusal}\n{error}"))?;
            return Err(refusal);
        }
        Verdict::Apart => {
            if let Some(shared) = here.addresses.iter().find(|address| former.addresses.contains(address)) {
                return Err(format!(
                    "This copy cannot start apart, since its configuration still names {shared}, which is the original's. Give the copy addresses of its own in all its files."
                ));
            }
            stored.ledger.forget(has_addresses);
        }
        // A clone that still has the original's `bind` is about to fail, and must not use up its name.
        Verdict::Own if is_missing(&here.host) => {
            (here.apart, here.addresses) = (former.apart, former.addresses)
        }
        Verdict::Own if !here.apart.is_empty() && here.apart != former.apart => warnings.push(
            "'start-apart' has no effect, since this state was last used under the same name or address. If it is a copy, stop it, copy the original's folders again, and start them elsewhere with that directive.".into(),
        ),
        Verdict::Own => {}
    }
    stored.ledger.home = Some(here);
    Ok(verdict == Verdict::Apart)
}

/// Whether `host` is an IP address that this machine lacks.
fn is_missing(host: &str) -> bool {
    let Ok(ip) = host.parse::<IpAddr>() else { return false };
    UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

impl Question<'_> {
    fn ask(self, home: &Home) -> io::Result<Answer> {
        let mut addresses = (home.host.as_str(), home.port).to_socket_addrs().into_iter().flatten();
        match addresses.find(|address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok()) {
            Some(address) => self.ask_at(address),
            None => Ok(Answer::Nobody),
        }
    }

    fn ask_at(self, address: SocketAddr) -> io::Result<Answer> {
        let tls = self.tls.map(Certificates::unwatched);
        let limits = Limits { value_bytes: LONGEST_REPLY_BYTES, ..Limits::default() };
        let mut connection = Connection::open([address], REPLY_TIMEOUT, limits, tls.as_ref())?;
        if let Some(password) = self.password {
            connection.send(&[b"AUTH", self.user.unwrap_or("default").as_bytes(), password])?;
            connection.receive()?;
        }
        connection.send(&self.command)?;
        Ok(match connection.receive()? {
            Value::Bulk(id) => Answer::Id(String::from_utf8_lossy(&id).into_owned()),
            Value::Error(text) if text.starts_with(b"NOAUTH") => Answer::NewPassword,
            _ => Answer::Unknown,
        })
    }
}
