//! The payloads of DUMP, RESTORE and MIGRATE: a single value, the RDB version (two bytes), a checksum (eight). FUNCTION
//! DUMP has libraries instead of the value.

use redoubt_keyspace::object::{Value, ValueRef};

use super::encode::{EncodeOptions, Encoder, Head};
use super::error::RdbError;
use super::module::value_name;
use super::read::ReadOptions;
use super::scan::{Scanner, Stop, number};
use super::values::ValueParser;
use super::values::compact_hash::Templates;
use super::{crc64, kind, opcode};

const VERSION_BYTES: usize = 2;
const SUM_BYTES: usize = 8;

/// The reason why a DUMP payload was refused. The texts are those of Redis's replies.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    /// The payload is too short, or its checksum is wrong.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// FUNCTION RESTORE was given a value instead of libraries.
    #[error("given type is not a function")]
    NoFunction,
    /// The value is of a type that no node holds, with this name.
    #[error("Bad data format: the value is a {0}, which Redoubt does not hold")]
    Unsupported(String),
    /// The value itself is corrupt, or of an unknown type.
    #[error("Bad data format")]
    Value(#[source] Option<RdbError>),
}

/// Builds the DUMP payload of `value`. To write many, keep an [`Encoder`].
pub fn dump_payload(value: ValueRef<'_>, options: &EncodeOptions) -> Vec<u8> {
    let mut encoder = Encoder::new(options);
    encoder.value(Head::Payload, value);
    encoder.take_payload()
}

/// Like [`dump_payload`], but gives up if the payload, or an element before it is compressed, would pass `most_bytes`.
pub fn dump_within(value: ValueRef<'_>, options: &EncodeOptions, most_bytes: usize) -> Option<Box<[u8]>> {
    let mut encoder = Encoder::new(options);
    encoder.most_bytes = most_bytes;
    let mut check = |encoder: &mut Encoder| if encoder.fits(0) { Ok(()) } else { Err(()) };
    super::values::encode(&mut encoder, Head::Payload, value, &mut check).ok()?;
    // Free the compressor's copy of the longest element before the payload is moved.
    encoder.compressor = None;
    (!encoder.is_cut).then(|| encoder.take_payload().into())
}

/// Like [`dump_payload`], for a server that has no idempotent producers.
pub fn dump_without_producers(value: ValueRef<'_>, options: &EncodeOptions) -> Vec<u8> {
    let mut encoder = Encoder::new(options);
    encoder.leave_out_producers();
    encoder.value(Head::Payload, value);
    encoder.take_payload()
}

/// Parses the value in a payload. `options.checksum` says whether its checksum is verified. No version is refused
/// for its number.
///
/// # Errors
///
/// Returns a [`PayloadError`] if the payload is refused. An empty value, which no server holds, is also
/// [`PayloadError::Value`].
pub fn parse_payload(payload: &[u8], options: &ReadOptions) -> Result<Value, PayloadError> {
    let (value, version) = without_footer(payload, options)?;
    let (&kind, body) = value.split_first().ok_or(PayloadError::Value(None))?;
    let mut parser =
        ValueParser::new(kind, version, options.limits).ok_or_else(|| refuse(kind, version, body))?;
    let mut scanner = Scanner::new(false, options.max_string);
    scanner.feed(body.to_vec());
    match parser.parse(&mut scanner, &Templates::default()) {
        Ok(Some(value)) if scanner.rest().is_empty() => Ok(value),
        Ok(_) | Err(Stop::More) => Err(PayloadError::Value(None)),
        Err(Stop::Foreign(name)) => Err(PayloadError::Unsupported(name.into())),
        Err(Stop::Bad(error)) => Err(PayloadError::Value(Some(error))),
    }
}

/// The error for a value whose type cannot be loaded.
fn refuse(kind: u8, version: u32, body: &[u8]) -> PayloadError {
    let name = match (kind, number(body)) {
        (kind::MODULE, Ok(Some((id, _)))) => Some(value_name(id)),
        _ => kind::unsupported_name(kind, version).map(String::from),
    };
    name.map_or(PayloadError::Value(None), PayloadError::Unsupported)
}

/// The RDB version that a payload's footer names.
pub fn payload_version(payload: &[u8]) -> Option<u32> {
    let (summed, _) = payload.split_last_chunk::<SUM_BYTES>()?;
    Some(u16::from_le_bytes(*summed.last_chunk()?).into())
}

/// Builds the payload of FUNCTION DUMP.
pub fn dump_libraries<'s>(sources: impl Iterator<Item = &'s [u8]>, options: &EncodeOptions) -> Vec<u8> {
    let mut encoder = Encoder::new(options);
    for source in sources {
        encoder.out.push(opcode::FUNCTION);
        encoder.text(source);
    }
    encoder.take_payload()
}

/// Parses the libraries' source code from a payload of FUNCTION DUMP.
///
/// # Errors
///
/// [`PayloadError`] if the payload is refused.
pub fn parse_libraries(payload: &[u8], options: &ReadOptions) -> Result<Vec<Vec<u8>>, PayloadError> {
    let mut scanner = Scanner::new(false, options.max_string);
    scanner.feed(without_footer(payload, options)?.0.to_vec());
    let mut sources = Vec::new();
    while !scanner.rest().is_empty() {
        if !matches!(scanner.bytes(), Ok([opcode::FUNCTION])) {
            return Err(PayloadError::NoFunction);
        }
        sources.push(scanner.string().map_err(|_| PayloadError::Value(None))?.into_vec());
    }
    Ok(sources)
}

/// Strips a payload's footer. Returns its contents and its RDB version.
fn without_footer<'p>(payload: &'p [u8], options: &ReadOptions) -> Result<(&'p [u8], u32), PayloadError> {
    let (summed, sum) = payload.split_last_chunk::<SUM_BYTES>().ok_or(PayloadError::Footer)?;
    let (value, version) = summed.split_last_chunk::<VERSION_BYTES>().ok_or(PayloadError::Footer)?;
    let version = u16::from_le_bytes(*version).into();
    if options.checksum && crc64(summed) != u64::from_le_bytes(*sum) {
        return Err(PayloadError::Footer);
    }
    Ok((value, version))
}

#[cfg(test)]
mod tests {
    use redoubt_values::Blob;

    use super::*;

    #[test]
    fn a_long_string_is_dumped_only_if_its_payload_fits() {
        let zeros = Blob::from(vec![0; 6 << 20]);
        for (compression, most_bytes, fits) in
            [(true, 2 << 20, true), (false, 2 << 20, false), (false, 7 << 20, true)]
        {
            let options = EncodeOptions { compression, ..EncodeOptions::default() };
            let whole = fits.then(|| dump_payload(ValueRef::Blob(&zeros), &options).into());
            assert!(dump_within(ValueRef::Blob(&zeros), &options, most_bytes) == whole, "{most_bytes}");
        }
    }
}
