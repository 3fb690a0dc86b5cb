//! The parts that SSCAN, HSCAN and ZSCAN share: `key cursor [MATCH pattern] [COUNT count]`, and their reply.
//!
//! ```text
//! let cursor = cursor(args[2])?;                        // faults of the cursor come first,
//! let Some(set) = … else { return empty(reply) };       // then the key,
//! let scan = Scan::parse(&args[3..])?;                  // and then the options
//! scan.answer(reply, |scan, reply| set.scan(cursor, scan.count, |member| scan.visit(member, reply)))
//! ```

use redoubt_values::Entry;
use redoubt_wire::glob::glob_match;
use redoubt_wire::resp::reply::Reply;

use super::args::{self, is};
use super::lists::reply_entry;
use crate::error::{CommandError, Handled, SYNTAX};

/// Parses the cursor of a SCAN-family call. Clients without unsigned integers send a large cursor as a negative number.
pub fn cursor(arg: &[u8]) -> Result<u64, CommandError> {
    let cursor = std::str::from_utf8(arg).ok().and_then(|text| match text.strip_prefix('-') {
        Some(size) => size.parse().ok().map(u64::wrapping_neg),
        None if text.is_empty() => Some(0),
        None => text.parse().ok(),
    });
    cursor.ok_or_else(|| CommandError::new("ERR invalid cursor"))
}

/// Writes the reply of a scan that has nothing to visit.
pub fn empty(reply: &mut Reply) -> Handled {
    reply.array(2);
    reply.bulk(b"0");
    reply.array(0);
    Ok(())
}

/// The state of one SSCAN, HSCAN or ZSCAN call.
#[derive(Debug)]
pub struct Scan<'a> {
    /// The number of elements to visit (COUNT). A small value is visited whole.
    pub count: usize,
    pattern: Option<&'a [u8]>,
    /// The number of strings in the reply so far.
    written: usize,
}

impl<'a> Scan<'a> {
    /// Parses the options that follow the cursor.
    pub fn parse(options: &[&'a [u8]]) -> Result<Scan<'a>, CommandError> {
        let mut scan = Scan { count: 10, pattern: None, written: 0 };
        for pair in options.chunks(2) {
            match pair {
                [option, count] if is(option, "count") => {
                    let count = usize::try_from(args::int(count)?);
                    scan.count = count.ok().filter(|count| *count > 0).ok_or(SYNTAX)?;
                }
                [option, pattern] if is(option, "match") => {
                    scan.pattern = (*pattern != b"*").then_some(*pattern);
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(scan)
    }

    /// As [`Scan::parse`], with one more option that leaves out the elements' values: NOVALUES or NOSCORES. Also returns
    /// whether values are wanted.
    pub fn parse_with(options: &[&'a [u8]], no_values: &str) -> Result<(Scan<'a>, bool), CommandError> {
        let mut others = Vec::new();
        for &word in options {
            // After MATCH, an argument like NOVALUES is the pattern and not the option.
            if !(others.len().is_multiple_of(2) && is(word, no_values)) {
                others.push(word);
            }
        }
        Ok((Scan::parse(&others)?, others.len() == options.len()))
    }

    /// Whether an element matches the pattern.
    pub fn wants(&self, element: Entry<'_>) -> bool {
        self.pattern.is_none_or(|pattern| element.with_bytes(|element| glob_match(pattern, element, false)))
    }

    /// Adds an element and its associated values to the reply.
    pub fn add(&mut self, element: Entry<'_>, others: &[Entry<'_>], reply: &mut Reply) {
        reply_entry(element, reply);
        others.iter().for_each(|other| reply_entry(*other, reply));
        self.written += 1 + others.len();
    }

    /// Adds an element without values to the reply, if it matches the pattern.
    pub fn visit(&mut self, element: Entry<'_>, reply: &mut Reply) {
        if self.wants(element) {
            self.add(element, &[], reply);
        }
    }

    /// Writes the reply. `walk` visits elements and returns the next cursor.
    pub fn answer(
        mut self,
        reply: &mut Reply,
        walk: impl FnOnce(&mut Scan<'a>, &mut Reply) -> u64,
    ) -> Handled {
        let mut elements = Reply::new(reply.protocol);
        elements.limit_to(reply.room());
        let cursor = walk(&mut self, &mut elements);
        if elements.is_cut() {
            reply.charge(reply.room());
        }
        reply.array(2);
        reply.bulk(cursor.to_string().as_bytes());
        reply.array(self.written);
        reply.encoded(&elements.buf);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::testing::Harness;

    #[test]
    fn a_page_of_a_large_value_has_as_many_elements_as_count_says() {
        let long = "x".repeat(70);
        for (add, scan) in [("HSET k {} 1", "HSCAN"), ("SADD k {}", "SSCAN"), ("ZADD k 1 {}", "ZSCAN")] {
            let mut h = Harness::new();
            (0..200).for_each(|n| drop(h.run(&add.replace("{}", &format!("{long}{n}")))));
            for count in [1, 10, 50, 199] {
                let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
                while seen.is_empty() || cursor != "0" {
                    let reply = h.run(&format!("{scan} k {cursor} COUNT {count}"));
                    let page: Vec<_> = reply.lines().filter(|line| line.starts_with('x')).collect();
                    assert_eq!(page.len(), count.min(200 - seen.len()), "{scan} COUNT {count}");
                    assert!(page.into_iter().all(|element| seen.insert(element.to_owned())));
                    cursor = reply.lines().nth(2).expect("a cursor").to_owned();
                }
                assert_eq!(seen.len(), 200);
            }
        }
    }
}
