//! The gRPC services `Folders` and `Purges`.

use super::service::{Answer, Service, key, wrong};
use crate::wire::proto::folders_server;
use crate::wire::{digest, proto, status_of};
use adapter_contract::job::{FolderHold, FolderParts};
use tonic::{Request, Response};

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
