//! The answers to browsers: who gets a page, and with which headers.
//!
//! The token is the first part of every path, and all links are relative. A cookie would not do, since browsers send it
//! to every other port of the host as well.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hyper::body::Bytes;
use hyper::header::{ALLOW, HOST, HeaderValue, LOCATION};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use redoubt_net::http::listener::{Response, line, response};
use redoubt_wire::acl::PasswordHash;

use super::Arguments;
use super::board::{Board, Boards};
use super::page::{self, Tab, View};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const HEADERS: [(&str, &str); 4] = [
    ("content-security-policy", POLICY),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];
/// The number of the survey that a page shows. A request that names the latest one gets no body.
const SURVEY: &str = "redoubt-survey";
/// The time for which that survey still counts as current.
const CURRENT_FOR: &str = "redoubt-current-for-ms";
/// The most pages of one survey that are kept for further requests.
const MOST_PAGES: usize = 16;

pub struct Site {
    /// Hashes are compared, so the time of a comparison tells nothing about the token.
    token: PasswordHash,
    ip: IpAddr,
    public_name: Option<Authority>,
    is_behind_proxy: bool,
    boards: Boards,
    /// The pages that were drawn, by their group, the number of their survey, and their view.
    drawn: Mutex<BTreeMap<(usize, u64, View), Bytes>>,
}

impl Site {
    pub fn new(args: &Arguments, token: &str, boards: Boards) -> Site {
        Site {
            token: PasswordHash::of(token.as_bytes()),
            ip: args.listen.ip(),
            public_name: args.public_name.clone(),
            is_behind_proxy: args.behind_proxy,
            boards,
            drawn: Mutex::default(),
        }
    }

    pub fn respond(&self, head: &Parts) -> Response {
        let mut response = self.route(head);
        for (name, value) in HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    fn route(&self, head: &Parts) -> Response {
        let mut path = head.uri.path().splitn(3, '/').skip(1);
        let token = path.next().unwrap_or_default();
        if let Some(why) = self.refusal(head, token) {
            return line(StatusCode::FORBIDDEN, why);
        }
        if ![Method::GET, Method::HEAD].contains(&head.method) {
            let mut refusal = line(StatusCode::METHOD_NOT_ALLOWED, "The console changes nothing: use GET.");
            refusal.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return refusal;
        }
        let file = |kind, text: &'static str| response(StatusCode::OK, kind, text);
        // The pages of the first group are at the top too.
        let rest = path.next();
        let named = rest.and_then(|rest| rest.split_once('/')).and_then(|(name, rest)| {
            Some((
                self.boards.iter().position(|(known, _)| {
                    *known == percent_decode_str(name).decode_utf8_lossy() && !name.is_empty()
                })?,
                rest,
            ))
        });
        match named.map(|(_, rest)| rest).or(rest) {
            Some("") => self.page(head, named.map(|(group, _)| group)),
            Some("style.css") => file("text/css; charset=utf-8", include_str!("page/style.css")),
            Some("live.js") => file("text/javascript; charset=utf-8", include_str!("page/live.js")),
            Some("logo.svg") => file("image/svg+xml", include_str!("page/logo.svg")),
            Some(_) => {
                line(StatusCode::NOT_FOUND, "There is no such page: end the address after the token's slash.")
            }
            None => {
                let mut redirect = line(StatusCode::FOUND, "The address ends with a slash.");
                redirect
                    .headers_mut()
                    .extend(HeaderValue::try_from(format!("{token}/")).map(|to| (LOCATION, to)));
                redirect
            }
        }
    }

    fn refusal(&self, head: &Parts, token: &str) -> Option<&'static str> {
        let host = head.headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        // Each of several proxies adds its own word.
        let schemes = head.headers.get("x-forwarded-proto").and_then(|schemes| schemes.to_str().ok());
        let is_https = schemes.is_some_and(|all| all.split(',').all(|scheme| scheme.trim() == "https"));
        if !host.is_some_and(|host| self.is_called(host.host())) {
            Some("The Host header names another server. To use that name, pass it as --public-name.")
        } else if self.is_behind_proxy && !is_https {
            Some("Use the proxy's HTTPS address. The proxy has to send `X-Forwarded-Proto: https`.")
        } else if PasswordHash::of(token.as_bytes()) != self.token {
            Some("The token is missing or wrong. Open the address that the console printed at its start.")
        } else {
            None
        }
    }

    /// Whether a browser may know the console by this name. The port plays no part, since a tunnel changes it.
    fn is_called(&self, host: &str) -> bool {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let mut names = self.public_name.iter().map(Authority::host).chain(["localhost"]);
        ip.is_ok_and(|ip| ip.is_loopback() || ip == self.ip)
            || names.any(|name| name.eq_ignore_ascii_case(host))
    }

    fn page(&self, head: &Parts, named: Option<usize>) -> Response {
        const HTML: &str = "text/html; charset=utf-8";
        let (group, mut tabs) = (named.unwrap_or(0), Vec::new());
        for (at, (name, board)) in self.boards.iter().enumerate().filter(|_| self.boards.len() > 1) {
            tabs.push(Tab::of(name, &board.lock(), at == group));
        }
        let view = View::parse(head.uri.query().unwrap_or_default(), named.is_none());
        let board = self.boards[group].1.lock();
        let survey = HeaderValue::from(board.surveys);
        let mut page = match head.headers.get(SURVEY) == Some(&survey) {
            true => response(StatusCode::NO_CONTENT, HTML, ""),
            false => response(StatusCode::OK, HTML, self.draw(group, &board, view, &tabs)),
        };
        page.headers_mut().insert(SURVEY, survey);
        page.headers_mut().insert(CURRENT_FOR, board.current_for_ms().into());
        page
    }

    fn draw(&self, group: usize, board: &Board, view: View, tabs: &[Tab]) -> Bytes {
        let mut drawn = self.drawn.lock();
        drawn.retain(|(of, survey, _), _| *of != group || *survey == board.surveys);
        let entry = drawn.entry((group, board.surveys, view));
        let page = entry
            .or_insert_with_key(|(_, _, view)| page::draw(board, view, tabs).into_string().into())
            .clone();
        if drawn.len() > MOST_PAGES * self.boards.len() {
            drawn.pop_last();
        }
        page
    }
}
