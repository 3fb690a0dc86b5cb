//! `console`: a live page of the deployment. It draws what `status`, `can-stop` and `history` say, and changes nothing.
//!
//! ```text
//! members ─► watch.rs, readings.rs (three threads) ─► Board ─► page/ (no I/O) ─► site.rs ─► browsers
//! ```
//!
//! A request only reads the board. So the members get the same questions however many pages are open, and no page
//! waits for a member.

mod board;
mod page;
mod readings;
mod series;
mod site;
mod watch;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use board::Board;
use hyper::http::uri::Authority;
use parking_lot::Mutex;
use redoubt_admin::options::Target;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error};
use redoubt_net::http::listener::{Listener, MOST_CONNECTIONS};
use redoubt_net::listen::{ListenError, Takes};
use redoubt_net::tls::{AuthClients, Certificates, Purpose, Settings};
use site::Site;

use crate::ctl::Ctl;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// Where to serve the page; port 0 takes a free one. Beyond loopback, pass --https-cert or --behind-proxy too
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// The name by which browsers reach the console, or its proxy
    #[arg(long, value_name = "HOST[:PORT]")]
    public_name: Option<Authority>,
    /// Serve HTTPS, with the certificate in this PEM file
    #[arg(long, value_name = "FILE", requires = "https_key")]
    https_cert: Option<PathBuf>,
    /// The key of that certificate, without a passphrase
    #[arg(long, value_name = "FILE", requires = "https_cert")]
    https_key: Option<PathBuf>,
    /// A proxy serves HTTPS. Only requests that it marks with `X-Forwarded-Proto: https` are answered
    #[arg(long, requires = "public_name")]
    behind_proxy: bool,
}

/// Shows the groups that these runs have entered, each on pages of its own.
pub fn run(groups: Vec<Ctl>, args: &Arguments) -> Result {
    args.check()?;
    let ctl = &groups[0];
    let certificates = args.certificates()?;
    let mut boards = Vec::new();
    for ctl in &groups {
        let name = ctl.group.clone().unwrap_or_default();
        let picture = watch::first_picture(ctl).map_err(|why| match ctl.covers_all {
            true => {
                why.advise(printable(&format!("That is the group {name}. --group shows another by itself.")))
            }
            false => why,
        })?;
        boards.push((name, Arc::new(Mutex::new(Board::new(picture)))));
    }
    let token = format!("{:032x}", rand::random::<u128>());
    let site = Arc::new(Site::new(args, &token, boards.clone()));
    let mut listener = Listener::start(certificates, move |head, _| std::future::ready(site.respond(&head)))
        .map_err(watch::no_thread)?;
    let url = format!("{}/{token}/", args.origin(args.bind(&mut listener)?));
    ctl.out.say(format_args!(">>> The console is at {url}"));
    ctl.out.say("Anyone who has this address can see the page. Ctrl-C ends the console.");
    if ctl.out.is_json() {
        writeln!(std::io::stdout(), "{}", serde_json::json!({"ok": true, "url": url}))
            .map_err(|why| error!("Cannot write to standard output: {why}"))?;
    }
    watch::all_forever(groups, boards)
}

impl Arguments {
    fn is_https(&self) -> bool {
        self.https_cert.is_some() || self.behind_proxy
    }

    fn check(&self) -> Result {
        let listen = self.listen;
        if !listen.ip().is_loopback() && !self.is_https() {
            return Err(error!(
                "--listen {listen} would send the page and its token unencrypted. Pass --https-cert and --https-key, or \
                 --behind-proxy, or stay on loopback and use `ssh -L`."
            ));
        }
        if listen.ip().is_unspecified() && self.public_name.is_none() {
            return Err(error!(
                "--listen {listen} names no address for browsers. Pass --public-name HOST too."
            ));
        }
        Ok(())
    }

    fn certificates(&self) -> Result<Certificates> {
        if self.https_cert.is_none() {
            return Ok(Certificates::default());
        }
        let (cert_file, key_file) = (self.https_cert.clone(), self.https_key.clone());
        let settings = Settings { cert_file, key_file, auth_clients: AuthClients::No, ..Settings::default() };
        Certificates::load(&settings, Purpose::Server).map_err(|error| match error.directive {
            "tls-key-file-pass" => {
                "--https-key has a passphrase. Write a copy without, with `openssl pkey`.".into()
            }
            _ => error
                .to_string()
                .replace("tls-cert-file", "--https-cert")
                .replace("tls-key-file", "--https-key")
                .into(),
        })
    }

    /// Opens the port, and returns its address.
    fn bind(&self, listener: &mut Listener) -> Result<SocketAddr> {
        let (listen, takes) =
            (self.listen, if self.https_cert.is_some() { Takes::Tls } else { Takes::Plain });
        let backlog = 2 * MOST_CONNECTIONS as u32;
        match listener.ports.listen(&[listen.ip().to_string()], &[(listen.port(), takes)], backlog) {
            Ok(()) => Ok(listener.ports.addresses().pop().unwrap_or(listen)),
            Err(ListenError::Tcp { source, .. }) => Err(error!(
                "Cannot listen on {listen}: {source}. Choose another address or port with --listen."
            )),
            Err(other) => Err(error!("{other}")),
        }
    }

    /// The scheme, host and port that a browser has to use.
    fn origin(&self, bound: SocketAddr) -> String {
        let scheme = if self.is_https() { "https" } else { "http" };
        match &self.public_name {
            Some(name) if self.behind_proxy || name.port().is_some() => format!("{scheme}://{name}"),
            Some(name) => format!("{scheme}://{name}:{}", bound.port()),
            None => format!("{scheme}://{bound}"),
        }
    }
}
