//! Private keys in every form that OpenSSL writes: PKCS #8, PKCS #1 and SEC 1, each with or without a passphrase.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use md5::{Digest, Md5};
use pem::Pem;
use pkcs8::pkcs5::pbes2::Kdf;
use redoubt_wire::secret::Secret;
use rustls::pki_types::PrivateKeyDer;

use super::SetupError;
use super::files::File;

/// The most rounds in which a passphrase becomes a key. OpenSSL takes 2,048 with PBKDF2, and half a million with scrypt.
const MOST_ROUNDS: u64 = 10_000_000;

/// Reads the first private key in the file.
pub(super) fn read(
    file: File<'_>,
    passphrase: Option<&Secret>,
) -> Result<PrivateKeyDer<'static>, SetupError> {
    let blocks = file.blocks()?;
    let Some(block) = blocks.iter().find(|block| block.tag().ends_with("PRIVATE KEY")) else {
        let found = blocks[0].tag().escape_debug();
        return Err(file.error(format!("holds a {found}, and no private key. Name the key's file")));
    };
    decode(file, block, passphrase, MOST_ROUNDS)
}

/// Reads the key in one `block` of the file.
pub(super) fn decode(
    file: File<'_>,
    block: &Pem,
    passphrase: Option<&Secret>,
    most_rounds: u64,
) -> Result<PrivateKeyDer<'static>, SetupError> {
    let directive = file.directive;
    let passphrase = || {
        let missing = || file.error(format!("is encrypted. Give its passphrase in {directive}-pass"));
        passphrase.map(|secret| secret.0.as_slice()).ok_or_else(missing)
    };
    let unsupported = || {
        file.error(
            "is encrypted in a way that is not supported. Convert it with 'openssl pkcs8 -topk8 -v2 aes256'",
        )
    };
    let wrong =
        || file.error(format!("cannot be decrypted with the passphrase in {directive}-pass. Correct that"));
    let der = if block.tag() == "ENCRYPTED PRIVATE KEY" {
        let encrypted =
            pkcs8::EncryptedPrivateKeyInfoRef::try_from(block.contents()).map_err(|_| unsupported())?;
        let rounds = encrypted.encryption_algorithm.pbes2().and_then(|scheme| rounds(&scheme.kdf));
        if rounds.ok_or_else(unsupported)? > most_rounds {
            return Err(file.error(format!(
                "takes more than {most_rounds} rounds to decrypt. Convert it with 'openssl pkcs8 -topk8 -v2 aes256'"
            )));
        }
        encrypted.decrypt(passphrase()?).map_err(|_| wrong())?.as_bytes().to_vec()
    } else if let Some(header) = block.headers().get("DEK-Info") {
        let der = decrypt_traditional(block, header, passphrase()?).ok_or_else(unsupported)?;
        // Check that the key parses: one wrong passphrase in 256 yields valid padding.
        der.filter(|der| PrivateKeyDer::try_from(der.as_slice()).is_ok()).ok_or_else(wrong)?
    } else {
        block.contents().to_vec()
    };
    match block.tag() {
        "PRIVATE KEY" | "ENCRYPTED PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(der.into())),
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
        other => Err(file.error(format!(
            "holds a {}, which TLS cannot use. Name the key that the certificate was issued for",
            other.escape_debug()
        ))),
    }
}

/// The work that a key's file asks for; `None` if its numbers make no sense. A round of scrypt also takes 32 bytes of memory.
fn rounds(derivation: &Kdf) -> Option<u64> {
    match derivation {
        Kdf::Pbkdf2(it) => Some(it.iteration_count.into()),
        Kdf::Scrypt(it) if it.cost_parameter.is_power_of_two() => Some(
            it.cost_parameter.saturating_mul(4 * u64::from(it.block_size) * u64::from(it.parallelization)),
        ),
        _ => None,
    }
}

/// Decrypts a key in OpenSSL's traditional form, whose `header` names the cipher and its initial vector.
///
/// Returns `None` for an unknown cipher, and `Some(None)` for a wrong passphrase.
fn decrypt_traditional(block: &Pem, header: &str, passphrase: &[u8]) -> Option<Option<Vec<u8>>> {
    let (cipher, hex) = header.split_once(',')?;
    let digits = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let iv: Vec<u8> = (0..hex.len()).step_by(2).map(digits).collect::<Option<_>>()?;
    let salt = iv.get(..8)?;
    let first = Md5::new().chain_update(passphrase).chain_update(salt).finalize();
    let second = Md5::new().chain_update(first).chain_update(passphrase).chain_update(salt).finalize();
    let key = [first, second].concat();
    let encrypted = block.contents();
    Some(match cipher {
        "AES-128-CBC" => decrypt::<aes::Aes128>(&key[..16], &iv, encrypted),
        "AES-192-CBC" => decrypt::<aes::Aes192>(&key[..24], &iv, encrypted),
        "AES-256-CBC" => decrypt::<aes::Aes256>(&key, &iv, encrypted),
        "DES-EDE3-CBC" => decrypt::<des::TdesEde3>(&key[..24], &iv, encrypted),
        _ => return None,
    })
}

fn decrypt<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], bytes: &[u8]) -> Option<Vec<u8>> {
    cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(bytes).ok()
}
