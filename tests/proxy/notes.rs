//! These tests replay a real master's stream, and check what a successor learns from the sessions' notes in it.

use rand::SeedableRng;
use rand::rngs::StdRng;
use redoubt_replication::lineage::{Lineage, ReplId};
use redoubt_replication::sessions::{Key, Sessions, note_text};
use redoubt_wire::resp::value::{Value, encode_command};
use redoubt_wire::resume::{Attempt, Position, Verdict};

use crate::line::Line;
use crate::site::{SET, Site, ours};

/// The verdict of a replica that is promoted once it has applied `stream`, for a proxy that has received no reply.
fn verdict_after(stream: &[Value], mut lineage: Lineage, at: Position) -> Verdict {
    let (mut table, mut key) = (Sessions::default(), None);
    for command in stream {
        let args = Vec::from_iter(command.as_slice().unwrap().iter().map(|arg| arg.as_bytes().unwrap()));
        key = key.or(note_text(&args).map(|text| Key(*text.first_chunk().unwrap())));
        let mut bytes = Vec::new();
        encode_command(&mut bytes, &args);
        table.follow(&args);
        lineage.advance(bytes.len() as u64);
        table.applied(&lineage);
    }
    table.promote(lineage.offset());
    table.open(key.unwrap(), 1, Attempt { answered: 1, number: 2 }, at, &mut Vec::new()).verdict
}

fn is(command: &Value, name: &str) -> bool {
    command.as_slice().unwrap()[0].as_bytes() == Some(name.as_bytes())
}

#[tokio::test]
async fn a_pipelines_writes_share_a_note_and_no_cut_between_them_leaves_doubt() {
    let mut site = Site::under_sentinels(ours(), &[SET, "repl-stamps yes"], &[]).await;
    let master = site.master().await;
    let master = &site.nodes()[master];
    let (mut client, mut replica) = (Line::open(master.addr()).await, Line::open(master.addr()).await);
    let info = master.info("replication").await.unwrap();
    let (replid, offset) = (&info["master_replid"], info["master_repl_offset"].parse::<u64>().unwrap());
    assert!(replica.ask(&format!("PSYNC {replid} {}", offset + 1)).await.starts_with("CONTINUE"));
    let mut lineage = Lineage::new(&mut StdRng::seed_from_u64(1));
    lineage.adopt(ReplId::parse(replid.as_bytes()).unwrap(), offset);

    // This write leaves no SELECT to those of the session.
    client.ask("SET other v; REDOUBT.SESSION open secret 0 1 0 1").await;
    let replies = client.ask("INCR n; INCR n; INCR n; STRLEN n; INCR n; INCR n; WAIT 0 0; INCR n").await;
    let replies = Vec::from_iter(replies.split("; ").map(|number| format!(":{number}\r\n")));
    // The number of replies up to each write, and the first one that is still kept then. That of WAIT never is.
    let kept = [(0, 0), (0, 1), (0, 2), (0, 3), (0, 5), (0, 6), (7, 8)];

    let (mut stream, mut notes, mut writes) = (Vec::new(), 0, 0);
    while writes < 6 {
        let command = replica.try_read().await.unwrap();
        let args = command.as_slice().unwrap();
        notes += usize::from(args.get(2).and_then(Value::as_bytes) == Some(b"session"));
        writes += usize::from(is(&command, "INCR"));
        stream.push(command);
        if notes > 0 {
            let (first, end) = kept[writes];
            let verdict =
                verdict_after(&stream, lineage.clone(), Position { received: first as u64, next: 9 });
            assert_eq!(verdict, Verdict::Known(replies[first..end].concat().into()), "{stream:?}");
        }
    }
    assert_eq!(notes, 4, "one opens the session, and a read or a WAIT ends a note: {stream:?}");
}

#[tokio::test]
async fn a_paused_master_begins_no_session_since_it_could_not_tell_its_replicas() {
    let mut site = Site::usual().await;
    let master = site.master().await;
    let mut client = Line::open(site.nodes()[master].addr()).await;
    for (pause, verdict) in [("PAUSE 60000 WRITE", " off "), ("UNPAUSE", " doubt ")] {
        let replies = client.ask(&format!("CLIENT {pause}; REDOUBT.SESSION open secret 0 1 0 1")).await;
        assert!(replies.contains(verdict), "{replies}");
    }
}
