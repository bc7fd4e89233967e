//! A fact of a task is a typed field of its admission record. No code searches a document's text for one, or infers one
//! from a variable that users can set.

use crate::fail_on;
use crate::rules::{Source, sources};

/// The variables that marked a kind of task in earlier releases, and the constants that name them.
const MARKS: &[&str] = &[
    "SERVICE_VERSION",
    "SERVICE_REPLICA",
    "SERVICE_OWN_NETWORK",
    "SERVICE_SHARED_NETWORK",
    "WORKSPACE_READY_FILE",
    "CW_STREAMED_OUTPUT",
    "SPREAD_VARIABLE",
    "REPLICA_VARIABLE",
    "OWN_NETWORK_VARIABLE",
    "SHARED_NETWORK_VARIABLE",
    "READY_FILE_VARIABLE",
    "STREAMED_OUTPUT_VARIABLE",
];
/// The files that may read them: the conversions for earlier releases, and the one that defines them.
const COMPAT: &[&str] = &[
    "consensus/core/src/admission/inferred.rs",
    "adapters/contract/src/role/reserved_variable.rs",
    "adapters/contract/src/role/variables.rs",
];
/// The files that write them into documents.
const WRITERS: &[&str] = &[
    "node/products/services/src/task.rs",
    "node/products/workspaces/src/task.rs",
    "node/products/volumes/src/snapshots/documents.rs",
];
/// The folders whose code handles admitted tasks. Clients also read documents of other programs.
const HANDLERS: &[&str] = &[
    "consensus/",
    "node/workloads/",
    "node/money/",
    "node/shared/",
    "node/products/",
    "node/capacity/supply/",
    "node/src/",
];
const SEARCHES: &[&str] = &[".contains(", ".find(", ".matches(", ".match_indices(", ".windows(", "memmem"];

/// The statements and block headers of `source`, without comments, whitespace and its trailing tests.
fn statements(source: &Source) -> Vec<String> {
    let code = source.text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//"));

    lines.collect::<String>().split([';', '{']).map(str::to_owned).collect()
}

/// Whether `statement` treats a document as text, and searches it.
fn searches_document(statement: &str) -> bool {
    let is_direct = SEARCHES.iter().any(|search| statement.contains(&format!("document{search}")));
    let decodes_document = statement.split("from_utf8").skip(1).any(|call| {
        let argument = call.split(')').next().unwrap_or_default();
        argument.contains("document")
    });
    // Such as `text.contains("\"site\"")`.
    let looks_for_key = statement.contains(r#".contains("\""#);

    is_direct || looks_for_key || decodes_document && SEARCHES.iter().any(|search| statement.contains(search))
}

#[test]
fn no_code_searches_the_text_of_a_document() {
    let mut problems = Vec::new();

    for source in sources().iter().filter(|source| !source.is_test()) {
        let is_handler = HANDLERS.iter().any(|folder| source.path.starts_with(folder));
        if is_handler && statements(source).iter().any(|statement| searches_document(statement)) {
            problems.push(format!("{} searches a document's text; add a field to `TaskNeeds`", source.path));
        }
    }
    fail_on(problems);
}

#[test]
fn no_code_infers_a_kind_from_a_users_variables() {
    let mut problems = Vec::new();

    for source in sources().iter().filter(|source| !source.is_test()) {
        if source.path.starts_with("tests/") || COMPAT.contains(&source.path.as_str()) {
            continue;
        }

        let is_writer = WRITERS.contains(&source.path.as_str());

        for statement in statements(source) {
            let Some(mark) = MARKS.iter().find(|mark| statement.contains(**mark)) else { continue };
            let is_read = statement.contains(".get(") || statement.contains(".contains_key(");

            if is_read || !is_writer {
                problems.push(format!("{} uses {mark}; read `TaskKind`, `RunKind` or `RunRole`", source.path));
            }
        }
    }
    fail_on(problems);
}

#[test]
fn searches_of_a_document_are_recognised() {
    assert!(searches_document(r#"str::from_utf8(&task.document).is_ok_and(|text| text.contains(SCHEME))"#));
    assert!(searches_document(r#"if !template.document.contains("site") "#));
    assert!(searches_document(r#"text.contains("\"site\"")"#));
    assert!(!searches_document("needs.features.contains(JobFeatures::SPOT)"));
}
