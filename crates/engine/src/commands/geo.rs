//! Geo commands. A geo index is a sorted set whose scores are geohashes of 52 bits (`geo/cells.rs`), so that all other
//! commands on sorted sets work on it as well.

mod cells;
mod polygon;
mod search;
#[cfg(test)]
mod tests;

use redoubt_wire::resp::reply::Reply;

use self::cells::{Cell, Position};
use super::args::is;
use super::sorted_sets::{float, zadd};
use super::{Cx, Row, table};
use crate::error::{CommandError, Handled, SYNTAX};
use crate::typed::as_sorted_set;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::GEOADD, geoadd),
    (&table::GEODIST, geodist),
    (&table::GEOHASH, geohash),
    (&table::GEOPOS, geopos),
    (&table::GEORADIUS, search::georadius),
    (&table::GEORADIUSBYMEMBER, search::georadiusbymember),
    (&table::GEORADIUSBYMEMBER_RO, search::georadiusbymember_ro),
    (&table::GEORADIUS_RO, search::georadius_ro),
    (&table::GEOSEARCH, search::geosearch),
    (&table::GEOSEARCHSTORE, search::geosearchstore),
];

/// Reads longitude and latitude.
fn position(longitude: &[u8], latitude: &[u8]) -> Result<Position, CommandError> {
    let position = Position { longitude: float(longitude)?, latitude: float(latitude)? };
    if position.is_valid() {
        return Ok(position);
    }
    let Position { longitude, latitude } = position;
    Err(CommandError::new(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
}

/// The length of a distance unit, in metres.
fn unit(word: &[u8]) -> Result<f64, CommandError> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = units.into_iter().find(|(name, _)| is(word, name)).map(|(_, metres)| metres);
    found.ok_or_else(|| CommandError::new("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

/// Writes a distance: four digits after the point.
fn reply_distance(distance: f64, reply: &mut Reply) {
    let parts = (distance * 10_000.0).round_ties_even() as i64;
    reply.bulk(format!("{}.{:04}", parts / 10_000, parts % 10_000).as_bytes());
}

/// Writes longitude and latitude: up to 17 digits after the point.
fn reply_position(position: Position, reply: &mut Reply) {
    reply.array(2);
    for degrees in [position.longitude, position.latitude] {
        reply.double_text(&degrees_text(degrees));
    }
}

/// Writes an angle as `{:.17}` does, without the zeros at the end. The standard library needs big numbers for so many digits.
fn degrees_text(degrees: f64) -> String {
    const ONE: u64 = 10_u64.pow(17);
    // The angle is `mantissa / 2^shift`. With the highest shift all digits are zeros.
    let bits = degrees.abs().to_bits();
    let (mantissa, shift) = (bits % (1 << 52) + (1 << 52), (1075 - (bits >> 52)).min(120));
    let scaled = u128::from(mantissa) * u128::from(ONE);
    // A tie goes to the even neighbour.
    let units = ((scaled + (1 << (shift - 1)) - 1 + (scaled >> shift & 1)) >> shift) as u64;
    let mut text = String::with_capacity(24);
    text.push_str(if degrees < 0.0 && units > 0 { "-" } else { "" });
    text.push_str(itoa::Buffer::new().format(units / ONE));
    if !units.is_multiple_of(ONE) {
        text.push('.');
        text.push_str(itoa::Buffer::new().format(ONE + units % ONE)[1..].trim_end_matches('0'));
    }
    text
}

/// GEOADD key [NX | XX] [CH] longitude latitude member …: a ZADD with the positions' scores, for replicas as well.
fn geoadd(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let is_option = |word: &&&[u8]| ["nx", "xx", "ch"].iter().any(|option| is(word, option));
    let options = args[2..].iter().take_while(is_option).count();
    let (head, positions) = args.split_at(2 + options);
    let both = |word| head[2..].iter().any(|option| is(option, word));
    if !positions.len().is_multiple_of(3) || both("nx") && both("xx") {
        return Err(SYNTAX);
    }
    let score = |entry: &[&[u8]; 3]| Ok(position(entry[0], entry[1])?.score().to_string());
    let scores: Vec<String> =
        positions.as_chunks::<3>().0.iter().map(score).collect::<Result<_, CommandError>>()?;
    let mut call: Vec<&[u8]> = head.to_vec();
    call[0] = b"zadd";
    for (score, entry) in scores.iter().zip(positions.as_chunks::<3>().0) {
        call.extend([score.as_bytes(), entry[2]]);
    }
    zadd(cx, &call, false, reply)
}

/// GEODIST key member1 member2 [unit].
fn geodist(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let metres = match args[4..] {
        [] => 1.0,
        [word] => unit(word)?,
        _ => return Err(SYNTAX),
    };
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    let of = |member| set.and_then(|set| set.score(member)).map(Position::of_score);
    match (of(args[2]), of(args[3])) {
        (Some(one), Some(other)) => reply_distance(one.distance(other) / metres, reply),
        _ => reply.null(),
    }
    Ok(())
}

/// GEOHASH key member …
fn geohash(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    reply.array(args.len() - 2);
    for member in &args[2..] {
        let score = set.and_then(|set| set.score(member));
        let text = score.map(|score| Cell::geohash(Position::of_score(score)));
        reply.bulk_or_null(text.as_ref().map(|text| text.as_slice()));
    }
    Ok(())
}

/// GEOPOS key member …
fn geopos(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    reply.array(args.len() - 2);
    for member in &args[2..] {
        match set.and_then(|set| set.score(member)) {
            Some(score) => reply_position(Position::of_score(score), reply),
            None => reply.null_array(),
        }
    }
    Ok(())
}
