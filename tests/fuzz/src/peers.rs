//! Binary input from peers, clients and runs.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `n`, `c` | a negotiation or custody frame |
//! | `N`, `C` | one message of such a frame |
//! | `p` | the rows of a catalogue, which the target packs into pages: pools, their statuses, shapes |
//! | `l` | a chunk list |
//! | `i` | a file index |
//! | `h` | the response to a stream's handshake, and the stream's content |
//! | `e` | exec frames |

use crate::{SEPARATOR, Target, parts, tagged};
use adapter_files::chunks::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, ChunkList, ENTRY_BYTES};
use adapter_files::folder::FileIndex;
use adapter_stream::exec::{Frame, FrameCodec};
use bytes::BytesMut;
use consensus_base::codec;
use consensus_base::time::Monotonic;
use consensus_core::catalogue::{PoolDetails, Subscriber, Update};
use consensus_core::custody;
use consensus_core::negotiation;
use consensus_core::negotiation::{OpenFrameError, Opened};
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
use cpi::resource::{ComputeClass, Firmness, PriceList, Quantity, VolumePlace};
use serde::Serialize;
use std::io::Cursor;
use tokio::io::AsyncReadExt as _;
use tokio_util::codec::{Decoder as _, Encoder as _};

pub(crate) const TARGET: Target = Target {
    name: "peers",
    seeds,
    words: "\n==\n|{\"Err\":{\"refusal\":\"denied\",\"message\":\"\"}}|\"terminal\":|\"rows\":|CAUSEWAY.source=|sha256:",
    check: |input| match input {
        [b'n', bytes @ ..] => negotiation_frame(bytes),
        [b'c', bytes @ ..] => custody_frame(bytes),
        [b'N', bytes @ ..] => {
            negotiation::decode_message(&bytes[..bytes.len().min(BYTES_MAX)]).map(negotiation_message).is_some()
        }
        [b'C', bytes @ ..] => serde_json::from_slice(&bytes[..bytes.len().min(BYTES_MAX)]).map(custody_message).is_ok(),
        [b'p', bytes @ ..] => catalogue(bytes),
        [b'l', bytes @ ..] => chunk_list(bytes),
        [b'i', bytes @ ..] => file_index(bytes),
        [b'h', bytes @ ..] => handshake(bytes),
        [b'e', bytes @ ..] => exec(bytes),
        _ => false,
    },
};

pub(crate) const MEMBER: MemberId = MemberId(7);
const CATALOGUE_VERSION: u8 = 2;
/// A message of this size fits into either kind of frame.
const BYTES_MAX: usize = 64 << 10;

fn seeds() -> Vec<Vec<u8>> {
    let fence = Fence { epoch: Epoch { counter: 1, member: MEMBER }, attempt: 1 };
    let bound = negotiation::Message::Bound(negotiation::Attempt { task: TaskId([1; 16]), fence });
    let beat = custody::Message::Beat { boot: 1 };
    let chunk = |size: usize| [[7_u8; 32].as_slice(), (size as u32).to_be_bytes().as_slice()].concat();
    let mut index = FileIndex::default();
    index.add_file("src/a b.py", ContentDigest::of(b"a"), None);
    let mut seeds = vec![
        tagged(b'n', negotiation::seal_frames(MEMBER, &[bound], |body| body).concat()),
        tagged(b'n', negotiation::notice_frame(&negotiation::Notice::Withdrawn(TaskId([1; 16])))),
        tagged(b'c', custody::seal_frames(&[beat]).concat()),
        tagged(b'p', catalogue_rows().join(SEPARATOR)),
        tagged(b'l', [CHUNK_BYTES_MIN, CHUNK_BYTES_MAX, 1].map(chunk).concat()),
        tagged(b'i', index.to_bytes()),
        tagged(b'h', b"\0\0\0\x0b{\"Ok\":null}content"),
        tagged(b'e', b"\x06\0\0\0\x12{\"command\":[\"sh\"]}\0\0\0\0\x02ls\x04\0\0\0\x04\0\x50\0\x18"),
        tagged(b'e', b"\x01\0\0\0\x02ok\x09\0\0\0\x01?\x03\0\0\0\x01\x7f"),
    ];

    for message in golden::samples_of::<negotiation::Message>() {
        seeds.push(tagged(b'N', negotiation::encode_message(&message)));
    }
    for message in golden::samples_of::<custody::Message>() {
        seeds.push(tagged(b'C', serde_json::to_vec(&message).expect("plain fields")));
    }
    seeds
}

/// Takes the envelope for its own body. The `envelope` target covers signatures.
fn open(recipient: MemberId, frame: &[u8]) -> Result<Opened, OpenFrameError> {
    negotiation::open_frame(recipient, frame, |body| Ok(body.to_vec()))
}

/// Exactly the statements have a signature, and all are addressed to the recipient.
fn negotiation_frame(frame: &[u8]) -> bool {
    let Ok(received) = open(MEMBER, frame) else { return false };
    assert!(received.foreign_asks.len() <= received.unreadable);
    for (message, signed) in received.messages {
        assert_eq!(message.addressee(), signed.is_some().then_some(MEMBER));
        negotiation_message(message);
    }
    true
}

/// A message within the limits arrives unchanged. A statement's terms are the signed ones, and only its addressee
/// accepts it.
fn negotiation_message(message: negotiation::Message) {
    let to = message.addressee().unwrap_or(MEMBER);
    let frame = negotiation::seal_frames(to, std::slice::from_ref(&message), |body| body).concat();
    let received = match open(to, &frame) {
        Err(OpenFrameError::Bounds) => return,
        result => result.expect("its own frame"),
    };
    let [(arrived, signed)] = received.messages.as_slice() else { panic!("{received:?}") };
    assert_eq!(*arrived, message);
    assert_eq!(open(MemberId(to.0 ^ 1), &frame).is_err(), message.is_statement());
    if let Some(signed) = signed {
        let (charging, spot) = match message {
            negotiation::Message::Offer(offer) => (offer.charging, offer.spot),
            negotiation::Message::Accepted(accepted) => (accepted.charging, accepted.spot),
            _ => (None, None),
        };
        assert_eq!((signed.charging_terms(), signed.spot_terms()), (charging, spot));
    }
}

fn custody_frame(frame: &[u8]) -> bool {
    let Ok((messages, _)) = custody::open_frame(MEMBER, frame) else { return false };
    messages.into_iter().for_each(custody_message);
    true
}

/// A message within the limits arrives unchanged. No member writes or claims under another's epoch.
fn custody_message(message: custody::Message) {
    let author = match &message {
        custody::Message::Write(write) => Some(write.record.written.member),
        custody::Message::Claim(claim) => Some(claim.epoch.member),
        _ => None,
    };
    let frame = custody::seal_frames(std::slice::from_ref(&message)).concat();
    assert!(author.is_none_or(|author| custody::open_frame(MemberId(author.0 ^ 1), &frame).is_err()));
    match custody::open_frame(author.unwrap_or(MEMBER), &frame) {
        Err(custody::OpenFrameError::Bounds { .. }) => {}
        result => assert_eq!(result.expect("its own frame"), (vec![message], 0)),
    }
}

/// The catalogue's wire types are private. Tuples of their fields have the same encoding.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    codec::encode(CATALOGUE_VERSION, value).expect("plain fields")
}

/// The encoded length of an empty list or map.
const EMPTY: u8 = 0;

/// A `PoolEntry` with its terms, its `PoolStatus`, and no shapes.
pub(crate) fn catalogue_rows() -> [Vec<u8>; 3] {
    let server = Quantity { cpu_milli: 64_000, memory_bytes: 1 << 39, storage_bytes: 1 << 40, chip_milli: 0 };
    let entry = serde_json::json!({
        "name": "main", "class": ComputeClass::General, "firmness": Firmness::Held, "commands": true, "images": true,
        "volumes": VolumePlace::Server, "gangs": true, "stops_on_lapse": true, "job_features": 1,
        "price": PriceList::default(), "carbon_g_per_kwh": 500, "identifiers": [], "details": PoolDetails::default(),
        "classes": [{ "name": "cpu", "chip": null, "per_server": server, "servers": 2 }],
        "terms": { "egress_gib_micro": 5, "requires_chips": true },
    });
    let class = (2_u32, server, server, 1_u32, 1_u16, Some((server, server)));
    [entry.to_string().into_bytes(), encode(&(false, false, 3_u32, Some(60_u64), vec![class])), encode(&EMPTY)]
}

/// Delivers the rows in pages of `page_bytes`, under a matching manifest and report.
fn fetch(rows: &[&[u8]], page_bytes: usize) -> Option<Update> {
    let (pools, baseline) = rows.split_at(rows.len() / 2);
    let tables = [pools, baseline].map(|rows| {
        let mut table: Vec<u8> = Vec::new();
        for row in rows {
            table.extend((row.len() as u32).to_be_bytes());
            table.extend_from_slice(row);
        }
        table.chunks(page_bytes).map(<[u8]>::to_vec).collect::<Vec<_>>()
    });
    let hashes = tables.each_ref().map(|pages| pages.iter().map(|page| ContentDigest::of(page).0).collect::<Vec<_>>());
    let manifest = encode(&hashes);
    let report = encode(&((1_u64, 1_u64), 30_000_u64, ContentDigest::of(&manifest).0, false, false, EMPTY));
    let pages: Vec<Vec<u8>> = tables.concat();
    let (mut subscriber, response) = (Subscriber::default(), encode(&(report, manifest, pages)));
    subscriber.set_connected(Monotonic(0), MEMBER, true);
    // The second response is a duplicate.
    let results = [0, 1].map(|ms| subscriber.handle_response(Monotonic(ms), MEMBER, &response).is_ok());
    let update = subscriber.poll_update();
    assert_eq!(results, [update.is_some(); 2]);
    assert_eq!(subscriber.poll_update(), None);
    update
}

/// A listing does not depend on where pages end. A refused or repeated response gives no update.
fn catalogue(input: &[u8]) -> bool {
    let rows: Vec<&[u8]> = parts(input).collect();
    let update = fetch(&rows, 64 << 10);
    assert_eq!(fetch(&rows, 31), update);
    matches!(update, Some(Update::Listed(listing)) if !listing.digest.pools.is_empty())
}

/// A list is valid for one content size only, and within the length that is allowed for that size.
fn chunk_list(bytes: &[u8]) -> bool {
    let mut total = 0_u64;
    for &[.., a, b, c, d] in bytes.as_chunks::<ENTRY_BYTES>().0 {
        total += u64::from(u32::from_be_bytes([a, b, c, d]));
    }
    assert!(ChunkList::parse(bytes.to_vec(), total ^ 1).is_err());
    let Ok(list) = ChunkList::parse(bytes.to_vec(), total) else { return false };
    assert!(list.as_bytes() == bytes && ChunkList::bytes_max(total) >= bytes.len() as u64);
    assert!(list.iter().all(|chunk| (1..=CHUNK_BYTES_MAX as u64).contains(&chunk.size_bytes)));
    true
}

/// An index round-trips.
fn file_index(bytes: &[u8]) -> bool {
    let Ok(Some(index)) = FileIndex::read(bytes) else { return false };
    let written = index.to_bytes();
    assert_eq!(FileIndex::read(written.as_slice()).expect("its own bytes"), Some(index));
    true
}

/// Only an acceptance opens the stream, and the handshake consumes none of the content.
fn handshake(bytes: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let peer = tokio::io::join(Cursor::new(bytes.to_vec()), tokio::io::sink());
    let Ok(mut stream) = runtime.block_on(adapter_stream::handshake::request(Box::new(peer), &true)) else {
        return false;
    };
    let mut content = Vec::new();
    runtime.block_on(stream.read_to_end(&mut content)).expect("in memory");
    let (length, rest) = bytes.split_first_chunk::<4>().expect("a length");
    let (response, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
    assert_eq!(serde_json::from_slice::<serde_json::Value>(response).expect("JSON"), serde_json::json!({ "Ok": null }));
    assert_eq!(content, rest);
    true
}

/// The frames before the first error, and whether the input ends after a whole frame without one.
fn exec_frames(bytes: &[u8], read_bytes: usize) -> (Vec<Frame>, bool) {
    let (mut decoder, mut buffer, mut frames) = (FrameCodec::default(), BytesMut::new(), Vec::new());
    for piece in bytes.chunks(read_bytes) {
        buffer.extend_from_slice(piece);
        while let Some(decoded) = decoder.decode(&mut buffer).transpose() {
            let Ok(frame) = decoded else { return (frames, false) };
            frames.push(frame);
        }
    }
    (frames, buffer.is_empty())
}

/// Frames do not depend on where reads end, and round-trip.
fn exec(bytes: &[u8]) -> bool {
    let whole = exec_frames(bytes, BYTES_MAX);
    for read_bytes in [1, 7] {
        assert_eq!(exec_frames(bytes, read_bytes), whole);
    }
    let ((frames, is_complete), mut written) = (whole, BytesMut::new());
    for frame in &frames {
        FrameCodec::default().encode(frame.clone(), &mut written).expect("within the limit");
    }
    assert_eq!(exec_frames(&written, BYTES_MAX), (frames, true));
    is_complete
}
