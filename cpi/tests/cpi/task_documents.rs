//! Tests of parsing and validating task documents.

use cpi::dictionary::Dictionary;
use cpi::task::{DOCUMENT_BYTES_MAX, Format, TaskDocumentError, TaskSpec, parse_document, schema, validate};

const GOOD: &str = r#"
name: train a small model
command: [./train, --epochs, "20"]
env: { SEED: "7" }
resources:
  cpu: 4
  memory: 8 GiB
  chips: { model: NVH800S80, count: 1 }
variants:
  - name: ascend
    resources: { cpu: 500m, chips: { kind: NPU, milli: 500 } }
    command: [./train-npu]
  - name: by compute
    resources: { compute: 5 PFLOPS FP16 }
placement:
  filter: country = CN and fp16_pflops >= 1
  prefix: "cpi:1:C91210231MA00CP027A"
  regions: [dalian]
  cities: [G210200, UDEFRA]
  residency: [CN]
  affinity: [{ filter: "city = G210200", weight: -5 }]
inputs:
  - { path: train, from: ./target/train, executable: true }
  - { path: data/x.bin, digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000", size_bytes: 3 }
outputs: [{ path: model.bin }, { path: log.txt, optional: true }]
ranks: 4
volumes: [{ name: shuffle, size: 200 GiB, path: tmp/shuffle }, { name: spill, size: 1 GiB, path: spill }]
deadline: 2h
max_runtime: 90
budget: { amount_minor: 1000, currency: CNY }
objective: cost
retry: { max_attempts: 2, on_exit: [75] }
on_partition: finish
"#;

fn yaml(text: &str) -> Result<TaskSpec, TaskDocumentError> {
    parse_document(text.as_bytes(), Format::Yaml)
}

fn wrong_fields(text: &str) -> Vec<String> {
    let task = yaml(text).expect("the document follows the schema");
    validate(&task, &Dictionary::first()).err().unwrap_or_default().into_iter().map(|error| error.field).collect()
}

#[test]
fn a_full_document_is_read_in_both_formats() {
    let task = yaml(GOOD).unwrap();
    validate(&task, &Dictionary::first()).unwrap();
    assert_eq!(task.resources.memory.0, 8 << 30);
    assert_eq!(task.deadline.unwrap().ms, 7_200_000);
    assert_eq!((task.volume_bytes(), task.ranks), (201 << 30, 4));
    let json = serde_json::to_vec_pretty(&task).unwrap();
    assert_eq!(parse_document(&json, Format::Json).unwrap(), task);
    assert_eq!(parse_document(&json, Format::Yaml).unwrap(), task, "YAML reads JSON");
}

#[test]
fn a_single_rank_is_not_serialised() {
    let one = yaml("name: x\ncommand: [ls]\nranks: 1\n").unwrap();
    assert_eq!(one, yaml("name: x\ncommand: [ls]\n").unwrap());
    // older releases refuse a field that they do not know
    assert!(!serde_json::to_string(&one).unwrap().contains("ranks"));
    for ranks in [0, 257] {
        assert_eq!(wrong_fields(&format!("name: x\ncommand: [ls]\nranks: {ranks}\n")), ["ranks"]);
    }
}

#[test]
fn unknown_fields_name_their_line_and_the_nearest() {
    let error = yaml("name: x\ncommand: [ls]\nresources:\n  memroy: 1 GiB\n").unwrap_err();
    let TaskDocumentError::UnknownField { field, nearest, line, .. } = &error else { panic!("{error}") };
    assert_eq!((field.as_str(), nearest.as_deref(), *line), ("memroy", Some("memory"), 4), "{error}");
    let error = yaml("name: x\ncommand: [ls]\nvolumes:\n  - { name: a, sise: 1 GiB, path: a }\n").unwrap_err();
    let TaskDocumentError::UnknownField { nearest, line, .. } = &error else { panic!("{error}") };
    assert_eq!((nearest.as_deref(), *line), (Some("size"), 4), "{error}");
    let error = parse_document(b"{\"name\": \"x\",\n \"comand\": []}", Format::Json).unwrap_err();
    let TaskDocumentError::UnknownField { field, nearest, line, .. } = &error else { panic!("{error}") };
    assert_eq!((field.as_str(), nearest.as_deref(), *line), ("comand", Some("command"), 2), "{error}");
}

#[test]
fn wrong_values_name_their_line_and_what_was_expected() {
    let error = yaml("name: x\ncommand: [ls]\nresources:\n  memory: 8 gigs\n").unwrap_err().to_string();
    assert!(error.starts_with("line 4: `memory`: ") && error.contains("GiB"), "{error}");
    let error = yaml("name: x\ncommand: [ls]\nresources:\n  memory: [8]\n").unwrap_err().to_string();
    assert!(error.starts_with("line 4: `memory`: ") && error.contains("GiB"), "{error}");
    let error = yaml("command: [ls]\n").unwrap_err().to_string();
    assert!(error.contains("name"), "{error}");
    let error = yaml("name: x\nname: y\n").unwrap_err().to_string();
    assert!(error.contains("name"), "{error}");
    let error = yaml("name: x\nobjective: cheap\n").unwrap_err().to_string();
    assert!(error.contains("cost"), "{error}");
}

#[test]
fn a_duplicate_field_is_reported_without_parser_advice() {
    let error = yaml("name: a\nname: b\ncommand: [x]\n").expect_err("refused").to_string();
    assert!(error.starts_with("line 2: ") && error.ends_with("name"), "{error}");
}

#[test]
fn size_and_depth_are_bounded() {
    let long = format!("name: {}\n", "x".repeat(DOCUMENT_BYTES_MAX));
    assert!(matches!(yaml(&long), Err(TaskDocumentError::TooLarge { .. })));
    assert!(matches!(parse_document(b"name: \xff", Format::Yaml), Err(TaskDocumentError::NotText { offset: 6 })));
    for text in [
        format!("name: {}{}", "[".repeat(10_000), "]".repeat(10_000)),
        "- ".repeat(20_000),
        "name: x\ncommand: &a [*a, *a]\n".to_owned(),
        "--- \nname: x\n---\nname: y\n".to_owned(),
        "{".repeat(50_000),
    ] {
        assert!(yaml(&text).is_err());
        assert!(parse_document(text.as_bytes(), Format::Json).is_err());
    }
}

#[test]
fn rules_between_fields_are_checked() {
    assert_eq!(wrong_fields("name: x"), ["command"]);
    assert_eq!(wrong_fields("name: ''\nimage: a/b:1"), ["name"]);
    let resources = |text: &str| wrong_fields(&format!("name: x\ncommand: [ls]\nresources: {text}"));
    assert_eq!(resources("{ chips: { count: 1 } }"), ["resources.chips"]);
    assert_eq!(resources("{ chips: { kind: GPU, count: 1, milli: 5 } }"), ["resources.chips"]);
    assert_eq!(resources("{ chips: { kind: GPU } }"), ["resources.chips"]);
    assert_eq!(resources("{ chips: { model: NVH800S8, count: 1 } }"), ["resources.chips.model"]);
    assert_eq!(resources("{ chips: { model: NVH800S80, kind: NPU, count: 1 } }"), ["resources.chips.kind"]);
    assert_eq!(resources("{ chips: { kind: GPU, count: 1 }, compute: 5 PFLOPS FP16 }"), ["resources.compute"]);
    assert_eq!(resources("{ cpu: 0, memory: 1 kB }"), ["resources.cpu", "resources.memory"]);
    let placement = |text: &str| wrong_fields(&format!("name: x\ncommand: [ls]\nplacement: {text}"));
    assert_eq!(placement("{ filter: 'cty = A' }"), ["placement.filter"]);
    assert_eq!(placement("{ prefix: 'CPI' }"), ["placement.prefix"]);
    assert_eq!(placement("{ cities: [G999999] }"), ["placement.cities[0]"]);
    assert_eq!(placement("{ residency: [China] }"), ["placement.residency[0]"]);
    assert_eq!(placement("{ residency: [CN-LN, CN-XX, CN@m1] }"), ["placement.residency[1]", "placement.residency[2]"]);
    assert_eq!(placement("{ classification: Top Secret }"), ["placement.classification"]);
    assert_eq!(placement("{ regions: [a], exclude_regions: [a] }"), ["placement.regions[0]"]);
    let inputs = |text: &str| wrong_fields(&format!("name: x\ncommand: [ls]\ninputs: {text}"));
    for path in ["../x", "/etc/passwd", "a/../../b", "a//b", "''"] {
        assert_eq!(inputs(&format!("[{{ path: {path}, from: y }}]")), ["inputs[0].path"], "{path}");
    }
    assert_eq!(inputs("[{ path: a }]"), ["inputs[0]"]);
    assert_eq!(inputs("[{ path: a, from: x }, { path: a, from: y }]"), ["inputs[1].path"]);
    assert_eq!(inputs("[{ path: a, from: x }, { path: a/b, from: y }]"), ["inputs"]);
    assert_eq!(
        wrong_fields("name: x\ncommand: [ls]\npriority: 101\nmax_runtime: 0\nretry: { max_attempts: 0 }"),
        ["priority", "max_runtime", "retry.max_attempts"]
    );
    assert_eq!(wrong_fields("name: x\ncommand: [ls]\nenv: { 1A: x, CAUSEWAY_TASK: y }").len(), 2);
}

#[test]
fn volumes_need_valid_names_and_disjoint_paths() {
    let volumes =
        |files: &str, text: &str| wrong_fields(&format!("name: x\ncommand: [ls]\n{files}\nvolumes: [{text}]\n"));
    let one = |name: &str, size: &str, path: &str| format!("{{ name: {name}, size: {size}, path: {path} }}");
    assert_eq!(volumes("", &one("a-1", "1 MiB", "deep/a")), Vec::<String>::new());
    for name in ["A", "1a", "a-", "a_b", "''", &"a".repeat(33)] {
        assert_eq!(volumes("", &one(name, "1 GiB", "a")), ["volumes[0].name"], "{name}");
    }
    assert_eq!(volumes("", &one("a", "0", "a")), ["volumes[0].size"]);
    for path in ["/data", "../a", "''"] {
        assert_eq!(volumes("", &one("a", "1 GiB", path)), ["volumes[0].path"], "{path}");
    }
    let two = |name: &str, path: &str| format!("{}, {}", one("a", "1 GiB", "a"), one(name, "1 GiB", path));
    assert_eq!(volumes("", &two("b", "ab")), Vec::<String>::new());
    assert_eq!(volumes("", &two("b", "a/b")), ["volumes[1].path"]);
    assert_eq!(volumes("", &two("a", "b")), ["volumes[1].name"]);
    let files = "inputs: [{ path: in/x, from: y }]\noutputs: [{ path: out/x }]";
    assert_eq!(volumes(files, &one("a", "1 GiB", "in")), ["volumes[0].path"]);
    assert_eq!(volumes(files, &one("a", "1 GiB", "out/x")), ["volumes[0].path"]);
    assert_eq!(volumes(files, &one("a", "1 GiB", "out/y")), Vec::<String>::new());
    let many: Vec<String> = (0..9).map(|n| one(&format!("v{n}"), "1 GiB", &format!("v{n}"))).collect();
    assert_eq!(volumes("", &many.join(", ")), ["volumes"]);
}

#[test]
fn an_unknown_chip_suggests_the_nearest() {
    let task = yaml("name: x\ncommand: [ls]\nresources: { chips: { model: nvh800s8, count: 1 } }").unwrap();
    let errors = validate(&task, &Dictionary::first()).unwrap_err();
    assert_eq!(errors[0].nearest.as_deref(), Some("NVH800S80"));
}

#[test]
fn the_schema_is_published() {
    let schema = schema();
    assert_eq!(schema["title"], "TaskSpec");
    assert_eq!(schema["additionalProperties"], false);
    assert!(schema["$defs"]["ByteSize"]["anyOf"].is_array());
}
