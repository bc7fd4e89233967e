//! The names and keys of objects. Both are keyed hashes, so a name reveals nothing about its content, and a rank that
//! has one object's key can derive no other.

use adapter_contract::contract::RunKey;
use adapter_files::store::{Chunk, ChunkKey};
use data_encoding::HEXLOWER;
use node_storage::encrypted::keys::NodeKeys;
use ring::hmac;
use std::io;

pub(crate) const ID_BYTES: usize = HASH_BYTES + KEY_ID_BYTES;
const HASH_BYTES: usize = 16;
const KEY_ID_BYTES: usize = 4;

/// A keyed hash of a chunk's digest, followed by the id of the node key that it was made with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectId(pub [u8; ID_BYTES]);

impl ObjectId {
    pub fn parse(hex: &str) -> Option<Self> {
        HEXLOWER.decode(hex.as_bytes()).ok()?.try_into().ok().map(Self)
    }

    pub fn hex(self) -> String {
        HEXLOWER.encode(&self.0)
    }

    pub fn folder(self) -> String {
        HEXLOWER.encode(&self.0[..1])
    }

    pub fn name(self) -> String {
        format!("{}/{}", self.folder(), self.hex())
    }
}

/// Stands for the run that saved something. It separates what the node has not verified from all other content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Salt(pub [u8; 32]);

struct NodeKey {
    id: [u8; KEY_ID_BYTES],
    key: hmac::Key,
}

/// The node's keys, newest first.
pub(crate) struct ObjectKeys(Vec<NodeKey>);

impl ObjectKeys {
    pub fn new(keys: &NodeKeys) -> Self {
        let with_id = |key: hmac::Key| {
            let [a, b, c, d, ..] = derive(&key, "causeway key id", &[]);
            NodeKey { id: [a, b, c, d], key }
        };
        Self(keys.all().map(|key| hmac::Key::new(hmac::HMAC_SHA256, key)).map(with_id).collect())
    }

    /// The object of a chunk that the node has verified.
    pub fn shared_id(&self, chunk: &Chunk) -> ObjectId {
        self.id("causeway shared object", &chunk.to_entry())
    }

    /// The object of a chunk that a run writes to the engine itself.
    pub fn private_id(&self, salt: Salt, chunk: &Chunk) -> ObjectId {
        self.id("causeway private object", &[&salt.0[..], &chunk.to_entry()[..]].concat())
    }

    fn id(&self, label: &str, input: &[u8]) -> ObjectId {
        let newest = &self.0[0];
        let mut id = [0; ID_BYTES];
        id[..HASH_BYTES].copy_from_slice(&derive(&newest.key, label, input)[..HASH_BYTES]);
        id[HASH_BYTES..].copy_from_slice(&newest.id);
        ObjectId(id)
    }

    pub fn salt_of(&self, run: RunKey) -> Salt {
        let epoch = run.fence.epoch;
        let name = format!("{} {} {} {}", run.task, epoch.counter, epoch.member.0, run.fence.attempt);
        Salt(derive(&self.0[0].key, "causeway run salt", name.as_bytes()))
    }

    pub fn key_of(&self, id: ObjectId) -> io::Result<ChunkKey> {
        let found = self.0.iter().find(|key| id.0.ends_with(&key.id));
        let gone = || io::Error::new(io::ErrorKind::InvalidData, "its key is no longer in the node's key file");
        Ok(ChunkKey(derive(&found.ok_or_else(gone)?.key, "causeway object key", &id.0)))
    }
}

fn derive(key: &hmac::Key, label: &str, input: &[u8]) -> [u8; 32] {
    let tag = hmac::sign(key, &[label.as_bytes(), input].concat());
    tag.as_ref().try_into().expect("an HMAC-SHA-256 has 32 bytes")
}
