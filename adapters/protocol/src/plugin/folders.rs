//! The gRPC services `Folders`, `Fills` and `Purges`.

use super::service::{Answer, Service, key, wrong};
use crate::wire::proto::folders_server;
use crate::wire::{digest, proto, status_of};
use adapter_contract::contract::RunKey;
use adapter_contract::job::{FillState, FolderFill, FolderHold, FolderParts};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl folders_server::Folders for Service {
    async fn hold_folder(&self, request: Request<proto::HoldFolderRequest>) -> Answer<proto::HoldFolderReply> {
        let (adapter, files, asked) = (self.adapter()?, self.files()?, request.into_inner());
        let (run, folder) = (key(asked.run)?, digest("folder", &asked.folder).map_err(wrong)?);
        let mut parts = asked.parts.map(FolderParts::try_from).transpose().map_err(wrong)?;
        if let Some(parts) = parts.as_mut().filter(|_| asked.inputs_written) {
            for part in parts.files.iter_mut().chain(&mut parts.archives) {
                part.source = files.input(&run, &part.digest);
            }
        }
        let held = adapter.hold_folder(run, FolderHold::new(folder, asked.size_bytes, parts)).await;
        if asked.inputs_written {
            files.clear_inputs(&run).await;
        }
        Ok(Response::new(proto::HoldFolderReply { complete: held.map_err(|error| status_of(&error))? }))
    }
}

#[tonic::async_trait]
impl proto::fills_server::Fills for Service {
    async fn begin_fill(&self, request: Request<proto::BeginFillRequest>) -> Answer<proto::FillReply> {
        let asked = request.into_inner();
        let begin = FolderFill::Begin {
            key: digest("folder", &asked.folder).map_err(wrong)?,
            size_bytes: asked.size_bytes,
            parts: FolderParts::try_from(asked.parts.unwrap_or_default()).map_err(wrong)?,
            part_bytes: asked.part_bytes,
        };
        fill(self, key(asked.run)?, begin).await
    }

    async fn write_fill(&self, request: Request<proto::WriteFillRequest>) -> Answer<proto::FillReply> {
        let asked = request.into_inner();
        let folder = digest("folder", &asked.folder).map_err(wrong)?;
        fill(self, key(asked.run)?, FolderFill::Write { key: folder, offset: asked.offset, bytes: asked.bytes }).await
    }
}

async fn fill(service: &Service, run: RunKey, call: FolderFill) -> Answer<proto::FillReply> {
    let state = service.adapter()?.fill_folder(run, call).await.map_err(|error| status_of(&error))?;
    let reply = match state.ok_or_else(|| Status::unimplemented("the backend takes folders only as files"))? {
        FillState::At(offset) => proto::FillReply { complete: false, offset: Some(offset) },
        FillState::Unknown => proto::FillReply { complete: false, offset: None },
        FillState::Complete => proto::FillReply { complete: true, offset: None },
    };
    Ok(Response::new(reply))
}

#[tonic::async_trait]
impl proto::purges_server::Purges for Service {
    async fn purge_folders(&self, request: Request<proto::PurgeRequest>) -> Answer<proto::PurgeReply> {
        let asked = request.into_inner().folders;
        let folders: Result<Vec<_>, _> = asked.iter().map(|folder| digest("folders", folder)).collect();
        let folders = folders.map_err(wrong)?;

        let adapter = self.adapter()?;
        let remaining = adapter.purge_folders(folders).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::PurgeReply { remaining: remaining.iter().map(|folder| folder.0.to_vec()).collect() }))
    }
}
