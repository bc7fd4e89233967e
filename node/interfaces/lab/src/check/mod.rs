//! Independent checks of the demo job's results. They share no code with the programs in `node/interfaces/demo`, only a written
//! definition, which each checker's header repeats.
//!
//! Every check is also run on a corrupted copy of the result ([`Verdict::trips`]), to prove that it can fail.

mod digest;
mod loss;
mod residual;

pub use digest::{BATCH_DIGEST, LOGITS_DIGEST, check_digest};
pub use loss::check_model;
pub use residual::check_solution;

/// Why a result was rejected.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The file does not have the format that the program writes.
    #[error("{file} is malformed: {problem}")]
    Shape {
        /// Name of the file.
        file: &'static str,
        /// Description of the format error.
        problem: String,
    },
    /// The file is well-formed, but the result is incorrect.
    #[error("{what} is {found}, expected {expected}")]
    Wrong {
        /// The quantity that was recomputed.
        what: &'static str,
        /// The actual value.
        found: String,
        /// The value or range of a correct result.
        expected: String,
    },
}

impl CheckError {
    fn shape(file: &'static str, problem: impl ToString) -> Self {
        Self::Shape { file, problem: problem.to_string() }
    }
}

/// The outcome of a check that passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// A one-line summary, such as `scaled residual 0.0027, below 16`.
    pub fact: String,
    /// The error with which a corrupted copy of the result was rejected.
    pub trips: String,
}

/// Runs `check` on a result, then again after `damage` has corrupted it.
///
/// # Errors
/// The error of the first check, or [`CheckError::Wrong`] if the corrupted result passes.
pub fn check_and_trip<R>(
    result: R,
    check: impl Fn(&R) -> Result<String, CheckError>,
    damage: impl FnOnce(&mut R),
) -> Result<Verdict, CheckError> {
    let fact = check(&result)?;
    let mut spoilt = result;
    damage(&mut spoilt);
    match check(&spoilt) {
        Err(refusal) => Ok(Verdict { fact, trips: refusal.to_string() }),
        Ok(_) => Err(CheckError::Wrong {
            what: "the outcome for a corrupted copy",
            found: "a pass".to_owned(),
            expected: "a failure".to_owned(),
        }),
    }
}
