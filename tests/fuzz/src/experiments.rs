//! The files that describe an experiment's data and results.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `d` | a `.dvc` file, `dvc.yaml` and `dvc.lock`, as parts |
//! | `m` | a task's `metrics.json` |

use crate::{Target, parts, tagged};
use adapter_files::folder::{Selection, list_dataset};
use node_tasks::parse_metrics;
use std::path::{Component, Path};

pub(crate) const TARGET: Target = Target {
    name: "experiments",
    seeds,
    words: "\n==\n|outs:|path: |wdir: |stages:|do:|foreach:|../|&a |*a|<<: |private|NaN|-Infinity|1e999|\\\"|\\u0000|{\"a\":",
    check,
};

const DVC_FILES: [&str; 3] = ["rows.dvc", "dvc.yaml", "dvc.lock"];
const OTHER_FILES: [(&str, &str); 4] =
    [(".gitignore", "/rows\n"), (".causewayignore", "private\n"), ("rows", ""), ("private", "")];

fn seeds() -> Vec<Vec<u8>> {
    let pipeline = "\n==\nstages: { split: { foreach: [a], do: { wdir: src } } }\
                    \n==\nstages: { split@a: { outs: [{ path: ../rows }, { path: absent }] } }";
    vec![
        tagged(b'd', "wdir: .\nouts:\n- md5: a.dir\n  path: rows\n- path: private\n"),
        tagged(b'd', pipeline),
        tagged(b'm', r#"{"loss": NaN, "say \"NaN\"": 1, "eval": {"acc": 0.5, "max": -Infinity}, "log": [1]}"#),
    ]
}

fn check(input: &[u8]) -> bool {
    match input {
        [b'd', files @ ..] => dvc(files),
        [b'm', json @ ..] => metrics(json),
        _ => false,
    }
}

/// DVC's files override neither the dataset's folder nor `.causewayignore`. Returns whether they add what Git ignores.
fn dvc(files: &[u8]) -> bool {
    let project = tempfile::tempdir().expect("a temporary folder");
    let folder = project.path();
    let others = OTHER_FILES.map(|(name, content)| (name, content.as_bytes()));
    for (name, content) in DVC_FILES.into_iter().zip(parts(files)).chain(others) {
        std::fs::write(folder.join(name), content).expect("an empty folder");
    }

    let selection = Selection::named(folder);
    let listing = list_dataset(&selection, false, 100).expect("a file that DVC cannot read declares nothing");
    let has = |name: &str| listing.scan.entries.iter().any(|entry| entry.path == Path::new(name));

    for path in listing.scan.entries.iter().map(|entry| &entry.path).chain(&listing.missing_from_dvc) {
        assert!(path.components().all(|part| matches!(part, Component::Normal(_))), "{path:?}");
    }
    assert!(!has("private"));
    has("rows")
}

/// Metrics are few, finite and printable, and their names survive a round trip.
fn metrics(json: &[u8]) -> bool {
    let metrics = parse_metrics(json);
    assert!(metrics.len() <= 100);
    for (name, value) in &metrics {
        assert!(name.chars().count() <= 64 && !name.contains(char::is_control), "{name:?}");
        assert!(value.is_finite());
    }

    let again = parse_metrics(&serde_json::to_vec(&metrics).expect("plain values"));
    assert!(again.keys().eq(metrics.keys()));
    !metrics.is_empty()
}
