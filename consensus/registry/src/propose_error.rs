//! Why a proposed command is not known to be committed.

/// Why a command is not known to be committed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The envelope is invalid, and was not sent to the leader.
    #[error("the command is invalid: {0}")]
    Rejected(String),
    /// No leader, or no quorum, until the deadline. The command may still be committed: send the same bytes again.
    #[error("the registry has no quorum at the moment; the command may still be committed")]
    NoQuorum,
    /// This node is stopping.
    #[error("the registry is stopping")]
    Stopped,
}
