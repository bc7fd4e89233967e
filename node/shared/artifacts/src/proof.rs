//! Proof of possession: a member shows that it has a large artifact by hashing it with a nonce, instead of sending it.
//!
//! There are two challenges. The first covers one random piece and is sent whether or not the artifact is stored here,
//! so it reveals nothing to a member that knows only the digest. The second covers the whole content and is the proof.

use crate::fetch::{ArtifactFetcher, FetchError, STALL, StreamOpener, Wanted, broken_task};
use crate::protocol::{Answer, Challenge, Check, Extent};
use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_telemetry::spawn::spawn_blocking;
use sha2::{Digest as _, Sha256};
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;

/// Smaller artifacts are transferred without a challenge, which would cost about as much.
const PROVED_BYTES_MIN: u64 = 4 << 20;
/// The slowest rate at which a member is expected to read and hash, in bytes per second.
const HASH_RATE_MIN: u64 = 20 << 20;

impl ArtifactStore {
    /// Computes the response to a challenge, and the artifact's size. Returns `None` if the artifact is not
    /// stored.
    pub(super) async fn respond(
        &self,
        digest: ContentDigest,
        challenge: Challenge,
    ) -> io::Result<Option<(u64, [u8; 32])>> {
        if !self.has(&digest) {
            return Ok(None);
        }
        let Some(mut content) = self.open_content(&digest).await? else { return Ok(None) };
        let size_bytes = content.size_bytes();
        let mut hash = Sha256::new();
        hash.update(b"causeway possession 1");
        hash.update(challenge.nonce.to_be_bytes());
        if challenge.extent == Extent::Piece {
            let offset = challenge.nonce as u64 % size_bytes.max(1);
            content.skip_to(offset - offset % node_storage::encrypted::cipher::PIECE_BYTES);
        }
        while let Some(piece) = content.read().await.inspect_err(|error| self.note_failure(&digest, error))? {
            hash.update(&piece);
            if challenge.extent == Extent::Piece {
                break;
            }
        }
        Ok(Some((size_bytes, hash.finalize().into())))
    }
}

impl ArtifactFetcher {
    /// Whether a stored copy stands in for the transfer, because `member` proves that it has the artifact.
    pub(super) async fn reuse_if_proved(&self, member: MemberId, wanted: &Wanted) -> Result<bool, FetchError> {
        if wanted.size_bytes_max < PROVED_BYTES_MIN {
            return Ok(false);
        }

        let task = wanted.task;
        let digest = wanted.digest;
        let _slot = self.slot().await;
        if !is_proved(&self.store, &*self.opener, member, (task, digest), wanted.size_bytes_max).await {
            return Ok(false);
        }

        let store = self.store.clone();
        spawn_blocking(move || store.add_holder(member, &digest)).await.map_err(broken_task)?;
        Ok(self.reuse(member, task, digest).await)
    }
}

/// Whether the artifact is stored here and `member` proves that it has it too. False after any failure; the caller
/// then transfers the content.
async fn is_proved(
    store: &ArtifactStore,
    opener: &dyn StreamOpener,
    member: MemberId,
    (task, digest): (TaskId, ContentDigest),
    size_bytes_max: u64,
) -> bool {
    let mut timeout = STALL;
    for extent in [Extent::Piece, Extent::Whole] {
        let challenge = Challenge { nonce: rand::random(), extent };
        let theirs = async {
            let mut stream = opener.open_stream(member, Check::Prove { task, digest, challenge }.to_header()).await?;
            let Answer::Here { size_bytes } = Answer::read(&mut stream).await? else {
                return Err(io::ErrorKind::NotFound.into());
            };
            let mut hash = [0; 32];
            stream.read_exact(&mut hash).await?;
            io::Result::Ok((size_bytes, hash))
        };
        let both = async { tokio::try_join!(theirs, store.respond(digest, challenge)) };
        match tokio::time::timeout(timeout, both).await {
            Ok(Ok((theirs, Some(ours)))) if theirs == ours && ours.0 <= size_bytes_max => {
                timeout += Duration::from_secs(ours.0 / HASH_RATE_MIN);
            }
            _ => return false,
        }
    }
    true
}
