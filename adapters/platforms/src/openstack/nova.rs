//! Nova servers: response types, lookup by tag, idempotent creation and server actions.

use super::cloud::{Cloud, CloudError};
use super::keystone::Service;
use adapter_rules::{ConvertError, Direction};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Metadata key for the full tag.
pub(super) const TAG: &str = "causeway.tag";
/// Metadata key whose value is `run` or `machine`.
pub(super) const KIND: &str = "causeway.kind";
/// Metadata key for the site tag.
const SITE: &str = "causeway.site";
/// Page size for listing servers.
const PAGE: usize = 500;
/// How far back to search for a deleted server.
const DELETED_LOOKBACK: jiff::SignedDuration = jiff::SignedDuration::from_hours(24);

/// A server, as returned by `/servers/detail`.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct NovaServer {
    pub(super) id: String,
    pub(super) status: String,
    #[serde(rename = "OS-EXT-STS:task_state", default)]
    pub(super) task_state: Option<String>,
    #[serde(rename = "OS-SRV-USG:launched_at", default)]
    pub(super) launched_at: Option<String>,
    #[serde(rename = "OS-EXT-SRV-ATTR:host", default)]
    pub(super) host: Option<String>,
    pub(super) created: Timestamp,
    #[serde(default)]
    pub(super) fault: Option<NovaFault>,
    pub(super) flavor: ServerFlavour,
    #[serde(default)]
    pub(super) addresses: BTreeMap<String, Vec<Address>>,
    #[serde(default)]
    pub(super) metadata: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct NovaFault {
    #[serde(default)]
    pub(super) code: u16,
    #[serde(default)]
    pub(super) message: String,
}

/// The flavour embedded in a server.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct ServerFlavour {
    pub(super) original_name: String,
    pub(super) vcpus: u64,
    pub(super) ram: u64,
    pub(super) disk: u64,
    #[serde(default)]
    pub(super) ephemeral: u64,
    #[serde(default)]
    pub(super) extra_specs: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Address {
    pub(super) addr: String,
}

#[derive(Deserialize)]
struct Servers {
    servers: Vec<NovaServer>,
}

#[derive(Deserialize)]
struct ServerResponse {
    server: NovaServer,
}

/// A server's state as a machine and as a run, according to the rules.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct ServerStates {
    pub(super) machine: String,
    pub(super) run: String,
}

impl NovaServer {
    /// Whether the server is neither deleted nor being deleted.
    fn is_live(&self) -> bool {
        !matches!(self.status.as_str(), "DELETED" | "SOFT_DELETED") && !self.leaves()
    }

    /// Whether it is being deleted.
    pub(super) fn leaves(&self) -> bool {
        self.task_state.as_deref().is_some_and(|task| matches!(task, "deleting" | "soft-deleting"))
    }

    pub(super) fn states(&self, cloud: &Cloud) -> Result<ServerStates, ConvertError> {
        let source = json!({ "status": self.status, "task_state": self.task_state });
        let made = cloud.rules("").convert(Direction::North, "server", &source)?;
        let text = |name: &str| made[name].as_str().unwrap_or_default().to_owned();
        Ok(ServerStates { machine: text("machine"), run: text("run") })
    }

    /// Maps the server's fault to a reason.
    pub(super) fn reason(&self, cloud: &Cloud) -> cpi::reason::Reason {
        let (code, message) =
            self.fault.as_ref().map_or((500, "Nova reported no fault"), |f| (f.code, f.message.as_str()));
        cpi::reason::Reason::new(cloud.code("server", code, message), message)
    }

    /// The launch time, or the creation time if Nova reports none.
    pub(super) fn began(&self) -> Timestamp {
        // Nova omits the time zone in this field.
        let launched =
            self.launched_at.as_ref().and_then(|text| format!("{}Z", text.trim_end_matches('Z')).parse().ok());
        launched.unwrap_or(self.created)
    }
}

/// Identifies a server. `lookup` is the Nova tag (at most 60 characters) and `tag` is the full tag.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServerTag {
    pub(super) tag: String,
    pub(super) lookup: String,
}

impl Cloud {
    /// Lists the servers that match `query`, following pagination.
    async fn servers_where(&self, query: &str) -> Result<Vec<NovaServer>, CloudError> {
        let mut all: Vec<NovaServer> = Vec::new();
        loop {
            let marker = all.last().map(|server| format!("&marker={}", server.id)).unwrap_or_default();
            let path = format!("/servers/detail?limit={PAGE}&{query}{marker}");
            let page: Servers = self.get(Service::Compute, &path).await?;
            let whole = page.servers.len() == PAGE;
            all.extend(page.servers);
            if !whole {
                return Ok(all);
            }
        }
    }

    /// All servers of one kind that are marked with `site` and are not being deleted.
    pub(super) async fn servers_of_kind(&self, kind: &str, site: &str) -> Result<Vec<NovaServer>, CloudError> {
        let mut servers = self.servers_where(&format!("tags=causeway-site-{site}")).await?;
        servers.retain(|server| server.is_live() && server.metadata.get(KIND).is_some_and(|of| of == kind));
        Ok(servers)
    }

    /// All servers with this tag, oldest first. The oldest is authoritative.
    async fn servers_with(&self, tag: &ServerTag) -> Result<Vec<NovaServer>, CloudError> {
        let mut servers = self.servers_where(&format!("tags={}", tag.lookup)).await?;
        let may_be_ours = |site: &String| *site == self.site || self.shared == Some(site.as_str());
        servers.retain(|server| {
            server.is_live()
                && server.metadata.get(TAG) == Some(&tag.tag)
                && server.metadata.get(SITE).is_some_and(may_be_ours)
        });
        servers.sort_by(|one, two| (one.created, &one.id).cmp(&(two.created, &two.id)));
        Ok(servers)
    }

    /// The server with this tag.
    pub(super) async fn server_with(&self, tag: &ServerTag) -> Result<Option<NovaServer>, CloudError> {
        Ok(self.servers_with(tag).await?.into_iter().next())
    }

    /// Finds a server with this tag that was recently deleted or is being deleted. Returns its ID and whether the
    /// deletion has finished.
    pub(super) async fn deleted_with(&self, tag: &ServerTag) -> Result<Option<(String, bool)>, CloudError> {
        // A deleted server loses its tags but keeps its name and metadata.
        let since = (Timestamp::now() - DELETED_LOOKBACK).strftime("%Y-%m-%dT%H:%M:%SZ");
        let query = format!("name=%5E{}%24&changes-since={since}", tag.tag.replace('.', "%5C."));
        let servers = self.servers_where(&query).await?;
        let mut gone = servers.into_iter().filter(|server| !server.is_live());
        Ok(gone.next().map(|server| (server.id.clone(), !server.leaves())))
    }

    /// Fetches a server by ID.
    pub(super) async fn server(&self, id: &str) -> Result<Option<NovaServer>, CloudError> {
        Ok(self.find::<ServerResponse>(Service::Compute, &format!("/servers/{id}")).await?.map(|one| one.server))
    }

    /// Creates a server from `body`, which carries `tag`, or returns the existing one. Nova has no idempotency keys, so
    /// this looks up the tag before the request, after a lost response and after success. Of duplicates, only the
    /// oldest is kept.
    pub(super) async fn make_once(&self, tag: &ServerTag, body: &Value) -> Result<NovaServer, CloudError> {
        if let Some(there) = self.server_with(tag).await? {
            return Ok(there);
        }
        match self.post(Service::Compute, "/servers", body).await {
            Ok(_) => {}
            Err(error @ CloudError::Unreachable { .. }) => {
                return self.server_with(tag).await?.ok_or(error);
            }
            Err(error) => return Err(error),
        }
        let mut servers = self.servers_with(tag).await?.into_iter();
        let first = servers.next().ok_or(CloudError::Unreachable {
            service: Service::Compute.name(),
            why: "the new server is missing from the server list".to_owned(),
        })?;
        for double in servers {
            tracing::warn!(tag = tag.tag, server = double.id, "deleting a duplicate server with the same tag");
            self.delete(Service::Compute, &format!("/servers/{}", double.id)).await?;
        }
        Ok(first)
    }

    /// Performs a server action.
    pub(super) async fn act(&self, id: &str, action: &Value) -> Result<Value, CloudError> {
        self.post(Service::Compute, &format!("/servers/{id}/action"), action).await
    }

    /// Sets one metadata item on a server.
    pub(super) async fn note(&self, id: &str, name: &str, value: &str) -> Result<(), CloudError> {
        let body = json!({ "metadata": { name: value } });
        self.post(Service::Compute, &format!("/servers/{id}/metadata"), &body).await.map(drop)
    }

    /// Fetches a server's console output.
    pub(super) async fn console(&self, id: &str) -> Result<String, CloudError> {
        let response = self.act(id, &json!({ "os-getConsoleOutput": {} })).await?;
        Ok(response["output"].as_str().unwrap_or_default().to_owned())
    }

    /// Whether Placement still has allocations for a server. Returns `false` if the credential may not query them.
    pub(super) async fn holds_capacity(&self, id: &str) -> Result<bool, CloudError> {
        match self.get::<Value>(Service::Placement, &format!("/allocations/{id}")).await {
            Ok(response) => Ok(response["allocations"].as_object().is_some_and(|taken| !taken.is_empty())),
            Err(CloudError::NoService(_)) => Ok(false),
            Err(error) if error.is_status(403) || error.is_status(404) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
