//! Tests of the set commands: their replies, events and effects.

use crate::testing::Harness;

/// The members in a reply, sorted.
fn members(reply: &str) -> Vec<String> {
    let mut members: Vec<String> = reply.lines().skip(2).step_by(2).map(String::from).collect();
    members.sort();
    members
}

fn effects(h: &mut Harness, line: &str) -> String {
    h.engine.effects.set_wanted(true);
    let before = h.engine.effects.bytes().len();
    let reply = h.run(line);
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    String::from_utf8_lossy(&h.engine.effects.bytes()[before..]).replace("\r\n", " ")
}

#[test]
fn sets_are_combined() {
    let mut h = Harness::new();
    h.run("SADD a 1 2 3 x");
    h.run("SADD b 2 3 y");
    h.run("SADD c 3 x");
    assert_eq!(members(&h.run("SUNION a b none")), ["1", "2", "3", "x", "y"]);
    assert_eq!(members(&h.run("SINTER a b")), ["2", "3"]);
    assert_eq!(members(&h.run("SDIFF a b c")), ["1"]);
    assert_eq!(h.run("SDIFF a a"), "*0\r\n");
    assert_eq!(h.run("SDIFF none a"), "*0\r\n");
    assert_eq!(h.run("SINTER a none"), "*0\r\n");
    assert_eq!(h.run("SINTERCARD 2 a b"), ":2\r\n");
    assert_eq!(h.run("SINTERCARD 2 a b LIMIT 1"), ":1\r\n");
    assert_eq!(h.run("SINTERCARD 2 a b LIMIT 0"), ":2\r\n");
    h.run("SET s 1");
    for (line, error) in [
        ("SINTERCARD 0 a", "ERR numkeys should be greater than 0"),
        ("SINTERCARD x a", "ERR numkeys should be greater than 0"),
        ("SINTERCARD 3 a b", "ERR Number of keys can't be greater than number of args"),
        ("SINTERCARD 1 a LIMIT -1", "ERR LIMIT can't be negative"),
        ("SINTERCARD 1 a b", "ERR syntax error"),
        ("SINTER none s", "WRONGTYPE Operation against a key holding the wrong kind of value"),
    ] {
        assert_eq!(h.run(line), format!("-{error}\r\n"), "{line}");
    }
}

#[test]
fn stored_results_have_the_form_that_redis_gives_them() {
    let mut h = Harness::new();
    h.run("SADD ints 1 2 3");
    h.run("SADD words 1 2 w");
    for number in 0..600 {
        h.run(&format!("SADD large {number} w{number}"));
    }
    for (line, encoding) in [
        ("SUNIONSTORE d ints words", "listpack"),
        ("SUNIONSTORE d ints", "intset"),
        ("SINTERSTORE d ints words", "intset"),
        ("SINTERSTORE d words large", "intset"),
        ("SDIFFSTORE d words ints", "listpack"),
        ("SDIFFSTORE d large ints", "hashtable"),
        ("SINTERSTORE d large large", "hashtable"),
    ] {
        assert!(h.run(line).starts_with(':'), "{line}");
        assert!(h.run("OBJECT ENCODING d").contains(encoding), "{line}: {}", h.run("OBJECT ENCODING d"));
    }
    h.run("SET d x EX 100");
    assert_eq!(h.run("SUNIONSTORE d ints"), ":3\r\n");
    assert_eq!(h.run("TTL d"), ":-1\r\n");
    assert!(effects(&mut h, "SINTERSTORE d ints none").ends_with("*2 $3 DEL $1 d "));
    assert_eq!(h.run("EXISTS d"), ":0\r\n");
    assert_eq!(effects(&mut h, "SINTERSTORE d ints none"), "");
}

#[test]
fn members_move_and_sets_vanish() {
    let mut h = Harness::new();
    h.run("SADD a 1 x");
    h.run("SADD b 2");
    assert_eq!(h.run("SMOVE a b x"), ":1\r\n");
    assert_eq!(h.run("SMOVE a b x"), ":0\r\n");
    assert_eq!(h.run("SMOVE a a 1"), ":1\r\n");
    assert_eq!(h.run("SMOVE a new 1"), ":1\r\n");
    assert_eq!(h.run("EXISTS a new"), ":1\r\n");
    assert_eq!(h.run("SMISMEMBER b 2 x 3"), "*3\r\n:1\r\n:1\r\n:0\r\n");
    assert_eq!(h.run("SMISMEMBER none 2"), "*1\r\n:0\r\n");
    h.run("SET s 1");
    assert!(h.run("SMOVE b s 2").starts_with("-WRONGTYPE"));
    assert_eq!(h.run("SMOVE none s 2"), ":0\r\n");
}

#[test]
fn replicas_are_told_which_members_were_popped() {
    let mut h = Harness::new();
    h.run("SADD s one");
    assert!(effects(&mut h, "SPOP s").ends_with("*3 $4 SREM $1 s $3 one "));
    assert_eq!(h.run("EXISTS s"), ":0\r\n");
    h.run("SADD s a b c");
    let told = effects(&mut h, "SPOP s 2");
    assert_eq!(told.matches("SREM").count(), 1, "{told}");
    assert_eq!(h.run("SCARD s"), ":1\r\n");
    assert!(effects(&mut h, "SPOP s 7").contains("$1 s "));
    assert_eq!((h.run("SPOP s"), h.run("SPOP s 2")), ("$-1\r\n".into(), "*0\r\n".into()));
    h.run("SADD s a b");
    assert_eq!(effects(&mut h, "SPOP s 0"), "");
    assert_eq!(h.run("SPOP s -1"), "-ERR value is out of range, must be positive\r\n");
    assert_eq!(h.run("SPOP s 1 2"), "-ERR syntax error\r\n");
}

#[test]
fn random_members_are_different_or_not_as_asked() {
    let mut h = Harness::new();
    for number in 0..300 {
        h.run(&format!("SADD s m{number}"));
    }
    let mut distinct = members(&h.run("SRANDMEMBER s 200"));
    distinct.dedup();
    assert_eq!(distinct.len(), 200);
    assert_eq!(members(&h.run("SRANDMEMBER s 400")).len(), 300);
    assert_eq!(members(&h.run("SRANDMEMBER s -400")).len(), 400);
    let popped = members(&h.run("SPOP s 290"));
    let left = members(&h.run("SMEMBERS s"));
    assert_eq!((popped.len(), left.len()), (290, 10));
    assert!(left.iter().all(|member| !popped.contains(member)));
}

#[test]
fn unions_and_differences_are_counted_up_to_a_limit() {
    let mut h = Harness::new();
    h.run("SADD a 1 2 3 x");
    h.run("SADD b 3 x y");
    h.run("SADD c y z");
    h.run("SET text 1");
    for (line, reply) in [
        ("SUNIONCARD 4 c a none b", ":6\r"),
        ("SUNIONCARD 2 a a LIMIT 0", ":4\r"),
        ("SUNIONCARD 3 a b c LIMIT 5", ":5\r"),
        ("SUNIONCARD 2 a b LIMIT 2", ":2\r"),
        ("SUNIONCARD 3 a b c APPROX", ":6\r"),
        ("SUNIONCARD 3 a b c LIMIT 3 APPROX", ":3\r"),
        ("SUNIONCARD 1 none", ":0\r"),
        ("SDIFFCARD 3 a none b", ":2\r"),
        ("SDIFFCARD 2 a c LIMIT 1", ":1\r"),
        ("SDIFFCARD 2 none a", ":0\r"),
        ("SDIFFCARD 2 a b APPROX", "-ERR syntax error"),
        ("SDIFFCARD 2 none text", "-WRONGTYPE"),
        ("SUNIONCARD 2 a text", "-WRONGTYPE"),
        ("SUNIONCARD 0 a", "-ERR numkeys should be greater than 0"),
        ("SUNIONCARD 2 a", "-ERR Number of keys can't be greater"),
        ("SUNIONCARD 1 a LIMIT -1", "-ERR LIMIT can't be negative"),
    ] {
        assert!(h.run(line).starts_with(reply), "{line}");
    }
    let members = String::from_iter((0..900).map(|number| format!(" m{number}")));
    h.run(&format!("SADD many{members}"));
    h.run(&format!("PFADD sketch{members}"));
    assert_eq!(h.run("SUNIONCARD 1 many APPROX"), h.run("PFCOUNT sketch"));
}

#[test]
fn large_sets_are_combined_at_once_if_few_members_decide() {
    let mut h = Harness::new();
    for (key, from) in [("a", 0), ("b", 3000)] {
        h.run(&format!("SADD {key}{}", String::from_iter((from..from + 9000).map(|n| format!(" m{n}")))));
    }
    h.run("SADD one m1");
    for (line, expected) in [
        ("SINTERCARD 2 a b LIMIT 10", ":10\r\n"),
        ("SDIFFCARD 2 a b LIMIT 10", ":10\r\n"),
        ("SUNIONCARD 2 a b LIMIT 10", ":10\r\n"),
        ("SINTER a none b", "*0\r\n"),
        ("SINTER a one", "*1\r\n$2\r\nm1\r\n"),
        ("SDIFF one b", "*1\r\n$2\r\nm1\r\n"),
        ("SDIFF a b a", "*0\r\n"),
    ] {
        assert_eq!(h.run(line), expected, "{line}");
    }
    // The first members do not reach these limits, so all are counted. A transaction does that without a task.
    for line in [
        "MULTI",
        "SINTERCARD 2 a b LIMIT 2000",
        "SDIFFCARD 2 a b LIMIT 2000",
        "SDIFFCARD 3 a b one LIMIT 3000",
    ] {
        h.run(line);
    }
    assert_eq!(h.run("EXEC"), "*3\r\n:2000\r\n:2000\r\n:2999\r\n");
}

#[test]
fn a_pop_of_most_members_returns_and_replicates_exactly_those_that_go() {
    let (mut h, mut replica) = (Harness::new(), Harness::new());
    let add = format!("SADD s{}", String::from_iter((0..3000).map(|n| format!(" m{n}"))));
    assert_eq!(h.run(&add), replica.run(&add));
    let sorted = |reply: String| {
        let mut members =
            Vec::from_iter(reply.lines().filter(|line| line.starts_with('m')).map(String::from));
        members.sort();
        members
    };
    let (all, popped) = (sorted(h.run("SMEMBERS s")), h.run("SPOP s 2000"));
    assert!(popped.starts_with("*2000\r\n") && sorted(popped + &h.run("SMEMBERS s")) == all);
    h.run(&add);
    h.effects_of("SPOP s 2990").split("; ").for_each(|effect| drop(replica.run(effect)));
    let left = sorted(h.run("SMEMBERS s"));
    assert!(left.len() == 10 && left == sorted(replica.run("SMEMBERS s")), "{left:?}");
    assert_eq!(h.run("OBJECT ENCODING s"), "$9\r\nhashtable\r\n");
}
