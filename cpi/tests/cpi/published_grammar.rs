//! Checks that the reference pages in `docs/` match the code.

use cpi::filter::{FilterField, GRAMMAR};

/// Read when the test runs, so that an edit of the manual compiles nothing.
fn page(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../docs/reference/{name}", env!("CARGO_MANIFEST_DIR")))
        .expect("a page of the manual")
}

#[test]
fn the_filter_reference_names_every_field() {
    let reference = page("filters.md");
    for (name, _, meaning) in FilterField::NAMED {
        assert!(reference.contains(&format!("| `{name}` | {meaning} |")), "docs/reference/filters.md lacks {name}");
    }
    assert!(GRAMMAR.contains("filter      ="));
}

#[test]
fn the_task_reference_names_every_field() {
    let reference = page("task.md");
    let schema = cpi::task::schema();
    for field in schema["properties"].as_object().expect("the schema has properties").keys() {
        assert!(reference.contains(&format!("`{field}")), "docs/reference/task.md lacks {field}");
    }
}

#[test]
fn documented_errors_match_actual_errors() {
    let dictionary = cpi::dictionary::Dictionary::first();
    let body = "cpi:1:C91210231MA00CP027A-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128";
    let reference = page("identifiers.md");
    let check = body.replace("027A", "027B") + "~0000000";
    let error = dictionary.decode(&check, None).expect_err("a wrong check character").to_string();
    assert!(reference.contains(&error), "docs/reference/identifiers.md lacks: {error}");
    let unknown = cpi::identifier::Cpi::seal(&body.replace("NVH800S80", "NVH800S8")).expect("the grammar is followed");
    let error = dictionary.check(&unknown, None).expect_err("an unknown chip").to_string();
    assert!(reference.contains(&error), "docs/reference/identifiers.md lacks: {error}");
    let error = cpi::filter::Filter::parse("city = G110100 and fp16_plops >= 1").expect_err("an unknown field");
    assert!(page("filters.md").contains(&error.to_string()), "docs/reference/filters.md lacks: {error}");
}
