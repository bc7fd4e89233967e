//! Variables in paths and URLs, and arrays whose elements would overwrite each other.

use cpi::dictionary::Dictionary;
use cpi::ids::TaskId;
use cpi::task::job::{JobId, PathVariables};
use cpi::task::{Format, TaskDocument, parse_task, path_warnings, validate_task};

fn task(fields: &str) -> TaskDocument {
    let text = format!("name: x\nrun: ls\nenv: {{ SEED: 7, OUT: ./out/, UP: .., B: 's3://b' }}\n{fields}");
    parse_task(text.as_bytes(), Format::Yaml).unwrap()
}

#[test]
fn known_variables_are_replaced_in_every_path() {
    let with = |name: &str| {
        task(&format!(
            "inputs: ['s3://b/{name}']\noutputs: ['{name}/', {{ path: '{name}', to: 's3://b/{name}' }}]\ncheckpoint: '{name}'"
        ))
    };
    let id = TaskId([2; 16]);
    for (written, expected) in [
        ("$SEED-${SEED}x", "7-7x"),
        ("$CAUSEWAY_ARRAY_INDEX_a${CAUSEWAY_ARRAY_INDEX}", "3_a3"),
        ("$CAUSEWAY_TASK", &id.to_string()),
        ("A$$1$SEEDS${SEED:-1}$é${", "A$$1$SEEDS${SEED:-1}$é${"),
    ] {
        let mut document = with(written);
        document.expand_paths(&PathVariables::of(&document).with_task(id).with_index(3));
        assert_eq!(document, with(expected));
    }
}

#[test]
fn a_continuation_has_the_paths_of_its_job_and_its_own_destinations() {
    let with = |path: &str, to: &str| {
        task(&format!("outputs: [{{ path: '{path}', to: 's3://b/{to}' }}]\ncheckpoint: 'c/{path}'"))
    };
    let first = TaskId([1; 16]);
    let own = TaskId([2; 16]);
    let job = Some(JobId { task: first, array: None });
    let written = with("${CAUSEWAY_TASK}", "${CAUSEWAY_TASK}");

    let mut document = written.clone();
    document.expand_paths_in_job(&PathVariables::of(&written).with_task(own), job);
    assert_eq!(document, with(&first.to_string(), &own.to_string()));

    document.restore_task_variable(own, job);
    assert_eq!(document, written);
}

#[test]
fn overwrites_and_unknown_variables_are_reported() {
    for (output, errors, warnings) in [
        ("path: a.json, to: 's3://b/'", 1, 0),
        ("path: a.json, to: 's3://b/$SEED/$CAUSEWAY_ARRAY_ID/'", 1, 0),
        ("path: a.json, to: 's3://b/$SLURM_ARRAY_TASK_ID/'", 1, 1),
        ("path: $CAUSEWAY_ARRAY_INDEX/a.json, to: 's3://b/'", 1, 0),
        ("path: $CAUSEWAY_ARRAY_INDEX.json, to: 's3://b/a.json'", 1, 0),
        ("path: $CAUSEWAY_ARRAY_INDEX.json, to: 's3://b/'", 0, 0),
        ("path: a.json, to: $B/$CAUSEWAY_TASK/", 0, 0),
        ("path: out-$CAUSEWAY_ARRAY_INDEX/, to: 's3://b/'", 0, 1),
        ("path: '*.json', to: 's3://b/'", 0, 1),
        ("path: $OUT/a", 0, 0),
        ("path: $UP/a", 1, 0),
        ("path: '${SEDE}'", 0, 1),
    ] {
        let document = task(&format!("array: 0-2\noutputs: [{{ {output} }}]"));
        let found = validate_task(&document, &Dictionary::first()).err().unwrap_or_default();
        assert_eq!((found.len(), path_warnings(&document).len()), (errors, warnings), "{output}: {found:?}");
    }
}

#[test]
fn each_element_gets_its_own_local_source() {
    let mut document =
        task("array: 1-12\ninputs: [{ path: in, from: $SEED/$CAUSEWAY_ARRAY_INDEX }, { path: u, from: $B/u }]");
    document.expand_local_sources().unwrap();
    document.select_element_inputs(1);
    assert_eq!(document, task("array: 1-12\ninputs: [{ path: in, from: 7/1 }, 's3://b/u']"));
    assert!(task("array: 0-99999\ninputs: [$CAUSEWAY_ARRAY_INDEX]").expand_local_sources().is_err());
}
