//! Summarises all refusals as one reason, which `explain` and `plan` show first.

use crate::negotiation::decision::{Clause, Refused};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;

/// Why no region takes a task: the most relevant retryable reason or, if there is none, why it can never fit.
pub fn verdict(refusals: &[Refused]) -> Reason {
    let passing = refusals.iter().map(|refused| &refused.reason).filter(|reason| reason.code.is_retryable());
    passing.min_by_key(|reason| reason.code.precedence()).cloned().unwrap_or_else(|| permanent_reason(refusals))
}

/// Why no region can ever take a task, using the code of the region that came closest: one that fits but is
/// unavailable, otherwise the one that passed the most clauses. If different location clauses exclude all regions
/// between them, no region is closest and the code is `NoCandidates`.
pub(crate) fn permanent_reason(refusals: &[Refused]) -> Reason {
    let closest = refusals.iter().max_by_key(|r| (r.clause == Clause::Region, r.reason.code.precedence()));
    let about_place = |r: &Refused| matches!(r.clause, Clause::Residency | Clause::Regions | Clause::Cities);
    let code = match closest {
        Some(closest) => {
            let alone = refusals.iter().all(|r| r.clause == closest.clause);
            if alone || !refusals.iter().all(about_place) { closest.reason.code } else { ReasonCode::NoCandidates }
        }
        None => ReasonCode::NoCandidates,
    };
    // Name the limit or the feature, because the code alone covers many.
    let detail = closest.map_or("", |refused| &refused.reason.detail);
    let example = match code {
        _ if detail.is_empty() => String::new(),
        ReasonCode::ChipUnavailable => format!("; {detail}: compare `resources.gpus` with `causeway pool list`"),
        ReasonCode::BackendUnsupported
        | ReasonCode::ShapeTooLarge
        | ReasonCode::PolicyRefused
        | ReasonCode::BudgetExceeded => format!("; {detail}"),
        _ => String::new(),
    };
    Reason::new(code, counted(refusals) + &example)
}

/// Formats the number of refusals per code.
pub(crate) fn counted(refusals: &[Refused]) -> String {
    let mut counts: BTreeMap<(u8, &str), u32> = BTreeMap::new();
    for refused in refusals {
        *counts.entry((refused.reason.code.precedence(), refused.reason.code.code())).or_default() += 1;
    }
    let parts: Vec<String> = counts.iter().map(|((_, code), count)| format!("{count} x {code}")).collect();
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::MemberId;

    fn refused(clause: Clause, code: ReasonCode) -> Refused {
        Refused { member: MemberId(1), reason: code.into(), clause }
    }

    #[test]
    fn the_region_that_came_closest_names_the_reason() {
        let abroad = refused(Clause::Residency, ReasonCode::ResidencyViolated);
        let no_chip = refused(Clause::Chips, ReasonCode::ChipUnavailable);
        let small = refused(Clause::Shape, ReasonCode::ShapeTooLarge);
        let suspended = refused(Clause::Region, ReasonCode::MemberSuspended);
        let full = refused(Clause::Capacity, ReasonCode::NoCapacityNow);
        let code = |refusals: &[&Refused]| verdict(&refusals.iter().map(|r| (*r).clone()).collect::<Vec<_>>()).code;
        assert_eq!(code(&[&abroad, &abroad]), ReasonCode::ResidencyViolated);
        assert_eq!(code(&[&abroad, &no_chip, &small]), ReasonCode::ShapeTooLarge);
        assert_eq!(code(&[&small, &suspended, &no_chip]), ReasonCode::MemberSuspended);
        assert_eq!(code(&[&small, &full, &no_chip]), ReasonCode::NoCapacityNow);
        assert_eq!(code(&[]), ReasonCode::NoCandidates);
    }

    #[test]
    fn conflicting_location_clauses_give_no_candidates() {
        let abroad = refused(Clause::Residency, ReasonCode::ResidencyViolated);
        let elsewhere = refused(Clause::Regions, ReasonCode::RegionExcluded);
        let reason = verdict(&[abroad, elsewhere.clone(), elsewhere]);
        assert_eq!(reason.code, ReasonCode::NoCandidates);
        assert_eq!(reason.detail, "1 x residency_violated, 2 x region_excluded");
    }
}
