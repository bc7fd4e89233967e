//! Finds servers by tag, creates each once, and distinguishes a deleted server from one that cannot be seen.
//!
//! A filtered list silently omits the servers of a cell that does not respond. A request by ID does not, and from
//! microversion 2.69 on, neither does the unfiltered list.

use super::cloud::{Cloud, CloudError};
use super::keystone::Service;
use super::nova::{KIND, NovaServer, SITE, ServerTag, TAG, UNKNOWN, cell_is_down};
use adapter_contract::sync::lock;
use jiff::Timestamp;
use serde_json::Value;

/// How far back to search for a deleted server.
const DELETED_LOOKBACK: jiff::SignedDuration = jiff::SignedDuration::from_hours(24);

impl Cloud {
    /// All servers of one kind that are marked with `site` and are not being deleted.
    pub(super) async fn servers_of_kind(&self, kind: &str, site: &str) -> Result<Vec<NovaServer>, CloudError> {
        let mut servers: Vec<NovaServer> = self.nova_list("servers", &format!("&tags=causeway-site-{site}")).await?;
        servers.retain(|server| server.is_live() && server.metadata.get(KIND).is_some_and(|of| of == kind));
        Ok(servers)
    }

    /// Remembers the ID of a server, so that its absence from a later list can be checked.
    pub(super) fn remember(&self, server: &NovaServer) {
        if let Some(tag) = server.metadata.get(TAG) {
            lock(&self.server_ids).insert(tag.clone(), server.id.clone());
        }
    }

    /// Forgets the ID of a deleted server.
    pub(super) fn forget(&self, tag: &ServerTag) {
        lock(&self.server_ids).remove(&tag.tag);
    }

    /// All listed servers with this tag, oldest first. The oldest is authoritative.
    async fn servers_with(&self, tag: &ServerTag) -> Result<Vec<NovaServer>, CloudError> {
        let mut servers: Vec<NovaServer> = self.nova_list("servers", &format!("&tags={}", tag.lookup)).await?;
        let may_be_ours = |site: &String| *site == self.site || self.shared == Some(site.as_str());
        servers.retain(|server| {
            server.is_live()
                && server.metadata.get(TAG) == Some(&tag.tag)
                && server.metadata.get(SITE).is_some_and(may_be_ours)
        });
        servers.sort_by(|one, two| (one.created, &one.id).cmp(&(two.created, &two.id)));
        if let Some(server) = servers.first() {
            self.remember(server);
        }
        Ok(servers)
    }

    /// The server with this tag, before creating one. Fails if this process has seen it and its cell is down.
    pub(super) async fn existing(&self, tag: &ServerTag) -> Result<Option<NovaServer>, CloudError> {
        if let Some(server) = self.servers_with(tag).await?.into_iter().next() {
            return Ok(Some(server));
        }
        let Some(id) = lock(&self.server_ids).get(&tag.tag).cloned() else { return Ok(None) };
        if self.server(&id).await?.is_some_and(|server| server.is_live()) {
            // Its cell has come back since the list.
            return Ok(self.servers_with(tag).await?.into_iter().next());
        }
        let mut ids = lock(&self.server_ids);
        if ids.get(&tag.tag) == Some(&id) {
            ids.remove(&tag.tag);
        }
        Ok(None)
    }

    /// The server with this tag. Fails instead of returning `None` if it may be in a cell that is down.
    pub(super) async fn server_with(&self, tag: &ServerTag) -> Result<Option<NovaServer>, CloudError> {
        let was_seen = lock(&self.server_ids).contains_key(&tag.tag);
        let server = self.existing(tag).await?;
        if server.is_none() && !was_seen {
            self.check_cells().await?;
        }
        Ok(server)
    }

    /// Fails if a cell that is down has servers of the project that this process has never seen.
    pub(super) async fn check_cells(&self) -> Result<(), CloudError> {
        let response: Value = self.get(Service::Compute, "/servers").await.map_err(CloudError::of_list)?;
        let hidden = response["servers"].as_array().into_iter().flatten().filter(|server| server["status"] == UNKNOWN);
        let ids = lock(&self.server_ids);
        match hidden.filter_map(|server| server["id"].as_str()).find(|id| !ids.values().any(|known| known == id)) {
            Some(id) => Err(cell_is_down(id)),
            None => Ok(()),
        }
    }

    /// A server with this tag that was recently deleted or is being deleted.
    pub(super) async fn deleted_with(&self, tag: &ServerTag) -> Result<Option<NovaServer>, CloudError> {
        // A deleted server loses its tags but keeps its name and metadata.
        let since = (Timestamp::now() - DELETED_LOOKBACK).strftime("%Y-%m-%dT%H:%M:%SZ");
        let query = format!("&name=%5E{}%24&changes-since={since}", tag.tag.replace('.', "%5C."));
        let servers: Vec<NovaServer> = self.nova_list("servers", &query).await?;
        Ok(servers.into_iter().find(|server| !server.is_live()))
    }

    /// Permanently deletes a server with this tag that someone else has soft-deleted. Returns its ID.
    pub(super) async fn purge(&self, tag: &ServerTag) -> Result<Option<String>, CloudError> {
        let Some(server) = self.deleted_with(tag).await?.filter(|server| server.status == "SOFT_DELETED") else {
            return Ok(None);
        };
        self.delete_server(&server.id).await.map(|()| Some(server.id))
    }

    /// Creates a server from `body`, which carries `tag`, or returns the existing one. Nova has no idempotency keys, so
    /// this looks up the tag before the request, after a lost response and after success. Of duplicates, only the
    /// oldest is kept.
    pub(super) async fn create_once(&self, tag: &ServerTag, body: &Value) -> Result<NovaServer, CloudError> {
        if let Some(there) = self.existing(tag).await? {
            return Ok(there);
        }
        match self.post(Service::Compute, "/servers", body).await {
            Ok(_) => {}
            Err(error @ CloudError::Unreachable { .. }) => return self.existing(tag).await?.ok_or(error),
            Err(error) => return Err(error),
        }
        let mut servers = self.servers_with(tag).await?.into_iter();
        let first = servers.next().ok_or(CloudError::Unreachable {
            service: Service::Compute.name(),
            why: "the new server is missing from the server list".to_owned(),
        })?;
        for duplicate in servers {
            tracing::warn!(tag = tag.tag, server = duplicate.id, "deleting a duplicate server with the same tag");
            self.delete_server(&duplicate.id).await?;
        }
        Ok(first)
    }
}
