//! The logins, certificates and timeout with which a verb connects to the members of one deployment.

use std::time::Duration;

use redoubt_net::tls::Certificates;

use super::kept::KeptLinks;
use super::waits::Watched;
use super::{Address, Link, Login, is_error};
use crate::Result;
use crate::access::Access;
use crate::terminal::Terminal;

/// Opens links to the members of one deployment. Threads may share it.
#[derive(Clone, Default)]
pub struct Dialer {
    /// The credentials for nodes.
    pub login: Login,
    /// The credentials for Sentinels, which are those for nodes unless the operator has given others.
    pub sentinel_login: Login,
    /// The TLS certificates, if `--tls` is given.
    pub tls: Option<Certificates>,
    /// The timeout for a reply, and for anything else that makes no progress.
    pub timeout: Duration,
    /// The links that surveys have left open.
    pub kept_links: KeptLinks,
}

impl Dialer {
    /// Takes the logins and certificates of `access`. With `ask`, the user types the password.
    pub fn new(access: &Access, out: &Terminal, ask: bool, timeout: Duration) -> Result<Dialer> {
        let tls = access.tls.clone().load()?;
        let login = out.login(access.login.user.clone(), access.login.password.clone(), ask)?;
        let sentinel_login = match access.sentinel_login.clone() {
            Login { user: None, password: None } => login.clone(),
            Login { user, password } => out.login(user, password, false)?,
        };
        Ok(Dialer { login, sentinel_login, tls, timeout, kept_links: KeptLinks::default() })
    }

    /// The same with another timeout.
    pub fn within(&self, timeout: Duration) -> Dialer {
        Dialer { timeout, ..self.clone() }
    }

    /// Connects to a node, and fails if it refuses the login.
    pub fn connect(&self, address: &Address) -> Result<Link> {
        Link::open(address, &self.login, self.tls.as_ref(), self.timeout)
    }

    /// Connects to a node and logs in. One that asks for no password is accepted too.
    pub fn connect_node(&self, address: &Address) -> Result<Link> {
        self.connect_with(address, &[&self.login])
    }

    /// Like [`Dialer::connect_node`], for a link whose waits are watched, from that for the login on.
    pub(crate) fn connect_watched(&self, address: &Address, watched: Watched) -> Result<Link> {
        let mut link = self.open(address)?;
        link.watched = Some(watched);
        Dialer::log_in(link, &[&self.login])
    }

    /// Like [`Dialer::connect_node`], for a Sentinel.
    pub fn connect_sentinel(&self, address: &Address) -> Result<Link> {
        self.connect_with(address, &[&self.sentinel_login])
    }

    /// Like [`Dialer::connect_node`], for a member that may be of either kind.
    pub fn connect_any(&self, address: &Address) -> Result<Link> {
        self.connect_with(address, &[&self.login, &self.sentinel_login])
    }

    fn connect_with(&self, address: &Address, logins: &[&Login]) -> Result<Link> {
        Dialer::log_in(self.open(address)?, logins)
    }

    fn open(&self, address: &Address) -> Result<Link> {
        Link::open(address, &Login::default(), self.tls.as_ref(), self.timeout)
    }

    /// Logs in with the first of `logins` that the server accepts. Of two logins, the second is that of the Sentinels.
    fn log_in(link: Link, logins: &[&Login]) -> Result<Link> {
        let mut logins: Vec<&Login> =
            logins.iter().copied().filter(|login| login.password.is_some()).collect();
        logins.dedup_by(|one, other| one.words().eq(other.words()));
        // A wrong password would go into the ACL LOG. Only a Sentinel knows this command, and neither kind logs its refusal.
        if logins.len() > 1 && is_error(&link.try_call("SENTINEL MYID")?, "NOAUTH") {
            logins.reverse();
        }
        let mut refusal = None;
        for login in logins {
            let reply = link.log_in(login)?;
            if reply.error_text().is_none() {
                return Ok(link);
            }
            refusal.get_or_insert((login, reply));
        }
        match refusal {
            Some((login, refusal)) if is_error(&link.try_call("PING")?, "NOAUTH") => {
                link.accept_login(login, refusal).map(|_| link)
            }
            _ => Ok(link),
        }
    }
}
