//! Changes the memory and the ports for metrics in the files of a deployment that exists. No I/O.

use super::files::{self, AGENT, SENTINEL};
use super::key::Key;
use super::{Folder, Result, texts};

/// The settings that follow from a host's memory.
const SIZES: [&str; 3] = ["maxmemory", "repl-backlog-size", "client-output-buffer-limit replica"];

impl Folder {
    /// Gives each node this `maxmemory`, and the sizes that follow from it.
    pub fn set_maxmemory(&mut self, bytes: u64) {
        self.blueprint.maxmemory = Some(bytes);
        for host in &self.blueprint.hosts {
            let (fresh, own) = (
                texts::of_host(&self.blueprint, host, false),
                self.hosts.entry(host.name.clone()).or_default(),
            );
            for name in files::ports_in(&fresh).into_iter().map(files::node) {
                let model = files::settings(&fresh, &name);
                files::edit(own, &name, |file| {
                    SIZES.map(Key::from).iter().for_each(|key| file.copy(key, &model));
                });
            }
        }
    }

    /// Makes a host's programs serve metrics on the ports from `first` on, or on none.
    pub fn set_http_port(&mut self, first: Option<u16>) -> Result {
        let before = Vec::from_iter(self.blueprint.all_http_ports());
        self.blueprint.http_port = first;
        self.blueprint.check()?;
        let is_taken = |port: &u16| before.contains(port) && before.first() != first.as_ref();
        if let Some(port) = self.blueprint.all_http_ports().find(is_taken) {
            return Err(format!(
                "Port {port} would pass from one running program to another. Choose ports that are free, or deploy \
                 --http-port none first."
            ));
        }
        for host in &self.blueprint.hosts {
            let (fresh, own) = (
                texts::of_host(&self.blueprint, host, false),
                self.hosts.entry(host.name.clone()).or_default(),
            );
            let is_shared =
                |name: &str| !self.blueprint.borrows_sentinels && [SENTINEL, AGENT].contains(&name);
            for name in fresh.keys().filter(|name| files::port_of(name).is_some() || is_shared(name)) {
                let model = files::settings(&fresh, name);
                files::edit(own, name, |file| {
                    if first.is_none() {
                        return file.remove(&["http-port", "http-bind", "http-tls"].map(Key::from));
                    }
                    file.copy(&"http-port".into(), &model);
                    if !file.has("http-bind") {
                        file.copy(&"http-bind".into(), &model);
                    }
                });
            }
        }
        self.write_clients();
        Ok(())
    }
}
