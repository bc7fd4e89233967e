//! Binary encoding (bincode) of frames and records. Each starts with a format version, and decoding always has a size
//! limit.
//!
//! Integers are variable-length and little-endian (bincode 2 `standard`). A decoder refuses trailing bytes, so that one
//! value has one encoding where it is compared or hashed. Types that are encoded here must not skip fields
//! (`skip_serializing_if`): the encoding is not self-describing.

use bincode::config;
use serde::{Serialize, de::DeserializeOwned};

/// The largest frame or record that is ever decoded, in bytes. Snapshots and artifacts are streams, not frames.
pub const FRAME_BYTES_MAX: usize = 4 << 20;
/// Initial buffer capacity, so that small encodings never reallocate.
const FIRST_BYTES: usize = 64;

/// An encoding or decoding failure.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// Longer than the caller's bound.
    #[error("{bytes} bytes exceed the limit of {bytes_max}")]
    TooLarge {
        /// The actual size.
        bytes: usize,
        /// The size limit.
        bytes_max: usize,
    },
    /// No bytes at all.
    #[error("the frame is empty: a format version was expected")]
    Empty,
    /// The format version is not the one that the reader supports.
    #[error("unsupported format version {found}: expected {expected}")]
    Version {
        /// The version byte.
        found: u8,
        /// The version that the reader supports.
        expected: u8,
    },
    /// The bytes do not decode as the expected type.
    #[error("the bytes are not a valid {what}")]
    Malformed {
        /// The type that was expected.
        what: &'static str,
        /// The decoder's error.
        #[source]
        source: bincode::error::DecodeError,
    },
    /// Bytes are left over after the value.
    #[error("{count} bytes are left over after the {what}")]
    Trailing {
        /// Number of trailing bytes.
        count: usize,
        /// The type that was read.
        what: &'static str,
    },
    /// The bytes decode, but are not the value's canonical encoding.
    #[error("the bytes are not the canonical encoding of a {what}")]
    Rewritten {
        /// The type that was read.
        what: &'static str,
    },
    /// The value cannot be encoded.
    #[error("the value cannot be encoded")]
    Encode(#[source] bincode::error::EncodeError),
}

/// Encodes `value` after one byte of format `version`.
///
/// # Errors
/// [`CodecError::Encode`] for types that bincode cannot write.
pub fn encode<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::with_capacity(FIRST_BYTES);
    out.push(version);
    bincode::serde::encode_into_std_write(value, &mut out, config::standard()).map_err(CodecError::Encode)?;
    Ok(out)
}

/// Decodes a value of format `version` from all of `bytes`, which may be `bytes_max` long at most.
///
/// # Errors
/// Every [`CodecError`] but `Encode`; nothing is allocated beyond `bytes_max`.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8], bytes_max: usize) -> Result<T, CodecError> {
    match decode_head(version, bytes, bytes_max)? {
        (value, 0) => Ok(value),
        (_, count) => Err(CodecError::Trailing { count, what: std::any::type_name::<T>() }),
    }
}

/// Decodes a value of format `version` from the start of `bytes`, and returns the number of trailing bytes. These may
/// be fields added by a later release.
///
/// # Errors
/// Like [`decode`], except that trailing bytes are allowed.
pub fn decode_head<T: DeserializeOwned>(version: u8, bytes: &[u8], bytes_max: usize) -> Result<(T, usize), CodecError> {
    let bytes_max = bytes_max.min(FRAME_BYTES_MAX);
    if bytes.len() > bytes_max {
        return Err(CodecError::TooLarge { bytes: bytes.len(), bytes_max });
    }
    let (&found, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if found != version {
        return Err(CodecError::Version { found, expected: version });
    }
    decode_unversioned(body)
}

/// Encodes a part of a frame, which has no version of its own.
pub fn encode_unversioned<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    bincode::serde::encode_to_vec(value, config::standard()).map_err(CodecError::Encode)
}

/// Decodes a value from the start of `bytes`, and returns the number of trailing bytes.
pub fn decode_unversioned<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), CodecError> {
    let what = std::any::type_name::<T>();
    let limits = config::standard().with_limit::<FRAME_BYTES_MAX>();
    let (value, used) =
        bincode::serde::decode_from_slice(bytes, limits).map_err(|source| CodecError::Malformed { what, source })?;
    Ok((value, bytes.len() - used))
}

/// For `#[serde(with = "codec::bytes")]` on a `Vec<u8>`: written and read in one piece instead of byte by byte. The encoding is
/// the same: the length, then the bytes.
pub mod bytes {
    use serde::de::{Deserializer, Error, SeqAccess, Visitor};
    use serde::ser::Serializer;
    use std::fmt;

    /// Maximum capacity to preallocate if a format delivers the bytes one by one.
    const AHEAD_MAX: usize = 4096;

    /// Serializes `bytes` as one byte string.
    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    /// Deserializes a byte string or a sequence of bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        deserializer.deserialize_byte_buf(Bytes)
    }

    struct Bytes;

    impl<'de> Visitor<'de> for Bytes {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }

        fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
            Ok(bytes)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<u8>, A::Error> {
            let mut bytes = Vec::with_capacity(items.size_hint().unwrap_or(0).min(AHEAD_MAX));
            while let Some(byte) = items.next_element()? {
                bytes.push(byte);
            }
            Ok(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct One(#[serde(with = "bytes")] Vec<u8>, u16);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Each(Vec<u8>, u16);

    #[test]
    fn byte_strings_encode_like_byte_sequences() {
        for length in [0, 1, 250, 251, 70_000] {
            let content: Vec<u8> = (0..length).map(|at: u32| at as u8).collect();
            let (one, each) = (One(content.clone(), 7), Each(content, 7));
            let wire = encode(1, &one).expect("encodes");
            assert_eq!(wire, encode(1, &each).expect("encodes"));
            assert_eq!(decode::<One>(1, &wire, FRAME_BYTES_MAX).expect("decodes"), one);
            assert!(decode::<One>(1, &wire[..wire.len() - 3], FRAME_BYTES_MAX).is_err());
        }
        let lie = [&[1, 253][..], &u64::MAX.to_le_bytes()].concat();
        assert!(decode::<One>(1, &lie, FRAME_BYTES_MAX).is_err(), "an oversized length is refused before allocating");
    }
}
