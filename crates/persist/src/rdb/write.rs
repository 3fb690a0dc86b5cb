//! The RDB writer: a file's frame around the values that the encoder writes.
//!
//! It appends to a buffer that its owner takes away whenever it has grown large enough ([`RdbWriter::take`]),
//! to a file, a socket or both. The checksum is computed over each buffer as it leaves, not over each small
//! write.

use redoubt_keyspace::object::ValueRef;

use super::encode::{EncodeOptions, Encoder, Head};
use super::{Crc64, DEFAULT_VERSION, VALKEY_VERSION, opcode, values};

/// Options for writing an RDB.
#[derive(Debug, Clone)]
pub struct WriteOptions {
    /// The RDB version, 9 to 13 (others count as the nearest) or Valkey's 80.
    pub version: u32,
    /// Whether to compress strings (`rdbcompression`).
    pub compression: bool,
    /// Whether to end with a checksum (`rdbchecksum`); otherwise the field is zero.
    pub checksum: bool,
}

impl Default for WriteOptions {
    fn default() -> Self {
        WriteOptions { version: DEFAULT_VERSION, compression: true, checksum: true }
    }
}

/// The auxiliary fields at the start of every RDB.
#[derive(Debug, Clone)]
pub struct Preamble<'a> {
    /// The Redis version that the RDB names as its writer.
    pub redis_version: &'a str,
    /// The time of writing, in seconds since 1970.
    pub ctime_s: u64,
    /// The memory in use, in bytes.
    pub used_memory: u64,
    /// The snapshot's position in the replication history, if a node may want to continue from there.
    pub replication: Option<Replication<'a>>,
    /// Whether the RDB is the base of an append-only file.
    pub aof_base: bool,
}

/// A position in the replication history.
#[derive(Debug, Clone, Copy)]
pub struct Replication<'a> {
    /// The database selected in the replication stream, -1 if none.
    pub stream_db: i64,
    /// The replication id, 40 hexadecimal digits.
    pub id: &'a str,
    /// The replication offset.
    pub offset: i64,
    /// The offset after the last change of the data, if that is to be noted. Redis has no such field.
    pub changed_at: Option<i64>,
}

/// An RDB being written.
pub struct RdbWriter {
    encoder: Encoder,
    crc: Option<Crc64>,
}

impl RdbWriter {
    /// Creates a writer, and writes the RDB's signature.
    pub fn new(options: &WriteOptions) -> Self {
        let WriteOptions { version, compression, checksum } = *options;
        let mut encoder = Encoder::new(&EncodeOptions { version, compression });
        let header = match encoder.for_valkey {
            true => format!("VALKEY{VALKEY_VERSION:03}"),
            false => format!("REDIS{:04}", encoder.version()),
        };
        encoder.out.extend_from_slice(header.as_bytes());
        RdbWriter { encoder, crc: checksum.then(Crc64::default) }
    }

    /// Writes the auxiliary fields that Redis writes, in its order.
    pub fn preamble(&mut self, preamble: &Preamble<'_>) {
        self.aux(b"redis-ver", preamble.redis_version.as_bytes());
        self.aux_number(b"redis-bits", usize::BITS as i64);
        self.aux_number(b"ctime", preamble.ctime_s as i64);
        self.aux_number(b"used-mem", preamble.used_memory as i64);
        if let Some(Replication { stream_db, id, offset, changed_at }) = preamble.replication {
            self.aux_number(b"repl-stream-db", stream_db);
            self.aux(b"repl-id", id.as_bytes());
            self.aux_number(b"repl-offset", offset);
            changed_at.into_iter().for_each(|offset| self.aux_number(b"repl-changed-at", offset));
        }
        self.aux_number(b"aof-base", preamble.aof_base as i64);
    }

    /// Writes an auxiliary field.
    pub fn aux(&mut self, name: &[u8], value: &[u8]) {
        self.encoder.out.push(opcode::AUX);
        self.encoder.text(name);
        self.encoder.text(value);
    }

    /// Writes an auxiliary field whose value is a number.
    pub fn aux_number(&mut self, name: &[u8], value: i64) {
        self.encoder.out.push(opcode::AUX);
        self.encoder.text(name);
        self.encoder.number_text(value);
    }

    /// Writes the source of a function library.
    pub fn function(&mut self, source: &[u8]) {
        self.encoder.out.push(opcode::FUNCTION);
        self.encoder.text(source);
    }

    /// Begins a database, with the number of its keys, and of those that expire, as hints for the reader.
    pub fn select_db(&mut self, db: u32, keys: u64, expires: u64) {
        self.encoder.select_db(db);
        self.encoder.out.push(opcode::RESIZE_DB);
        self.encoder.length(keys);
        self.encoder.length(expires);
    }

    /// Appends keys that another encoder has written.
    pub fn append(&mut self, encoded: &[u8]) {
        self.encoder.out.extend_from_slice(encoded);
    }

    /// Writes a key with a value of any size, and hands what has been written to `write` whenever that has grown to
    /// `piece_bytes`. What is left in the end waits to be taken.
    ///
    /// # Errors
    /// Returns the first error from `write`.
    pub fn key_in_pieces<E>(
        &mut self,
        head: Head<'_>,
        value: ValueRef<'_>,
        piece_bytes: usize,
        write: &mut impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let RdbWriter { encoder, crc } = self;
        values::encode(encoder, head, value, &mut |encoder| {
            if encoder.buffered() < piece_bytes {
                return Ok(());
            }
            let piece = encoder.take();
            if let Some(crc) = crc {
                crc.update(&piece);
            }
            write(&piece)
        })
    }

    /// The encoder that writes the keys.
    pub fn keys(&mut self) -> &mut Encoder {
        &mut self.encoder
    }

    /// The number of buffered bytes that wait to be taken.
    pub fn buffered(&self) -> usize {
        self.encoder.out.len()
    }

    /// Takes the written bytes, and continues in `spare` (emptied), so that buffers can be reused.
    pub fn take(&mut self, mut spare: Vec<u8>) -> Vec<u8> {
        spare.clear();
        if let Some(crc) = &mut self.crc {
            crc.update(&self.encoder.out);
        }
        std::mem::replace(&mut self.encoder.out, spare)
    }

    /// Ends the RDB, and returns the bytes that have not been taken yet.
    pub fn finish(mut self) -> Vec<u8> {
        self.encoder.out.push(opcode::EOF);
        let mut last = self.take(Vec::new());
        last.extend_from_slice(&self.crc.map_or(0, |crc| crc.value()).to_le_bytes());
        last
    }
}
