//! Wire protocol for artifact transfers: a request header, a 9-byte [`Answer`], and then what was requested.
//!
//! Every transfer begins with [`Chunked::List`]. A large artifact's response has its chunk list or manifest, and the
//! receiver requests the chunks that it lacks. A small artifact's digest and size are all that a list would say, so its
//! response has the bytes instead.

use adapter_files::store::{ReadError, ReadFault};
use consensus_base::codec;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Header prefix that distinguishes artifact streams from other bulk streams.
const TAG: &[u8] = b"artifact";
/// Header prefix of a `TransferAck`.
const RECEIPT_TAG: &[u8] = b"artifact-kept";
/// Header prefix of a [`Check`].
const CHECK_TAG: &[u8] = b"artifact-check";
/// Header prefix of a [`Chunked`] request.
const CHUNKED_TAG: &[u8] = b"artifact-chunks";
const VERSION: u8 = 1;
const HEADER_BYTES_MAX: usize = 256;
/// Minimum size of a transfer that is timed and acknowledged. Smaller ones measure latency, not bandwidth.
pub const TIMED_BYTES_MIN: u64 = 1 << 20;

/// Measurement of a transfer over the network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transfer {
    /// Bytes transferred.
    pub bytes: u64,
    /// Duration, excluding time spent queued.
    pub took: Duration,
}

/// Whether a bulk stream header belongs to the artifact protocol.
pub fn is_artifact_header(header: &[u8]) -> bool {
    header.starts_with(TAG)
}

/// A request about an artifact that transfers no content. It is authorized like a [`Chunked`] request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Check {
    /// Asks the peer to prove that it has the artifact. The response is an [`Answer`] and, after `Here`, a 32-byte
    /// hash.
    Prove { task: TaskId, digest: ContentDigest, challenge: Challenge },
    /// Confirm that `member` may read it too. The response is an [`Answer`].
    Vouch { task: TaskId, digest: ContentDigest, member: MemberId },
}

/// A request to hash content after a nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Challenge {
    pub nonce: u128,
    pub extent: Extent,
}

/// The part of the content that a challenge covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Extent {
    /// One piece, which the nonce selects.
    Piece,
    Whole,
}

impl Check {
    pub fn to_header(self) -> bytes::Bytes {
        [CHECK_TAG, &codec::encode(VERSION, &self).expect("a check has only plain fields")].concat().into()
    }

    pub fn from_header(header: &[u8]) -> Option<Self> {
        codec::decode(VERSION, header.strip_prefix(CHECK_TAG)?, HEADER_BYTES_MAX).ok()
    }
}

/// A request of a transfer, which `task` authorizes. The response begins with an [`Answer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Chunked {
    /// `Here` is followed by any number of [`LIST_PENDING`], and then by one of the other codes below. `offset` is how
    /// much of a small artifact the requester has from an interrupted response.
    List { task: TaskId, digest: ContentDigest, offset: u64 },
    /// After `Here` the requester sends ranges, each as a 64-bit offset and a 32-bit length, and gets their bytes. In a
    /// folder that is named by its manifest, they lie within its distinct chunks, end to end.
    Ranges { task: TaskId, digest: ContentDigest },
}

/// The list is being computed.
pub(super) const LIST_PENDING: u8 = 0;
/// Then come a byte with the most streams that are of use, 32 bytes that stand for the task's project or are zero, the
/// list's 64-bit length, and the list.
pub(super) const LIST_FOLLOWS: u8 = 1;
/// Then come the bytes of a small artifact, from the requested offset. After [`TIMED_BYTES_MIN`] or more, the receiver
/// sends back one byte so that the sender can time the transfer; neither side depends on that byte.
pub(super) const BYTES_FOLLOW: u8 = 2;
/// Like [`LIST_FOLLOWS`], for a file under its list name. The list begins with the stated SHA-256.
pub(super) const NAMING_LIST_FOLLOWS: u8 = 3;
/// Like [`LIST_FOLLOWS`], for a folder that is named by its manifest. Its salt and its manifest take the list's place.
pub(super) const MANIFEST_FOLLOWS: u8 = 4;
/// Like [`LIST_FOLLOWS`], for a bundle that the sender encrypts on request. The list has aliases in place of digests.
pub(super) const ALIASES_FOLLOW: u8 = 5;

impl Chunked {
    pub fn to_header(self) -> bytes::Bytes {
        [CHUNKED_TAG, &codec::encode(VERSION, &self).expect("a request has only plain fields")].concat().into()
    }

    pub fn from_header(header: &[u8]) -> Option<Self> {
        codec::decode(VERSION, header.strip_prefix(CHUNKED_TAG)?, HEADER_BYTES_MAX).ok()
    }
}

/// A custodian's confirmation that all inputs of a task are stored and pinned. The response is one byte: 1 if it was
/// recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TransferAck(pub TaskId);

impl TransferAck {
    pub fn to_header(self) -> bytes::Bytes {
        [RECEIPT_TAG, &self.0.0].concat().into()
    }

    pub fn from_header(header: &[u8]) -> Option<Self> {
        Some(Self(TaskId(header.strip_prefix(RECEIPT_TAG)?.try_into().ok()?)))
    }
}

/// Response header: a status byte and a big-endian 64-bit size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    /// The artifact's total size.
    Here { size_bytes: u64 },
    /// The artifact is not stored here.
    Missing,
    /// The requester takes part in no task that pins the artifact.
    Denied,
}

/// The status of a member whose store is unavailable.
const UNAVAILABLE: u8 = 3;

impl Answer {
    /// Reports a failed read. [`Self::read`] returns an outage as a [`ReadError`], and a loss as `Missing`.
    pub async fn write_failure(error: &std::io::Error, to: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
        match crate::reads::classify(error).fault {
            ReadFault::Unavailable => to.write_all(&[UNAVAILABLE, 0, 0, 0, 0, 0, 0, 0, 0]).await?,
            ReadFault::Lost | ReadFault::Malformed => Self::Missing.write(to).await?,
        }
        to.shutdown().await
    }

    pub async fn write(self, to: &mut (impl AsyncWrite + Unpin + ?Sized)) -> std::io::Result<()> {
        let (code, size) = match self {
            Self::Here { size_bytes } => (0, size_bytes),
            Self::Missing => (1, 0),
            Self::Denied => (2, 0),
        };
        let mut bytes = [code; 9];
        bytes[1..].copy_from_slice(&size.to_be_bytes());
        to.write_all(&bytes).await
    }

    pub async fn read(from: &mut (impl AsyncRead + Unpin + ?Sized)) -> std::io::Result<Self> {
        let mut bytes = [0; 9];
        from.read_exact(&mut bytes).await?;
        let [code, size @ ..] = bytes;
        match code {
            0 => Ok(Self::Here { size_bytes: u64::from_be_bytes(size) }),
            1 => Ok(Self::Missing),
            2 => Ok(Self::Denied),
            UNAVAILABLE => {
                Err(ReadError::new(ReadFault::Unavailable, "the region that has the data cannot read its store").into())
            }
            other => Err(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                format!("unknown response code {other}: expected 0 to 3"),
            )),
        }
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_peer_learns_whether_a_copy_is_unavailable_or_lost() {
    let mut sent = Vec::new();
    for fault in [ReadFault::Unavailable, ReadFault::Lost] {
        Answer::write_failure(&ReadError::new(fault, "the cause").into(), &mut sent).await.unwrap();
    }

    let mut received = sent.as_slice();
    let outage = Answer::read(&mut received).await.unwrap_err();
    assert_eq!(ReadError::fault_of(&outage), Some(ReadFault::Unavailable));
    assert_eq!(Answer::read(&mut received).await.unwrap(), Answer::Missing);
}

#[test]
fn golden_messages() {
    golden::binary::<Check>("messages/artifact-check", VERSION);
    golden::binary::<Chunked>("messages/artifact-chunks", VERSION);
    let ack = TransferAck(TaskId([1; 16])).to_header();
    golden::exact("messages/artifact-headers", &[TAG, CHECK_TAG, &ack].concat());
}
