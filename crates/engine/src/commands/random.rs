//! The count argument of SRANDMEMBER, HRANDFIELD and ZRANDMEMBER.

use rand::{Rng, RngExt};
use redoubt_wire::resp::reply::Reply;

use crate::commands::args;
use crate::error::{CommandError, OUT_OF_RANGE};

/// The maximum number of elements that one call may ask for with repetitions. Each takes room in the reply, however
/// small the value is.
const MOST_REPEATED: u64 = 1 << 27;

/// The maximum size of a reply with repetitions. Otherwise a short command could repeat one long element until memory
/// runs out.
const MOST_REPEATED_BYTES: usize = 1 << 30;

/// The part of a reply from which the size of the whole is estimated.
const SAMPLE_BYTES: usize = 1 << 20;

/// Calls `draw` to write `count` elements of the reply that begins at `start`. A reply that grows too long is replaced
/// by an error.
pub fn repeat(count: usize, start: usize, reply: &mut Reply, mut draw: impl FnMut(&mut Reply)) {
    let mut longest = 0;
    for drawn in 1..=count {
        let before = reply.buf.len();
        draw(reply);
        if reply.is_cut() {
            return;
        }
        let bytes = reply.buf.len() - start;
        longest = longest.max(reply.buf.len() - before);
        if bytes < SAMPLE_BYTES {
            continue;
        }
        // The draws so far foretell the rest, apart from the longest, which may have been luck.
        let expected = bytes + ((bytes - longest) / drawn).saturating_mul(count - drawn);
        if expected > MOST_REPEATED_BYTES {
            reply.buf.truncate(start);
            return reply
                .error("ERR value is out of range: the reply would exceed 1 GiB, ask for fewer elements");
        }
    }
}

/// One draw for [`repeat`], from a value of `len` elements.
pub fn draw<T>(
    len: usize,
    by_rank: impl Fn(usize) -> Option<T>,
    mut rng: impl Rng,
    write: impl Fn(T, &mut Reply),
) -> impl FnMut(&mut Reply) {
    move |reply| by_rank(rng.random_range(0..len)).into_iter().for_each(|element| write(element, reply))
}

/// The number of random elements that a command asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Draws {
    /// The given number of distinct elements, or all if there are fewer.
    Distinct(usize),
    /// The given number of independent draws, so elements may repeat.
    Repeated(usize),
}

impl Draws {
    /// Reads a count: a negative one asks for repetitions.
    pub fn parse(count: &[u8]) -> Result<Draws, CommandError> {
        let count = args::int_within(count, -i64::MAX..=i64::MAX)?;
        if count < 0 && count.unsigned_abs() > MOST_REPEATED {
            return Err(OUT_OF_RANGE);
        }
        let draws = usize::try_from(count.unsigned_abs()).map_err(|_| OUT_OF_RANGE)?;
        Ok(if count < 0 { Draws::Repeated(draws) } else { Draws::Distinct(draws) })
    }

    /// The number of elements returned from a value of `len` elements.
    pub fn count(self, len: usize) -> usize {
        match self {
            Draws::Distinct(count) => count.min(len),
            Draws::Repeated(count) => count,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_bounded() {
        assert_eq!(Draws::parse(b"5"), Ok(Draws::Distinct(5)));
        assert_eq!(Draws::parse(b"9223372036854775807").map(|draws| draws.count(3)), Ok(3));
        assert_eq!(Draws::parse(b"-5").map(|draws| draws.count(3)), Ok(5));
        assert_eq!(Draws::parse(b"-9223372036854775807"), Err(OUT_OF_RANGE));
        let error = Draws::parse(b"-9223372036854775808").unwrap_err();
        assert!(error.0.contains("must between -9223372036854775807 and 9223372036854775807"), "{error:?}");
    }

    #[test]
    fn a_reply_that_would_take_all_memory_is_refused() {
        let mut h = crate::testing::Harness::new();
        for (add, draw) in [
            ("SADD s", "SRANDMEMBER s -99999999"),
            ("HSET h f", "HRANDFIELD h -99999999 WITHVALUES"),
            ("ZADD z 1", "ZRANDMEMBER z -9999999"),
        ] {
            h.run(&format!("{add} {}", "x".repeat(1000)));
            h.run("MULTI");
            h.run(draw);
            assert!(h.run("EXEC").starts_with("*1\r\n-ERR value is out of range: the reply"), "{draw}");
        }
    }

    #[test]
    fn a_few_draws_of_a_long_element_show_that_the_reply_is_too_long() {
        let (mut reply, element) = (Reply::new(redoubt_wire::resp::reply::Protocol::Resp2), vec![0; 200_000]);
        repeat(10_000, 0, &mut reply, |reply| reply.bulk(&element));
        assert!(reply.buf.starts_with(b"-ERR") && reply.buf.capacity() < 4 * SAMPLE_BYTES);
    }
}
