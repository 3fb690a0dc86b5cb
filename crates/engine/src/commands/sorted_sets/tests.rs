use crate::testing::Harness;

fn on_one_line(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).replace("\r\n", " ").trim_end().to_string()
}

/// Runs commands and checks each reply, in which spaces stand for line ends.
#[track_caller]
fn check(h: &mut Harness, exchanges: &[(&str, &str)]) {
    for (command, reply) in exchanges {
        assert_eq!(on_one_line(h.run(command).as_bytes()), *reply, "{command}");
    }
}

/// The effects that a command sends to replicas.
fn effects(h: &mut Harness, command: &str) -> String {
    h.engine.effects.set_wanted(true);
    h.engine.effects.clear();
    h.run(command);
    let words = on_one_line(h.engine.effects.bytes());
    h.engine.effects.clear();
    let words = words.split(' ').filter(|word| !word.starts_with(['*', '$']));
    words.skip_while(|word| *word == "SELECT" || *word == "0").collect::<Vec<_>>().join(" ")
}

#[test]
fn zadd_takes_its_options() {
    let mut h = Harness::new();
    check(
        &mut h,
        &[
            ("ZADD z 1 a 2 b", ":2"),
            ("ZADD z 1 a 3 b 3 c", ":1"),
            ("ZADD z CH 1 a 4 b 5 d", ":2"),
            ("ZADD z NX 9 a 6 e", ":1"),
            ("ZADD z XX CH 9 a 7 f", ":1"),
            ("ZADD z GT CH 8 a 8 b", ":1"),
            ("ZADD z LT CH 8 a 9 b 1 g", ":2"),
            ("ZADD z XX GT INCR 1 a", "$1 9"),
            ("ZADD z XX GT INCR -1 a", "$-1"),
            ("ZADD z NX INCR 1 a", "$-1"),
            ("ZADD z INCR 2.5 h", "$3 2.5"),
            ("ZADD missing XX 1 a", ":0"),
            ("EXISTS missing", ":0"),
            ("ZADD z NX XX 1 a", "-ERR XX and NX options at the same time are not compatible"),
            ("ZADD z NX GT 1 a", "-ERR GT, LT, and/or NX options at the same time are not compatible"),
            ("ZADD z GT LT 1 a", "-ERR GT, LT, and/or NX options at the same time are not compatible"),
            ("ZADD z INCR 1 a 2 b", "-ERR INCR option supports a single increment-element pair"),
            ("ZADD z 1 a 2", "-ERR syntax error"),
            ("ZADD z 1 a x b", "-ERR value is not a valid float"),
            ("ZADD z nan a", "-ERR value is not a valid float"),
            ("ZADD z 1e999 a", "-ERR value is not a valid float"),
            ("ZADD z 1e-999 a", "-ERR value is not a valid float"),
            ("ZADD z 0x10 hex", ":1"),
            ("ZSCORE z hex", "$2 16"),
            ("ZADD z inf i -inf j", ":2"),
            ("ZINCRBY z -inf i", "-ERR resulting score is not a number (NaN)"),
            ("ZINCRBY z 1 j", "$4 -inf"),
            ("SET s 1", "+OK"),
            ("ZADD s 1 a", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("TYPE z", "+zset"),
            ("OBJECT ENCODING z", "$8 listpack"),
        ],
    );
}

#[test]
fn a_score_may_have_hundreds_of_digits() {
    let mut h = Harness::new();
    let digits = format!("{:.17}", f64::MAX);
    assert!(digits.len() > 300);
    assert_eq!(h.run(&format!("ZADD z {digits} a")), ":1\r\n");
    check(&mut h, &[("ZSCORE z a", "$23 1.7976931348623157e+308")]);
}

#[test]
fn scores_and_ranks() {
    let mut h = Harness::new();
    check(
        &mut h,
        &[
            ("ZADD z 1 a 2 b 2 c 3.25 d", ":4"),
            ("ZSCORE z d", "$4 3.25"),
            ("ZSCORE z x", "$-1"),
            ("ZMSCORE z a x d", "*3 $1 1 $-1 $4 3.25"),
            ("ZMSCORE missing a", "*1 $-1"),
            ("ZRANK z c", ":2"),
            ("ZREVRANK z a WITHSCORE", "*2 :3 $1 1"),
            ("ZRANK z x WITHSCORE", "*-1"),
            ("ZRANK missing x", "$-1"),
            ("ZRANK z c x", "-ERR syntax error"),
            ("ZRANK z c x y", "-ERR wrong number of arguments for 'zrank' command"),
            ("ZCOUNT z (1 2", ":2"),
            ("ZCOUNT z -inf +inf", ":4"),
            ("ZCOUNT z 3 1", ":0"),
            ("ZCOUNT z a 1", "-ERR min or max is not a float"),
            ("ZREM z a x", ":1"),
            ("ZREM z b c d", ":3"),
            ("EXISTS z", ":0"),
        ],
    );
    h.run("ZADD z 1 a 1.5 b");
    h.run("HELLO 3");
    check(
        &mut h,
        &[
            ("ZSCORE z b", ",1.5"),
            ("ZSCORE z x", "_"),
            ("ZRANGE z 0 -1 WITHSCORES", "*2 *2 $1 a ,1 *2 $1 b ,1.5"),
            ("ZRANGE z 0 -1", "*2 $1 a $1 b"),
            ("ZPOPMIN z", "*2 $1 a ,1"),
            ("ZPOPMIN z 2", "*1 *2 $1 b ,1.5"),
        ],
    );
}

#[test]
fn ranges_of_every_kind() {
    let mut h = Harness::new();
    // The results must be the same in both encodings.
    for limit in ["128", "0"] {
        h.run("FLUSHALL");
        h.run(&format!("CONFIG SET zset-max-listpack-entries {limit}"));
        check(
            &mut h,
            &[
                ("ZADD z 1 a 2 b 2 c 3 d 4 e", ":5"),
                ("ZRANGE z 1 -2", "*3 $1 b $1 c $1 d"),
                ("ZRANGE z 0 1 REV WITHSCORES", "*4 $1 e $1 4 $1 d $1 3"),
                ("ZREVRANGE z -2 -1", "*2 $1 b $1 a"),
                ("ZRANGE z 5 10", "*0"),
                ("ZRANGE z (1 3 BYSCORE LIMIT 1 5", "*2 $1 c $1 d"),
                ("ZRANGE z 3 (1 BYSCORE REV LIMIT 0 2", "*2 $1 d $1 c"),
                ("ZRANGEBYSCORE z -inf +inf LIMIT -1 2", "*0"),
                ("ZRANGEBYSCORE z 2 2 LIMIT 1 -5", "*1 $1 c"),
                ("ZREVRANGEBYSCORE z 3 2 WITHSCORES", "*6 $1 d $1 3 $1 c $1 2 $1 b $1 2"),
                (
                    "ZRANGE z 0 -1 LIMIT 0 1",
                    "-ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
                ),
                (
                    "ZRANGE z - + BYLEX WITHSCORES",
                    "-ERR syntax error, WITHSCORES not supported in combination with BYLEX",
                ),
                ("ZRANGEBYSCORE z 1 2 LIMIT 1", "-ERR syntax error"),
                ("ZREVRANGE z 0 1 REV", "-ERR syntax error"),
                ("ZRANGE z 0 1 REV REV", "-ERR syntax error"),
                ("ZRANGESTORE d z 2 3 BYSCORE", ":3"),
                ("ZRANGE d 0 -1 WITHSCORES", "*6 $1 b $1 2 $1 c $1 2 $1 d $1 3"),
                ("ZRANGESTORE d z 9 10", ":0"),
                ("EXISTS d", ":0"),
                ("ZREMRANGEBYSCORE z (3 5", ":1"),
                ("ZREMRANGEBYRANK z 0 0", ":1"),
                ("ZREMRANGEBYRANK z 3 5", ":0"),
                ("ZREMRANGEBYRANK z 0 -1", ":3"),
                ("EXISTS z", ":0"),
                ("ZADD l 0 a 0 b 0 c 0 d", ":4"),
                ("ZRANGEBYLEX l [b (d", "*2 $1 b $1 c"),
                ("ZREVRANGEBYLEX l + (b", "*2 $1 d $1 c"),
                ("ZRANGE l - [b BYLEX LIMIT 1 1", "*1 $1 b"),
                ("ZLEXCOUNT l - +", ":4"),
                ("ZLEXCOUNT l + -", ":0"),
                ("ZLEXCOUNT l b +", "-ERR min or max not valid string range item"),
                ("ZREMRANGEBYLEX l (a [c", ":2"),
                ("ZCARD l", ":2"),
            ],
        );
    }
}

#[test]
fn pops_take_from_either_end() {
    let mut h = Harness::new();
    check(
        &mut h,
        &[
            ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f", ":6"),
            ("ZPOPMIN z", "*2 $1 a $1 1"),
            ("ZPOPMAX z 2", "*4 $1 f $1 6 $1 e $1 5"),
            ("ZPOPMAX z 0", "*0"),
            ("ZPOPMIN z -1", "-ERR value is out of range, must be positive"),
            ("ZPOPMIN missing 3", "*0"),
            ("ZMPOP 2 missing z MAX", "*2 $1 z *1 *2 $1 d $1 4"),
            ("ZMPOP 1 z MIN COUNT 9", "*2 $1 z *2 *2 $1 b $1 2 *2 $1 c $1 3"),
            ("ZMPOP 1 z MIN", "*-1"),
            ("ZMPOP 0 z MIN", "-ERR numkeys should be greater than 0"),
            ("ZMPOP 2 z MIN", "-ERR syntax error"),
            ("ZMPOP 1 z MIN COUNT 0", "-ERR count should be greater than 0"),
            ("EXISTS z", ":0"),
        ],
    );
}

#[test]
fn sets_are_combined_with_weights() {
    let mut h = Harness::new();
    check(
        &mut h,
        &[
            ("ZADD a 1 x 2 y inf i", ":3"),
            ("ZADD b 10 y 20 z -inf i", ":3"),
            ("SADD s y q", ":2"),
            ("ZUNION 2 a b WITHSCORES", "*8 $1 i $1 0 $1 x $1 1 $1 y $2 12 $1 z $2 20"),
            ("ZINTER 3 a b s WEIGHTS 1 2 3 AGGREGATE MAX WITHSCORES", "*2 $1 y $2 20"),
            ("ZDIFF 2 a s WITHSCORES", "*4 $1 x $1 1 $1 i $3 inf"),
            ("ZUNIONSTORE d 2 a s AGGREGATE MIN", ":4"),
            ("ZRANGE d 0 -1 WITHSCORES", "*8 $1 q $1 1 $1 x $1 1 $1 y $1 1 $1 i $3 inf"),
            ("ZINTERSTORE d 2 a missing", ":0"),
            ("EXISTS d", ":0"),
            ("ZDIFFSTORE a 2 a b", ":1"),
            ("ZINTERCARD 2 b s", ":1"),
            ("ZINTERCARD 2 b b LIMIT 2", ":2"),
            ("ZINTERCARD 1 b LIMIT -1", "-ERR LIMIT can't be negative"),
            ("ZUNION 0 a", "-ERR at least 1 input key is needed for 'zunion' command"),
            ("ZUNION 2 a", "-ERR syntax error"),
            ("ZUNION 1 a WEIGHTS x", "-ERR weight value is not a float"),
            ("ZDIFF 1 a WEIGHTS 1", "-ERR syntax error"),
            ("ZUNIONSTORE d 1 a WITHSCORES", "-ERR syntax error"),
            ("SET string 1", "+OK"),
            ("ZUNION 2 a string", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ],
    );
}

#[test]
fn random_members_and_scans() {
    let mut h = Harness::new();
    h.run("ZADD z 1 a 0.1 b");
    check(
        &mut h,
        &[
            ("ZRANDMEMBER missing", "$-1"),
            ("ZRANDMEMBER missing 3", "*0"),
            ("ZRANDMEMBER z 5 WITHSCORES", "*4 $1 b $3 0.1 $1 a $1 1"),
            ("ZRANDMEMBER z 0", "*0"),
            ("ZRANDMEMBER z -9223372036854775807", "-ERR value is out of range"),
            ("ZRANDMEMBER z 1 x", "-ERR syntax error"),
            ("ZSCAN z 0", "*2 $1 0 *4 $1 b $3 0.1 $1 a $1 1"),
            ("ZSCAN z 0 MATCH a COUNT 5", "*2 $1 0 *2 $1 a $1 1"),
            ("ZSCAN z x", "-ERR invalid cursor"),
            ("ZSCAN z 0 COUNT 0", "-ERR syntax error"),
            ("ZSCAN missing 0", "*2 $1 0 *0"),
        ],
    );
    assert!(h.run("ZRANDMEMBER z -100").starts_with("*100\r\n"));
    let long = "x".repeat(65);
    h.run(&format!("ZADD z 0.2 {long}"));
    assert!(h.run("ZSCAN z 0 MATCH b").ends_with("*2\r\n$1\r\nb\r\n$19\r\n0.10000000000000001\r\n"));
}

#[test]
fn effects_repeat_what_happened() {
    let mut h = Harness::new();
    for (command, effect) in [
        ("ZADD z GT 1 a 2 b 3 c 4 d", "ZADD z GT 1 a 2 b 3 c 4 d"),
        ("ZADD z 1 a", ""),
        ("ZPOPMIN z", "zpopmin z"),
        ("ZMPOP 1 z MAX COUNT 2", "zpopmax z 2"),
        ("ZMPOP 1 z MAX COUNT 2", "zpopmax z 1"),
        ("ZREM z b", ""),
        ("ZUNIONSTORE z 1 missing", ""),
    ] {
        assert_eq!(effects(&mut h, command), effect, "{command}");
    }
}
