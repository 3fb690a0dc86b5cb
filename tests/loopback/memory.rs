//! A node near `maxmemory` whose consumers read slowly: its limits lose no element, and hold its memory all the same.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redis::{Connection, RedisResult, Value};
use redoubt_harness::binaries::Binaries;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;
use redoubt_simkit::seeds::Seeds;

const MAXMEMORY: usize = 256 << 20;
const CONSUMERS: u64 = 16;
const STEPS: usize = 8;
const LISTS: usize = 6;

/// Takes elements one by one, after a first write.
const POPS: &str = "redis.call('incr', 'calls') local all = {} \
    for i = 1, ARGV[1] do all[i] = redis.call('lpop', KEYS[1]) end return all";
/// Reads elements, and then deletes them.
const DRAINS: &str = "local all = redis.call('lrange', KEYS[1], 0, ARGV[1] - 1) \
    redis.call('ltrim', KEYS[1], ARGV[1], -1) return all";
/// Moves elements to another list.
const MOVES: &str = "for i = 1, ARGV[1] do local one = redis.call('lpop', KEYS[1]) \
    if one then redis.call('rpush', KEYS[2], one) end end";

fn connect(url: &str) -> Connection {
    redis::Client::open(url).unwrap().get_connection().unwrap()
}

fn list(rng: &mut StdRng) -> String {
    format!("jobs:{}", rng.random_range(0..LISTS))
}

/// Adds the ids of all elements in `reply` to `ids`.
fn note_elements(reply: &Value, ids: &mut BTreeSet<u64>) {
    match reply {
        Value::Array(items) => items.iter().for_each(|item| note_elements(item, ids)),
        Value::BulkString(bytes) if bytes.starts_with(b"#") => {
            ids.insert(str::from_utf8(&bytes[1..9]).unwrap().parse().unwrap());
        }
        _ => {}
    }
}

/// Pushes new elements until the node is full, and adds their ids to `ids`.
fn fill(link: &mut Connection, rng: &mut StdRng, ids: &mut BTreeSet<u64>) {
    loop {
        let id = ids.len() as u64;
        let mut element = format!("#{id:08}").into_bytes();
        element.resize(1 << rng.random_range(10..20), b'x');
        match redis::cmd("RPUSH").arg(list(rng)).arg(element).exec(link) {
            Ok(()) => ids.insert(id),
            Err(error) if error.code() == Some("OOM") => return,
            Err(error) => panic!("{error}"),
        };
    }
}

/// One of the ways in which consumers take elements, as a pipeline. The list `own` is used by no other consumer.
fn random_step(rng: &mut StdRng, own: &str) -> Vec<Vec<String>> {
    let (key, other, count) = (list(rng), list(rng), rng.random_range(1..300));
    let words = |lines: String| {
        Vec::from_iter(lines.split(';').map(|line| line.split(' ').map(String::from).collect()))
    };
    let script =
        |code: &str| vec![["EVAL", code, "2", &key, &other, &count.to_string()].map(String::from).to_vec()];
    match rng.random_range(0..10) {
        0 => words(format!("LPOP {key} {count}")),
        1 => words(format!("{}LLEN {key}", format!("RPOP {key};").repeat(count / 4))),
        2 => words(format!("BLMPOP 0.1 2 {key} {other} LEFT COUNT {count}")),
        3 => words(format!("MULTI;LRANGE {key} 0 -1;DEL {key};EXEC")),
        4 => words(format!("MULTI;DEL calls;LRANGE {key} 0 {};LTRIM {key} {count} -1;EXEC", count - 1)),
        5 => words(format!("MULTI;LPOP {key} {count};RPOP {other} {count};EXEC")),
        6 => words(format!("RENAMENX {key} {own};LRANGE {own} 0 -1;LTRIM {own} 1 0")),
        7 => script(POPS),
        8 => script(DRAINS),
        _ => script(MOVES),
    }
}

/// Takes random steps, and reads their replies late. Returns the ids of the elements in them.
fn consume(url: &str, seed: u64) -> BTreeSet<u64> {
    let (mut rng, mut link, mut ids) = (StdRng::seed_from_u64(seed), connect(url), BTreeSet::new());
    for _ in 0..STEPS {
        let commands = random_step(&mut rng, &format!("own:{seed}"));
        let mut pipeline = redis::pipe();
        commands.iter().for_each(|words| _ = pipeline.cmd(&words[0]).arg(&words[1..]));
        link.send_packed_command(&pipeline.get_packed_pipeline()).unwrap();
        std::thread::sleep(Duration::from_millis(rng.random_range(0..400)));
        // As in most libraries, a pipeline whose connection ends gives the application none of its replies.
        match commands.iter().map(|_| link.recv_response()).collect::<RedisResult<Vec<Value>>>() {
            Ok(replies) => note_elements(&Value::Array(replies), &mut ids),
            Err(_) => link = connect(url),
        }
    }
    ids
}

#[test]
fn each_element_ends_up_in_a_reply_or_in_the_data_within_twice_maxmemory() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    Seeds::new("MEMORY", 0..50, 2).run(|seed| {
        let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let program = Binaries::locate(None, None).unwrap().node;
        let spec = ServerSpec::with_file("node", &program, &["save \"\"", &format!("maxmemory {MAXMEMORY}")]);
        let node = runtime.block_on(spec.start(&scratch)).unwrap();
        let facts = runtime.block_on(node.info("server")).unwrap();
        let url = format!("redis://127.0.0.1:{}", facts["tcp_port"]);
        let (mut link, mut rng, mut pushed) = (connect(&url), StdRng::seed_from_u64(seed), BTreeSet::new());
        fill(&mut link, &mut rng, &mut pushed);

        let (mut found, is_over) = (BTreeSet::new(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    fill(&mut link, &mut rng, &mut pushed);
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
            let url = &url;
            let consumers = Vec::from_iter(
                (0..CONSUMERS).map(|n| scope.spawn(move || consume(url, seed * CONSUMERS + n))),
            );
            let results = Vec::from_iter(consumers.into_iter().map(|consumer| consumer.join()));
            is_over.store(true, Relaxed);
            found.extend(results.into_iter().flat_map(Result::unwrap));
        });

        let status = std::fs::read_to_string(format!("/proc/{}/status", facts["process_id"])).unwrap();
        let peak_kib =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
        let peak = peak_kib.unwrap().parse::<usize>().unwrap() * 1024;
        let delivered = found.len();
        for key in redis::cmd("KEYS").arg("*:*").query::<Vec<String>>(&mut link).unwrap() {
            while let reply @ Value::Array(_) = redis::cmd("LPOP").arg(&key).arg(4).query(&mut link).unwrap()
            {
                note_elements(&reply, &mut found);
            }
        }
        println!(
            "seed {seed}: {} elements, {delivered} delivered, a peak of {} MiB",
            pushed.len(),
            peak >> 20
        );
        assert!(found == pushed, "seed {seed}: {} elements are lost", pushed.difference(&found).count());
        assert!(delivered > 100, "seed {seed}: the consumers got only {delivered} elements");
        (peak >= 2 * MAXMEMORY).then(|| format!("the node took {} MiB", peak >> 20))
    });
}
