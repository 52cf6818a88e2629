//! Decrypts private keys that are protected with a password, in the PEM forms that OpenSSL writes.
//!
//! These are PKCS #8 with PBES2 (OpenSSL's default), with the PKCS #12 schemes (RocketMQ's TLS guide uses
//! PBE-SHA1-RC4-128) or with PBE-MD5-DES (the default of OpenSSL 1.0), and the traditional form with a `DEK-Info`
//! header. The weak ciphers only read local files; connections never use them.

use aws_lc_rs::{digest, pbkdf2};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _, StreamCipher as _};
use md5::{Digest as _, Md5};
use std::num::NonZeroU32;
use yasna::models::ObjectIdentifier;
use yasna::{ASN1Error, BERReader};

/// Maximum key derivation iterations, so that a corrupt count cannot block the process for hours.
const ITERATIONS_MAX: u32 = 10_000_000;

/// Why an encrypted key cannot be read. No variant contains key material or the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    #[error("the password is wrong")]
    WrongPassword,
    #[error("the file is corrupt")]
    Corrupt,
    #[error("its algorithm {0} is not supported; convert it: openssl pkcs8 -topk8 -v2 aes-256-cbc -in KEY -out NEW")]
    Unsupported(String),
}

impl From<ASN1Error> for DecryptError {
    fn from(_error: ASN1Error) -> DecryptError {
        DecryptError::Corrupt
    }
}

/// An encrypted private key.
pub(super) struct EncryptedKey(pem::Pem);

impl EncryptedKey {
    /// Returns the first encrypted key of a PEM file.
    pub(super) fn find(file: &[u8]) -> Option<EncryptedKey> {
        let is_encrypted =
            |block: &pem::Pem| block.tag() == "ENCRYPTED PRIVATE KEY" || block.headers().get("DEK-Info").is_some();
        pem::parse_many(file)
            .ok()?
            .into_iter()
            .find(is_encrypted)
            .map(EncryptedKey)
    }

    /// Returns the key in DER form.
    pub(super) fn decrypt(&self, password: &str) -> Result<Vec<u8>, DecryptError> {
        let key = match self.0.headers().get("DEK-Info") {
            Some(header) => traditional(header, password, self.0.contents())?,
            None => pkcs8(self.0.contents(), password)?,
        };
        // A wrong password can yield valid padding, and a stream cipher has none.
        let is_sequence = key.first() == Some(&0x30) && yasna::parse_der(&key, |reader| reader.read_der()).is_ok();
        is_sequence.then_some(key).ok_or(DecryptError::WrongPassword)
    }
}

#[derive(Clone, Copy)]
enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    Des,
    TripleDes,
    Rc4,
}

impl Cipher {
    fn key_size(self) -> usize {
        match self {
            Cipher::Des => 8,
            Cipher::Aes128 | Cipher::Rc4 => 16,
            Cipher::Aes192 | Cipher::TripleDes => 24,
            Cipher::Aes256 => 32,
        }
    }

    /// Decrypts with the first [`Cipher::key_size`] bytes of `key`.
    fn decrypt(self, key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let key = key.get(..self.key_size()).ok_or(DecryptError::Corrupt)?;
        match self {
            Cipher::Aes128 => decrypt_cbc::<aes::Aes128>(key, iv, data),
            Cipher::Aes192 => decrypt_cbc::<aes::Aes192>(key, iv, data),
            Cipher::Aes256 => decrypt_cbc::<aes::Aes256>(key, iv, data),
            Cipher::Des => decrypt_cbc::<des::Des>(key, iv, data),
            Cipher::TripleDes => decrypt_cbc::<des::TdesEde3>(key, iv, data),
            Cipher::Rc4 => {
                let mut cipher = rc4::Rc4::new_from_slice(key).map_err(|_length| DecryptError::Corrupt)?;
                let mut plain = data.to_vec();
                cipher.apply_keystream(&mut plain);
                Ok(plain)
            }
        }
    }
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, DecryptError> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).map_err(|_length| DecryptError::Corrupt)?;
    let mut buffer = data.to_vec();
    let plain = cipher.decrypt_padded::<Pkcs7>(&mut buffer);
    plain
        .map(<[u8]>::to_vec)
        .map_err(|_padding| DecryptError::WrongPassword)
}

/// An `AlgorithmIdentifier`.
struct Algorithm {
    id: ObjectIdentifier,
    /// The DER-encoded algorithm parameters.
    parameters: Vec<u8>,
}

impl Algorithm {
    fn read(reader: BERReader<'_, '_>) -> Result<Algorithm, ASN1Error> {
        reader.read_sequence(|fields| {
            Ok(Algorithm {
                id: fields.next().read_oid()?,
                parameters: fields.read_optional(|field| field.read_der())?.unwrap_or_default(),
            })
        })
    }

    fn unsupported(&self) -> DecryptError {
        DecryptError::Unsupported(self.id.to_string())
    }

    /// Reads the parameters of a key derivation: the salt, the iteration count and, for PBKDF2, the hash.
    fn derivation(&self) -> Result<(Vec<u8>, NonZeroU32, Option<Algorithm>), DecryptError> {
        let (salt, iterations, hash) = yasna::parse_der(&self.parameters, |reader| {
            reader.read_sequence(|fields| {
                let (salt, iterations) = (fields.next().read_bytes()?, fields.next().read_u32()?);
                let _key_size = fields.read_optional(|field| field.read_u32())?;
                Ok((salt, iterations, fields.read_optional(Algorithm::read)?))
            })
        })?;
        let iterations = NonZeroU32::new(iterations).filter(|count| count.get() <= ITERATIONS_MAX);
        Ok((salt, iterations.ok_or(DecryptError::Corrupt)?, hash))
    }
}

/// Decrypts an `EncryptedPrivateKeyInfo` (RFC 5958).
fn pkcs8(der: &[u8], password: &str) -> Result<Vec<u8>, DecryptError> {
    let (scheme, data) = yasna::parse_der(der, |reader| {
        reader.read_sequence(|fields| Ok((Algorithm::read(fields.next())?, fields.next().read_bytes()?)))
    })?;
    let pkcs12 = |cipher: Cipher| {
        let (salt, iterations, _hash) = scheme.derivation()?;
        let derive = |purpose| pkcs12_derive(password, &salt, iterations, purpose);
        cipher.decrypt(&derive(1), &derive(2)[..8], &data)
    };
    match scheme.id.components().as_slice() {
        [1, 2, 840, 113_549, 1, 5, 13] => pbes2(&scheme.parameters, password, &data),
        [1, 2, 840, 113_549, 1, 12, 1, 1] => pkcs12(Cipher::Rc4),
        [1, 2, 840, 113_549, 1, 12, 1, 3] => pkcs12(Cipher::TripleDes),
        [1, 2, 840, 113_549, 1, 5, 3] => {
            let (salt, iterations, _hash) = scheme.derivation()?;
            let first = Md5::digest([password.as_bytes(), &salt].concat());
            let derived = (1..iterations.get()).fold(first, |digest, _round| Md5::digest(digest));
            Cipher::Des.decrypt(&derived, &derived[8..], &data)
        }
        _ => Err(scheme.unsupported()),
    }
}

/// Decrypts with PBES2 (RFC 8018).
fn pbes2(parameters: &[u8], password: &str, data: &[u8]) -> Result<Vec<u8>, DecryptError> {
    let (derivation, encryption) = yasna::parse_der(parameters, |reader| {
        reader.read_sequence(|fields| Ok((Algorithm::read(fields.next())?, Algorithm::read(fields.next())?)))
    })?;
    if derivation.id.components() != &[1, 2, 840, 113_549, 1, 5, 12] {
        return Err(derivation.unsupported());
    }
    let (salt, iterations, hash) = derivation.derivation()?;
    let hash = match hash.as_ref().map(|hash| (hash, hash.id.components().as_slice())) {
        None | Some((_, [1, 2, 840, 113_549, 2, 7])) => pbkdf2::PBKDF2_HMAC_SHA1,
        Some((_, [1, 2, 840, 113_549, 2, 9])) => pbkdf2::PBKDF2_HMAC_SHA256,
        Some((_, [1, 2, 840, 113_549, 2, 10])) => pbkdf2::PBKDF2_HMAC_SHA384,
        Some((_, [1, 2, 840, 113_549, 2, 11])) => pbkdf2::PBKDF2_HMAC_SHA512,
        Some((other, _)) => return Err(other.unsupported()),
    };
    let cipher = match encryption.id.components().as_slice() {
        [2, 16, 840, 1, 101, 3, 4, 1, 2] => Cipher::Aes128,
        [2, 16, 840, 1, 101, 3, 4, 1, 22] => Cipher::Aes192,
        [2, 16, 840, 1, 101, 3, 4, 1, 42] => Cipher::Aes256,
        [1, 2, 840, 113_549, 3, 7] => Cipher::TripleDes,
        _ => return Err(encryption.unsupported()),
    };
    let iv = yasna::parse_der(&encryption.parameters, |reader| reader.read_bytes())?;
    let mut key = [0; 32];
    pbkdf2::derive(hash, iterations, &salt, password.as_bytes(), &mut key);
    cipher.decrypt(&key, &iv, data)
}

/// Derives 40 bytes as in RFC 7292, appendix B.2, with SHA-1. `purpose` is 1 for a key and 2 for an IV.
fn pkcs12_derive(password: &str, salt: &[u8], iterations: NonZeroU32, purpose: u8) -> Vec<u8> {
    const BLOCK: usize = 64;
    let sha1 = |bytes: &[u8]| digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let filled = |bytes: &[u8]| -> Vec<u8> {
        let size = bytes.len().next_multiple_of(BLOCK);
        bytes.iter().copied().cycle().take(size).collect()
    };
    let password: Vec<u8> = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
    let mut input = [filled(salt), filled(&password)].concat();
    let mut derived = Vec::new();
    for _part in 0..2 {
        let first = sha1(&[&[purpose; BLOCK], input.as_slice()].concat());
        let part = (1..iterations.get()).fold(first, |digest, _round| sha1(digest.as_ref()));
        derived.extend_from_slice(part.as_ref());
        let addend = filled(part.as_ref());
        for block in input.chunks_mut(BLOCK) {
            let mut carry = true;
            for (byte, added) in block.iter_mut().zip(&addend).rev() {
                (*byte, carry) = byte.carrying_add(*added, carry);
            }
        }
    }
    derived
}

/// Decrypts OpenSSL's traditional form, whose header is `CIPHER,IV`.
fn traditional(header: &str, password: &str, data: &[u8]) -> Result<Vec<u8>, DecryptError> {
    let (name, iv) = header.trim().split_once(',').ok_or(DecryptError::Corrupt)?;
    let cipher = match name {
        "AES-128-CBC" => Cipher::Aes128,
        "AES-192-CBC" => Cipher::Aes192,
        "AES-256-CBC" => Cipher::Aes256,
        "DES-CBC" => Cipher::Des,
        "DES-EDE3-CBC" => Cipher::TripleDes,
        other => return Err(DecryptError::Unsupported(other.to_owned())),
    };
    let byte = |at: usize| u8::from_str_radix(iv.get(at..at + 2)?, 16).ok();
    let iv: Option<Vec<u8>> = (0..iv.len()).step_by(2).map(byte).collect();
    let iv = iv.ok_or(DecryptError::Corrupt)?;
    let seed = [password.as_bytes(), iv.get(..8).ok_or(DecryptError::Corrupt)?].concat();
    let first = Md5::digest(&seed);
    let second = Md5::digest([&first[..], &seed].concat());
    cipher.decrypt(&[first, second].concat(), &iv, data)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = include_str!("testdata/encrypted-keys.pem");

    #[test]
    fn every_form_that_openssl_writes_decrypts_only_with_its_password() {
        let mut blocks = KEYS.split("\n# ");
        let plain = blocks.next().unwrap();
        assert!(EncryptedKey::find(plain.as_bytes()).is_none());
        let plain = pem::parse(plain).unwrap().into_contents();
        // The private number of a P-256 key in PKCS #8. The traditional form wraps it differently.
        let secret = &plain[36..68];
        assert_eq!(blocks.clone().count(), 9);
        for block in blocks {
            let command = block.lines().next().unwrap();
            let key = EncryptedKey::find(block.as_bytes()).expect(command);
            let decrypted = key.decrypt("pässword").expect(command);
            assert!(decrypted.windows(32).any(|bytes| bytes == secret), "{command}");
            assert_eq!(key.decrypt("password"), Err(DecryptError::WrongPassword), "{command}");
        }
    }

    #[test]
    fn a_truncated_key_is_corrupt() {
        let EncryptedKey(block) = EncryptedKey::find(KEYS.as_bytes()).unwrap();
        for length in 0..block.contents().len() {
            assert_eq!(pkcs8(&block.contents()[..length], "x"), Err(DecryptError::Corrupt));
        }
    }
}
