//! Confines a task to one worker, or to some of its chips.
//!
//! At admission, the origin asks the chips' owner what the path in a task's filter means, and replaces it with the
//! answer: `address = "MEMBER/POOL/CLASS/WORKER"`, and optionally `chip_uid in (...)`, as the filter's last clauses. No
//! identifier has such an address. A custodian of an earlier release therefore finds no pool for the task, and cannot
//! place it unconfined.

use cpi::ids::MemberId;
use cpi::task::TaskSpec;

const ADDRESS_CLAUSE: &str = "address = \"";

/// The worker, and the chips of it, that a task may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confinement {
    /// The provider.
    pub member: MemberId,
    /// The worker's pool.
    pub pool: String,
    /// Its server class.
    pub class: String,
    /// Its name.
    pub worker: String,
    /// The unique ids of the chips, as identifiers write them. Empty for any of the worker's chips.
    pub chips: Vec<String>,
}

impl Confinement {
    /// The confinement of an admitted task.
    pub fn of(task: &TaskSpec) -> Option<Self> {
        Some(Self::split(task.placement.filter.as_deref()?)?.1)
    }

    /// The inverse of [`Self::to_filter`].
    pub fn split(filter: &str) -> Option<(Option<&str>, Self)> {
        let (before, own) = filter.rsplit_once(ADDRESS_CLAUSE)?;
        let others = if before.is_empty() { None } else { Some(before.strip_suffix(" and ")?) };

        let (address, after) = own.split_once('"')?;
        let [member, pool, class, worker]: [&str; 4] = address.split('/').collect::<Vec<_>>().try_into().ok()?;

        let mut chips = Vec::new();
        if !after.is_empty() {
            let list = after.strip_prefix(" and chip_uid in (")?.strip_suffix(')')?;
            chips.extend(list.split(", ").map(str::to_owned));
        }
        if chips.iter().any(|uid| uid.is_empty() || !uid.bytes().all(|byte| byte.is_ascii_alphanumeric())) {
            return None;
        }

        let member = member.parse().ok()?;
        Some((
            others,
            Self { member, pool: pool.to_owned(), class: class.to_owned(), worker: worker.to_owned(), chips },
        ))
    }

    /// The filter of a confined task whose pool must also match the conjunction `others`.
    pub fn to_filter(&self, others: Option<&str>) -> String {
        let Self { member, pool, class, worker, chips } = self;
        let others = others.map(|others| format!("{others} and ")).unwrap_or_default();
        let chips = if chips.is_empty() { String::new() } else { format!(" and chip_uid in ({})", chips.join(", ")) };

        format!("{others}{ADDRESS_CLAUSE}{member}/{pool}/{class}/{worker}\"{chips}")
    }
}

/// The part of a task's filter that a pool's identifiers must match.
pub(super) fn pool_filter(task: &TaskSpec) -> Option<&str> {
    let filter = task.placement.filter.as_deref()?;
    Confinement::split(filter).map_or(Some(filter), |(others, _)| others)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::filter::Filter;

    #[test]
    fn a_confinement_survives_its_filter() {
        for (others, chips) in [(None, vec![]), (Some("city = G110100"), vec!["S1".to_owned(), "S2".to_owned()])] {
            let pool = "gpu".to_owned();
            let class = "8c-30g".to_owned();
            let worker = "gpu-3".to_owned();
            let confinement = Confinement { member: MemberId(7), pool, class, worker, chips };

            let filter = confinement.to_filter(others);
            Filter::parse(&filter).unwrap();
            assert_eq!(Confinement::split(&filter), Some((others, confinement)));
        }
    }

    #[test]
    fn a_users_own_path_is_no_confinement() {
        for filter in ["address = \"NGPU3\"", "chip_uid = S1", "not address = \"m7/gpu/c/w\""] {
            assert_eq!(Confinement::split(filter), None, "{filter}");
        }
    }
}
