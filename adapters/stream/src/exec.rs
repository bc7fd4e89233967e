//! The frames of a command's stream: a kind byte, a big-endian `u32` length, and the payload.
//!
//! The client sends [`Frame::Start`] first, and the run sends [`Frame::Exit`] last. If the client ends its stream
//! before that, the command gets SIGHUP.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::io;
use tokio_util::codec::{Decoder, Encoder};

/// The longest payload.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
const HEADER_BYTES: usize = 5;

/// The command to start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Start {
    /// The program and its arguments. Empty for a shell.
    pub command: Vec<String>,
    /// The value of `TERM`. If it is present, the command gets a terminal, and all its output is [`Frame::Stdout`].
    pub terminal: Option<String>,
    /// The terminal's width.
    pub columns: u16,
    /// The terminal's height.
    pub rows: u16,
}

/// A message between a client and its command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Kind 0. An empty payload closes the input.
    Stdin(Bytes),
    /// Kind 1.
    Stdout(Bytes),
    /// Kind 2.
    Stderr(Bytes),
    /// Kind 3: the exit code in one byte; 128 plus the signal's number if one ended the command.
    Exit(u8),
    /// Kind 4: columns and rows, each a big-endian `u16`.
    Resize(u16, u16),
    /// Kind 5: a signal for the command's process group, as its Linux number in one byte.
    Signal(u8),
    /// Kind 6, as JSON.
    Start(Start),
}

/// Encodes and decodes frames. Frames of unknown kinds are skipped.
#[derive(Debug, Clone, Copy, Default)]
pub struct FrameCodec {}

impl Encoder<Frame> for FrameCodec {
    type Error = io::Error;

    fn encode(&mut self, frame: Frame, out: &mut BytesMut) -> io::Result<()> {
        let (kind, payload): (u8, Bytes) = match frame {
            Frame::Stdin(bytes) => (0, bytes),
            Frame::Stdout(bytes) => (1, bytes),
            Frame::Stderr(bytes) => (2, bytes),
            Frame::Exit(code) => (3, vec![code].into()),
            Frame::Resize(columns, rows) => (4, [columns.to_be_bytes(), rows.to_be_bytes()].concat().into()),
            Frame::Signal(number) => (5, vec![number].into()),
            Frame::Start(start) => (6, serde_json::to_vec(&start).map_err(io::Error::other)?.into()),
        };
        check_length(payload.len())?;
        out.put_u8(kind);
        out.put_u32(payload.len() as u32);
        out.put_slice(&payload);
        Ok(())
    }
}

impl Decoder for FrameCodec {
    type Item = Frame;
    type Error = io::Error;

    fn decode(&mut self, bytes: &mut BytesMut) -> io::Result<Option<Frame>> {
        while bytes.len() >= HEADER_BYTES {
            let (kind, length) = (bytes[0], u32::from_be_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize);
            check_length(length)?;
            if bytes.len() < HEADER_BYTES + length {
                break;
            }
            bytes.advance(HEADER_BYTES);
            let payload = bytes.split_to(length).freeze();
            let word = |at: usize| u16::from_be_bytes([payload[at], payload[at + 1]]);
            return Ok(Some(match (kind, length) {
                (0, _) => Frame::Stdin(payload),
                (1, _) => Frame::Stdout(payload),
                (2, _) => Frame::Stderr(payload),
                (3, 1) => Frame::Exit(payload[0]),
                (4, 4) => Frame::Resize(word(0), word(2)),
                (5, 1) => Frame::Signal(payload[0]),
                (6, _) => Frame::Start(serde_json::from_slice(&payload).map_err(io::Error::other)?),
                (3..=5, _) => return Err(io::Error::other(format!("a frame of kind {kind} has {length} bytes"))),
                _ => continue,
            }));
        }
        Ok(None)
    }
}

fn check_length(length: usize) -> io::Result<()> {
    if length > PAYLOAD_BYTES_MAX {
        return Err(io::Error::other(format!("a frame has {length} bytes; at most 1 MiB is allowed")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame() -> impl Strategy<Value = Frame> {
        prop_oneof![
            any::<Vec<u8>>().prop_map(|bytes| Frame::Stdin(bytes.into())),
            any::<Vec<u8>>().prop_map(|bytes| Frame::Stdout(bytes.into())),
            any::<Vec<u8>>().prop_map(|bytes| Frame::Stderr(bytes.into())),
            any::<u8>().prop_map(Frame::Exit),
            any::<u8>().prop_map(Frame::Signal),
            any::<(u16, u16)>().prop_map(|(columns, rows)| Frame::Resize(columns, rows)),
            any::<String>().prop_map(|word| Frame::Start(Start { command: vec![word], ..Start::default() })),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn frames_survive_any_split_and_unknown_kinds(frames in prop::collection::vec(frame(), 0..8), step in 1..64_usize) {
            let (mut codec, mut wire) = (FrameCodec::default(), BytesMut::new());
            for frame in &frames {
                wire.put_slice(&[200, 0, 0, 0, 1, 0]);
                codec.encode(frame.clone(), &mut wire).unwrap();
            }
            let (mut received, mut decoded) = (BytesMut::new(), Vec::new());
            for piece in wire.chunks(step) {
                received.put_slice(piece);
                while let Some(frame) = codec.decode(&mut received).unwrap() {
                    decoded.push(frame);
                }
            }
            prop_assert_eq!(decoded, frames);
        }
    }

    #[test]
    fn a_long_frame_is_refused_by_its_header() {
        assert!(FrameCodec::default().decode(&mut BytesMut::from(&[0_u8, 0, 16, 0, 1][..])).is_err());
    }
}
