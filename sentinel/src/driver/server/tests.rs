//! Tests of a client's connection, over a pipe in memory.

use super::*;

/// A client that may send its first request, and the events that the loop receives from it.
async fn client(ours: tokio::io::DuplexStream, query_limit: usize) -> (Connection, UnboundedReceiver<Event>) {
    let remote = Remote::default();
    let (events, mut heard) = unbounded_channel();
    let terms = Terms { keepalive_s: 0, query_limit, traffic: Arc::default(), events };
    serve(ClientId(1), remote, ours, &Arc::new(terms));
    let Some(Event::NewClient(NewClient { connection, .. })) = heard.recv().await else { panic!() };
    (connection, heard)
}

#[tokio::test]
async fn the_first_request_waits_until_it_is_known_what_the_client_may_send() {
    let (mut other_end, ours) = tokio::io::duplex(1024);
    // Send more arguments than a client may send before it logs in.
    other_end.write_all(format!("*12\r\n{}", "$1\r\nx\r\n".repeat(12)).as_bytes()).await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    // Simulate an event loop that is busy with something else while the request has already arrived.
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    connection.set_may_command(true);
    connection.next_request();
    let next = heard.recv().await;
    assert!(matches!(&next, Some(Event::Request(_, words)) if words.len() == 12), "{next:?}");
}

/// A client that is logged in, and whose first request of `input` the loop has just got.
async fn pipelining(input: &str) -> (tokio::io::DuplexStream, Connection, UnboundedReceiver<Event>) {
    let (mut other_end, ours) = tokio::io::duplex(4096);
    other_end.write_all(input.as_bytes()).await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    connection.set_may_command(true);
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
    (other_end, connection, heard)
}

#[tokio::test]
async fn requests_that_arrive_together_follow_each_other_without_a_turn_of_other_tasks() {
    let input = String::from_iter((0..MOST_PARSED + 10).map(|number| format!("{number}\r\n")));
    let (_other_end, connection, mut heard) = pipelining(&input).await;
    let is = |event, number: usize| matches!(event, Some(Event::Request(_, words)) if words == [number.to_string().into_bytes()]);
    for number in 1..MOST_PARSED {
        assert!(heard.try_recv().is_err(), "request {number} came before the last was answered");
        connection.next_request();
        assert!(is(heard.try_recv().ok(), number), "request {number}");
    }
    connection.next_request();
    assert!(heard.try_recv().is_err(), "one client keeps the loop to itself");
    assert!(is(heard.recv().await, MOST_PARSED));
}

#[tokio::test]
async fn requests_that_are_parsed_wait_for_unsent_output_and_come_before_a_malformed_one() {
    let (mut other_end, connection, mut heard) = pipelining("PING\r\nPING\r\n*x\r\n").await;
    let reply = vec![b'x'; MOST_UNSENT + 1024];
    connection.send(&reply);
    connection.next_request();
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    assert!(heard.try_recv().is_err(), "the next request came although nobody reads the reply");
    other_end.read_exact(&mut vec![0; reply.len()]).await.unwrap();
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::BadRequest(..))));
}

#[tokio::test]
async fn requests_that_are_parsed_end_with_a_client_that_is_closed() {
    for end in [Connection::close, Connection::abort] {
        let (_other_end, connection, mut heard) = pipelining("PING\r\nPING\r\n").await;
        end(&connection);
        connection.next_request();
        assert!(matches!(heard.recv().await, Some(Event::ClientGone(_))));
    }
}

#[tokio::test]
async fn what_came_before_the_end_of_input_is_carried_out_and_answered() {
    let (mut other_end, ours) = tokio::io::duplex(1024);
    other_end.write_all(b"PING\r\nPING\r\n").await.unwrap();
    other_end.shutdown().await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    connection.next_request();
    for reply in [b"+1\r\n", b"+2\r\n"] {
        assert!(matches!(heard.recv().await, Some(Event::Request(..))));
        connection.send(reply);
        connection.next_request();
    }
    assert!(matches!(heard.recv().await, Some(Event::ClientGone(_))));
    let mut replies = String::new();
    other_end.read_to_string(&mut replies).await.unwrap();
    assert_eq!(replies, "+1\r\n+2\r\n");
}

#[tokio::test]
async fn replies_stay_behind_a_held_one_also_after_the_end_of_input() {
    let (mut other_end, ours) = tokio::io::duplex(1024);
    other_end.write_all(b"VOTE\r\nPING\r\n").await.unwrap();
    other_end.shutdown().await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
    let vote = connection.hold();
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
    connection.send(b"+PONG\r\n");
    connection.next_request();
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    vote.release(b":1\r\n".to_vec());
    let mut replies = String::new();
    other_end.read_to_string(&mut replies).await.unwrap();
    assert_eq!(replies, ":1\r\n+PONG\r\n");
}

#[tokio::test]
async fn requests_wait_while_many_replies_are_held() {
    let (mut other_end, ours) = tokio::io::duplex(1024);
    other_end.write_all(b"VOTE\r\nVOTE\r\n").await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
    let mut held = Vec::from_iter((0..=MOST_UNSENT / HELD_BYTES).map(|_| connection.hold()));
    connection.next_request();
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    assert!(heard.try_recv().is_err(), "the next request came although no held reply was released");
    held.remove(0).release(b":1\r\n".to_vec());
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
}

#[tokio::test]
async fn what_a_client_sent_before_it_left_is_carried_out() {
    let (mut other_end, ours) = tokio::io::duplex(1024);
    other_end.write_all(b"PING\r\nPING\r\nPING\r\n").await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    drop(other_end);
    connection.next_request();
    for _ in 0..3 {
        assert!(matches!(heard.recv().await, Some(Event::Request(..))));
        connection.send(b"+PONG\r\n");
        connection.next_request();
    }
    assert!(matches!(heard.recv().await, Some(Event::ClientGone(_))));
}

#[tokio::test]
async fn replies_that_are_ready_share_one_write() {
    let (mut other_end, connection, mut heard) = pipelining("VOTE\r\n").await;
    let [first, second] = [connection.hold(), connection.hold()];
    (0..300).for_each(|_| connection.send(b"+"));
    let last = connection.hold();
    connection.send(b"!");
    second.release(b"2".to_vec());
    first.release(b"1".to_vec());
    let mut replies = [0; 302];
    other_end.read_exact(&mut replies).await.unwrap();
    assert!(replies.starts_with(b"12+") && replies.ends_with(b"+"));
    assert_eq!(connection.traffic.writes.load(Ordering::Relaxed), 1);
    // The reply behind one that will never come would be taken for it.
    drop(last);
    assert_eq!(other_end.read(&mut replies).await.unwrap(), 0);
    assert!(matches!(heard.recv().await, Some(Event::ClientGone(_))));
}

#[tokio::test]
async fn a_client_that_does_not_read_why_it_is_turned_away_does_not_stay() {
    let (mut other_end, ours) = tokio::io::duplex(64);
    other_end.write_all(b"PING\r\n*1\r\n!\r\n").await.unwrap();
    let (connection, mut heard) = client(ours, usize::MAX).await;
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::Request(..))));
    // The pipe has no room for this reply, nor for the error that follows it.
    connection.send(&[b'x'; 100]);
    connection.next_request();
    let Some(Event::BadRequest(_, error)) = heard.recv().await else { panic!("it is no request") };
    connection.send(error.as_bytes());
    connection.close();
    assert!(matches!(heard.recv().await, Some(Event::ClientGone(_))));
}

#[tokio::test]
async fn a_request_longer_than_the_query_buffer_ends_the_connection() {
    let (mut other_end, ours) = tokio::io::duplex(1 << 16);
    other_end.write_all(&[b'x'; 5000]).await.unwrap();
    let (connection, mut heard) = client(ours, 4999).await;
    connection.next_request();
    assert!(matches!(heard.recv().await, Some(Event::ClientGone(_))));
}
