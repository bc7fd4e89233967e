//! Edits, their errors and warnings, and their division into additions and proposals.

use super::edits::difference_of;
use super::plan::Plan;
use super::plausibility::warnings_of;
use super::{change_views, load_release};
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::{Difference, EntryChange, TableName};
use node_api::dictionary_changes::DictionaryEdit;
use node_api::problem::{ApiError, Code};
use serde_json::{Value, json};

const DAY: jiff::civil::Date = jiff::civil::date(2027, 1, 1);

fn edit(base: &Dictionary, edits: &[Value]) -> Result<Difference, ApiError> {
    let edits: Vec<DictionaryEdit> = serde_json::from_value(json!(edits)).unwrap();
    difference_of(&edits, base)
}

fn add_chip(fields: &Value) -> Value {
    let mut chip = json!({ "code": "ZZQ7100", "name": "Quasar Q7100", "vendor": "Zenith", "kind": "GPU" });
    chip.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "table": "chips", "add": chip })
}

fn set_h800(fields: &Value) -> Value {
    json!({ "table": "chips", "code": "NVH800S80", "set": fields })
}

fn plan(edits: &[Value], decides_alone: bool) -> Plan {
    let base = Dictionary::latest();
    Plan::new(edit(&base, edits).unwrap(), &base, DAY, decides_alone)
}

#[test]
fn an_addition_gets_defaults_and_can_be_repeated() {
    let base = Dictionary::latest();
    let addition = [add_chip(&json!({ "peaks": { "fp16": 989_000 } }))];
    let difference = edit(&base, &addition).unwrap();
    let next = difference.apply(&base, DAY).unwrap();
    assert_eq!(Difference::between(&base, &next), difference, "the entry is canonical");

    let chip = next.chips.get("ZZQ7100").unwrap();
    assert!(chip.code.is_valid_on(DAY));
    assert_eq!(chip.platforms.openstack_resource_class.as_deref(), Some("PGPU"));
    assert_eq!(chip.platforms.openstack_trait.as_deref(), Some("CUSTOM_GPU_ZZQ7100"));

    assert_eq!(edit(&next, &addition).unwrap(), Difference::default());
    assert_eq!(edit(&next, &[add_chip(&json!({ "tdp_w": 700 }))]).unwrap_err().code, Code::Conflict);
}

#[test]
fn an_invalid_edit_names_its_field() {
    let city = |entry: Value| json!({ "table": "cities", "add": entry });
    for (invalid, field) in [
        (add_chip(&json!({ "colour": "green" })), "add.colour"),
        (add_chip(&json!({ "vendor": null })), "add.vendor"),
        (add_chip(&json!({ "code": "A234567890123" })), "add.code"),
        (add_chip(&json!({ "code": "ANY" })), "add.code"),
        (add_chip(&json!({ "kind": "gpu" })), "add.kind"),
        (add_chip(&json!({ "name": "two\nlines" })), "add.name"),
        (add_chip(&json!({ "name": "x".repeat(121) })), "add.name"),
        (add_chip(&json!({ "pci_id": "1ed5" })), "add.pci_id"),
        (add_chip(&json!({ "peaks": { "fp4": 1 } })), "add.peaks.fp4"),
        (add_chip(&json!({ "peaks": { "fp16": "989T" } })), "add.peaks.fp16"),
        (city(json!({ "code": "BERLIN", "name": "Berlin" })), "add.code"),
        (city(json!({ "code": "UDEZZZ", "name": "Zell", "country": "Germany" })), "add.country"),
        (set_h800(&json!({ "code": "NVH801" })), "set.code"),
        (set_h800(&json!({ "name": null })), "set.name"),
        (set_h800(&json!({ "valid_to": "2019-01-01" })), "set.valid_to"),
        (set_h800(&json!({ "successor": "NOSUCHCHIP" })), "set.successor"),
        (json!({ "table": "planets", "add": {} }), "table"),
    ] {
        let error = edit(&Dictionary::latest(), &[invalid]).unwrap_err();
        assert_eq!(error.field_errors[0].field, format!("changes[0].{field}"), "{}", error.detail);
    }
}

#[test]
fn a_change_merges_nested_fields_and_shows_only_those_that_differ() {
    let patch = set_h800(&json!({ "peaks": { "fp16": 900_000 }, "pci_id": null, "vendor": "NVIDIA" }));
    let views = change_views(&edit(&Dictionary::latest(), &[patch]).unwrap());

    let shown: Vec<_> = views.iter().map(|view| (view.field.as_str(), view.after.as_deref())).collect();
    assert_eq!(shown, [("pci_id", None), ("peaks.fp16", Some("900000"))]);
    assert!(views.iter().all(|view| view.subject == "chips NVH800S80" && view.before.is_some()));
}

#[test]
fn figures_in_the_wrong_unit_are_warned_of() {
    let zell = json!({ "code": "UDEZZZ", "name": "Zell", "latitude_milli": 50, "longitude_milli": 7 });
    for (suspicious, expected) in [
        (set_h800(&json!({ "peaks": { "fp16": 989 } })), "did you mean TFLOPS?"),
        (set_h800(&json!({ "peaks": { "fp16": 20_000_000 } })), "by a factor of 20"),
        (add_chip(&json!({ "memory_bytes": 80 })), "memory_bytes"),
        (add_chip(&json!({ "tdp_w": 700_000 })), "implausibly high"),
        (json!({ "table": "cities", "add": zell }), "did you mean degrees?"),
        (json!({ "table": "cities", "code": "UDEFRA", "set": { "country": "CN" } }), "country is CN"),
    ] {
        let warnings = warnings_of(&edit(&Dictionary::latest(), &[suspicious]).unwrap());
        assert!(matches!(warnings.as_slice(), [only] if only.contains(expected)), "{expected}: {warnings:?}");
    }
}

#[test]
fn built_in_chips_raise_no_warning() {
    let latest = Dictionary::latest();
    let additions =
        latest.chips.iter().map(|chip| EntryChange { table: TableName::Chips, before: None, after: Some(json!(chip)) });
    assert_eq!(warnings_of(&Difference(additions.collect())), Vec::<String>::new());
}

#[test]
fn plain_additions_are_separated_unless_they_depend_on_a_contested_one() {
    let claimant = add_chip(&json!({ "code": "ZZQ7200", "name": "Quasar Q7200", "pci_id": "10de:2324" }));
    let independent = [add_chip(&json!({})), claimant.clone()];
    let dependent = [add_chip(&json!({ "successor": "ZZQ7200" })), claimant];
    let sizes = |plan: &Plan| (plan.plain.0.len(), plan.contested.0.len());

    let split = plan(&independent, false);
    assert_eq!(sizes(&split), (1, 1));
    assert!(split.claims[0].contains("10de:2324") && split.claims[0].contains("NVH800S80"), "{split:?}");

    assert_eq!(sizes(&plan(&dependent, false)), (0, 2));
    assert_eq!(sizes(&plan(&independent, true)), (0, 2), "a member that decides alone makes one release");
}

#[test]
fn a_proposal_that_is_too_large_is_refused_with_the_limit() {
    let latest = Dictionary::latest();
    let remarks = json!({ "notes": "n".repeat(1_000), "source": "s".repeat(1_000) });
    let edits: Vec<Value> =
        latest.chips.iter().map(|chip| json!({ "table": "chips", "code": chip.code.code, "set": remarks })).collect();

    let refused = plan(&edits, false).check_size().unwrap_err();
    assert!(refused.detail.contains("the limit is 245760"), "{}", refused.detail);
}

#[test]
fn a_malformed_release_names_the_entry_and_the_field() {
    let first = json!(Dictionary::first().to_document());
    let code = first["chips"][3]["code"].as_str().unwrap();

    for (field, value) in [("vendor", Value::Null), ("tdp_w", json!("hot"))] {
        let mut document = first.clone();
        document["chips"][3][field] = value;
        document["chips"][3]["a_later_field"] = json!(true);

        let error = load_release(document.to_string().as_bytes()).unwrap_err();
        assert_eq!(error.field, format!("chips[{code}].{field}"));
    }
}
