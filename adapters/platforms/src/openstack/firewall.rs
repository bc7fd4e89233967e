//! The security groups of servers. Without one, Neutron applies the project's `default`, in which all servers admit each other.
//!
//! Servers of one kind share a group, because a project may have only ten by default. That does not connect them: only the
//! group of workers has a rule for its own members.

use super::cloud::{Cloud, CloudError};
use super::keystone::Service;
use super::names::escaped;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::IpAddr;

/// Marks the rules that the plugin maintains. It leaves the operator's own alone.
const MARK: &str = "maintained by Causeway";

/// Who may connect to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ingress {
    /// A run, which only dials out.
    Nobody,
    /// A tenant's machine.
    Node,
    /// A worker, whose tasks may have ranks on the node's other workers.
    NodeAndWorkers,
}

#[derive(Deserialize)]
struct Groups {
    security_groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    id: String,
    #[serde(default)]
    security_group_rules: Vec<Value>,
}

impl Ingress {
    fn group_name(self, site: &str) -> String {
        match self {
            Self::Nobody => "causeway-runs".to_owned(),
            Self::Node => format!("causeway-{site}-machines"),
            Self::NodeAndWorkers => format!("causeway-{site}-workers"),
        }
    }

    /// The rules of the group with this ID. `node` has the node's addresses.
    fn rules(self, group: &str, node: &[IpAddr]) -> Vec<Value> {
        let rule = |ethertype: &str, field: &str, source: &str| json!({ "security_group_id": group, "direction": "ingress", "ethertype": ethertype, field: source, "description": MARK });
        let of_address = |address: &IpAddr| match address {
            IpAddr::V4(_) => rule("IPv4", "remote_ip_prefix", &format!("{address}/32")),
            IpAddr::V6(_) => rule("IPv6", "remote_ip_prefix", &format!("{address}/128")),
        };

        let mut rules = Vec::new();
        if self != Self::Nobody {
            rules.extend(node.iter().map(of_address));
        }
        if self == Self::NodeAndWorkers {
            rules.extend(["IPv4", "IPv6"].map(|ethertype| rule(ethertype, "remote_group_id", group)));
        }
        rules
    }
}

/// The addresses from which this machine may reach a server.
fn own_addresses() -> Vec<IpAddr> {
    let addresses = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| v4.ip()).filter(|ip| !ip.is_link_local());
        let v6 = address.as_sockaddr_in6().map(|v6| v6.ip()).filter(|ip| !ip.is_unicast_link_local());
        v4.map(IpAddr::V4).or(v6.map(IpAddr::V6))
    });
    addresses.filter(|address| !address.is_loopback()).collect()
}

fn is_same_rule(one: &Value, other: &Value) -> bool {
    ["ethertype", "remote_ip_prefix", "remote_group_id", "description"].iter().all(|field| one[field] == other[field])
}

impl Cloud {
    /// Groups that the operator has named are taken to isolate.
    pub(super) fn why_unisolated(&self) -> Option<&'static str> {
        let has_default_group = self.config.security_groups.as_ref().is_some_and(Vec::is_empty);
        (has_default_group && self.config.network != "none")
            .then_some("`security_groups` is empty, so all servers of the project reach each other")
    }

    /// The names or IDs of a new server's security groups. Creates the plugin's own if necessary.
    pub(super) async fn security_groups(&self, ingress: Ingress) -> Result<Vec<String>, AdapterError> {
        if let Some(groups) = &self.config.security_groups {
            return Ok(groups.clone());
        }
        if self.config.network == "none" || !self.has(Service::Network).await.map_err(|error| self.refusal(&error))? {
            return Ok(Vec::new());
        }

        match self.ensure_group(ingress).await {
            Ok(id) => Ok(vec![id]),
            Err(error @ CloudError::Refused { status: 400 | 403 | 404 | 409, .. }) => {
                let why = format!("cannot set up a security group: {error}; allow that, or set `security_groups`");
                Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why))
            }
            Err(error) => Err(self.refusal(&error)),
        }
    }

    /// Gives the existing groups the node's present addresses.
    pub(super) async fn update_security_groups(&self) -> Result<(), CloudError> {
        if self.config.security_groups.is_some() || !self.has(Service::Network).await? {
            return Ok(());
        }
        for ingress in [Ingress::Node, Ingress::NodeAndWorkers] {
            if let Some(group) = self.find_group(ingress).await? {
                self.update_rules(&group, ingress).await?;
            }
        }
        Ok(())
    }

    /// Names need not be unique, so concurrent callers may each have created one. All use the one with the lowest ID.
    async fn find_group(&self, ingress: Ingress) -> Result<Option<Group>, CloudError> {
        let name = escaped(&ingress.group_name(&self.site));
        let path = format!("/v2.0/security-groups?name={name}&tenant_id={}", self.project().await?);
        let found: Groups = self.get(Service::Network, &path).await?;
        Ok(found.security_groups.into_iter().min_by(|one, other| one.id.cmp(&other.id)))
    }

    async fn ensure_group(&self, ingress: Ingress) -> Result<String, CloudError> {
        let _creating = self.creating_group.lock().await;
        let mut group = self.find_group(ingress).await?;
        if group.is_none() {
            // A new group allows all egress and no ingress.
            let body = json!({ "security_group": { "name": ingress.group_name(&self.site), "description": MARK } });
            self.post(Service::Network, "/v2.0/security-groups", &body).await?;
            group = self.find_group(ingress).await?;
        }

        let why = "the new security group is missing from the list".to_owned();
        let group = group.ok_or(CloudError::Unreachable { service: Service::Network.name(), why })?;
        self.update_rules(&group, ingress).await?;
        Ok(group.id)
    }

    async fn update_rules(&self, group: &Group, ingress: Ingress) -> Result<(), CloudError> {
        let node = self.config.node_addresses.clone().unwrap_or_else(own_addresses);
        let wanted = ingress.rules(&group.id, &node);
        let present = &group.security_group_rules;

        for rule in wanted.iter().filter(|rule| !present.iter().any(|other| is_same_rule(rule, other))) {
            let body = json!({ "security_group_rule": rule });
            match self.post(Service::Network, "/v2.0/security-group-rules", &body).await {
                Err(CloudError::Refused { status: 409, message, .. }) if message.contains("already exists") => {}
                outcome => drop(outcome?),
            }
        }

        let own = present.iter().filter(|rule| rule["description"] == MARK);
        for rule in own.filter(|rule| !wanted.iter().any(|other| is_same_rule(rule, other))) {
            let id = escaped(rule["id"].as_str().unwrap_or_default());
            self.delete(Service::Network, &format!("/v2.0/security-group-rules/{id}")).await?;
        }
        Ok(())
    }
}
