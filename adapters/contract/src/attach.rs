//! Streams into a running run: what one connects to, and why it may be refused.

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

/// A two-way byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A stream into a run. Shutting it down ends the sending half; dropping it ends both.
pub type RunStream = Box<dyn Duplex>;

/// What a stream connects to, inside the run's sandbox.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Target {
    /// A TCP port on which one of the run's processes listens.
    Port {
        /// The port's number.
        port: u16,
    },
    /// A new command. The stream carries the frames of `adapter_stream::exec`.
    Exec,
    /// An SSH server that asks for no credentials.
    Ssh,
    /// Shows a line on the terminals of the run's sessions. The stream carries nothing.
    Notice {
        /// The line.
        text: String,
    },
    /// A folder. The stream carries its entries as JSON.
    Folder {
        /// Absolute, or relative to the run's folder.
        path: String,
    },
    /// A regular file. The stream carries its length as a big-endian `u64`, then its content.
    File {
        /// Absolute, or relative to the run's folder.
        path: String,
    },
    /// Raises the run's time limit. The backend itself handles it, or refuses it as unsupported. The stream carries nothing.
    TimeLimit {
        /// The new limit, from the start of the command. A plugin whose jobs have a runner gets the limit of the whole
        /// job instead, with the margins for its transfers and the ticket's `linger_ms`.
        limit_ms: u64,
    },
}

/// The class of an [`AttachError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The backend, or the release of a program on the way, cannot open such a stream.
    Unsupported,
    /// The caller may not enter the run.
    Denied,
    /// The run has not started, is frozen or has ended.
    NotRunning,
    /// The run has no such rank, listener or file.
    NotFound,
    /// A connection on the way is down. A later attempt may succeed.
    #[serde(other)]
    Unavailable,
}

/// Why a stream was not opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct AttachError {
    /// Its class.
    pub refusal: Refusal,
    /// The cause, for the user.
    pub message: String,
}

impl Refusal {
    /// An error of this class.
    pub fn because(self, message: impl Into<String>) -> AttachError {
        AttachError { refusal: self, message: message.into() }
    }
}

impl AttachError {
    /// The error of a backend without streams.
    pub fn unsupported() -> Self {
        Refusal::Unsupported.because("the run's backend does not support exec, ssh or port forwarding")
    }

    /// The error for a rank that the run does not have.
    pub fn no_rank(rank: u32) -> Self {
        Refusal::NotFound.because(format!("the run has no rank {rank}"))
    }
}

impl From<std::io::Error> for AttachError {
    fn from(error: std::io::Error) -> Self {
        Refusal::Unavailable.because(format!("the connection to the run failed: {error}"))
    }
}

impl From<crate::contract::AdapterError> for AttachError {
    fn from(error: crate::contract::AdapterError) -> Self {
        Refusal::Unavailable.because(error.to_string())
    }
}
