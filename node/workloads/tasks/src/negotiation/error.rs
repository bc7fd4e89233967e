//! Errors of requests to the negotiation driver.

use cpi::reason::Reason;

/// The driver could not handle a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandleError {
    /// The driver's queue stayed full until the timeout.
    #[error("the node's negotiation queue is full; try again later")]
    Busy,
    /// The node is stopping, or its disk failed.
    #[error("the negotiation driver has stopped")]
    Stopped,
}

/// Why a submission failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The driver is busy or has stopped.
    #[error(transparent)]
    Handle(#[from] HandleError),
    /// The negotiator rejected the task.
    #[error("{0}")]
    Refused(Reason),
}

/// Why a task was not cancelled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CancelError {
    /// The driver is busy or has stopped.
    #[error(transparent)]
    Handle(#[from] HandleError),
}
