//! Batches the custody messages for one peer into versioned, size-limited frames, and validates received frames.
//! A frame is the bincode of a list of byte strings, and each of those is the JSON of one message.

use super::message::Message;
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use cpi::ids::MemberId;

/// Maximum frame size, in bytes. Fits a document, a need and a list of a thousand result files.
pub const FRAME_BYTES_MAX: usize = 1 << 20;
/// Message bytes at which a frame is closed.
const FRAME_BYTES_FULL: usize = 192 << 10;
/// Maximum number of messages per frame.
const MESSAGES_MAX: usize = 512;
const VERSION: u8 = 3;

/// Why a frame was refused.
#[derive(Debug, thiserror::Error)]
pub enum OpenFrameError {
    /// The bytes do not decode as a frame.
    #[error("the custody frame is malformed")]
    Codec(#[from] CodecError),
    /// A message exceeds its limits or uses another member's epoch.
    #[error("message {index} of the custody frame exceeds its limits or may not be sent by m{}", .from.0)]
    Bounds {
        /// Index of the message in the frame.
        index: usize,
        /// The sender.
        from: MemberId,
    },
}

/// Packs messages into as few frames as fit.
pub fn seal_frames(messages: &[Message]) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut batch: Vec<Bytes> = Vec::new();
    let mut bytes = 0;
    let close = |batch: &mut Vec<Bytes>| codec::encode(VERSION, &std::mem::take(batch)).expect("plain bytes");
    for message in messages {
        let encoded = serde_json::to_vec(message).expect("messages have only plain fields");
        if !batch.is_empty() && (bytes + encoded.len() > FRAME_BYTES_FULL || batch.len() >= MESSAGES_MAX) {
            frames.push(close(&mut batch));
            bytes = 0;
        }
        bytes += encoded.len();
        batch.push(encoded.into());
    }
    if !batch.is_empty() {
        frames.push(close(&mut batch));
    }
    frames
}

/// Decodes a frame sent by `from`. Returns its messages and the number of undecodable ones, such as those of a newer
/// release. Those are skipped so that they do not block the others; the sender retransmits them.
///
/// # Errors
/// [`OpenFrameError`]; nothing of a refused frame is used.
pub fn open_frame(from: MemberId, bytes: &[u8]) -> Result<(Vec<Message>, usize), OpenFrameError> {
    let batch: Vec<Bytes> = codec::decode(VERSION, bytes, FRAME_BYTES_MAX)?;
    let (mut messages, mut unreadable) = (Vec::with_capacity(batch.len().min(MESSAGES_MAX)), 0);
    for (index, encoded) in batch.iter().enumerate() {
        let Ok(message) = serde_json::from_slice::<Message>(encoded) else {
            unreadable += 1;
            continue;
        };
        if index >= MESSAGES_MAX || !message.is_bounded(from) {
            return Err(OpenFrameError::Bounds { index, from });
        }
        messages.push(message);
    }
    Ok((messages, unreadable))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::TaskId;

    #[test]
    fn unknown_message_does_not_invalidate_its_frame() {
        let known = Message::Lacks { task: TaskId([1; 16]) };
        let messages = vec![br#"{"Later":{}}"#.to_vec(), serde_json::to_vec(&known).unwrap()];
        let frame = codec::encode(VERSION, &messages).unwrap();
        assert_eq!(open_frame(MemberId(1), &frame).unwrap(), (vec![known], 1));
        assert!(open_frame(MemberId(1), &frame[1..]).is_err(), "no frame at all");
    }
}
