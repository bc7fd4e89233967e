//! Commits this member's governance actions: proposals, votes and attestations.

use crate::interface::RegistryError;
use consensus_raft::RegistryHandle;
use consensus_registry::governance::Action;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Command, Response};
use node_api::problem::ApiError;
use node_identity::Signer;
use std::time::Duration;

/// How long an action waits for the registry's quorum.
const COMMIT_WAIT: Duration = Duration::from_secs(10);

/// Submits governance actions. Unlike a registration, none is kept for later if there is no quorum: a vote that arrives
/// days after its sender saw it fail would surprise.
#[derive(Clone)]
pub struct Governor {
    handle: RegistryHandle,
    signer: Signer,
}

impl Governor {
    /// Creates it for the member that signs with `signer`.
    pub fn new(handle: RegistryHandle, signer: Signer) -> Self {
        Self { handle, signer }
    }

    /// Commits `action`, and waits until it is applied here. A refusal is an error.
    pub async fn submit(&self, action: Action) -> Result<Response, ApiError> {
        let command = Command::Govern(Box::new(action));
        let envelope = self.signer.seal_command(command.to_bytes())?.to_bytes();

        match self.handle.propose(envelope, COMMIT_WAIT).await.map(|committed| committed.response) {
            Ok(Response::Refused(refusal)) => Err(refusal.into()),
            Ok(response) => Ok(response),
            Err(ProposeError::NoQuorum | ProposeError::Stopped) => Err(no_quorum()),
            Err(ProposeError::Rejected(error)) => Err(RegistryError::Failed(error).into()),
        }
    }
}

/// The error of a change that, unlike a registration, is not kept for later.
pub(crate) fn no_quorum() -> ApiError {
    ApiError::from(RegistryError::NoQuorum).hint(
        "This request is not kept for later. Repeat it once the voters that `causeway member list` shows as away are back.",
    )
}
