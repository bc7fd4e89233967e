//! An output that is a named pipe goes to the store while the command runs.

use super::{accept, code, end, open_gateway, request, start};
use adapter_contract::chunks::{CHUNKS_VARIABLE, StoreLink, StoreMessage};
use adapter_contract::contract::{RunEnd, RunOutput};
use adapter_contract::role::RunRole;
use adapter_contract::sync::lock;
use adapter_files::delivery::{Descriptor, Request, Response, respond};
use adapter_files::store::Chunk;
use cpi::reason::ReasonCode;
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Loses its chunks before the first are durable, like a node that restarts.
#[derive(Default)]
struct Store {
    is_full: bool,
    has_restarted: AtomicBool,
    chunks: Mutex<HashMap<Chunk, Vec<u8>>>,
}

impl StoreLink for Store {
    fn call(&self, message: StoreMessage) -> io::Result<StoreMessage> {
        respond(message, &|call, body| match call {
            Request::Offer { .. } if self.is_full => Err(io::ErrorKind::StorageFull.into()),
            Request::Offer { .. } => Ok(Response { body, ..Response::default() }),
            Request::Put { .. } => {
                lock(&self.chunks).insert(Chunk::of(&body), body);
                Ok(Response::default())
            }
            Request::Keep { .. } if !self.has_restarted.swap(true, Ordering::Relaxed) => {
                lock(&self.chunks).clear();
                Err(io::ErrorKind::NotFound.into())
            }
            _ => Ok(Response::default()),
        })
    }
}

async fn run(folder: &Path, script: &str, store: Arc<dyn StoreLink>) -> RunEnd {
    let gateway = open_gateway(folder).await;
    let mut asked = request(&["sh", "-c", script]);
    asked.outputs = vec![RunOutput { path: "out".into(), optional: false }];
    asked.env.insert(CHUNKS_VARIABLE.to_owned(), "run".to_owned());
    asked.role = RunRole::Snapshot { streamed_output: Some("out".to_owned()) };
    accept(&gateway, &asked);
    gateway.attach_store(asked.key, &store);

    let _runner = start(&gateway, &asked.key, folder);
    end(&gateway, &asked.key).await
}

#[tokio::test]
async fn a_streamed_output_arrives_whole_although_the_store_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::default());
    let ended = run(dir.path(), "[ -p out ] && seq 100000 > out", store.clone()).await;
    assert_eq!(ended.reason, None);

    let descriptor = Descriptor::read(&ended.outputs[0].source).unwrap().unwrap();
    let file = descriptor.manifest.entries().next().unwrap();
    let stored = lock(&store.chunks);
    let content: Vec<u8> = file.content.chunks().iter().flat_map(|chunk| stored[chunk].clone()).collect();

    let text = String::from_utf8(content).unwrap();
    assert!(text.lines().map(|line| line.parse::<u32>().unwrap()).eq(1..=100_000_u32));
}

#[tokio::test]
async fn a_failed_command_or_a_full_store_returns_no_part_of_a_stream() {
    for (script, is_full, expected) in
        [("echo half > out; exit 2", false, ReasonCode::ExitNonzero), ("echo all > out", true, ReasonCode::DiskFull)]
    {
        let dir = tempfile::tempdir().unwrap();
        let ended = run(dir.path(), script, Arc::new(Store { is_full, ..Store::default() })).await;
        assert_eq!(code(&ended), Some(expected));
        assert!(ended.outputs.is_empty());
    }
}
