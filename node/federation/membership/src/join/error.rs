//! Errors of founding, inviting, approving and joining.

use node_identity::{IdentityError, SignerError};
use node_mesh::AskError;
use std::path::PathBuf;

/// Why an invitation token or join request was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvitationError {
    /// The text is not a token.
    #[error(
        "this is not an invitation token, or it is incomplete: a token is one long line that begins with {}",
        super::invitation::PREFIX
    )]
    Malformed,
    /// The token's signature is invalid.
    #[error("the token's signature is invalid: the token was modified or copied incorrectly")]
    Signature,
    /// The invitation has expired.
    #[error("the invitation expired at {expired_at}: ask for a new one")]
    Expired {
        /// RFC 3339 UTC.
        expired_at: String,
    },
    /// It is for another federation or an older epoch.
    #[error("the invitation belongs to another federation, or to an epoch before a recovery")]
    Federation,
    /// The signer is not an active member.
    #[error("the invitation was signed by a key that belongs to no active member")]
    Inviter,
    /// It is for another region.
    #[error("the invitation is for region {invited}, not for {region}")]
    Region {
        /// The region named in the invitation.
        invited: String,
        /// The joiner's region.
        region: String,
    },
    /// It is for another key.
    #[error("the invitation is for a different transport key than this node's")]
    Joiner,
    /// The request is invalid, or does not match the invitation or the connection.
    #[error("invalid join request: {0}")]
    Request(&'static str),
    /// The inviter revoked it.
    #[error("the invitation was revoked: ask for a new one")]
    Revoked,
    /// The joiner's city is not in its country.
    #[error(
        "city {city} is in {expected}, but `region.country` is {country}: correct the configuration and join again"
    )]
    Location {
        /// The joiner's city code.
        city: String,
        /// The country that the joiner stated.
        country: String,
        /// The city's country.
        expected: String,
    },
}

/// Why an invitation could not be made.
#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    /// A field of the request is invalid.
    #[error("{field}: expected {expected}")]
    Invalid {
        /// The field's name.
        field: &'static str,
        /// Description of the valid values.
        expected: String,
    },
}

/// Why a waiting join was not approved.
#[derive(Debug, thiserror::Error)]
pub enum ApproveError {
    /// No such request is pending.
    #[error(
        "no request {request} is waiting for approval here; list pending requests with `causeway member list --pending`"
    )]
    NotWaiting {
        /// Its digest.
        request: String,
    },
    /// The registry refused it or could not be reached.
    #[error("{0}")]
    Registry(String),
    /// The approval could not be signed.
    #[error(transparent)]
    Sign(#[from] SignerError),
}

/// Why a federation could not be founded.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The data folder already holds membership or registry data.
    #[error("{path} exists: this node belongs to a federation already. A new one needs an empty data folder", path = path.display())]
    Exists {
        /// The existing file or folder.
        path: PathBuf,
    },
    /// The node's keys could not be loaded or created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The membership file could not be written.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The data folder could not be created.
    #[error("failed to create {path}", path = path.display())]
    Folder {
        /// The data folder.
        path: PathBuf,
        /// The IO error.
        #[source]
        source: std::io::Error,
    },
}

/// Why the membership file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The file does not exist.
    #[error("{path} is missing: run `causeway init` to found a federation, or `causeway member join TOKEN`", path = path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// It cannot be read or written.
    #[error("{path} cannot be read or written", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The IO error.
        #[source]
        source: std::io::Error,
    },
    /// The file's content is invalid.
    #[error("{path} is damaged: {reason}", path = path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
}

/// Why joining failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is invalid, or not valid for this node.
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    /// This node belongs to another federation.
    #[error("this node belongs to federation {name} already")]
    Elsewhere {
        /// That federation's name.
        name: String,
    },
    /// The node's keys could not be loaded or created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The membership file could not be read or written.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The request to the inviting member failed.
    #[error("failed to contact the inviting member")]
    Ask(#[from] AskError),
    /// The federation refused the join.
    #[error("the federation refused: {0}")]
    Refused(String),
    /// The response is malformed or is for another federation.
    #[error("the inviting member's response is malformed or contradicts the invitation")]
    Answer,
    /// The timeout expired while approvals were still missing.
    #[error("still waiting for approval ({have} of {need}): run the same command again later")]
    StillWaiting {
        /// Approvals collected so far.
        have: u32,
        /// Approvals needed.
        need: u32,
    },
}
