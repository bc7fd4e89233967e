//! Configuration errors, each with the location of the offending value.

use std::fmt;
use std::path::PathBuf;

/// One invalid key or value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigProblem {
    /// The location: `file:line`, an environment variable or a flag. Empty if no single source applies.
    pub place: String,
    /// The dotted key.
    pub key: String,
    /// What is wrong and what was expected.
    pub message: String,
    /// A suggested fix, if one is known.
    pub hint: Option<String>,
}

impl fmt::Display for ConfigProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.place.is_empty() {
            write!(f, "{}: ", self.place)?;
        }
        write!(f, "`{}`: {}", self.key, self.message)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

/// Why a configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {}: {source}", path.display())]
    Read {
        /// The configuration file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid TOML.
    #[error("{}:{line}: invalid TOML: {message}", path.display())]
    Syntax {
        /// The configuration file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// The parser's message.
        message: String,
    },
    /// Keys or values are wrong.
    #[error("{}", lines(problems))]
    Refused {
        /// All problems, in the order found.
        problems: Vec<ConfigProblem>,
    },
}

fn lines(problems: &[ConfigProblem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}
