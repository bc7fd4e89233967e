//! Sends a file that can be read only once, without a spool. Each batch of chunks stays in memory until the store has it
//! durably, so a restart of the node costs one batch.

use super::link::{Request, StoreClient};
use super::{Descriptor, Header, Kind};
use crate::store::{Chunk, ChunkSink, Content, Entry, FolderManifest, cut, decode_chunks, encode_chunks};
use adapter_contract::chunks::{Part, StoreLink};
use adapter_contract::sync::lock;
use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::Mutex;

const HASHING_THREADS: usize = 2;
/// A batch and its copies in flight must fit the default memory of a task, 256 MiB.
const BOUNDS: Bounds = Bounds { batch_bytes: 32 << 20, page_chunks: 1024 };

/// Runs an attempt to send one batch, as often as the caller sees fit.
pub type Retry<'a> = &'a (dyn Fn(&dyn Fn() -> io::Result<()>) -> io::Result<()> + Sync);

#[derive(Clone, Copy)]
struct Bounds {
    batch_bytes: usize,
    /// The run pins each page, so batches extend the last one until it has this many chunks.
    page_chunks: usize,
}

/// Sends all of `content`. The descriptor names no part, because nothing is left to deliver.
pub fn send_stream(
    content: &mut dyn Read,
    part: Part,
    link: &dyn StoreLink,
    retry: Retry<'_>,
) -> io::Result<Descriptor> {
    let sender =
        StreamSender { client: StoreClient::new(link), part, retry, bounds: BOUNDS, pending: Mutex::default() };
    let chunks = cut(content, &sender, HASHING_THREADS)?;
    sender.flush(&mut lock(&sender.pending))?;

    let mut manifest = FolderManifest::default();
    manifest.push(&Entry::new("file".into(), 0, 0, Content::File(chunks)))?;
    let header = Header { kind: Kind::File, size_bytes: manifest.file_bytes(), ..Header::default() };
    Ok(Descriptor { header, manifest })
}

#[derive(Default)]
struct Pending {
    batch: HashMap<Chunk, Vec<u8>>,
    batch_bytes: usize,
    page: usize,
    /// Includes those of the batch.
    page_chunks: Vec<Chunk>,
}

struct StreamSender<'a> {
    client: StoreClient<'a>,
    part: Part,
    retry: Retry<'a>,
    bounds: Bounds,
    pending: Mutex<Pending>,
}

impl ChunkSink for StreamSender<'_> {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        let mut pending = lock(&self.pending);
        if pending.batch.insert(*chunk, bytes.to_vec()).is_none() {
            pending.batch_bytes += bytes.len();
            pending.page_chunks.push(*chunk);
        }

        if pending.batch_bytes >= self.bounds.batch_bytes { self.flush(&mut pending) } else { Ok(()) }
    }
}

impl StreamSender<'_> {
    fn flush(&self, pending: &mut Pending) -> io::Result<()> {
        if pending.batch.is_empty() {
            return Ok(());
        }
        (self.retry)(&|| self.send_batch(pending))?;

        pending.batch.clear();
        pending.batch_bytes = 0;
        if pending.page_chunks.len() >= self.bounds.page_chunks {
            pending.page += 1;
            pending.page_chunks.clear();
        }
        Ok(())
    }

    fn send_batch(&self, pending: &Pending) -> io::Result<()> {
        let part = self.part;
        let page = pending.page;
        let chunks: Vec<Chunk> = pending.batch.keys().copied().collect();
        let response = self.client.call(&Request::Offer { part, page }, encode_chunks(&chunks))?;

        let unknown = || super::invalid("the store requested a chunk that was not offered");
        let read = |chunk: &Chunk| pending.batch.get(chunk).cloned().ok_or_else(unknown);
        self.client.upload_batch(&decode_chunks(&response.body)?, &read)?;

        // This replaces the shorter version of the page. Any page may turn out to be the last.
        let keep = Request::Keep { part, page, pages: page + 1, age_ms: 0 };
        self.client.call(&keep, encode_chunks(&pending.page_chunks)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::{Response, respond};
    use adapter_contract::chunks::{PartName, StoreMessage};
    use std::collections::BTreeMap;

    /// The latest version of each page.
    #[derive(Default)]
    struct Pages(Mutex<BTreeMap<usize, Vec<Chunk>>>);

    impl StoreLink for Pages {
        fn call(&self, request: StoreMessage) -> io::Result<StoreMessage> {
            respond(request, &|request, body| {
                if let Request::Keep { page, .. } = request {
                    lock(&self.0).insert(page, decode_chunks(&body)?);
                }
                Ok(Response::default())
            })
        }
    }

    fn once(attempt: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        attempt()
    }

    #[test]
    fn each_full_batch_is_kept_at_once_and_batches_share_pages() {
        let pages = Pages::default();
        let sender = StreamSender {
            client: StoreClient::new(&pages),
            part: Part { rank: 0, name: PartName::Output(0) },
            retry: &once,
            bounds: Bounds { batch_bytes: 2, page_chunks: 4 },
            pending: Mutex::default(),
        };

        let mut chunks = Vec::new();
        for byte in 0..10_u8 {
            let chunk = Chunk::of(&[byte]);
            sender.put(&chunk, &[byte]).unwrap();
            chunks.push(chunk);

            let kept: Vec<Chunk> = lock(&pages.0).values().flatten().copied().collect();
            assert_eq!(kept, chunks[..chunks.len() / 2 * 2]);
        }
        assert_eq!(lock(&pages.0).len(), 3);
    }
}
