//! The bytes of an object: compressed, encrypted, and bound to its name.
//!
//! ```text
//! "RDA1"   32 bytes of salt   ChaCha20-Poly1305 of a zstd frame, with the name as associated data
//! ```
//!
//! HKDF-SHA-256 derives the key from the secret and the salt. Each key is used once, so the nonce is zero.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

const MAGIC: &[u8] = b"RDA1";
const HEAD_BYTES: usize = MAGIC.len() + 32;
/// The archiver shares its host with a master, so speed counts for more than size.
const ZSTD_LEVEL: i32 = 1;
/// No object is larger than this, sealed or open.
pub(crate) const OBJECT_BYTES: u64 = 32 << 20;

/// The secret of an archive. It has to be random, since nothing slows down guessing.
#[derive(Clone)]
pub struct Secret(pub String);

impl Secret {
    fn key(&self, head: &[u8]) -> (LessSafeKey, Nonce) {
        let source = Salt::new(HKDF_SHA256, head).extract(self.0.as_bytes());
        let key = source.expand(&[b"redoubt archive"], &CHACHA20_POLY1305).expect("one key is short enough");
        (LessSafeKey::new(UnboundKey::from(key)), Nonce::assume_unique_for_key([0; 12]))
    }

    /// Makes the object with this name and content.
    pub fn seal(&self, name: &str, plain: &[u8]) -> Vec<u8> {
        let mut object = Vec::with_capacity(2 * HEAD_BYTES + zstd::zstd_safe::compress_bound(plain.len()));
        object.extend(MAGIC.iter().chain(&rand::random::<[u8; 32]>()));
        let mut end = std::io::Cursor::new(&mut object);
        end.set_position(HEAD_BYTES as u64);
        zstd::zstd_safe::compress(&mut end, plain, ZSTD_LEVEL).expect("there is room for the worst case");
        let (head, body) = object.split_at_mut(HEAD_BYTES);
        let (key, nonce) = self.key(head);
        let tag =
            key.seal_in_place_separate_tag(nonce, Aad::from(name), body).expect("an object is short enough");
        object.extend(tag.as_ref());
        object
    }

    /// The content of an object, unless it was changed, renamed, or sealed with another secret.
    pub fn open(&self, name: &str, mut object: Vec<u8>) -> Option<Vec<u8>> {
        let (head, body) = object.split_at_mut_checked(HEAD_BYTES)?;
        let (key, nonce) = self.key(head);
        let frame = key.open_in_place(nonce, Aad::from(name), body).ok()?;
        let bytes =
            zstd::zstd_safe::get_frame_content_size(frame).ok()?.filter(|bytes| *bytes <= OBJECT_BYTES)?;
        zstd::bulk::decompress(frame, bytes as usize).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unchanged_object_opens_with_its_name_and_secret() {
        let (secret, plain) = (Secret("one".into()), b"a value, ".repeat(100));
        let object = secret.seal("name", &plain);
        assert!(object.len() < 100 && !object.windows(5).any(|part| part == b"value"));
        assert_ne!(object, secret.seal("name", &plain));
        assert_eq!(secret.open("name", object.clone()), Some(plain));
        assert_eq!(secret.open("other", object.clone()), None);
        assert_eq!(Secret("two".into()).open("name", object.clone()), None);
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            assert_eq!(
                (secret.open("name", changed), secret.open("name", object[..at].into())),
                (None, None)
            );
        }
    }
}
