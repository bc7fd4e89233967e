//! The entries of a task's `sweep`, one on each line.

use crate::Target;
use cpi::task::job::Sweep;
use cpi::task::{Format, parse_task};
use std::collections::BTreeSet;

pub(crate) const TARGET: Target = Target {
    name: "sweeps",
    seeds: || ["lr=0.1,0.01\nseed=1..5", "data=../a, b c\nshift=-2..2,9"].map(Vec::from).into(),
    words: "=|..|,|，|{lr}|${lr}|../|CAUSEWAY_|9223372036854775807|-9223372036854775808|1e3|inf|é",
    check: |input| str::from_utf8(input).is_ok_and(check),
};

/// Elements have different values, and each gets one folder and a name within the limit.
fn check(text: &str) -> bool {
    let entries: Vec<String> = text.lines().map(str::to_owned).collect();
    let Some(sweep) = Sweep::of(&entries) else { return false };

    let last = sweep.combinations() as u32 - 1;
    let indices = BTreeSet::from([0, last.min(1), last / 2, last]);
    let values: BTreeSet<_> = indices.iter().map(|index| sweep.values(*index)).collect();
    assert_eq!(values.len(), indices.len());

    let document = serde_json::json!({ "name": "train", "command": ["train", "{lr}{seed}"], "sweep": entries });
    let task = parse_task(document.to_string().as_bytes(), Format::Json).expect("a valid sweep");
    for index in indices {
        let folder = sweep.folder(index);
        assert!(!folder.contains(['/', '\\', ':']) && !folder.ends_with('.') && folder.len() < 255, "{folder:?}");

        let mut element = task.clone();
        element.select_sweep_element(index);
        assert!(element.spec.name.chars().count() <= 64, "{:?}", element.spec.name);
        assert!(sweep.values(index).iter().all(|(name, value)| element.spec.env[*name] == *value));
    }
    true
}
