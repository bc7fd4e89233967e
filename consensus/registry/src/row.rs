//! Typed reads and writes of rows in the registry's state.

use super::keys;
use super::kv::{KvRead, KvWrite};
use consensus_base::codec;
use consensus_base::time::Timestamp;
use serde::{Serialize, de::DeserializeOwned};

/// Reads and decodes the value of `key`.
pub(super) fn load<T: DeserializeOwned>(kv: &dyn KvRead, key: &[u8]) -> Option<T> {
    let bytes = kv.get(key)?;
    Some(codec::decode(keys::ROW_VERSION, &bytes, codec::FRAME_BYTES_MAX).expect("this replica wrote the row"))
}

/// All rows of a table, by key.
pub(super) fn rows<T: DeserializeOwned>(kv: &dyn KvRead, table: u8) -> Vec<T> {
    let mut rows = Vec::new();
    kv.scan(&[table], &[table + 1], &mut |_, value| {
        rows.push(codec::decode(keys::ROW_VERSION, value, codec::FRAME_BYTES_MAX).expect("this replica wrote the row"));
        true
    });
    rows
}

/// Writes the value under a key.
pub(super) fn store<T: Serialize>(kv: &mut dyn KvWrite, key: Vec<u8>, value: &T) {
    kv.put(key, codec::encode(keys::ROW_VERSION, value).expect("stored types have plain fields"));
}

/// Reassembles a stored dictionary release from its chunks. Release 1 is built in and not stored.
pub(super) fn release_bytes(kv: &dyn KvRead, release: u32) -> Option<Vec<u8>> {
    let (chunks, _, _): (u32, [u8; 32], Timestamp) = load(kv, &keys::join(keys::RELEASES, &[&release.to_be_bytes()]))?;
    let mut bytes = Vec::new();
    for chunk in 0..chunks {
        bytes.extend(kv.get(&keys::join(keys::CHUNKS, &[&release.to_be_bytes(), &chunk.to_be_bytes()]))?);
    }
    Some(bytes)
}
