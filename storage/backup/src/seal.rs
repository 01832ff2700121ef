//! Names, compresses and encrypts repository objects.
//!
//! An object consists of a key index, 24 random bytes, and the AES-256-GCM ciphertext and tag of a
//! codec byte and the data. The object's key is derived from the random bytes, so no key is used
//! twice. Its name is authenticated, so objects cannot be swapped.

use std::io;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::store::OBJECT_BYTES_MAX;

const HEADER_BYTES: usize = 25;
const TAG_BYTES: usize = 16;
const CODEC_PLAIN: u8 = 0;
/// Followed by the length as a little-endian `u32`, and a block of LZ4.
const CODEC_LZ4: u8 = 1;

/// The keyed hash of a blob's content.
pub(crate) type BlobId = [u8; 32];

/// The keys for a repository's content. They are stored in its keyring, encrypted with the node
/// key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Keys {
    blobs: [u8; 32],
    instances: [u8; 32],
    /// The encryption keys. New objects are encrypted with the last key.
    objects: Vec<[u8; 32]>,
}

fn random_key() -> io::Result<[u8; 32]> {
    let mut key = [0; 32];
    SystemRandom::new()
        .fill(&mut key)
        .map_err(|_| io::Error::other("there are no random numbers"))?;
    Ok(key)
}

impl Keys {
    pub(crate) fn generate() -> io::Result<Self> {
        Ok(Self { blobs: random_key()?, instances: random_key()?, objects: vec![random_key()?] })
    }

    /// The keys that encrypt only the keyring.
    pub(crate) fn from_node_key(node_key: &str) -> Self {
        let key = blake3::derive_key("gantry backup 1: keyring", node_key.as_bytes());
        Self { blobs: [0; 32], instances: [0; 32], objects: vec![key] }
    }

    /// Adds a key, so that the earlier keys cannot decrypt new objects.
    pub(crate) fn rotate(&mut self) -> io::Result<()> {
        if self.objects.len() > u8::MAX.into() {
            return Err(io::Error::other("it has been changed 255 times; use a new repository"));
        }
        self.objects.push(random_key()?);
        Ok(())
    }

    pub(crate) fn hash_blob(&self, content: &[u8]) -> BlobId {
        blake3::keyed_hash(&self.blobs, content).into()
    }

    pub(crate) fn hash_name(&self, instance: &str) -> String {
        blake3::keyed_hash(&self.instances, instance.as_bytes()).to_hex()[..32].to_owned()
    }

    fn cipher(&self, header: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let parent_key = self.objects.get(usize::from(header[0]))?;
        let key = UnboundKey::new(&AES_256_GCM, blake3::keyed_hash(parent_key, header).as_bytes());
        Some((LessSafeKey::new(key.ok()?), Nonce::assume_unique_for_key([0; 12])))
    }

    /// Builds the object in `buffer`, whose previous content is ignored.
    pub(crate) fn seal<'a>(
        &self,
        name: &str,
        content: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<&'a [u8]> {
        let encryption_error = || io::Error::other("encryption has failed");
        let compressed_max = lz4_flex::block::get_maximum_output_size(content.len());
        buffer.resize(buffer.len().max(HEADER_BYTES + 5 + compressed_max + TAG_BYTES), 0);
        let (header, rest) = buffer.split_at_mut(HEADER_BYTES);
        header[0] = self.objects.len().saturating_sub(1) as u8;
        SystemRandom::new().fill(&mut header[1..]).map_err(|_| encryption_error())?;
        let compressed = lz4_flex::block::compress_into(content, &mut rest[5..]);
        let length =
            if let Some(n_bytes) = compressed.ok().filter(|n_bytes| n_bytes + 4 < content.len()) {
                rest[0] = CODEC_LZ4;
                rest[1..5].copy_from_slice(&(content.len() as u32).to_le_bytes());
                5 + n_bytes
            } else {
                rest[0] = CODEC_PLAIN;
                rest[1..=content.len()].copy_from_slice(content);
                1 + content.len()
            };
        let (key, nonce) = self.cipher(header).ok_or_else(encryption_error)?;
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(name), &mut rest[..length]);
        rest[length..][..TAG_BYTES].copy_from_slice(tag.map_err(|_| encryption_error())?.as_ref());
        Ok(&buffer[..HEADER_BYTES + length + TAG_BYTES])
    }

    /// Decrypts an object. Returns `None` if it is damaged or belongs to another name or key.
    pub(crate) fn open(&self, name: &str, mut object: Vec<u8>) -> Option<Vec<u8>> {
        let decrypted = self.decrypt(name, &mut object)?;
        let mut content = vec![0; decrypted.length.min(OBJECT_BYTES_MAX as usize)];
        decrypted.unpack(&mut content)?;
        Some(content)
    }

    /// Like [`Self::open`], but in place, and without decompressing.
    pub(crate) fn decrypt<'a>(&self, name: &str, object: &'a mut [u8]) -> Option<Decrypted<'a>> {
        let (header, body) = object.split_at_mut_checked(HEADER_BYTES)?;
        let (key, nonce) = self.cipher(header)?;
        match key.open_in_place(nonce, Aad::from(name), body).ok()?.split_first()? {
            (&CODEC_PLAIN, data) => Some(Decrypted { data, length: data.len(), is_lz4: false }),
            (&CODEC_LZ4, rest) => {
                let (length, data) = rest.split_first_chunk()?;
                Some(Decrypted { data, length: u32::from_le_bytes(*length) as usize, is_lz4: true })
            }
            _ => None,
        }
    }
}

/// The data of an object.
pub(crate) struct Decrypted<'a> {
    data: &'a [u8],
    /// The length of the content.
    length: usize,
    is_lz4: bool,
}

impl Decrypted<'_> {
    /// Writes the content to the start of `buffer`. Returns `None` if it is damaged or too long.
    pub(crate) fn unpack<'a>(&self, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        let content = buffer.get_mut(..self.length)?;
        if !self.is_lz4 {
            content.copy_from_slice(self.data);
        } else if lz4_flex::block::decompress_into(self.data, content).ok()? != self.length {
            return None;
        }
        Some(content)
    }
}
