//! The encodings of endpoints' messages.

use bytes::Bytes;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use serde::Serialize;
use serde::de::DeserializeOwned;

const NAMED_VERSION: u8 = 1;

/// Why a message cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// Its size, its version or its bincode is wrong.
    #[error(transparent)]
    Binary(#[from] CodecError),
    /// Its JSON is wrong.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

type Encoder<T> = fn(&T) -> Result<Vec<u8>, MessageError>;
type Decoder<T> = fn(&[u8]) -> Result<T, MessageError>;

/// The encoding of one message type.
pub struct Codec<T> {
    encoder: Encoder<T>,
    decoder: Decoder<T>,
    pub(super) bytes_max: usize,
}

impl<T> Clone for Codec<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Codec<T> {}

impl<T> Codec<T> {
    /// An encoding given by its two functions.
    pub const fn new(encoder: Encoder<T>, decoder: Decoder<T>) -> Self {
        Self { encoder, decoder, bytes_max: 64 << 10 }
    }

    /// Encodes a message and checks its size.
    pub fn encode(self, message: &T) -> Result<Vec<u8>, MessageError> {
        let bytes = (self.encoder)(message)?;
        self.check(bytes.len()).map(|()| bytes)
    }

    /// Checks a message's size and decodes it.
    pub fn decode(self, bytes: &[u8]) -> Result<T, MessageError> {
        self.check(bytes.len()).and_then(|()| (self.decoder)(bytes))
    }

    fn check(self, bytes: usize) -> Result<(), MessageError> {
        let bytes_max = self.bytes_max;
        if bytes > bytes_max { Err(CodecError::TooLarge { bytes, bytes_max }.into()) } else { Ok(()) }
    }
}

impl<T: Serialize + DeserializeOwned> Codec<T> {
    pub(super) const fn named() -> Self {
        Self::new(
            |message| {
                let mut bytes = vec![NAMED_VERSION];
                serde_json::to_writer(&mut bytes, message)?;
                Ok(bytes)
            },
            |bytes| match *bytes.first().ok_or(CodecError::Empty)? {
                NAMED_VERSION => Ok(serde_json::from_slice(&bytes[1..])?),
                found => Err(CodecError::Version { found, expected: NAMED_VERSION }.into()),
            },
        )
    }

    /// Bincode after a version byte.
    pub const fn bincode<const VERSION: u8>() -> Self {
        Self::new(
            |message| Ok(codec::encode(VERSION, message)?),
            |bytes| Ok(codec::decode(VERSION, bytes, bytes.len())?),
        )
    }

    /// JSON without a version byte.
    pub const fn json() -> Self {
        Self::new(|message| Ok(serde_json::to_vec(message)?), |bytes| Ok(serde_json::from_slice(bytes)?))
    }
}

impl Codec<()> {
    /// No bytes.
    pub const EMPTY: Self = Self::new(|()| Ok(Vec::new()), |_| Ok(()));
}

impl Codec<Bytes> {
    /// The bytes as they are.
    pub const RAW: Self = Self::new(|bytes| Ok(bytes.to_vec()), |bytes| Ok(Bytes::copy_from_slice(bytes)));
}

/// For `#[serde(with = "node_mesh::base64")]` on a `Vec<u8>` or `Bytes`, which JSON would write as a list of numbers.
pub mod base64 {
    use data_encoding::BASE64;
    use serde::{Deserialize as _, Deserializer, Serializer};

    /// Writes the bytes as a base64 string.
    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(bytes))
    }

    /// Reads a base64 string.
    pub fn deserialize<'de, D: Deserializer<'de>, T: From<Vec<u8>>>(deserializer: D) -> Result<T, D::Error> {
        BASE64.decode(String::deserialize(deserializer)?.as_bytes()).map(T::from).map_err(serde::de::Error::custom)
    }
}
