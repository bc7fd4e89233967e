//! Released fields that hold several facts: a principal, the document of an ask, and the terms of a score.

use crate::negotiation::{BUDGET_PRINCIPAL, Canceller, CreditTerm, External, Terms};

const DEFAULT_PROJECT: &str = "default";

/// The `principal` of a task or operation: `USER/PROJECT`, or `USER` in the default project.
pub fn join_owner(user: &str, project: &str) -> String {
    if project == DEFAULT_PROJECT { user.to_owned() } else { format!("{user}/{project}") }
}

/// The user and the project in a `principal`.
pub fn split_owner(principal: &str) -> (&str, &str) {
    principal.split_once('/').unwrap_or((principal, DEFAULT_PROJECT))
}

/// The `principal` of a cancellation: `PRINCIPAL@MEMBER`.
pub(crate) fn principal_of(by: &Canceller) -> String {
    by.member.map_or_else(|| by.principal.clone(), |member| format!("{}@{member}", by.principal))
}

/// The inverse of [`principal_of`]. Release 0.1.0 names no member.
pub(crate) fn canceller_of(text: &str) -> Canceller {
    let split = text.rsplit_once('@').and_then(|(principal, member)| Some((principal, Some(member.parse().ok()?))));
    let (principal, member) = split.unwrap_or((text, None));
    Canceller { principal: principal.to_owned(), member, is_budget: principal.starts_with(BUDGET_PRINCIPAL) }
}

/// Bit offset of the second term in a word that packs two.
const SECOND_AT: u32 = 16;

/// Wire form. `running` and `external` occupy the high bits of the last two words, which older releases leave zero, so
/// the encodings are compatible. `credit` likewise occupies those of `carbon`, `keep` and `affinity`.
impl From<Terms> for [u32; 10] {
    fn from(terms: Terms) -> Self {
        let Terms { price, start, data, latency, carbon, keep, fragmentation, affinity, .. } = terms;
        let first = |term: u32| term.min((1 << SECOND_AT) - 1);
        let waiting = first(terms.waiting) | (first(terms.running) << SECOND_AT);
        let last = first(terms.failure) | (terms.external.code() << SECOND_AT);
        let credit = terms.credit.map_or([0; 3], |credit| [credit.score.saturating_add(1), credit.term, credit.weight]);
        let [score, term, weight] = credit.map(|part| u32::from(part) << SECOND_AT);
        let (carbon, keep, affinity) = (first(carbon) | score, first(keep) | term, first(affinity) | weight);
        [price, start, data, latency, carbon, keep, fragmentation, affinity, waiting, last]
    }
}

impl From<[u32; 10]> for Terms {
    fn from(written: [u32; 10]) -> Self {
        let [price, start, data, latency, carbon, keep, fragmentation, affinity, waiting, last] = written;
        let two = |number: u32| (number & ((1 << SECOND_AT) - 1), number >> SECOND_AT);
        let ((waiting, running), (failure, code)) = (two(waiting), two(last));
        let external = External::from_code(code);
        let ((carbon, score), (keep, term), (affinity, weight)) = (two(carbon), two(keep), two(affinity));
        let credit =
            (score as u16).checked_sub(1).map(|score| CreditTerm { score, term: term as u16, weight: weight as u16 });
        Self {
            price,
            start,
            data,
            latency,
            carbon,
            keep,
            fragmentation,
            affinity,
            waiting,
            running,
            failure,
            external,
            credit,
        }
    }
}

impl External {
    /// Encodes the term as a number; 0 means `NotAsked`.
    fn code(self) -> u32 {
        match self {
            Self::NotAsked => 0,
            Self::Missing => 1,
            Self::Term(term) => term.min(1000) + 2,
        }
    }

    /// The reverse of [`Self::code`].
    fn from_code(code: u32) -> Self {
        match code {
            0 => Self::NotAsked,
            1 => Self::Missing,
            term => Self::Term((term - 2).min(1000)),
        }
    }
}
