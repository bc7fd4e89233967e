//! A member's change to the dictionary, in JSON, which every replica of the registry applies.

use crate::Target;
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::{Difference, EntryChange, TableName};
use serde_json::Value;
use std::sync::{Arc, LazyLock};

pub(crate) const TARGET: Target = Target {
    name: "differences",
    seeds,
    words: "null|\"before\":|\"after\":|\"code\":|\"aliases\":[|\"valid_from\":|\"valid_until\":|\"pci_id\":|\
            \"replaced_by\":|\"cities\"|\"chips\"|\"kubernetes_resources\"|9999-12-31|-1|1e99|18446744073709551615",
    check,
};

static BASE: LazyLock<Arc<Dictionary>> = LazyLock::new(Dictionary::first);

/// Additions of later releases, and a change that needs a vote.
fn seeds() -> Vec<Vec<u8>> {
    let later = Difference::between(&BASE, &Dictionary::latest());
    let additions = later.0.into_iter().filter(|change| change.before.is_none()).step_by(8).take(8);

    let document = serde_json::to_value(BASE.to_document()).expect("plain fields");
    let resource: Value = document[TableName::KubernetesResources.name()][0].clone();
    let removal = EntryChange { table: TableName::KubernetesResources, before: Some(resource), after: None };

    additions.chain([removal]).map(|change| Difference(vec![change]).to_bytes()).collect()
}

/// A difference that needs no vote only adds entries, and a release's own difference leads to that release.
fn check(input: &[u8]) -> bool {
    let Ok(difference) = Difference::from_bytes(input) else { return false };
    let needs_vote = difference.needs_vote(&BASE);
    let (plain, _) = difference.clone().split(&BASE);
    assert!(!plain.needs_vote(&BASE));

    let Ok(next) = difference.apply(&BASE, BASE.issued()) else { return false };
    let effect = Difference::between(&BASE, &next);
    assert!(needs_vote || !effect.needs_vote(&BASE), "{effect:?}");

    if !effect.0.is_empty() {
        let again = effect.apply(&BASE, BASE.issued()).expect("the difference of a valid release");
        assert_eq!(Difference::between(&next, &again), Difference::default());
    }
    true
}
