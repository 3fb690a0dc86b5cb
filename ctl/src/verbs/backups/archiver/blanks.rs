//! Keeps the replies of a proxy's clients out of the archive.
//!
//! The stream's notes about sessions hold such replies, also those of reads. Their texts are uploaded as zeros, so that the
//! offsets go on counting bytes.

use std::collections::VecDeque;
use std::ops::Range;

use redoubt_admin::transfer::spool::Extent;
use redoubt_replication::sessions::note_text;

/// The parts of a stream that have to be blanked, in order.
#[derive(Default)]
pub struct Blanks(VecDeque<Range<u64>>);

impl Blanks {
    /// Takes the next command, which ends at the offset `end`. `far` has its arguments that have stayed on disk.
    pub fn handle(&mut self, args: &[&[u8]], far: &[Extent], end: u64) {
        if let Some(text) = note_text(args) {
            let bytes = Extent::behind(text, far).map_or(text.len() as u64, Extent::bytes);
            let text_end = end - "\r\n".len() as u64;
            self.0.push_back(text_end - bytes..text_end);
        }
    }

    /// Blanks a piece of the stream that begins at `offset`.
    pub fn apply(&self, offset: u64, piece: &mut [u8]) {
        let end = offset + piece.len() as u64;
        for blank in self.0.range(self.first_after(offset)..).take_while(|blank| blank.start < end) {
            piece[blank.start.saturating_sub(offset) as usize..(blank.end.min(end) - offset) as usize]
                .fill(0);
        }
    }

    /// Forgets the parts that end before `offset`.
    pub fn release(&mut self, offset: u64) {
        self.0.drain(..self.first_after(offset));
    }

    fn first_after(&self, offset: u64) -> usize {
        self.0.partition_point(|blank| blank.end <= offset)
    }
}

#[cfg(test)]
mod tests {
    use redoubt_admin::transfer::spool::{Command, Cursor, Spool};
    use redoubt_wire::resp::value::encode_command;

    use super::*;

    /// Notes whose texts repeat `byte`, between writes of a value that looks like a note.
    fn stream(byte: u8) -> Vec<u8> {
        let note = |text: &[u8]| {
            let mut bytes = Vec::new();
            encode_command(&mut bytes, &[b"REPLCONF", &b"capa"[..], b"session", b"capa", text]);
            bytes
        };
        let mut bytes = Vec::new();
        for length in [16, 5 << 20, 1000] {
            bytes.extend(note(&vec![byte; length]));
            encode_command(&mut bytes, &[b"SET", &b"key"[..], &note(b"a value")]);
        }
        bytes
    }

    #[test]
    fn only_the_texts_of_notes_are_blanked_wherever_the_pieces_end() {
        let (spool, mut bytes) = (Spool::new(100), stream(b'x'));
        spool.append(&bytes).unwrap();
        let (mut cursor, mut command, mut blanks) =
            (Cursor::new(&spool, 100), Command::default(), Blanks::default());
        while cursor.command(&mut command).unwrap() {
            blanks.handle(&command.args(), &command.far, cursor.at);
        }
        for (offset, piece) in (100..).step_by(61).zip(bytes.chunks_mut(61)) {
            blanks.release(offset);
            blanks.apply(offset, piece);
        }
        assert!(bytes == stream(0) && blanks.0.len() <= 1);
    }
}
