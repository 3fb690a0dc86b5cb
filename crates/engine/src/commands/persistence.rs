//! Commands of the append-only file.

use redoubt_wire::resp::reply::Reply;

use super::Cx;
use crate::error::{CommandError, Handled};
use crate::facts::Purpose;

/// BGREWRITEAOF. The driver begins the rewrite after this batch, or later if another job holds the snapshot point.
pub fn bgrewriteaof(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (now_ms, keys) = (cx.now_ms(), cx.keyspace().len() as u64);
    let is_cut = cx.keyspace().has_snapshot();
    let persistence = cx.persistence_mut();
    if persistence.cuts_for(Purpose::Rewrite) {
        return Err(CommandError::new("ERR Background append only file rewriting already in progress"));
    }
    if is_cut || !persistence.claim_rewrite(now_ms, keys) {
        persistence.file.rewrite_waits = true;
        // An explicit request is not delayed by earlier failed rewrites.
        persistence.file.rewrite_failures = 0;
        reply.simple("Background append only file rewriting scheduled");
        return Ok(());
    }
    reply.simple("Background append only file rewriting started");
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::facts::{Purpose, RunningSnapshot};
    use crate::testing::Harness;

    #[test]
    fn one_rewrite_at_a_time_and_after_who_has_the_cut() {
        let mut h = Harness::new();
        let running_snapshot =
            RunningSnapshot { purpose: Purpose::Save, since_ms: h.now_ms, keys_done: 0, keys_total: 0 };
        h.engine.figures.facts.persistence.running_snapshot = Some(running_snapshot);
        assert_eq!(h.run("BGREWRITEAOF"), "+Background append only file rewriting scheduled\r\n");
        assert!(
            h.run("INFO persistence").contains("aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:1\r\n")
        );
        h.engine.figures.facts.persistence.running_snapshot = None;
        assert_eq!(h.run("BGREWRITEAOF"), "+Background append only file rewriting started\r\n");
        assert!(h.engine.figures.facts.persistence.file.rewrite_claimed);
        let info = h.run("INFO persistence");
        assert!(info.contains("aof_rewrite_in_progress:1\r\naof_rewrite_scheduled:0\r\n"), "{info}");
        assert!(info.contains("rdb_bgsave_in_progress:0\r\n"), "{info}");
        assert_eq!(
            h.run("BGREWRITEAOF"),
            "-ERR Background append only file rewriting already in progress\r\n"
        );
    }
}
