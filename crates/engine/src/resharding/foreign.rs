//! The atomic slot migrations of Redis and Valkey, as their replicas and their files see them.
//!
//! Both announce an import with `CLUSTER SYNCSLOTS`, send its keys as ordinary writes, and announce its end:
//!
//! ```text
//! Valkey   ESTABLISH SOURCE <id> NAME <name> SLOTSRANGE <first> <last> …
//!          FINISH STATE <state> NAME <name> MESSAGE <text>
//! Redis    CONF ASM-TASK <name>:<source>:<target>:import:<state>:<first>-<last> …
//! ```
//!
//! In between, the import is a record "receiving" like that of our own migrations. So its keys are hidden, and a replica
//! that is promoted meanwhile deletes them unless the slots have become its own.

use std::sync::Arc;

use redoubt_cluster::id::NodeId;
use redoubt_cluster::migration::{Name, Record, Stage, parse_ranges};
use redoubt_wire::slot_set::SlotSet;

use crate::Engine;
use crate::commands::args::is;

/// The aux field in which Redis's snapshots name the import under way.
pub const REDIS_TASK: &[u8] = b"cluster-asm-task";

impl Engine {
    /// Notes the start or the end of an import, if this command of our master or of a file announces one.
    pub(super) fn follow_foreign_import(&mut self, args: &[&[u8]]) {
        let [cluster, syncslots, verb, rest @ ..] = args else { return };
        if !is(cluster, "cluster") || !is(syncslots, "syncslots") {
            return;
        }
        let behind = |option| rest.iter().skip_while(move |word| !is(word, option)).skip(1).copied();
        if let (true, Some(task)) = (is(verb, "conf"), behind("asm-task").next()) {
            self.note_redis_task(task);
        }
        let Some(name) = behind("name").next() else { return };
        if is(verb, "finish") {
            self.replace_record(name, None);
        } else if is(verb, "establish") {
            let numbers: Vec<u16> =
                behind("slotsrange").map_while(|word| str::from_utf8(word).ok()?.parse().ok()).collect();
            let ranges: Vec<String> =
                numbers.as_chunks::<2>().0.iter().map(|ends| format!("{}-{}", ends[0], ends[1])).collect();
            if let Some(slots) = parse_ranges(&ranges.join(" ")) {
                self.note_foreign_import(name, behind("source").next(), slots);
            }
        }
    }

    /// Records the state of a migration, given in Redis's format.
    pub fn note_redis_task(&mut self, task: &[u8]) {
        let task = String::from_utf8_lossy(task);
        let [name, source, _, "import", state, slots, ..] = task.split(':').collect::<Vec<_>>()[..] else {
            return;
        };
        match parse_ranges(slots).filter(|_| !matches!(state, "completed" | "failed" | "canceled")) {
            Some(slots) => self.note_foreign_import(name.as_bytes(), Some(source.as_bytes()), slots),
            None => self.replace_record(name.as_bytes(), None),
        }
    }

    /// Notes that the keys of `slots` are incomplete until the import `name` ends.
    pub fn note_foreign_import(&mut self, name: &[u8], source: Option<&[u8]>, slots: SlotSet) {
        let record = Name::parse(name).filter(|_| !slots.is_empty()).map(|name| {
            // Valkey's snapshots do not name the source. An inherited import fails without asking it anything.
            let peer = source.and_then(NodeId::parse).unwrap_or(name);
            Record { name, stage: Stage::Receiving, peer, shards: None, slots: Arc::new(slots) }
        });
        self.replace_record(name, record);
    }

    /// Removes the record of the import `name`, and those of earlier imports of the slots of `new`, which it then adds.
    fn replace_record(&mut self, name: &[u8], new: Option<Record>) {
        if !self.settings.config.cluster_enabled {
            return;
        }
        let is_incoming = self.dataset.incoming.is_some();
        let old =
            if is_incoming { &self.resharding.incoming[..] } else { self.resharding.migrations.records() };
        let is_replaced = |record: &Record| {
            let overlaps = new.as_ref().is_some_and(|new| !new.slots.common(&record.slots).is_empty());
            record.name.as_bytes() == name || (overlaps && record.stage == Stage::Receiving)
        };
        let records = old.iter().filter(|record| !is_replaced(record)).chain(&new).cloned().collect();
        match is_incoming {
            true => self.resharding.incoming = records,
            false => self.resharding.set_records(records),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::load::Loading;
    use crate::testing::Harness;

    const NAME: &str = "697f0d014c24646e0f466a4c801d1556d46bd6df";
    const NODE: &str = "f756bc6a1203d1d29f655d8e8d09ca458ff009a1";

    fn records_after(h: &mut Harness, words: &[&str]) -> String {
        let args: Vec<&[u8]> =
            ["CLUSTER", "SYNCSLOTS"].iter().chain(words).map(|word| word.as_bytes()).collect();
        h.engine.settings.config.cluster_enabled = true;
        h.engine.dataset.loading = Loading::Exclusive;
        h.engine.replay(&mut h.engine.replayer(), &args, h.now_ms).unwrap();
        h.engine.resharding.records_text().unwrap_or_default()
    }

    #[test]
    fn an_import_of_valkey_is_recorded_until_it_finishes() {
        let h = &mut Harness::new();
        let establish = ["ESTABLISH", "SOURCE", NODE, "NAME", NAME, "SLOTSRANGE", "3300", "3301", "7", "7"];
        assert_eq!(records_after(h, &establish), format!("{NAME} receiving {NODE} 7-7 3300-3301\n"));
        assert_eq!(records_after(h, &["FINISH", "STATE", "SUCCESS", "NAME", NAME, "MESSAGE", ""]), "");
        assert_eq!(records_after(h, &["ESTABLISH", "NAME", NAME, "SLOTSRANGE", "5", "16384"]), "");
    }

    #[test]
    fn an_import_of_redis_is_recorded_until_it_ends_and_an_export_never() {
        let h = &mut Harness::new();
        let recorded = format!("{NAME} receiving {NODE} 3300-3301 3400-3400\n");
        for (state, expected) in [
            ("migrate:wait-rdbchannel", ""),
            ("import:connecting", &recorded),
            ("import:connecting", &recorded),
            ("import:failed", ""),
            ("import:connecting", &recorded),
            ("import:completed", ""),
        ] {
            let task = format!("{NAME}:{NODE}:{NODE}:{state}:3300-3301 3400-3400");
            assert_eq!(records_after(h, &["CONF", "ASM-TASK", &task]), expected, "{state}");
        }
    }
}
