//! The CLI's stable exit codes, errors and hints.

use cpi::units::DurationText;
use node_api::problem::Problem;
#[cfg(target_os = "linux")]
use node_config::ConfigError;
use std::process::ExitCode;
use std::time::Duration;

/// Stable exit codes. Only `task plan` differs: 0 if no region would take the task, 1 if it would be placed, 255 on
/// error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// A failure with no more specific code.
    Failed = 1,
    /// The command line or a parameter is wrong.
    Usage = 2,
    /// The resource does not exist.
    NotFound = 3,
    /// Authentication failed or permission was denied.
    Denied = 4,
    /// The request conflicts with the current state.
    Conflict = 5,
    /// The node or one of its components is unavailable, or a timeout expired.
    Unavailable = 6,
    /// The command succeeded, but the task failed.
    TaskFailed = 7,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The node returned an error response.
    #[error("{}", problem_text(.0))]
    Problem(Box<Problem>),
    /// The node could not be reached.
    #[error("cannot reach the node at {addr}: {cause}")]
    Connect {
        /// The node's URL.
        addr: String,
        /// The underlying network error.
        cause: String,
    },
    /// No address was given, and no matching node runs on this machine.
    #[error("{0}")]
    NoNode(String),
    /// A timeout expired.
    #[error("{what} took longer than {}", in_words(.limit))]
    TimedOut {
        /// What was waited for.
        what: String,
        /// The limit.
        limit: Duration,
    },
    /// The command line, a file or a parameter is wrong.
    #[error("{message}")]
    Usage {
        /// What is wrong and what was expected.
        message: String,
        /// A suggested next step.
        hint: Option<String>,
    },
    /// Something named on the command line does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The task ended without success.
    #[error("{0}")]
    TaskFailed(String),
    /// The configuration was refused.
    #[cfg(target_os = "linux")]
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A command-specific error with its own exit code.
    #[error("{message}")]
    Failed {
        /// What went wrong, with its causes.
        message: String,
        /// The exit code.
        exit: Exit,
    },
    /// Anything else.
    #[error("{0:#}")]
    Other(#[from] anyhow::Error),
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        Self::Other(error.into())
    }
}

fn in_words(time: &Duration) -> DurationText {
    DurationText { ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX) }
}

fn problem_text(problem: &Problem) -> String {
    let mut text = crate::terminal::line(&problem.detail).into_owned();
    let plain = problem.field_errors.len() == 1 && problem.detail.contains(&problem.field_errors[0].message);
    for field in problem.field_errors.iter().filter(|_| !plain) {
        text.push_str(&format!("\n  {}", crate::terminal::line(&format!("`{}`: {}", field.field, field.message))));
    }
    text
}

impl CliError {
    /// Creates a usage error without a hint.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), hint: None }
    }

    /// Wraps an error, joining it and all of its causes into one line.
    pub fn failed(exit: Exit, error: &dyn std::error::Error) -> Self {
        let mut message = error.to_string();
        let mut at = error.source();
        while let Some(cause) = at {
            message.push_str(&format!(": {cause}"));
            at = cause.source();
        }
        Self::Failed { message, exit }
    }

    /// The exit code.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Problem(problem) if problem.reason.as_deref() == Some("invalid_task") => Exit::Usage,
            Self::Problem(problem) => match problem.status {
                400 => Exit::Usage,
                401 | 403 => Exit::Denied,
                404 | 410 => Exit::NotFound,
                409 | 412 => Exit::Conflict,
                // 502 and 504 come from a proxy in front of the node.
                429 | 502..=504 | 507 => Exit::Unavailable,
                _ => Exit::Failed,
            },
            Self::Connect { .. } | Self::NoNode(_) | Self::TimedOut { .. } => Exit::Unavailable,
            Self::Usage { .. } => Exit::Usage,
            #[cfg(target_os = "linux")]
            Self::Config(_) => Exit::Usage,
            Self::NotFound(_) => Exit::NotFound,
            Self::TaskFailed(_) => Exit::TaskFailed,
            Self::Failed { exit, .. } => *exit,
            Self::Other(_) => Exit::Failed,
        }
    }

    /// A suggested next step, if there is one.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Problem(problem) => {
                // Replace hints that refer to JSON fields or headers. The prefixes must match `node_api::problem`.
                let wait = format!("Retry in {} s.", problem.retry_after_s.unwrap_or(1));
                let next = match problem.hint.as_str() {
                    hint if hint.starts_with("`field_errors`") => "See `--help` for the command's arguments.",
                    hint if hint.starts_with("`detail`") => "Retry later.",
                    hint if hint.starts_with("Wait for `Retry-After`") => &wait,
                    hint if hint.contains("send `Authorization") => {
                        "Run `causeway login`, or pass the node's key file (`api.key` in its data folder) with --api-key-file FILE."
                    }
                    hint => hint,
                };
                Some(format!("{next} (code {}, trace {})", problem.code, problem.trace_id))
            }
            Self::Connect { .. } if self.is_certificate() => Some(
                "the node runs, but its TLS certificate is not accepted: renew it if it has expired, use a host name that it \
                 lists, and pass its authority with --ca-file"
                    .to_owned(),
            ),
            Self::Connect { .. } => {
                Some("check the node with `causeway doctor`, or start it with `causeway node --config FILE`".to_owned())
            }
            Self::NoNode(_) if crate::installed::service_url().is_some() => {
                Some("this machine's node belongs to another user: run `causeway login`, or use sudo".to_owned())
            }
            Self::NoNode(_) => Some(
                "start one with `causeway node --config FILE`, or use --addr for a node on another machine. A node that \
                 is still starting logs what it waits for"
                    .to_owned(),
            ),
            Self::TimedOut { .. } => {
                Some("any work already started continues; use --timeout to wait longer".to_owned())
            }
            Self::Usage { hint, .. } => hint.clone(),
            #[cfg(target_os = "linux")]
            Self::Config(_) => Some("`causeway config print` lists all keys".to_owned()),
            _ => None,
        }
    }

    /// Whether the connection failed because of the node's certificate.
    pub(crate) fn is_certificate(&self) -> bool {
        matches!(self, Self::Connect { cause, .. } if cause.contains("certificate"))
    }

    /// Whether the reader closed standard output. This is not reported as an error.
    pub fn is_broken_pipe(&self) -> bool {
        match self {
            Self::Other(error) => error.chain().any(|cause| {
                cause.downcast_ref::<std::io::Error>().is_some_and(|e| e.kind() == std::io::ErrorKind::BrokenPipe)
            }),
            _ => false,
        }
    }
}
