//! Signs and checks checkpoints, and stores the newest one next to the log.

use data_encoding::HEXLOWER;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use jiff::Timestamp;
use node_api::audit::AuditCheckpoint;
use node_api::time::timestamp;
use node_http::audit::CHECKPOINT_FILE;
use node_http::audit::chain::Head;
use node_http::audit::reader::if_found;
use serde::{Deserialize, Serialize};
use std::io::{self, Write as _};
use std::path::Path;

/// The last line of a complete export.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Trailer {
    pub checkpoint: AuditCheckpoint,
}

/// The first line separates these signatures from other uses of the key.
fn signed_text(checkpoint: &AuditCheckpoint) -> String {
    let AuditCheckpoint { region, seq, hash, time, started, .. } = checkpoint;
    format!("causeway/audit-checkpoint/1\n{region}\n{seq}\n{hash}\n{time}\n{started}\n")
}

pub(crate) fn sign(key: &SigningKey, region: &str, started: Timestamp, head: Head) -> AuditCheckpoint {
    let mut checkpoint = AuditCheckpoint {
        region: region.to_owned(),
        seq: head.seq,
        hash: head.hash,
        time: timestamp(),
        started,
        key: HEXLOWER.encode(key.verifying_key().as_bytes()),
        signature: String::new(),
    };
    checkpoint.signature = HEXLOWER.encode(&key.sign(signed_text(&checkpoint).as_bytes()).to_bytes());
    checkpoint
}

/// The key that signed the checkpoint, if the signature is valid. The caller must check whose key it is.
pub(crate) fn signer(checkpoint: &AuditCheckpoint) -> Option<[u8; 32]> {
    let key: [u8; 32] = HEXLOWER.decode(checkpoint.key.as_bytes()).ok()?.try_into().ok()?;
    let signature = Signature::from_slice(&HEXLOWER.decode(checkpoint.signature.as_bytes()).ok()?).ok()?;
    VerifyingKey::from_bytes(&key).ok()?.verify_strict(signed_text(checkpoint).as_bytes(), &signature).ok()?;
    Some(key)
}

/// Replaces the checkpoint file atomically. Blocking.
pub(crate) fn save(folder: &Path, checkpoint: &AuditCheckpoint) -> io::Result<()> {
    let mut draft = tempfile::Builder::new().prefix(".audit").tempfile_in(folder)?;
    draft.write_all(&serde_json::to_vec(checkpoint)?)?;
    draft.as_file().sync_data()?;
    draft.persist(folder.join(CHECKPOINT_FILE))?;
    Ok(())
}

/// Reads the checkpoint file; `None` if it is missing or malformed. Blocking.
pub(crate) fn load(folder: &Path) -> io::Result<Option<AuditCheckpoint>> {
    Ok(if_found(std::fs::read(folder.join(CHECKPOINT_FILE)))?.and_then(|text| serde_json::from_slice(&text).ok()))
}
