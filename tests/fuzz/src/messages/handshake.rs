//! The request that begins a stream into a run.

use crate::tagged;
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_stream::handshake::relay;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

const ACCEPTANCE: &[u8] = b"\0\0\0\x0b{\"Ok\":null}";

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seed = |json: &str| {
        let length = (json.len() as u32).to_be_bytes();
        tagged(b'h', [length.as_slice(), json.as_bytes(), b"content".as_slice()].concat())
    };
    [r#"{"kind":"port","port":8080}"#, r#"{"kind":"ssh"}"#, r#"{"kind":"file","path":"out/a"}"#].map(seed).into()
}

/// The client gets an acceptance exactly if a stream was opened, and the run gets exactly the bytes after the request.
pub(super) fn request(bytes: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    // No write blocks, not even that of a refusal.
    let capacity = bytes.len() + 1024;
    let ((mut client, server), (mut run, entry)) = (duplex(capacity), duplex(capacity));
    let (mut opened, mut response, mut content) = (None::<Target>, Vec::<u8>::new(), Vec::<u8>::new());
    let entry: RunStream = Box::new(entry);
    let exchange = async {
        client.write_all(bytes).await?;
        client.shutdown().await?;
        run.shutdown().await?;
        let open = |target: Target| {
            opened = Some(target);
            std::future::ready(Ok::<RunStream, AttachError>(entry))
        };
        relay(Box::new(server), open).await;
        client.read_to_end(&mut response).await?;
        run.read_to_end(&mut content).await
    };
    runtime.block_on(exchange).expect("in memory");
    assert_eq!(response == ACCEPTANCE, opened.is_some());
    let Some(target) = opened else { return false };
    let (length, rest) = bytes.split_first_chunk::<4>().expect("a length");
    assert_eq!(content, rest.split_at(u32::from_be_bytes(*length) as usize).1);
    let forwarded = serde_json::to_vec(&target).expect("plain data");
    assert_eq!(serde_json::from_slice::<Target>(&forwarded).expect("its own JSON"), target);
    true
}
