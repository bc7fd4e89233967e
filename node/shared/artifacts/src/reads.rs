//! What a failed read of stored bytes means for a task and for a client.
//!
//! | fault | a task's reason | a client's problem |
//! |---|---|---|
//! | unavailable | `waiting_for_inputs`: staging is repeated | 503 `unavailable` |
//! | lost | `input_corrupt`: the copy is fetched again | 410 `gone` |
//! | malformed | `invalid_task` | 422 `invalid` |

use adapter_files::store::{ReadError, ReadFault};
use cpi::reason::{Reason, ReasonCode};
use node_api::problem::{ApiError, Code};
use std::error::Error;
use std::io;

/// Gives a type to any failed read, including that of a whole file on the node's disk.
pub fn classify(error: &io::Error) -> ReadError {
    if let Some(typed) = ReadError::find(error) {
        return typed.clone();
    }

    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    let is_lost =
        matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) || error.raw_os_error() == Some(nix::libc::EIO);
    ReadError::new(if is_lost { ReadFault::Lost } else { ReadFault::Unavailable }, error.to_string())
}

/// The reason to wait, if `error` was caused by a store that is unavailable, in this region or in another.
pub fn outage(error: &(dyn Error + 'static)) -> Option<Reason> {
    ReadError::find(error).filter(|cause| cause.fault == ReadFault::Unavailable).map(reason)
}

/// Whether a step failed only because a store is unavailable, so that it must be repeated.
pub fn is_outage(reason: &Reason) -> bool {
    reason.code == ReasonCode::WaitingForInputs
}

/// The reason of a task whose input could not be read.
pub fn reason(error: &ReadError) -> Reason {
    match error.fault {
        ReadFault::Unavailable => Reason::new(ReasonCode::WaitingForInputs, format!("storage is unavailable: {error}")),
        ReadFault::Lost => Reason::new(ReasonCode::InputCorrupt, format!("the stored copy is damaged: {error}")),
        ReadFault::Malformed => Reason::new(ReasonCode::InvalidTask, error.to_string()),
    }
}

/// The response to a client for which `what` could not be read.
pub fn problem(what: &str, error: &ReadError) -> ApiError {
    let cause = reason(error);
    let detail = format!("failed to read {what}: {}", cause.detail);

    match error.fault {
        ReadFault::Lost => ApiError::new(Code::Gone, detail).reason(ReasonCode::InputLost).hint(
            "If another region has a copy, this one is repaired: retry in a minute. Otherwise upload or compute it again.",
        ),
        ReadFault::Unavailable | ReadFault::Malformed => Reason::new(cause.code, detail).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FetchError, PutError};

    #[test]
    fn an_outage_is_retried_and_a_loss_is_not() {
        let down = io::Error::from(ReadError::new(ReadFault::Unavailable, "the engine is down"));
        let response = problem("a file", &classify(&down));
        assert_eq!((response.code, response.retry_after_s), (Code::Unavailable, Some(5)));
        assert!(response.detail.contains("the engine is down"));
        assert!(outage(&FetchError::Store(PutError::Source(down))).is_some_and(|reason| is_outage(&reason)));

        let damaged = io::Error::from(io::ErrorKind::InvalidData);
        assert_eq!(problem("a file", &classify(&damaged)).code, Code::Gone);
        assert_eq!(outage(&damaged), None);
    }
}
