//! Sends a folder to a remote plugin's cache as one stream, which the plugin unpacks as it arrives (`fills.proto`).

use crate::client::{Client, or_default};
use crate::jobs::HOLDING_MS;
use crate::remote::PluginAdapter;
use adapter_contract::contract::{AdapterError, RunInput, RunKey};
use adapter_contract::job::{FolderHold, FolderParts};
use adapter_files::cache::InputReader;
use adapter_protocol::wire::{FILE_PIECE_BYTES_MAX, proto};
use cpi::reason::ReasonCode;
use std::io;
use tonic::Response;

/// How much longer than another call a piece may take. The plugin syncs its disk between two parts.
const WRITING_MS: u64 = 300_000;

/// Reads the parts of a folder end to end.
struct PartStream<'a> {
    parts: Vec<&'a RunInput>,
    part_bytes: Vec<u64>,
    /// The part that was read last, by its index.
    open: Option<(usize, InputReader)>,
}

impl<'a> PartStream<'a> {
    fn of(folder: &'a FolderParts) -> Result<Self, AdapterError> {
        let parts: Vec<_> = folder.files.iter().chain(&folder.archives).collect();
        let mut part_bytes = Vec::new();
        for part in &parts {
            part_bytes.push(InputReader::open(&part.source).map_err(|error| lost(part, &error))?.size_bytes());
        }
        Ok(Self { parts, part_bytes, open: None })
    }

    /// The piece at `offset`, which ends with its part at the latest. It is empty at the end of the stream.
    async fn piece(&mut self, mut offset: u64) -> Result<Vec<u8>, AdapterError> {
        for (index, (part, size_bytes)) in self.parts.iter().zip(&self.part_bytes).enumerate() {
            if offset >= *size_bytes {
                offset -= size_bytes;
                continue;
            }

            let reader = match self.open.take() {
                Some((open, reader)) if open == index => reader,
                _ => InputReader::open(&part.source).map_err(|error| lost(part, &error))?,
            };
            let (reader, bytes) =
                reader.piece(offset, FILE_PIECE_BYTES_MAX).await.map_err(|error| lost(part, &error))?;
            self.open = Some((index, reader));
            return Ok(bytes);
        }
        Ok(Vec::new())
    }
}

fn lost(part: &RunInput, error: &io::Error) -> AdapterError {
    AdapterError::passing(ReasonCode::InputLost, format!("input {}: {error}", part.path))
}

impl PluginAdapter {
    /// Returns false if the plugin takes no streams, and otherwise true once the folder is complete. A call after a
    /// failure resumes.
    pub(super) async fn stream_folder(
        &self,
        run: RunKey,
        folder: &FolderHold,
        parts: &FolderParts,
    ) -> Result<bool, AdapterError> {
        let mut stream = PartStream::of(parts)?;
        let stream_bytes: u64 = stream.part_bytes.iter().sum();
        let request = proto::BeginFillRequest {
            run: Some(run.into()),
            folder: folder.key.0.to_vec(),
            size_bytes: folder.size_bytes,
            parts: Some(parts.clone().into()),
            part_bytes: stream.part_bytes.clone(),
        };
        let begin = |mut client: Client, request| async move {
            or_default(client.fills.begin_fill(request).await.map(|response| response.map(Some)))
        };
        let begun: Option<proto::FillReply> = self.call_slowly("begin_fill", HOLDING_MS, request, begin).await?;
        let Some(mut reply) = begun else { return Ok(false) };

        let mut sent_at = None;
        while !reply.complete {
            let Some(offset) = reply.offset.filter(|offset| sent_at.is_none_or(|sent_at| *offset > sent_at)) else {
                return Err(self.unit.down("it lost the received part of a folder"));
            };
            sent_at = Some(offset);

            let bytes = stream.piece(offset).await?;
            let is_last = offset.saturating_add(bytes.len() as u64) >= stream_bytes;
            let request =
                proto::WriteFillRequest { run: Some(run.into()), folder: folder.key.0.to_vec(), offset, bytes };
            let write = |mut client: Client, request| async move {
                client.fills.write_fill(request).await.map(Response::into_inner)
            };
            reply =
                self.call_slowly("write_fill", if is_last { HOLDING_MS } else { WRITING_MS }, request, write).await?;
        }
        Ok(true)
    }
}
