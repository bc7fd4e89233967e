//! Shows the federation's rules, and proposes changes to them.

use super::Governance;
use super::describe::regions;
use consensus_registry::governance::{Action, Change, Rules};
use consensus_registry::motion::REASON_CHARS_MAX;
use consensus_registry::{RegistryReader, Standing};
use cpi::ids::MemberId;
use node_api::problem::{ApiError, FieldError};
use node_api::proposals::{RulesChange, RulesOutcome, RulesView};
use std::collections::BTreeSet;

pub(super) fn view(reader: &RegistryReader) -> RulesView {
    let rules = reader.rules();
    RulesView {
        admission_cap: rules.admission_cap,
        notice_period_s: rules.notice_ms.map(|ms| ms / 1_000),
        named_voters: regions(reader, &current(reader, &rules.named_voters)),
        excluded_voters: regions(reader, &current(reader, &rules.excluded_voters)),
    }
}

/// Those of `members` that have not been expelled.
fn current(reader: &RegistryReader, members: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
    let is_current = |member: &MemberId| reader.member(*member).is_some_and(|it| it.standing != Standing::Expelled);
    members.iter().copied().filter(is_current).collect()
}

fn invalid(field: &str, expected: &str) -> ApiError {
    ApiError::field(FieldError::new(field, format!("expected {expected}")))
}

fn members_named(reader: &RegistryReader, field: &str, names: &[String]) -> Result<BTreeSet<MemberId>, ApiError> {
    let roster = reader.roster();
    let find = |name: &String| {
        let found = roster.iter().find(|it| it.place.region.as_str() == name || it.member.to_string() == *name);
        found.map(|record| record.member).ok_or_else(|| invalid(field, &format!("members, but {name:?} is none")))
    };
    names.iter().map(find).collect()
}

fn changed(reader: &RegistryReader, change: &RulesChange) -> Result<Rules, ApiError> {
    let mut rules = reader.rules();
    if let Some(cap) = change.admission_cap {
        rules.admission_cap = (cap > 0).then_some(cap);
    }
    if let Some(seconds) = change.notice_period_s {
        rules.notice_ms = (seconds > 0).then_some(seconds.saturating_mul(1_000));
    }
    if let Some(names) = &change.named_voters {
        rules.named_voters = members_named(reader, "named_voters", names)?;
    }
    if let Some(names) = &change.excluded_voters {
        rules.excluded_voters = members_named(reader, "excluded_voters", names)?;
    }

    match rules.problem() {
        Some(("notice_period", expected)) => Err(invalid("notice_period_s", expected)),
        Some((field, expected)) => Err(invalid(field, expected)),
        None => Ok(rules),
    }
}

impl Governance {
    /// Proposes the change, or votes for it if another member has proposed the same.
    pub(super) async fn change_rules(&self, request: RulesChange) -> Result<RulesOutcome, ApiError> {
        let reader = self.parts.registry.reader();
        let rules = changed(&reader, &request)?;
        let reason = request.reason.unwrap_or_default();
        if reason.chars().count() > REASON_CHARS_MAX {
            return Err(invalid("reason", &format!("at most {REASON_CHARS_MAX} characters")));
        }
        if rules == reader.rules() {
            return Ok(RulesOutcome { rules: view(&reader), proposal: None });
        }

        let change = Change::Rules { expected_revision: reader.rules_revision(), rules };
        let id = change.id();
        self.parts.governor.submit(Action::Propose { change, reason }).await?;

        let proposal = self.list().into_iter().find(|listed| listed.id == id).map(|listed| listed.view);
        Ok(RulesOutcome { rules: view(&self.parts.registry.reader()), proposal })
    }
}
