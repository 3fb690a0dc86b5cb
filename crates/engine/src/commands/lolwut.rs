//! LOLWUT: a random picture, and the version. The picture shows the wall of a redoubt.

use rand::RngExt;
use redoubt_wire::REDIS_VERSION;
use redoubt_wire::resp::reply::Reply;

use super::args::{self, is};
use super::{Cx, Row, table};
use crate::error::Handled;
use crate::facts::REDOUBT_VERSION;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[(&table::LOLWUT, lolwut)];

/// The maximum columns and rows of stones, so that the picture is drawn quickly.
const LARGEST: (i64, i64) = (400, 50);

/// LOLWUT [VERSION version] [columns [rows]]. As in Redis, the versions before 5 have no picture.
fn lolwut(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (has_picture, size) = match &args[1..] {
        [word, version, size @ ..] if is(word, "version") => (args::int(version)? >= 5, size),
        size => (true, size),
    };
    let columns = size.first().map_or(Ok(59), |arg| args::int(arg))?.clamp(1, LARGEST.0) as usize;
    let rows = size.get(1).map_or(Ok(5), |arg| args::int(arg))?.clamp(1, LARGEST.1);
    let mut text = String::new();
    if has_picture {
        for battlements in [" _  ", "| |_"] {
            text.extend(battlements.chars().cycle().take(columns).chain(['\n']));
        }
        for _ in 0..rows {
            let stones = std::iter::repeat_with(|| &"|_____"[..cx.rng().random_range(3..=6)]);
            text.extend(stones.flat_map(str::chars).take(columns - 1).chain(['|', '\n']));
        }
    }
    text.push_str(&format!("Redoubt {REDOUBT_VERSION}, which speaks as Redis ver. {REDIS_VERSION}\n"));
    reply.verbatim("txt", text.as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn the_picture_is_bounded_and_ends_with_the_version() {
        let mut h = Harness::new();
        let picture = h.run("LOLWUT VERSION 6 99999999999 99999999999");
        assert!((20_000..22_000).contains(&picture.len()) && picture.contains("Redis ver. 7.2"));
        assert!(!h.run("LOLWUT VERSION 1").contains('|'));
    }
}
