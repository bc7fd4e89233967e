//! Batches the messages for one peer into a frame, with one signature over all statements (offers, declines,
//! acceptances and ends).
//!
//! The signed body contains the recipient and the SHA-256 of each statement. A statement, that list and the signature
//! prove one offer without revealing the others, and a statement cannot be replayed to another origin.

use super::message::{Attempt, Message};
use crate::extension::{Extended, Extensions};
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::{Envelope, StatementKind};
use cpi::ids::{ContentDigest, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum frame size, in bytes.
pub const FRAME_BYTES_MAX: usize = 256 << 10;
/// Message bytes at which a frame is closed, leaving space for one more task document and the signature.
const FRAME_BYTES_FULL: usize = 96 << 10;
/// Maximum number of messages per frame.
const MESSAGES_MAX: usize = 512;
const VERSION: u8 = 3;

/// Why a frame was refused.
#[derive(Debug, thiserror::Error)]
pub enum OpenFrameError {
    /// The bytes do not decode as a frame.
    #[error("the frame is malformed")]
    Codec(#[from] CodecError),
    /// A message exceeds its size limits.
    #[error("a message in the frame exceeds its size limits")]
    Bounds,
    /// A statement is not covered by the signature or is addressed to another member.
    #[error("a statement in the frame is not covered by its signature")]
    Unsigned,
    /// The signature is invalid.
    #[error("the frame's signature was refused: {0}")]
    Signature(String),
}

#[derive(Serialize, Deserialize)]
struct Frame {
    messages: Vec<Bytes>,
    envelope: Option<Bytes>,
}

/// The signed body of a frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementBatch {
    /// The recipient of the statements.
    pub to: MemberId,
    /// SHA-256 of each statement's bytes, in the order of the frame.
    pub leaves: Vec<[u8; 32]>,
}

impl StatementBatch {
    /// The bytes to sign.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("a batch has only plain fields")
    }

    /// Decodes a signed body.
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed or exceed the frame size limit.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, FRAME_BYTES_MAX)
    }
}

/// Packs messages to `to` into as few frames as fit; `seal` signs a [`StatementBatch`] and returns the envelope's bytes.
pub fn seal_frames(to: MemberId, messages: &[Message], seal: impl FnMut(Vec<u8>) -> Vec<u8>) -> Vec<Vec<u8>> {
    seal_extended_frames(to, &messages.iter().cloned().map(Extended::from).collect::<Vec<_>>(), seal)
}

/// A frame whose only content is a notice.
pub fn notice_frame(notice: Extensions) -> Vec<u8> {
    let frame = Frame { messages: Vec::new(), envelope: None };
    codec::encode(VERSION, &Extended::new(frame, notice)).expect("a frame has only plain fields")
}

/// Like [`seal_frames`]. The signature also covers the extensions of a statement.
pub fn seal_extended_frames(
    to: MemberId,
    messages: &[Extended<Message>],
    mut seal: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut frame = Frame { messages: Vec::new(), envelope: None };
    let mut leaves = Vec::new();
    let mut bytes = 0;
    let mut close = |frame: &mut Frame, leaves: &mut Vec<[u8; 32]>| {
        if frame.messages.is_empty() {
            return;
        }
        if !leaves.is_empty() {
            let batch = StatementBatch { to, leaves: std::mem::take(leaves) };
            frame.envelope = Some(seal(batch.to_bytes()).into());
        }
        let whole = std::mem::replace(frame, Frame { messages: Vec::new(), envelope: None });
        frames.push(codec::encode(VERSION, &whole).expect("a frame has only plain fields"));
    };
    for message in messages {
        let encoded = codec::encode(VERSION, message).expect("messages have only plain fields");
        if bytes > 0 && (bytes + encoded.len() > FRAME_BYTES_FULL || frame.messages.len() >= MESSAGES_MAX) {
            close(&mut frame, &mut leaves);
            bytes = 0;
        }
        bytes += encoded.len() + 40;
        if message.value.is_statement() {
            leaves.push(ContentDigest::of(&encoded).0);
        }
        frame.messages.push(encoded.into());
    }
    close(&mut frame, &mut leaves);
    frames
}

/// The decoded contents of a frame.
#[derive(Debug, Default)]
pub struct Opened {
    /// The messages that this release can decode.
    pub messages: Vec<Message>,
    /// Attempts from asks in a newer format. The driver declines them so that their origin does not wait.
    pub foreign_asks: Vec<Attempt>,
    /// Number of undecodable messages, including those asks. The other messages remain valid.
    pub unreadable: usize,
}

/// Like [`Opened`], with extensions and signatures.
#[derive(Debug, Default)]
pub struct Received {
    /// The readable messages, each statement with its signed form.
    pub messages: Vec<(Extended<Message>, Option<SignedStatement>)>,
    /// The frame's notice; empty if it has none.
    pub notice: Extensions,
    /// Asks and awards in a newer format or with an unknown critical extension, for the driver to decline.
    pub foreign_asks: Vec<Attempt>,
    /// Number of undecodable messages, including those.
    pub unreadable: usize,
}

/// A provider's statement, as the bytes that it signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedStatement {
    /// The encoded message.
    pub statement: Bytes,
    /// The envelope of a [`StatementBatch`] that lists the SHA-256 of `statement`.
    pub envelope: Bytes,
}

impl SignedStatement {
    /// Verifies the signature over the kept bytes, then decodes them. The caller must check who owns the envelope's key,
    /// and its federation.
    pub fn verify(&self) -> Result<(Message, Envelope), OpenFrameError> {
        let envelope = Envelope::from_bytes(&self.envelope)?;
        envelope
            .verify(StatementKind::ProviderStatements, &envelope.federation)
            .map_err(|error| OpenFrameError::Signature(error.to_string()))?;
        if !StatementBatch::from_bytes(&envelope.body)?.leaves.contains(&ContentDigest::of(&self.statement).0) {
            return Err(OpenFrameError::Unsigned);
        }
        Ok((codec::decode::<Extended<Message>>(VERSION, &self.statement, FRAME_BYTES_MAX)?.value, envelope))
    }

    /// The charging terms among the signed bytes, if any. [`Self::verify`] checks the signature.
    pub fn charging_terms(&self) -> Option<super::ChargingTerms> {
        let message = codec::decode::<Extended<Message>>(VERSION, &self.statement, FRAME_BYTES_MAX).ok()?;
        super::ChargingTerms::of(&message.extensions)
    }

    /// The spot terms among the signed bytes, if any.
    pub fn spot_terms(&self) -> Option<super::SpotTerms> {
        let message = codec::decode::<Extended<Message>>(VERSION, &self.statement, FRAME_BYTES_MAX).ok()?;
        super::SpotTerms::of(&message.extensions)
    }
}

/// Extracts the attempt from an undecodable ask or award. Every release encodes it first.
fn asked(encoded: &[u8]) -> Option<Attempt> {
    /// Wire discriminants of [`Message::Ask`] and [`Message::Award`].
    const REQUESTS: [u32; 2] = [0, 3];
    let ((case, attempt), _) = codec::decode_head::<(u32, Attempt)>(VERSION, encoded, FRAME_BYTES_MAX).ok()?;
    REQUESTS.contains(&case).then_some(attempt)
}

/// Opens a frame for `me`. `verify` checks an envelope and returns its body; it is called only if there are statements.
///
/// # Errors
/// [`OpenFrameError`]; nothing of a refused frame is used.
pub fn open_frame(
    me: MemberId,
    bytes: &[u8],
    verify: impl FnOnce(&[u8]) -> Result<Vec<u8>, String>,
) -> Result<Opened, OpenFrameError> {
    let Received { messages, foreign_asks, unreadable, .. } = open_extended_frame(me, bytes, verify)?;
    Ok(Opened { messages: messages.into_iter().map(|(message, _)| message.value).collect(), foreign_asks, unreadable })
}

/// Like [`open_frame`], and keeps extensions and signatures.
pub fn open_extended_frame(
    me: MemberId,
    bytes: &[u8],
    verify: impl FnOnce(&[u8]) -> Result<Vec<u8>, String>,
) -> Result<Received, OpenFrameError> {
    let Extended::<Frame> { value: frame, extensions: notice } = codec::decode(VERSION, bytes, FRAME_BYTES_MAX)?;
    if frame.messages.len() > MESSAGES_MAX || !notice.is_bounded() {
        return Err(OpenFrameError::Bounds);
    }
    let mut opened = Received { notice, ..Received::default() };
    let (mut leaves, mut unread) = (Vec::new(), BTreeSet::new());
    for encoded in &frame.messages {
        let Ok(message) = codec::decode::<Extended<Message>>(VERSION, encoded, FRAME_BYTES_MAX) else {
            opened.unreadable += 1;
            opened.foreign_asks.extend(asked(encoded));
            unread.insert(ContentDigest::of(encoded).0);
            continue;
        };
        if !message.value.is_bounded() || !message.extensions.is_bounded() {
            return Err(OpenFrameError::Bounds);
        }
        if message.value.is_statement() {
            if message.value.addressee() != Some(me) {
                return Err(OpenFrameError::Unsigned);
            }
            leaves.push(ContentDigest::of(encoded).0);
        }
        let envelope = frame.envelope.clone().filter(|_| message.value.is_statement());
        opened
            .messages
            .push((message, envelope.map(|envelope| SignedStatement { statement: encoded.clone(), envelope })));
    }
    if !leaves.is_empty() {
        let envelope = frame.envelope.as_deref().ok_or(OpenFrameError::Unsigned)?;
        let body = verify(envelope).map_err(OpenFrameError::Signature)?;
        let batch = StatementBatch::from_bytes(&body)?;
        let covered = batch.leaves.iter().filter(|leaf| !unread.contains(*leaf));
        if batch.to != me || !covered.eq(&leaves) {
            return Err(OpenFrameError::Unsigned);
        }
    }
    Ok(opened)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::negotiation::message::Decline;
    use crate::negotiation::need::ChipNeed;
    use cpi::ids::{Epoch, Fence, TaskId};
    use cpi::reason::ReasonCode;
    use cpi::resource::Quantity;

    const ME: MemberId = MemberId(2);

    fn attempt(task: u8) -> Attempt {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        Attempt { task: TaskId([task; 16]), fence }
    }

    fn open(frame: &Frame) -> Result<Opened, OpenFrameError> {
        open_frame(ME, &codec::encode(VERSION, frame).unwrap(), |envelope| Ok(envelope.to_vec()))
    }

    #[test]
    fn unknown_messages_do_not_invalidate_their_frame() {
        let Attempt { task, fence } = attempt(1);
        let decline = Decline {
            task,
            fence,
            origin: ME,
            reason: ReasonCode::Busy.into(),
            retry_after_ms: 1,
            status: Vec::new(),
            counter: None,
        };
        let known = [Message::Release(attempt(1)), Message::Decline(Box::new(decline))];
        // An ask with an unknown kind of variant, and an unknown message type.
        let way = (Quantity::default(), ChipNeed::None, 99_u32);
        let mut messages = vec![codec::encode(VERSION, &(0_u32, attempt(2), vec![way])).unwrap()];
        messages.extend(known.iter().map(|message| codec::encode(VERSION, message).unwrap()));
        messages.push(codec::encode(VERSION, &(99_u32, attempt(3))).unwrap());
        let batch = |signed: &[&Vec<u8>]| {
            let leaves = signed.iter().map(|bytes| ContentDigest::of(bytes).0).collect();
            Some(StatementBatch { to: ME, leaves }.to_bytes().into())
        };
        // The sender also signed the unknown message.
        let envelope = batch(&[&messages[2], &messages[3]]);
        let without_the_known = batch(&[&messages[3]]);
        let mut frame = Frame { messages: messages.into_iter().map(Bytes::from).collect(), envelope };
        let opened = open(&frame).unwrap();
        assert_eq!(opened.messages, known);
        assert_eq!((opened.foreign_asks, opened.unreadable), (vec![attempt(2)], 2));
        frame.envelope = without_the_known;
        assert!(matches!(open(&frame), Err(OpenFrameError::Unsigned)));
    }
}
