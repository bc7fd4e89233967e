//! Batches the messages for one peer into a frame, with one signature over all statements (offers, declines,
//! acceptances and ends).
//!
//! The signed body contains the recipient and the SHA-256 of each statement. A statement, that list and the signature
//! prove one offer without revealing the others, and a statement cannot be replayed to another origin.
//!
//! Each message begins with a version byte. Statements are bincode, because their bytes are signed. The other messages
//! and notices are JSON.

use super::charging::ChargingTerms;
use super::message::{Attempt, Message};
use super::notice::Notice;
use super::spot::SpotTerms;
use super::statement_v3;
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::{Envelope, StatementKind};
use cpi::ids::{ContentDigest, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum frame size, in bytes. It fits the largest renewal, and the largest document with its quotes escaped.
pub const FRAME_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a statement or a notice, in bytes.
pub(super) const PART_BYTES_MAX: usize = 256 << 10;
/// Message bytes at which a frame is closed, leaving space for one more task document and the signature.
const FRAME_BYTES_FULL: usize = 96 << 10;
/// Maximum number of messages per frame.
const MESSAGES_MAX: usize = 512;

const FRAME_VERSION: u8 = 4;
const BATCH_VERSION: u8 = 3;
const STATEMENT_VERSION: u8 = 4;
const JSON_VERSION: u8 = 5;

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

#[derive(Default, Serialize, Deserialize)]
struct Frame {
    messages: Vec<Bytes>,
    envelope: Option<Bytes>,
    notice: Option<Bytes>,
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
        codec::encode(BATCH_VERSION, self).expect("a batch has only plain fields")
    }

    /// Decodes a signed body.
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed or exceed the frame size limit.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(BATCH_VERSION, bytes, FRAME_BYTES_MAX)
    }
}

/// The bytes of one message of a frame.
pub fn encode_message(message: &Message) -> Vec<u8> {
    if message.is_statement() {
        return codec::encode(STATEMENT_VERSION, message).expect("a statement has only plain fields");
    }
    let mut bytes = vec![JSON_VERSION];
    serde_json::to_writer(&mut bytes, message).expect("a message has only plain fields");
    bytes
}

/// The inverse of [`encode_message`]. `None` if the bytes are malformed, or only a later release can read them.
pub fn decode_message(bytes: &[u8]) -> Option<Message> {
    match bytes {
        [JSON_VERSION, json @ ..] => {
            serde_json::from_slice::<Message>(json).ok().filter(|message| !message.is_statement())
        }
        _ => codec::decode(STATEMENT_VERSION, bytes, PART_BYTES_MAX).ok().filter(Message::is_statement),
    }
}

/// A frame whose only content is a notice.
pub fn notice_frame(notice: &Notice) -> Vec<u8> {
    let notice = serde_json::to_vec(notice).expect("a notice has only plain fields");
    let frame = Frame { notice: Some(notice.into()), ..Frame::default() };
    codec::encode(FRAME_VERSION, &frame).expect("a frame has only plain fields")
}

/// Packs messages to `to` into as few frames as fit; `seal` signs a [`StatementBatch`] and returns the envelope's bytes.
pub fn seal_frames(to: MemberId, messages: &[Message], mut seal: impl FnMut(Vec<u8>) -> Vec<u8>) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut frame = Frame::default();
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
        let whole = std::mem::take(frame);
        frames.push(codec::encode(FRAME_VERSION, &whole).expect("a frame has only plain fields"));
    };
    for message in messages {
        let encoded = encode_message(message);
        if bytes > 0 && (bytes + encoded.len() > FRAME_BYTES_FULL || frame.messages.len() >= MESSAGES_MAX) {
            close(&mut frame, &mut leaves);
            bytes = 0;
        }
        bytes += encoded.len() + 40;
        if message.is_statement() {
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
    /// The readable messages, each statement with its signed form.
    pub messages: Vec<(Message, Option<SignedStatement>)>,
    /// The frame's notice, if it has one that this release knows.
    pub notice: Option<Notice>,
    /// Asks and awards in a newer format, for the driver to decline.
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
        Ok((self.message()?, envelope))
    }

    fn message(&self) -> Result<Message, CodecError> {
        if self.statement.first() == Some(&statement_v3::VERSION) {
            return statement_v3::decode(&self.statement);
        }
        codec::decode(STATEMENT_VERSION, &self.statement, PART_BYTES_MAX)
    }

    /// The charging terms among the signed bytes, if any. [`Self::verify`] checks the signature.
    pub fn charging_terms(&self) -> Option<ChargingTerms> {
        match self.message().ok()? {
            Message::Offer(offer) => offer.charging,
            Message::Accepted(accepted) => accepted.charging,
            _ => None,
        }
    }

    /// The spot terms among the signed bytes, if any.
    pub fn spot_terms(&self) -> Option<SpotTerms> {
        match self.message().ok()? {
            Message::Offer(offer) => offer.spot,
            Message::Accepted(accepted) => accepted.spot,
            _ => None,
        }
    }
}

/// Extracts the attempt from an undecodable ask or award. Every release names its task and fence alike.
fn asked(encoded: &[u8]) -> Option<Attempt> {
    #[derive(Deserialize)]
    enum Request {
        Ask(Attempt),
        Award(Attempt),
    }

    let (Request::Ask(attempt) | Request::Award(attempt)) =
        serde_json::from_slice(encoded.strip_prefix(&[JSON_VERSION])?).ok()?;
    Some(attempt)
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
    let frame: Frame = codec::decode(FRAME_VERSION, bytes, FRAME_BYTES_MAX)?;
    if frame.messages.len() > MESSAGES_MAX || frame.notice.as_ref().is_some_and(|notice| notice.len() > PART_BYTES_MAX)
    {
        return Err(OpenFrameError::Bounds);
    }

    let notice = frame.notice.as_deref().and_then(|json| serde_json::from_slice(json).ok());
    let mut opened = Opened { notice, ..Opened::default() };
    let (mut leaves, mut unread) = (Vec::new(), BTreeSet::new());
    for encoded in &frame.messages {
        let Some(message) = decode_message(encoded) else {
            opened.unreadable += 1;
            opened.foreign_asks.extend(asked(encoded));
            unread.insert(ContentDigest::of(encoded).0);
            continue;
        };
        if !message.is_bounded() {
            return Err(OpenFrameError::Bounds);
        }
        if message.is_statement() {
            if message.addressee() != Some(me) {
                return Err(OpenFrameError::Unsigned);
            }
            leaves.push(ContentDigest::of(encoded).0);
        }
        let envelope = frame.envelope.clone().filter(|_| message.is_statement());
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
    use cpi::ids::{Epoch, Fence, TaskId};
    use cpi::reason::ReasonCode;

    const ME: MemberId = MemberId(2);

    fn attempt(task: u8) -> Attempt {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        Attempt { task: TaskId([task; 16]), fence }
    }

    fn open(frame: &Frame) -> Result<Opened, OpenFrameError> {
        open_frame(ME, &codec::encode(FRAME_VERSION, frame).unwrap(), |envelope| Ok(envelope.to_vec()))
    }

    #[test]
    fn the_largest_renewal_fits_a_frame() {
        let fence = Fence { epoch: Epoch { counter: u64::MAX, member: MemberId(u64::MAX) }, attempt: u32::MAX };
        let runs = vec![Attempt { fence, ..attempt(1) }; crate::negotiation::message::RENEW_ITEMS_MAX];
        let renew = Message::Renew(crate::negotiation::Renew { round: 1, incarnation: 1, runs, complete: true });
        let frames = seal_frames(ME, std::slice::from_ref(&renew), |body| body);
        assert_eq!(open_frame(ME, &frames[0], |_| unreachable!()).unwrap().messages, [(renew, None)]);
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
            cause: Default::default(),
        };
        let known = [Message::Release(attempt(1)), Message::Decline(Box::new(decline))];
        // An ask with an unknown kind of variant, and an unknown message type.
        let json = |value: serde_json::Value| [&[JSON_VERSION], value.to_string().as_bytes()].concat();
        let Attempt { task, fence } = attempt(2);
        let mut messages =
            vec![json(serde_json::json!({ "Ask": { "task": task, "fence": fence, "need": "unknown" } }))];
        messages.extend(known.iter().map(encode_message));
        messages.push(codec::encode(STATEMENT_VERSION, &(99_u32, attempt(3))).unwrap());
        let batch = |signed: &[&Vec<u8>]| {
            let leaves = signed.iter().map(|bytes| ContentDigest::of(bytes).0).collect();
            Some(StatementBatch { to: ME, leaves }.to_bytes().into())
        };
        // The sender also signed the unknown message.
        let envelope = batch(&[&messages[2], &messages[3]]);
        let without_the_known = batch(&[&messages[3]]);
        let mut frame = Frame { messages: messages.into_iter().map(Bytes::from).collect(), envelope, notice: None };
        let opened = open(&frame).unwrap();
        assert!(opened.messages.iter().map(|(message, _)| message).eq(&known));
        assert_eq!((opened.foreign_asks, opened.unreadable), (vec![attempt(2)], 2));
        frame.envelope = without_the_known;
        assert!(matches!(open(&frame), Err(OpenFrameError::Unsigned)));
    }
}
