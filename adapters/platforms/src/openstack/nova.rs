//! Nova servers: response types, paged lists and server actions.

use super::cloud::{Cloud, CloudError};
use super::keystone::Service;
use super::names::escaped;
use adapter_contract::contract::AdapterError;
use adapter_rules::{ConvertError, Direction};
use cpi::reason::{Reason, ReasonCode};
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Metadata key for the full tag.
pub(super) const TAG: &str = "causeway.tag";
/// Metadata key whose value is `run` or `machine`.
pub(super) const KIND: &str = "causeway.kind";
/// Metadata key for the site tag.
pub(super) const SITE: &str = "causeway.site";
/// Metadata key for the pool.
pub(super) const POOL: &str = "causeway.pool";
/// Metadata key for the size of the boot volume in GiB, if there is one.
pub(super) const BOOT_GIB: &str = "causeway.boot_gib";
/// Metadata key for the least memory that the image needs.
pub(super) const MIN_RAM_BYTES: &str = "causeway.min_ram_bytes";
/// The status of a server whose cell does not respond.
pub(super) const UNKNOWN: &str = "UNKNOWN";
/// The page size to request. Nova may return less.
const PAGE: usize = 500;

/// A server, as returned by `/servers/detail`.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct NovaServer {
    pub(super) id: String,
    pub(super) status: String,
    #[serde(rename = "OS-EXT-STS:task_state", default)]
    pub(super) task_state: Option<String>,
    #[serde(rename = "OS-SRV-USG:launched_at", default)]
    pub(super) launched_at: Option<String>,
    /// Visible to administrators only.
    #[serde(rename = "OS-EXT-SRV-ATTR:host", default)]
    host: Option<String>,
    #[serde(rename = "hostId", default)]
    host_hash: Option<String>,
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

/// A server's state as a machine and as a run, according to the rules.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct ServerStates {
    pub(super) machine: String,
    pub(super) run: String,
}

impl NovaServer {
    /// Whether the server is neither deleted nor being deleted.
    pub(super) fn is_live(&self) -> bool {
        !matches!(self.status.as_str(), "DELETED" | "SOFT_DELETED") && !self.leaves()
    }

    /// Whether it is being deleted.
    pub(super) fn leaves(&self) -> bool {
        self.task_state.as_deref().is_some_and(|task| matches!(task, "deleting" | "soft-deleting"))
    }

    /// Whether the scheduler has chosen its host.
    pub(super) fn has_host(&self) -> bool {
        self.host.is_some() || self.host_hash.as_ref().is_some_and(|hash| !hash.is_empty())
    }

    /// A number in its metadata.
    pub(super) fn number(&self, key: &str) -> Option<u64> {
        self.metadata.get(key)?.parse().ok()
    }

    pub(super) fn states(&self, cloud: &Cloud) -> Result<ServerStates, AdapterError> {
        let source = json!({ "status": self.status, "task_state": self.task_state });
        let states = cloud.rules("").convert(Direction::North, "server", &source).map_err(unmapped)?;
        let text = |name: &str| states[name].as_str().unwrap_or_default().to_owned();
        Ok(ServerStates { machine: text("machine"), run: text("run") })
    }

    /// Maps the server's fault to a reason.
    pub(super) fn reason(&self, cloud: &Cloud) -> Reason {
        let (code, message) =
            self.fault.as_ref().map_or((500, "Nova reported no fault"), |f| (f.code, f.message.as_str()));
        Reason::new(cloud.code("server", code, message), message)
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

/// Maps a conversion failure to an internal error: the operator must extend the rules.
pub(super) fn unmapped(error: ConvertError) -> AdapterError {
    AdapterError::fatal(ReasonCode::Internal, error.to_string())
}

pub(super) fn cell_is_down(server: &str) -> CloudError {
    let why = format!("the cell of server {server} does not respond");
    CloudError::Unreachable { service: Service::Compute.name(), why }
}

fn parsed<T: DeserializeOwned>(what: &str, value: Value) -> Result<T, CloudError> {
    serde_json::from_value(value).map_err(|error| CloudError::Unreachable {
        service: Service::Compute.name(),
        why: format!("cannot parse the {what}: {error}"),
    })
}

impl Cloud {
    /// Reads all pages of `servers` or `flavors`. Each of the `filters` starts with `&`.
    pub(super) async fn nova_list<T: DeserializeOwned>(&self, what: &str, filters: &str) -> Result<Vec<T>, CloudError> {
        let (mut all, mut marker) = (Vec::new(), String::new());
        loop {
            let path = format!("/{what}/detail?limit={PAGE}{filters}{marker}");
            let mut page: BTreeMap<String, Value> =
                self.get(Service::Compute, &path).await.map_err(CloudError::of_list)?;
            let items = page.remove(what).unwrap_or_default();
            // The link's own URL is not used, because it is often wrong behind a proxy.
            let links = page.get(&format!("{what}_links")).and_then(Value::as_array);
            let has_next = links.is_some_and(|links| links.iter().any(|link| link["rel"] == "next"));
            let last = items.as_array().and_then(|items| items.last()?["id"].as_str());
            let next = last.filter(|_| has_next).map(|id| format!("&marker={}", escaped(id)));
            all.extend(parsed::<Vec<T>>(what, items)?);
            match next {
                Some(next) if next != marker => marker = next,
                _ => return Ok(all),
            }
        }
    }

    /// Fetches a server by ID. Fails if its cell is down.
    pub(super) async fn server(&self, id: &str) -> Result<Option<NovaServer>, CloudError> {
        let response = self.find::<BTreeMap<String, Value>>(Service::Compute, &format!("/servers/{id}")).await?;
        let Some(server) = response.map(|mut response| response.remove("server").unwrap_or_default()) else {
            return Ok(None);
        };
        if server["status"] == UNKNOWN {
            return Err(cell_is_down(id));
        }
        parsed("server", server).map(Some)
    }

    /// Permanently deletes a server. On a cloud with soft delete, a plain deletion would keep its capacity allocated.
    pub(super) async fn delete_server(&self, id: &str) -> Result<(), CloudError> {
        match self.act(id, &json!({ "forceDelete": null })).await {
            Err(error) if error.is_status(403) => self.delete(Service::Compute, &format!("/servers/{id}")).await,
            Err(error) if !error.is_status(404) => Err(error),
            _ => Ok(()),
        }
    }

    /// Performs a server action.
    pub(super) async fn act(&self, id: &str, action: &Value) -> Result<Value, CloudError> {
        self.post(Service::Compute, &format!("/servers/{id}/action"), action).await
    }

    /// Sets one metadata item on a server.
    pub(super) async fn set_metadata(&self, id: &str, name: &str, value: &str) -> Result<(), CloudError> {
        let body = json!({ "metadata": { name: value } });
        self.post(Service::Compute, &format!("/servers/{id}/metadata"), &body).await.map(drop)
    }

    /// Fetches the last 100 KiB of a server's console. Empty if it has none, as when it is building or shelved.
    pub(super) async fn console(&self, id: &str) -> Result<String, CloudError> {
        match self.act(id, &json!({ "os-getConsoleOutput": {} })).await {
            Ok(response) => Ok(response["output"].as_str().unwrap_or_default().to_owned()),
            Err(CloudError::Refused { status: 404 | 409 | 501, .. }) => Ok(String::new()),
            Err(error) => Err(error),
        }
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
