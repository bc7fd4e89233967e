//! The first part of a copy, from which both sides compute what the other parts have.

use super::invalid;
use crate::layout::Layout;
use crate::objects::{ID_BYTES, ObjectId};
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use adapter_files::sealed::FRAME_OVERHEAD_BYTES;
use adapter_files::store::Chunk;
use bytes::Bytes;
use consensus_base::codec;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const VERSION: u8 = 1;
/// Enough for the layouts of 16 TiB.
pub(super) const INDEX_BYTES_MAX: u64 = 1 << 30;

#[derive(Serialize, Deserialize)]
struct EncodedIndex {
    part_bytes: u64,
    artifacts: Vec<(ContentDigest, EncodedBody)>,
}

#[derive(Serialize, Deserialize)]
enum EncodedBody {
    Whole { size_bytes: u64 },
    Chunked { layout: Bytes },
}

pub(super) enum Body {
    Whole { size_bytes: u64 },
    Chunked(Arc<Layout>),
}

pub(super) struct Index {
    /// A part ends with the frame that takes it to this length.
    pub part_bytes: u64,
    pub artifacts: Vec<(ContentDigest, Body)>,
}

/// The place of one encrypted chunk, or of a whole small artifact.
#[derive(Clone, Copy)]
pub(super) struct Frame {
    /// Within its part.
    pub offset: u64,
    /// A position in [`Index::artifacts`].
    pub artifact: usize,
    pub chunk: Chunk,
    /// The row of the artifact's layout.
    pub row: usize,
}

impl Frame {
    pub fn size_bytes(&self) -> u64 {
        self.chunk.size_bytes + FRAME_OVERHEAD_BYTES
    }

    pub fn end(&self) -> u64 {
        self.offset + self.size_bytes()
    }
}

impl Index {
    pub fn encode(&self) -> Vec<u8> {
        let encode = |(digest, body): &(ContentDigest, Body)| match body {
            Body::Whole { size_bytes } => (*digest, EncodedBody::Whole { size_bytes: *size_bytes }),
            Body::Chunked(layout) => {
                // The names of objects differ between stores.
                let rows = layout.table.rows.iter().map(|(chunk, _)| (*chunk, ObjectId([0; ID_BYTES]))).collect();
                (*digest, EncodedBody::Chunked { layout: layout.with_rows(rows).to_bytes().into() })
            }
        };

        let artifacts = self.artifacts.iter().map(encode).collect();
        let index = EncodedIndex { part_bytes: self.part_bytes, artifacts };
        codec::encode(VERSION, &index).expect("an index has only plain fields")
    }

    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        let index: EncodedIndex = codec::decode(VERSION, bytes, INDEX_BYTES_MAX as usize)
            .map_err(|error| invalid(&format!("the index of the copy cannot be read: {error}")))?;

        let mut artifacts = Vec::new();
        for (digest, body) in index.artifacts {
            let body = match body {
                EncodedBody::Whole { size_bytes } if size_bytes < CHUNKED_BYTES_MIN => Body::Whole { size_bytes },
                EncodedBody::Whole { .. } => return Err(invalid("a large artifact of the copy has no chunks")),
                EncodedBody::Chunked { layout } => Body::Chunked(Layout::of_bytes(layout)?),
            };
            if matches!(&body, Body::Chunked(layout) if !layout.may_be_named(&digest)) {
                return Err(invalid("a layout of the copy does not match its name"));
            }
            artifacts.push((digest, body));
        }
        Ok(Self { part_bytes: index.part_bytes, artifacts })
    }

    /// The frames of each part after the first.
    pub fn parts(&self) -> Vec<Vec<Frame>> {
        let mut parts = Vec::new();
        let mut part: Vec<Frame> = Vec::new();

        for (artifact, (digest, body)) in self.artifacts.iter().enumerate() {
            let chunks = match body {
                Body::Whole { size_bytes } => vec![Chunk::new(*digest, *size_bytes)],
                Body::Chunked(layout) => layout.table.chunks(),
            };
            for (row, chunk) in chunks.into_iter().enumerate() {
                let frame = Frame { offset: part.last().map_or(0, Frame::end), artifact, chunk, row };
                part.push(frame);
                if frame.end() >= self.part_bytes {
                    parts.push(std::mem::take(&mut part));
                }
            }
        }

        parts.extend((!part.is_empty()).then_some(part));
        parts
    }
}

#[cfg(test)]
#[test]
fn golden_index() {
    golden::binary::<EncodedIndex>("files/sealed-index", VERSION);
}
