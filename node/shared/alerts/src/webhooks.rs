//! Finds the receiver of a webhook. It is looked up for each request, so a corrected URL also gets what is waiting.

use crate::Alerts;
use adapter_contract::vault::Vault;
use node_api::problem::{ApiError, Code};
use node_secrets::Secrets;
use node_webhook::{Notify, Receiver, Sender};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Where a message goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Webhook {
    /// `alerts.webhook_url`.
    Alerts,
    /// `orders.webhook_url`.
    Orders,
    /// A project and a name: that project's secret, or else the vault's `notify/NAME` in lower case.
    Named(String, String),
    /// An operation's id, and the receiver that its request named.
    Operation(String, Notify),
}

impl std::fmt::Display for Webhook {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Alerts => out.write_str("alerts"),
            Self::Orders => out.write_str("orders"),
            Self::Named(project, name) => write!(out, "{name} of project {project}"),
            Self::Operation(id, _) => write!(out, "of operation {id}"),
        }
    }
}

/// What needs the vault.
pub(crate) struct Transport {
    vault: Arc<Vault>,
    pub secrets: Secrets,
    pub sender: Sender,
}

impl Alerts {
    /// Makes the webhooks usable before [`Self::run`] has started.
    pub fn use_vault(&self, vault: &Arc<Vault>) {
        self.0.transport.get_or_init(|| Transport {
            secrets: Secrets::new(self.0.records.clone(), Arc::clone(vault)),
            sender: Sender::default(),
            vault: Arc::clone(vault),
        });
    }

    /// Checks that `webhook` exists and is allowed, without contacting it.
    pub fn check_webhook(&self, webhook: &Webhook) -> Result<(), String> {
        self.resolve(webhook).map(drop)
    }

    pub(crate) fn resolve(&self, webhook: &Webhook) -> Result<(&Sender, Receiver), String> {
        let transport = self.0.transport.get().ok_or("the node is starting")?;
        let configured = |notify: &Notify| match notify.url.is_empty() {
            true => Err(format!("`{webhook}.webhook_url` is not set")),
            false => Receiver::of(notify, &transport.vault).map_err(|error| format!("{webhook}.webhook_{error}")),
        };
        let receiver = match webhook {
            Webhook::Alerts => configured(&self.0.webhook),
            Webhook::Orders => configured(&self.0.orders_webhook),
            Webhook::Named(project, name) => transport.named(project, name),
            Webhook::Operation(_, notify) => Receiver::of(notify, &transport.vault).map_err(|error| error.to_string()),
        };
        Ok((&transport.sender, receiver?))
    }

    /// Sends a test message once, and returns the name of its format.
    pub(crate) async fn test(&self, webhook: &Webhook, user: &str) -> Result<&'static str, ApiError> {
        let hint = "Check the URL, the signing secret and the robot's security settings; see docs/jobs/logs.md.";
        let (sender, receiver) = self.resolve(webhook).map_err(|why| ApiError::new(Code::Conflict, why).hint(hint))?;
        let summary = format!("{user} sent this message to test the webhook");
        let json = serde_json::json!({ "kind": "test", "region": self.0.region, "summary": summary }).to_string();
        let sent = sender.post(&receiver, &self.headed(&summary), json.as_bytes()).await;
        sent.map_err(|why| ApiError::new(Code::Refused, format!("the message was not delivered: {why}")).hint(hint))?;
        Ok(receiver.service().unwrap_or("json"))
    }
}

impl Transport {
    /// Only an operator may choose a host, so that users cannot make the node call into its own network.
    fn named(&self, project: &str, name: &str) -> Result<Receiver, String> {
        if let Some(value) = self.secrets.value(project, name).map_err(|reason| reason.detail)? {
            return Receiver::parse(&value).filter(Receiver::is_public).ok_or_else(|| {
                format!(
                    "secret {name} must hold the https URL of a DingTalk, WeCom, Feishu or Slack robot, and then its \
                     signing secret if it has one; an operator adds other receivers with `causeway vault put notify/name`"
                )
            });
        }
        let key = format!("notify/{}", name.to_ascii_lowercase());
        let missing =
            || format!("project {project} has no secret {name}: store the URL with `causeway secret set {name}`");
        let invalid = || format!("the vault's {key} must hold an https URL, and then its signing secret if it has one");
        Receiver::parse(&self.vault.get(&key).ok_or_else(missing)?).ok_or_else(invalid)
    }
}
