//! Decides which part of a difference takes effect at once, and which part the members vote on.

use super::plausibility::warnings_of;
use super::views::subject_of;
use consensus_registry::governance::DIFFERENCE_BYTES_MAX;
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::{Difference, DifferenceError, EntryChange};
use jiff::civil::Date;
use node_api::problem::{ApiError, Code, FieldError};

const CAUTIONS_MAX: usize = 10;

/// A difference in two parts, either of which may be empty.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The additions that need no vote.
    pub plain: Difference,
    /// The changes that need one.
    pub contested: Difference,
    /// Why additions are among the contested changes.
    pub claims: Vec<String>,
    pub warnings: Vec<String>,
}

impl Plan {
    /// Splits `difference`. If this member `decides_alone`, the parts stay together, so that they make one release.
    pub fn new(difference: Difference, base: &Dictionary, day: Date, decides_alone: bool) -> Self {
        let warnings = warnings_of(&difference);
        let (plain, contested) = difference.clone().split(base);
        if contested.0.is_empty() {
            return Self { plain, warnings, ..Self::default() };
        }

        let claims = contested.0.iter().filter_map(|change| describe_claim(change, base)).collect();

        // A plain addition is not valid alone if its successor is a contested one.
        if decides_alone || plain.apply(base, day).is_err() {
            return Self { plain: Difference::default(), contested: difference, claims, warnings };
        }
        Self { plain, contested, claims, warnings }
    }

    /// Both parts together.
    pub fn whole(&self) -> Difference {
        Difference([self.plain.0.as_slice(), self.contested.0.as_slice()].concat())
    }

    /// Fails if the contested changes do not fit into one proposal.
    pub fn check_size(&self) -> Result<(), ApiError> {
        let bytes = self.contested.to_bytes().len();
        if bytes <= DIFFERENCE_BYTES_MAX {
            return Ok(());
        }

        let detail = format!("the changes that need a vote have {bytes} bytes; the limit is {DIFFERENCE_BYTES_MAX}");
        Err(ApiError::new(Code::TooLarge, detail).hint("Nothing was changed. Propose the changes in several parts."))
    }
}

/// What the members should know before they vote on `difference`: the names that it claims, and implausible figures.
pub fn cautions(difference: &Difference, base: &Dictionary) -> Vec<String> {
    // Each claim is looked up in the whole dictionary.
    let claims = difference.0.iter().take(CAUTIONS_MAX).filter_map(|change| describe_claim(change, base));
    claims.chain(warnings_of(difference)).take(CAUTIONS_MAX).collect()
}

fn describe_claim(change: &EntryChange, base: &Dictionary) -> Option<String> {
    if change.before.is_some() {
        return None;
    }
    let claim = base.claim_of(change)?;
    Some(format!("{} uses {:?}, which identifies {}", subject_of(change), claim.name, claim.code))
}

/// The release that `difference` makes of `base`.
pub(super) fn next_release(difference: &Difference, base: &Dictionary, day: Date) -> Result<Dictionary, ApiError> {
    difference.apply(base, day).map_err(|error| match error {
        DifferenceError::Outdated { .. } => ApiError::new(Code::Conflict, error.to_string()),
        other => ApiError::field(FieldError::new("changes", other.to_string())),
    })
}
