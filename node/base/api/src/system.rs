//! The version, the status and the readiness of a node.

use serde::Deserialize;
use serde::Serialize;
use utoipa::ToSchema;

/// The name of the only check of a node whose API has not started yet.
pub const START_CHECK: &str = "start";

/// One readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Check {
    /// The component that was checked.
    #[schema(example = "registry")]
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// Details of the result.
    pub detail: String,
}

/// The running program.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Version {
    /// SemVer.
    #[schema(example = "0.1.0")]
    pub version: String,
    /// The region whose node this is.
    pub region: String,
    /// The process, as in `X-Source-Node`.
    pub node: String,
}

/// Whether the node can do its work.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Readiness {
    /// Whether the node is serving.
    pub ready: bool,
    /// What the node is doing.
    #[serde(default)]
    pub status: NodeStatus,
    /// Each check.
    pub checks: Vec<Check>,
}

/// Whether a node serves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// It does all its work.
    #[default]
    Serving,
    /// It waits for something, which `waiting_for` names.
    Waiting,
    /// The members refuse its keys, which a rotation has replaced.
    KeysRetired,
    /// Its region is no longer a member.
    Expelled,
}

/// Why members refuse a key that they know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = NodeRefusal)]
pub enum Refusal {
    /// Its region was expelled.
    Expelled,
    /// A rotation has replaced it.
    KeysRetired,
}

impl Refusal {
    /// What has happened.
    pub fn summary(self) -> &'static str {
        match self {
            Self::Expelled => "this region was expelled, so the members refuse its node",
            Self::KeysRetired => "this node's keys were retired by a rotation, so the members refuse it",
        }
    }

    /// What the operator can do.
    pub fn next_step(self) -> &'static str {
        match self {
            Self::Expelled => "To take part again, join with a new invitation and an empty data folder.",
            Self::KeysRetired => {
                "Restore a backup that was made after the last rotation, or only its `keys/`. Without one, join again as a \
                 new member."
            }
        }
    }
}

/// One member's statement that it refuses this node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct RefusalClaim {
    /// The member's region.
    pub region: String,
    /// The reason that it gives.
    pub refusal: Refusal,
}

/// What the members report about a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Refusals {
    /// The refusal that enough members have signed.
    pub proven: Option<Refusal>,
    /// Each member's statement.
    pub claims: Vec<RefusalClaim>,
}

impl Refusals {
    /// The claims as a sentence, if there are any.
    pub fn describe_claims(&self) -> Option<String> {
        describe(&self.claims)
    }
}

fn describe(claims: &[RefusalClaim]) -> Option<String> {
    let one = |claim: &RefusalClaim| match claim.refusal {
        Refusal::Expelled => format!("{} claims an expulsion of this region", claim.region),
        Refusal::KeysRetired => format!("{} claims that a rotation has replaced this node's keys", claim.region),
    };
    let all: Vec<String> = claims.iter().map(one).collect();
    (!all.is_empty()).then(|| format!("{}, which too few members confirm", all.join(", and ")))
}

/// A node's status, from the first moment of its process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// Whether it serves.
    pub state: NodeState,
    /// What it waits for: `start`, `migration`, `quorum`, or the name of a check that fails.
    pub waiting_for: Option<String>,
    /// The state in words.
    pub summary: String,
    /// What the operator can do; empty while it serves.
    pub next_step: String,
    /// Refusals that too few members have signed. They change nothing.
    pub claims: Vec<RefusalClaim>,
}

impl Default for NodeStatus {
    fn default() -> Self {
        Self {
            state: NodeState::Serving,
            waiting_for: None,
            summary: "this node is serving".to_owned(),
            next_step: String::new(),
            claims: Vec::new(),
        }
    }
}

impl NodeStatus {
    /// The status of a node that waits for `name`.
    pub fn waiting(name: &str, summary: String, next_step: &str) -> Self {
        let waiting_for = Some(name.to_owned());
        Self { state: NodeState::Waiting, waiting_for, summary, next_step: next_step.to_owned(), claims: Vec::new() }
    }

    /// Adds what the members report. A proven refusal replaces any other state.
    #[must_use]
    pub fn with_refusals(self, refusals: &Refusals) -> Self {
        let Some(refusal) = refusals.proven else { return Self { claims: refusals.claims.clone(), ..self } };

        let state = match refusal {
            Refusal::Expelled => NodeState::Expelled,
            Refusal::KeysRetired => NodeState::KeysRetired,
        };
        let summary = refusal.summary().to_owned();
        Self { state, summary, next_step: refusal.next_step().to_owned(), ..Self::default() }
    }

    /// Whether the members have proven that they refuse the node.
    pub fn is_refused(&self) -> bool {
        matches!(self.state, NodeState::Expelled | NodeState::KeysRetired)
    }
}

/// The summary, followed by any claims.
impl std::fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match describe(&self.claims) {
            Some(claims) => write!(f, "{}; {claims}", self.summary),
            None => f.write_str(&self.summary),
        }
    }
}
