//! The node's one status, which exists before any of its parts. `/readyz` and `/v1/status` show it.

use node_api::system::{Check, NodeState, NodeStatus, Readiness, Refusals, START_CHECK};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Something that a start waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartWait {
    /// Its name in [`NodeStatus::waiting_for`].
    pub name: &'static str,
    /// What follows "waiting for".
    pub subject: &'static str,
    /// What the operator can do.
    pub next_step: &'static str,
}

/// The steps of a start that need no other member.
const OWN_PARTS: StartWait = StartWait {
    name: START_CHECK,
    subject: "its own parts to start",
    next_step: "Try again in a moment. The node's log shows its progress.",
};

#[derive(Default)]
struct Facts {
    wait: Option<StartWait>,
    refusals: Refusals,
}

/// Holds what the status is derived from. Clones share it.
#[derive(Clone, Default)]
pub struct StatusHandle(Arc<Mutex<Facts>>);

impl StatusHandle {
    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Names `wait` in the status until `step` is done.
    pub async fn during<T>(&self, wait: StartWait, step: impl Future<Output = T>) -> T {
        self.facts().wait = Some(wait);
        let output = step.await;
        self.facts().wait = None;
        output
    }

    /// Records what the members report about this node. A proven refusal is final.
    pub fn set_refusals(&self, refusals: Refusals) {
        let mut facts = self.facts();
        if facts.refusals.proven.is_some() || facts.refusals == refusals {
            return;
        }

        if let Some(refusal) = refusals.proven {
            tracing::error!("{}. {}", refusal.summary(), refusal.next_step());
        } else if let Some(claims) = refusals.describe_claims() {
            tracing::warn!(claims, "some members refuse this node");
        }
        facts.refusals = refusals;
    }

    /// What the members last reported.
    pub fn refusals(&self) -> Refusals {
        self.facts().refusals.clone()
    }

    /// Whether the start waits for something other than the node's own parts, and so may never finish.
    pub fn is_start_blocked(&self) -> bool {
        let facts = self.facts();
        facts.wait.is_some() || facts.refusals.proven.is_some()
    }

    /// The readiness of a node whose API has not started.
    pub fn starting(&self) -> Readiness {
        let facts = self.facts();
        let wait = facts.wait.unwrap_or(OWN_PARTS);
        let summary = format!("this node is starting, and waiting for {}", wait.subject);
        let status = NodeStatus::waiting(wait.name, summary, wait.next_step).with_refusals(&facts.refusals);

        let check = Check { name: START_CHECK.to_owned(), ok: false, detail: status.summary.clone() };
        Readiness { ready: false, status, checks: vec![check] }
    }

    /// The readiness of a running node. It waits for the first of the `checks` that fails.
    pub fn running(&self, checks: Vec<Check>) -> Readiness {
        let status = match checks.iter().find(|check| !check.ok) {
            None => NodeStatus::default(),
            Some(Check { name, detail, .. }) => {
                let summary = format!("this node is not ready ({name}): {detail}");
                NodeStatus::waiting(name, summary, "See the node's failed checks, alerts and log.")
            }
        };

        let status = status.with_refusals(&self.facts().refusals);
        Readiness { ready: status.state == NodeState::Serving, status, checks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_api::system::{Refusal, RefusalClaim};

    fn claimed(proven: Option<Refusal>) -> Refusals {
        Refusals { proven, claims: vec![RefusalClaim { region: "dalian".to_owned(), refusal: Refusal::Expelled }] }
    }

    #[test]
    fn a_claim_is_shown_and_only_a_proof_ends_the_service() {
        let status = StatusHandle::default();
        status.set_refusals(claimed(None));
        let readiness = status.running(Vec::new());
        assert!(readiness.ready && readiness.status.claims.len() == 1, "{readiness:?}");

        status.set_refusals(claimed(Some(Refusal::Expelled)));
        status.set_refusals(Refusals::default());
        for readiness in [status.running(Vec::new()), status.starting()] {
            assert_eq!((readiness.ready, readiness.status.state), (false, NodeState::Expelled));
        }
    }

    #[tokio::test]
    async fn the_status_names_what_the_node_waits_for() {
        let status = StatusHandle::default();
        let waited_for = || status.starting().status.waiting_for;
        let quorum = StartWait { name: "quorum", ..OWN_PARTS };

        assert_eq!(status.during(quorum, async { waited_for() }).await.as_deref(), Some("quorum"));
        assert_eq!(waited_for().as_deref(), Some(START_CHECK));

        let full = Check { name: "disk".to_owned(), ok: false, detail: "full".to_owned() };
        assert_eq!(status.running(vec![full]).status.waiting_for.as_deref(), Some("disk"));
    }
}
