//! Why stored bytes could not be read. The error travels inside `io::Error`, so that it passes through readers,
//! decoders and archives unchanged.

use std::io;

/// What a failed read means for the reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadFault {
    /// The bytes cannot be reached now. Wait, or use another copy.
    Unavailable,
    /// This copy is missing or damaged. Use another one, or have it sent again.
    Lost,
    /// The bytes are as they were stored, but are not what they were declared to be, such as a tar archive.
    Malformed,
}

/// A failed read of stored bytes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct ReadError {
    /// What it means.
    pub fault: ReadFault,
    /// The cause, for people.
    pub detail: String,
}

impl ReadError {
    /// Describes a failed read.
    pub fn new(fault: ReadFault, detail: impl Into<String>) -> Self {
        Self { fault, detail: detail.into() }
    }

    /// Finds the error in `error` or among its causes.
    pub fn find<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        if let Some(found) = error.downcast_ref::<Self>() {
            return Some(found);
        }

        // The `source` of an `io::Error` skips the error that it wraps.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Self::find(wrapped),
            None => Self::find(error.source()?),
        }
    }

    /// The fault of the error that [`Self::find`] finds.
    pub fn fault_of(error: &io::Error) -> Option<ReadFault> {
        Self::find(error).map(|found| found.fault)
    }
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        let kind = match error.fault {
            ReadFault::Unavailable => io::ErrorKind::Other,
            ReadFault::Lost | ReadFault::Malformed => io::ErrorKind::InvalidData,
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fault_is_found_below_other_errors() {
        let inner = io::Error::from(ReadError::new(ReadFault::Unavailable, "the engine is down"));
        let outer = io::Error::new(io::ErrorKind::UnexpectedEof, inner);

        assert_eq!(ReadError::fault_of(&outer), Some(ReadFault::Unavailable));
        assert_eq!(ReadError::fault_of(&io::ErrorKind::InvalidData.into()), None);
    }
}
