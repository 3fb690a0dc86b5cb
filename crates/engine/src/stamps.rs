//! The engine's side of `repl-stamps`. [`redoubt_replication::stamps`] has the notes and their rules.
//!
//! A batch cannot know whether it will write. So it only prepares a stamp, which the first effect takes along.

use redoubt_replication::stamps::{Archiving, Report};

use super::Engine;

impl Engine {
    #[inline]
    fn writes_stamps(&self) -> bool {
        self.settings.config.repl_stamps && self.is_master()
    }

    /// Prepares the stamp for the writes of this time, if one is due.
    #[inline]
    pub(super) fn prepare_stamp(&mut self, now_ms: i64) {
        if self.writes_stamps() && self.effects.stamper.is_due(now_ms as u64) {
            let stamp = self.replication.feed.stamp(now_ms as u64, self.dataset.keyspace.len() as u64);
            self.effects.stamper.prepare(stamp);
        }
    }

    /// Dates the stream of an idle master. To be called by the timer, between batches.
    pub fn stamp_if_idle(&mut self, now_ms: i64) {
        if !self.writes_stamps() {
            self.replication.feed.archiving = None;
            return self.effects.stamper.begin_anew();
        }
        let since_ms = now_ms as u64;
        self.replication.feed.archiving.get_or_insert(Archiving {
            since_ms,
            heard_ms: since_ms,
            report: Report::default(),
        });
        if self.may_expire() && !self.scripts.is_busy() {
            self.prepare_stamp(now_ms);
            if self.effects.stamper.is_overdue(now_ms as u64) && self.replication.feed.may_stamp_alone() {
                self.effects.append_stamp();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_wire::slot_set::SlotSet;

    use crate::testing::Harness;

    /// A master with a replica, at the start of a tick.
    fn master() -> Harness {
        let mut h = Harness::new();
        h.now_ms = 5000;
        h.run("CONFIG SET repl-stamps yes");
        let replica = h.connect();
        h.run_as(replica, "PSYNC ? -1");
        h.engine.settle_stream();
        h
    }

    /// The notes and writes that have entered the stream since the last call.
    fn news(h: &mut Harness) -> String {
        let text = String::from_utf8_lossy(h.engine.effects.bytes()).into_owned();
        h.engine.settle_stream();
        let told = ["0-16383", "7-7", "stamp", "MULTI", "SET", "EXEC"];
        Vec::from_iter(text.lines().filter(|word| told.contains(word))).join(" ")
    }

    #[test]
    fn a_stamp_precedes_the_first_write_of_a_tick_and_never_enters_a_transaction() {
        let mut h = master();
        for (now_ms, lines, expected) in [
            (5000, "SET a 1", "0-16383 stamp SET"),
            (5009, "SET a 2", "SET"),
            (5010, "GET a", ""),
            (5011, "MULTI;SET a 3;SET b 3;EXEC", "stamp MULTI SET SET EXEC"),
            (5009, "SET a 4", "SET"),
            (1000, "SET a 5", "stamp SET"),
        ] {
            h.now_ms = now_ms;
            lines.split(';').for_each(|line| drop(h.run(line)));
            assert_eq!(news(&mut h), expected, "{now_ms}");
        }
        h.engine.effects.stamper.set_slots(SlotSet::from_iter([7]));
        h.run("SET a 6");
        assert_eq!(news(&mut h), "7-7 stamp SET");
    }

    #[test]
    fn an_idle_master_stamps_each_second_unless_it_is_paused_and_that_is_no_change() {
        let mut h = master();
        for (now_ms, expected) in [(5000, "0-16383 stamp"), (5900, ""), (6000, "stamp")] {
            h.engine.stamp_if_idle(now_ms);
            assert_eq!(news(&mut h), expected);
        }
        assert_eq!(h.engine.replication.feed.lineage().changed_at(), 0);
        h.run("CLIENT PAUSE 100000 WRITE");
        h.engine.stamp_if_idle(9000);
        assert_eq!(news(&mut h), "");
    }

    #[test]
    fn the_lag_grows_without_a_report_and_with_one_that_does_not_advance() {
        let mut h = master();
        h.engine.stamp_if_idle(5000);
        h.now_ms = 65_000;
        assert!(
            h.run("INFO persistence").contains("archive_lag_seconds:60\r\narchive_silent_seconds:60\r\n")
        );
        let archiver = h.connect();
        assert_eq!(h.run_args(archiver, &[b"REPLCONF", b"ARCHIVED", b"2000 0 "]), b"+OK\r\n");
        assert!(h.run("INFO persistence").contains("archive_lag_seconds:63\r\narchive_silent_seconds:0\r\n"));
    }
}
