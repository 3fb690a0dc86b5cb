//! The side of a simulated node that follows a master: its connections, the payload and the stream.

use super::*;

impl World {
    pub(super) fn carry_out_link(&mut self, who: usize, output: LinkOutput) {
        match output {
            LinkOutput::Log(line) => self.nodes[who].log.push(line.text),
            LinkOutput::Connect => {
                let port = self.nodes[who].repl.link().map_or(0, |link| link.config().port);
                let id = self.connect(who, port);
                let node = &mut self.nodes[who];
                node.master_conn = Some(id);
                node.master_input.clear();
            }
            LinkOutput::Send(bytes) => {
                if let Some(id) = self.nodes[who].master_conn {
                    self.send(id, true, &bytes);
                }
            }
            LinkOutput::ConnectSecond => {
                let port = self.nodes[who].repl.link().map_or(0, |link| link.config().port);
                self.nodes[who].second_conn = Some(self.connect(who, port));
            }
            LinkOutput::SendSecond(bytes) => {
                if let Some(id) = self.nodes[who].second_conn {
                    self.send(id, true, &bytes);
                }
            }
            LinkOutput::Close => {
                self.nodes[who].second_input.clear();
                self.nodes[who].second_ended = false;
                if let Some(id) = self.nodes[who].second_conn.take() {
                    self.close(id, true);
                }
                self.nodes[who].loading = None;
                self.nodes[who].queued.clear();
                if let Some(id) = self.nodes[who].master_conn.take() {
                    self.close(id, true);
                }
            }
        }
    }

    /// Delivers bytes from a master to its replica.
    pub(in super::super) fn take_from_master(&mut self, who: usize, id: ConnId, bytes: &[u8]) {
        let node = &mut self.nodes[who];
        if node.master_conn == Some(id) {
            node.master_input.extend_from_slice(bytes);
        } else if node.second_conn == Some(id) {
            node.second_input.extend_from_slice(bytes);
        }
        self.take_master_input(who);
    }

    pub(super) fn take_master_input(&mut self, who: usize) {
        let mut last = None;
        while let Some(channel) = self.nodes[who].repl.link().map(|link| link.listens_to())
            && last.replace(channel) != Some(channel)
        {
            self.take_input(who, channel);
        }
        if last == Some(Channel::Second) && self.nodes[who].second_ended {
            self.nodes[who].repl.handle(self.now, Input::Closed("second connection lost"));
        }
    }

    fn take_input(&mut self, who: usize, channel: Channel) {
        let now = self.now;
        let bytes = std::mem::take(self.nodes[who].input_of(channel));
        let mut input = &bytes[..];
        while let Some(event) = self.nodes[who].repl.handle_master_bytes(now, &mut input) {
            let node = &mut self.nodes[who];
            match event {
                MasterEvent::Continued => {
                    let lineage = node.repl.feed.lineage();
                    self.truth.check(who, lineage.replid(), lineage.offset(), node.data.digest);
                }
                MasterEvent::StartLoad { .. } => node.loading = Some(Loading::default()),
                MasterEvent::Payload(part) => {
                    node.loading.as_mut().expect("a load has started").payload.extend_from_slice(&part);
                }
                MasterEvent::PayloadEnd => {
                    let payload = &node.loading.as_ref().expect("a load has started").payload;
                    let keys = u64::from(payload.get(4..12).is_some_and(|digest| digest != [0; 8]));
                    if node.repl.refuses_snapshot(now, keys, 1) {
                        input = &[];
                        break;
                    }
                    let ends_at = now + node.rng.random_range(0..3_000);
                    node.loading.as_mut().expect("a load has started").ends_at = Some(ends_at);
                    if node.repl.gives_up_history() {
                        node.aside = Some(node.data);
                    }
                    node.repl.load_starting(now, true);
                }
                MasterEvent::Stream => self.apply_stream(who),
            }
            // If the link was closed, drop the connection's remaining bytes; a new connection may have begun.
            if self.nodes[who].link_state().is_none_or(|state| state == LinkState::Connecting) {
                input = &[];
            }
        }
        *self.nodes[who].input_of(channel) = input.to_vec();
    }

    fn apply_stream(&mut self, who: usize) {
        let now = self.now;
        let node = &mut self.nodes[who];
        loop {
            let Some(command) = node.repl.next_command(now) else { return };
            if command.args[0] == b"W" {
                let write = (command.db, command.args[1].to_vec());
                node.queued.push(write);
            }
            let ends_unit = command.ends_unit;
            let args = Vec::from_iter(command.args.iter().map(|arg| arg.to_vec()));
            drop(command);
            node.repl.compare_counts(&Vec::from_iter(args.iter().map(Vec::as_slice)), || node.data.counts());
            assert!(self.has_damage || !node.repl.has_other_counts(), "node {who} raises a false alarm");
            if ends_unit {
                for (db, value) in std::mem::take(&mut node.queued) {
                    node.data.apply(db, &value);
                }
                let offset = node.repl.finish_unit(now);
                let replid = node.repl.feed.lineage().replid();
                self.truth.check(who, replid, offset, node.data.digest);
            }
        }
    }

    pub(super) fn finish_loading(&mut self, who: usize) {
        let now = self.now;
        let Some(loading) = self.nodes[who].loading.take() else { return };
        let node = &mut self.nodes[who];
        if node.broken_disk || loading.payload.len() < 18 {
            node.data = DataSet::default();
            return node.repl.handle(now, Input::LoadFailed);
        }
        let (db, digest) = loading.payload.split_at(4);
        let db = u32::from_le_bytes(db.try_into().expect("four bytes"));
        let digest = u64::from_le_bytes(digest[..8].try_into().expect("eight bytes"));
        if node.repl.load_succeeded(now, db) {
            let keys =
                [12, 14, 16].map(|at| u16::from_le_bytes([loading.payload[at], loading.payload[at + 1]]));
            node.data = DataSet { digest, keys };
            let lineage = node.repl.feed.lineage();
            self.truth.check(who, lineage.replid(), lineage.offset(), digest);
            self.take_master_input(who);
        }
    }
}
