//! Replies that carry removed data wait for their fate. The test acts as the Sentinels.

use redoubt_harness::server::Server;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::played::{Pair, appoint, pair, rest, send};
use super::{answers, field, say, shows};

/// All further replies on a connection, with blanks for their line ends.
async fn words(stream: TcpStream) -> String {
    rest(stream).await.trim_end().replace("\r\n", " ")
}

pub(super) async fn rest_after_quit(mut stream: TcpStream) -> String {
    stream.write_all(b"QUIT\r\n").await.unwrap();
    words(stream).await
}

async fn with_jobs(settings: &str) -> Pair {
    let pair = pair(settings, &[]).await;
    let _: u8 = pair.master.ask(&["RPUSH", "jobs", "a", "b", "c", "d"]).await.unwrap();
    pair
}

/// Demotes the master and closes its clients, as a Sentinel does.
async fn demote(master: &Server, successor: &Server) {
    let port = successor.port();
    let demotion =
        format!("MULTI\r\nSLAVEOF 127.0.0.1 {port}\r\nCLIENT KILL TYPE normal\r\nEXEC\r\nQUIT\r\n");
    let mut sentinel = TcpStream::connect(master.addr()).await.unwrap();
    sentinel.write_all(demotion.as_bytes()).await.unwrap();
    assert!(!rest(sentinel).await.contains('-'));
}

#[tokio::test]
async fn a_stall_fails_other_replies_and_delays_those_with_removed_data() {
    let Pair { master, replica, _scratch } = with_jobs("1,0,0").await;
    let large = "x".repeat(2 << 20);
    let () = master.ask(&["SET", "large", &large]).await.unwrap();
    let blocked = send(&master, "BRPOP later 0\r\n", "brpop").await;
    replica.freeze().unwrap();
    let pipeline = send(&master, "INCR n\r\nLPOP jobs\r\nDECR n\r\n", "decr").await;
    let script = send(&master, "EVAL \"return redis.call('RPOP', 'jobs')\" 0\r\n", "eval").await;
    let transaction = send(&master, "MULTI\r\nLRANGE jobs 0 0\r\nLTRIM jobs 1 -1\r\nEXEC\r\n", "exec").await;
    let string = send(&master, "GETDEL large\r\n", "getdel").await;
    let producer = send(&master, "RPUSH later e\r\n", "rpush").await;
    assert!(words(producer).await.starts_with("-UNCOMMITTED"));
    shows(&master, "insync_state", "stalled").await;
    replica.thaw().unwrap();
    assert_eq!(rest_after_quit(blocked).await, "*2 $5 later $1 e +OK");
    assert_eq!(rest_after_quit(script).await, "$1 d +OK");
    assert_eq!(rest_after_quit(transaction).await, "+OK +QUEUED +QUEUED *2 *1 $1 b +OK +OK");
    assert!(rest_after_quit(string).await == format!("${} {large} +OK", large.len()));
    assert!(words(pipeline).await.starts_with(":1 $1 a -UNCOMMITTED"));
}

#[tokio::test]
async fn a_demoted_master_hands_out_the_jobs_whose_pops_its_successor_has() {
    let Pair { master, replica, _scratch } = with_jobs("1,0,0").await;
    replica.freeze().unwrap();
    let worker = send(&master, "LPOP jobs\r\n", "lpop").await;
    demote(&master, &replica).await;
    replica.thaw().unwrap();
    answers(&replica, "LINDEX jobs 0", "b").await;
    assert!(worker.try_read(&mut [0]).is_err(), "no master has vouched for the pop yet");
    appoint(2, &[&replica], "1,0,0").await;
    assert_eq!(words(worker).await, "$1 a");
}

#[tokio::test]
async fn a_pop_that_the_successor_lacks_fails_and_its_job_stays() {
    let Pair { master, replica, _scratch } = with_jobs("1,0,0").await;
    assert_eq!(say(&replica, "CLIENT PAUSE 60000 WRITE").await, "OK");
    let worker = send(&master, "LPOP jobs\r\n", "lpop").await;
    appoint(2, &[&replica], "1,0,0").await;
    assert_eq!(say(&replica, "CLIENT UNPAUSE").await, "OK");
    demote(&master, &replica).await;
    assert!(words(worker).await.starts_with("-UNCOMMITTED"));
    answers(&master, "LINDEX jobs 0", "a").await;
}

#[tokio::test]
async fn a_job_is_handed_out_only_when_the_successors_set_is_large_enough() {
    let Pair { master, replica, _scratch } = with_jobs("1,1,0").await;
    replica.freeze().unwrap();
    let worker = send(&master, "LPOP jobs\r\n", "lpop").await;
    demote(&master, &replica).await;
    replica.thaw().unwrap();
    answers(&replica, "LINDEX jobs 0", "b").await;
    appoint(2, &[&replica], "1,1,0").await;
    shows(&master, "master_link_status", "up").await;
    let copies = [field(&replica, "insync_copy").await, field(&master, "insync_copy").await];
    let wishes = async || {
        let wanted = field(&replica, "insync_wanted").await;
        if copies.iter().all(|copy| wanted.contains(copy)) { Ok(()) } else { Err(wanted) }
    };
    redoubt_harness::wait::until("the former master may join", super::LIMIT, wishes).await.unwrap();
    assert!(worker.try_read(&mut [0]).is_err(), "the pop has only one copy in a set");
    appoint(3, &[&replica, &master], "1,1,0").await;
    assert_eq!(words(worker).await, "$1 a");
}

#[tokio::test]
async fn a_connection_serves_as_before_after_its_late_replies() {
    let Pair { master, replica, _scratch } = with_jobs("1,0,0").await;
    replica.freeze().unwrap();
    let mut worker = send(&master, "BRPOP none 0.01\r\nLPOP jobs\r\n", "lpop").await;
    shows(&master, "insync_state", "stalled").await;
    replica.thaw().unwrap();
    shows(&master, "insync_state", "serving").await;
    worker.write_all(b"BRPOP none 0.01\r\n").await.unwrap();
    assert_eq!(rest_after_quit(worker).await, "*-1 $1 a *-1 +OK");
}

#[tokio::test]
async fn a_kill_takes_no_job_from_a_worker_whatever_its_reply_waits_for() {
    let Pair { master, replica: _replica, _scratch } =
        pair("1,0,0", &["appendonly yes", "appendfsync always"]).await;
    for job in 0..20 {
        let worker = send(&master, "BRPOP jobs 0\r\n", "brpop").await;
        let kill =
            format!("RPUSH jobs {job:02}\r\nCLIENT KILL ADDR {}\r\nQUIT\r\n", worker.local_addr().unwrap());
        let mut producer = TcpStream::connect(master.addr()).await.unwrap();
        producer.write_all(kill.as_bytes()).await.unwrap();
        assert_eq!(words(worker).await, format!("*2 $4 jobs $2 {job:02}"));
    }
}

#[tokio::test]
async fn a_kill_during_a_long_command_takes_no_job_that_was_popped_before() {
    let Pair { master, replica, _scratch } = with_jobs("1,0,0").await;
    let target = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = target.local_addr().unwrap().port();
    replica.freeze().unwrap();
    let worker =
        send(&master, &format!("LPOP jobs\r\nMIGRATE 127.0.0.1 {port} jobs 0 60000\r\n"), "migrate").await;
    let (silent, _) = target.accept().await.unwrap();
    assert_eq!(say(&master, &format!("CLIENT KILL {}", worker.local_addr().unwrap())).await, "OK");
    replica.thaw().unwrap();
    drop((silent, target));
    assert!(words(worker).await.starts_with("$1 a"));
}

#[tokio::test]
async fn a_worker_that_leaves_is_not_waited_for() {
    let Pair { master, replica, _scratch } = with_jobs("1,0,0").await;
    replica.freeze().unwrap();
    let mut worker = send(&master, "LPOP jobs\r\n", "lpop").await;
    shows(&master, "insync_state", "stalled").await;
    worker.shutdown().await.unwrap();
    assert_eq!(words(worker).await, "");
}
