//! The policy and rules that a founder chose with `causeway init`.
//!
//! The genesis record has neither, so `init` leaves them in files. On its first start the founder votes for them, before
//! it accepts joins or API requests, and then deletes the files.

use super::{Founding, InitError, Membership, found};
use crate::proposals::{ProposalDriver, ProposalError};
use consensus_raft::RegistryHandle;
use consensus_registry::governance::{Action, Change, Rules};
use consensus_registry::{FederationPolicy, Proposal};
use node_api::members::ApprovalRule;
use serde::{Deserialize, Serialize};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const FILE: &str = "initial-approvals";
const RULES_FILE: &str = "initial-rules";
/// Time limit for setting the policy. The founder is the only voter, so only its own disk can delay it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between two steps.
const STEP_PAUSE: Duration = Duration::from_millis(10);

/// Why the founder's approvals setting could not be applied. The next start tries again.
#[derive(Debug, thiserror::Error)]
pub enum InitialPolicyError {
    /// The file cannot be read or deleted, or its content is invalid.
    #[error("{path} cannot be used", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The IO error.
        #[source]
        source: io::Error,
    },
    /// The vote could not be cast.
    #[error(transparent)]
    Vote(#[from] ProposalError),
    /// The registry did not commit the policy in time.
    #[error("the registry did not record it within {} s", APPLY_TIMEOUT.as_secs())]
    Timeout,
}

/// Like [`found`], and makes `approvals` the federation's policy from its first start.
pub fn found_with_approvals(
    data_dir: &Path,
    founding: Founding,
    approvals: ApprovalRule,
) -> Result<Membership, InitError> {
    let path = data_dir.join(FILE);
    // Written first: after a crash, a founded federation must not lack the setting.
    if !Membership::path(data_dir).exists() {
        let store = || {
            if approvals.encoded() == FederationPolicy::default().admission_approvals {
                return if path.exists() { std::fs::remove_file(&path) } else { Ok(()) };
            }
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir)?;
            let mut file = std::fs::File::create(&path)?;
            writeln!(file, "{approvals}")?;
            file.sync_all()
        };
        store().map_err(|source| InitError::Folder { path: path.clone(), source })?;
    }
    found(data_dir, founding)
}

/// Sets the policy that [`found_with_approvals`] left in `data_dir`, if any. Safe to repeat after a crash.
pub async fn apply_initial_policy(
    data_dir: &Path,
    membership: &Membership,
    registry: &RegistryHandle,
    proposals: &ProposalDriver,
) -> Result<(), InitialPolicyError> {
    let path = data_dir.join(FILE);
    let unusable = |source| InitialPolicyError::File { path: path.clone(), source };
    let text = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(unusable)?,
    };
    if is_first_replica(membership) {
        let approvals: ApprovalRule = text.trim().parse().map_err(|shape| unusable(io::Error::other(shape)))?;
        let set = tokio::time::timeout(APPLY_TIMEOUT, set_policy(approvals, registry, proposals));
        set.await.map_err(|_| InitialPolicyError::Timeout)??;
    }
    std::fs::remove_file(&path).map_err(unusable)
}

/// A joiner may have the files from an `init` that failed. A replica with a later Raft id is not the first one.
fn is_first_replica(membership: &Membership) -> bool {
    membership.is_founder() && membership.raft_id == consensus_registry::genesis::FOUNDER_RAFT_ID
}

async fn set_policy(
    approvals: ApprovalRule,
    registry: &RegistryHandle,
    proposals: &ProposalDriver,
) -> Result<(), InitialPolicyError> {
    let policy = FederationPolicy { admission_approvals: approvals.encoded(), ..FederationPolicy::default() };
    loop {
        match registry.reader().summary() {
            None => {}
            Some(summary) if summary.policy_revision > 0 || summary.next_member > 2 => return Ok(()),
            Some(_) => {
                match proposals.vote(Proposal::Policy { expected_revision: 0, policy: policy.clone() }, "").await {
                    // The log may hold the decision of an earlier start, which settles this vote.
                    Ok(_) | Err(ProposalError::Refused(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        tokio::time::sleep(STEP_PAUSE).await;
    }
}

/// What a founder chose besides the approvals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialRules {
    /// The number of Raft voters, if it is not the default.
    pub voters: Option<u32>,
    /// The rules of admission, dormancy and voters.
    pub rules: Rules,
}

/// Makes `rules` those of the federation that is about to be founded in `data_dir`.
pub fn request_rules(data_dir: &Path, rules: &InitialRules) -> Result<(), InitError> {
    let path = data_dir.join(RULES_FILE);
    if Membership::path(data_dir).exists() {
        return Ok(());
    }

    let store = || {
        if *rules == InitialRules::default() {
            return if path.exists() { std::fs::remove_file(&path) } else { Ok(()) };
        }
        let mut file = std::fs::File::create(&path)?;
        file.write_all(&serde_json::to_vec(rules)?)?;
        file.sync_all()
    };
    store().map_err(|source| InitError::Folder { path: path.clone(), source })
}

/// Sets what [`request_rules`] left in `data_dir`, if anything. Call it after [`apply_initial_policy`].
pub async fn apply_initial_rules(
    data_dir: &Path,
    membership: &Membership,
    registry: &RegistryHandle,
    proposals: &ProposalDriver,
) -> Result<(), InitialPolicyError> {
    let path = data_dir.join(RULES_FILE);
    let unusable = |source| InitialPolicyError::File { path: path.clone(), source };
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(unusable)?,
    };

    if is_first_replica(membership) {
        let wanted: InitialRules = serde_json::from_slice(&bytes).map_err(|error| unusable(error.into()))?;
        let set = tokio::time::timeout(APPLY_TIMEOUT, set_rules(&wanted, registry, proposals));
        set.await.map_err(|_| InitialPolicyError::Timeout)??;
    }
    std::fs::remove_file(&path).map_err(unusable)
}

async fn set_rules(
    wanted: &InitialRules,
    registry: &RegistryHandle,
    proposals: &ProposalDriver,
) -> Result<(), InitialPolicyError> {
    loop {
        let reader = registry.reader();
        let current = reader.policy();
        let policy = FederationPolicy { voters: wanted.voters.unwrap_or(current.voters), ..current };

        match reader.summary() {
            None => {}
            Some(summary) if summary.next_member > 2 => return Ok(()),
            Some(summary) if policy != current => {
                let proposal = Proposal::Policy { expected_revision: summary.policy_revision, policy };
                match proposals.vote(proposal, "").await {
                    Ok(_) | Err(ProposalError::Refused(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Some(_) if reader.rules() != wanted.rules => {
                let change = Change::Rules { expected_revision: reader.rules_revision(), rules: wanted.rules.clone() };
                if let Err(error) = proposals.governor().submit(Action::Propose { change, reason: String::new() }).await
                {
                    tracing::debug!(?error, "failed to set the federation's rules; will retry");
                }
            }
            Some(_) => return Ok(()),
        }
        tokio::time::sleep(STEP_PAUSE).await;
    }
}
