//! The accounting of one request. It is done on drop, so a request that its client abandons is counted like any other.

use crate::gateway::Gateway;
use crate::keys::Key;
use crate::meter::{Meter, Tokens};
use crate::rejection::Rejection;
use crate::service::Service;
use crate::usage::Account;
use adapter_contract::sync::lock;
use http::StatusCode;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// A replica's whole response was passed on, with a status below 500.
    Served,
    Abandoned,
    Failed,
    /// By a limit or a full queue.
    Refused,
}

pub(crate) struct Report {
    pub outcome: Outcome,
    pub tokens: Tokens,
    pub first_byte: Option<Duration>,
}

pub(crate) struct Call {
    pub gateway: Gateway,
    pub service: Arc<Service>,
    /// The key that admitted it.
    pub key: Option<Arc<Key>>,
    pub outcome: Outcome,
    /// Set while a model works on it, and after that if it produced output.
    pub meter: Option<Meter>,
    account: Arc<Mutex<Account>>,
    prompt_estimate: u64,
    began: Instant,
    first_byte: Option<Duration>,
}

impl Call {
    /// Applies the key's limits. `caller` is its name in usage reports.
    pub fn begin(
        gateway: &Gateway,
        service: Arc<Service>,
        caller: &str,
        key: Option<&Arc<Key>>,
        prompt_estimate: u64,
    ) -> Result<Self, Rejection> {
        let account = gateway.0.accounts.of(&service.id, caller).map_err(|error| {
            let message = format!("failed to read the service's usage: {error}");
            Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", message)
        })?;
        let mut call = Self {
            gateway: gateway.clone(),
            service,
            key: None,
            outcome: Outcome::Refused,
            meter: None,
            account,
            prompt_estimate,
            began: Instant::now(),
            first_byte: None,
        };
        if let Some(key) = key {
            let used_today = lock(&call.account).tokens();
            key.admit(prompt_estimate, used_today, call.began)?;
        }
        (call.key, call.outcome) = (key.cloned(), Outcome::Abandoned);
        Ok(call)
    }

    pub fn note_first_byte(&mut self) {
        self.first_byte = Some(self.began.elapsed());
    }

    pub fn reject(&mut self, rejection: Rejection) -> Rejection {
        let is_refusal = rejection.status == StatusCode::TOO_MANY_REQUESTS;
        (self.outcome, self.meter) = (if is_refusal { Outcome::Refused } else { Outcome::Failed }, None);
        rejection
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // Clients close a stream at its last event, often before its HTTP body has ended.
        if self.outcome == Outcome::Abandoned && self.meter.as_ref().is_some_and(Meter::is_complete) {
            self.outcome = Outcome::Served;
        }
        let tokens = self.meter.as_ref().map(|meter| meter.tokens(self.prompt_estimate)).unwrap_or_default();
        let report = Report { outcome: self.outcome, tokens, first_byte: self.first_byte };
        lock(&self.account).count(&report);
        if let Some(key) = &self.key {
            key.settle(self.prompt_estimate, tokens.prompt + tokens.completion, Instant::now());
        }
        lock(&self.service.history).count(&report);
        self.gateway.0.metrics.count(&report);
    }
}
