//! Tests of the hash commands: their replies, events and effects.

use crate::testing::Harness;

/// The commands that `line` puts in the stream, without SELECT.
fn effects(h: &mut Harness, line: &str) -> String {
    h.engine.effects.set_wanted(true);
    let before = h.engine.effects.bytes().len();
    let reply = h.run(line);
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    String::from_utf8_lossy(&h.engine.effects.bytes()[before..]).replace("\r\n", " ")
}

#[test]
fn fields_are_set_read_and_removed() {
    let mut h = Harness::new();
    assert_eq!(h.run("HSET h a 1 b two a 3"), ":2\r\n");
    assert_eq!(h.run("HMSET h c x"), "+OK\r\n");
    assert_eq!(h.run("HGET h a"), "$1\r\n3\r\n");
    assert_eq!(h.run("HMGET h b none c"), "*3\r\n$3\r\ntwo\r\n$-1\r\n$1\r\nx\r\n");
    assert_eq!(
        h.run("HGETALL h"),
        "*6\r\n$1\r\na\r\n$1\r\n3\r\n$1\r\nb\r\n$3\r\ntwo\r\n$1\r\nc\r\n$1\r\nx\r\n"
    );
    assert_eq!(h.run("HKEYS h"), "*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n");
    assert_eq!(h.run("HVALS h"), "*3\r\n$1\r\n3\r\n$3\r\ntwo\r\n$1\r\nx\r\n");
    assert_eq!((h.run("HLEN h"), h.run("HSTRLEN h b")), (":3\r\n".into(), ":3\r\n".into()));
    assert_eq!((h.run("HEXISTS h b"), h.run("HEXISTS h two")), (":1\r\n".into(), ":0\r\n".into()));
    assert_eq!((h.run("HSETNX h b z"), h.run("HSETNX h d z")), (":0\r\n".into(), ":1\r\n".into()));
    assert_eq!(h.run("HDEL h a b c none"), ":3\r\n");
    assert_eq!(h.run("HDEL h d"), ":1\r\n");
    assert_eq!(h.run("EXISTS h"), ":0\r\n");
}

#[test]
fn what_is_missing_is_empty() {
    let mut h = Harness::new();
    for (line, reply) in [
        ("HGET h a", "$-1\r\n"),
        ("HMGET h a b", "*2\r\n$-1\r\n$-1\r\n"),
        ("HGETALL h", "*0\r\n"),
        ("HLEN h", ":0\r\n"),
        ("HDEL h a", ":0\r\n"),
        ("HRANDFIELD h", "$-1\r\n"),
        ("HRANDFIELD h 2", "*0\r\n"),
        ("HSCAN h 0 NO OPTION", "*2\r\n$1\r\n0\r\n*0\r\n"),
    ] {
        assert_eq!(h.run(line), reply, "{line}");
    }
}

#[test]
fn errors_are_those_of_redis() {
    let mut h = Harness::new();
    h.run("SET s 1");
    h.run("HSET h word a big 9223372036854775807 inf inf");
    for (line, error) in [
        ("HSET h a", "ERR wrong number of arguments for 'hset' command"),
        ("HSET h a 1 b", "ERR wrong number of arguments for 'hset' command"),
        ("HMSET h a 1 b", "ERR wrong number of arguments for 'hmset' command"),
        ("HGET s a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("HSET s a 1", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("HINCRBY h word 1", "ERR hash value is not an integer"),
        ("HINCRBY h a one", "ERR value is not an integer or out of range"),
        ("HINCRBY h big 1", "ERR increment or decrement would overflow"),
        ("HINCRBYFLOAT h word 1", "ERR hash value is not a float"),
        ("HINCRBYFLOAT h a one", "ERR value is not a valid float"),
        ("HINCRBYFLOAT h a inf", "ERR value is NaN or Infinity"),
        ("HINCRBYFLOAT h inf 1", "ERR increment would produce NaN or Infinity"),
        ("HRANDFIELD h 1 WITHVALUES x", "ERR syntax error"),
        ("HRANDFIELD h -9223372036854770000 WITHVALUES", "ERR value is out of range"),
        ("HSCAN h x", "ERR invalid cursor"),
        ("HSCAN h 0 COUNT 0", "ERR syntax error"),
        ("HSCAN h 0 TYPE x", "ERR syntax error"),
    ] {
        assert_eq!(h.run(line), format!("-{error}\r\n"), "{line}");
    }
    assert_eq!(h.run("HLEN h"), ":3\r\n", "an error leaves nothing behind");
}

#[test]
fn a_string_stays_as_it_is_where_a_hash_is_wanted() {
    let mut h = Harness::new();
    h.run("SET s text");
    for line in ["HSET s a 1", "HDEL s a", "SADD s a", "SREM s a", "ZADD s 1 a", "LPUSH s a"] {
        assert!(h.run(line).starts_with("-WRONGTYPE"), "{line}");
        assert_eq!(h.run("OBJECT ENCODING s"), "$6\r\nembstr\r\n", "{line}");
    }
}

#[test]
fn replicas_are_told_sums() {
    let mut h = Harness::new();
    assert!(effects(&mut h, "HINCRBYFLOAT h f 0.1").ends_with("*4 $4 HSET $1 h $1 f $3 0.1 "));
    assert!(effects(&mut h, "HINCRBYFLOAT h f 0.2").ends_with("*4 $4 HSET $1 h $1 f $3 0.3 "));
    assert!(effects(&mut h, "HINCRBY h n 5").ends_with("*4 $7 HINCRBY $1 h $1 n $1 5 "));
    assert_eq!(effects(&mut h, "HSETNX h n 5"), "", "nothing changed");
    assert_eq!(effects(&mut h, "HDEL h none"), "");
}

#[test]
fn random_fields_come_as_asked() {
    let mut h = Harness::new();
    h.run("HSET h a 1");
    assert_eq!(h.run("HRANDFIELD h"), "$1\r\na\r\n");
    assert_eq!(h.run("HRANDFIELD h 5 WITHVALUES"), "*2\r\n$1\r\na\r\n$1\r\n1\r\n");
    assert_eq!(h.run("HRANDFIELD h -2"), "*2\r\n$1\r\na\r\n$1\r\na\r\n");
    h.run("HELLO 3");
    assert_eq!(h.run("HRANDFIELD h 1 WITHVALUES"), "*1\r\n*2\r\n$1\r\na\r\n$1\r\n1\r\n");
    assert_eq!(h.run("HGETALL h"), "%1\r\n$1\r\na\r\n$1\r\n1\r\n");
}

#[test]
fn a_scan_finds_all_fields_of_a_large_hash() {
    let mut h = Harness::new();
    for field in 0..1000 {
        h.run(&format!("HSET h f{field} {field}"));
    }
    let (mut cursor, mut found, mut calls) = ("0".to_string(), 0, 0);
    loop {
        let reply = h.run(&format!("HSCAN h {cursor} MATCH f*9 COUNT 50"));
        let mut lines = reply.lines().skip(2).step_by(2).map(str::to_string);
        cursor = lines.next().unwrap();
        found += reply.lines().filter(|line| line.starts_with('f')).count();
        calls += 1;
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found, 100);
    assert!(calls > 5);
}

#[test]
fn a_large_hash_is_read_without_the_engine() {
    let mut h = Harness::new();
    for chunk in 0..10 {
        let pairs: Vec<String> = (0..1000).map(|n| format!("f{} v", chunk * 1000 + n)).collect();
        h.run(&format!("HSET h {}", pairs.join(" ")));
    }
    assert_eq!(h.run("HGETALL h"), "", "a hole is left, which others fill");
    h.run("MULTI");
    h.run("HGETALL h");
    assert!(h.run("EXEC").starts_with("*1\r\n*20000\r\n"), "in a transaction it is one step");
}
