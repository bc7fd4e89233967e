//! Task documents and filters.

use crate::{Target, VECTORS};
use cpi::dictionary::Dictionary;
use cpi::filter::{Filter, IdentifierSource};
use cpi::identifier::Cpi;
use cpi::task::{Format, parse_document, parse_task, validate, validate_task};

pub(crate) const TASK: Target = Target {
    name: "task",
    seeds: || [include_str!("../../../configs/lab/tasks/train.yaml"), RELEASED_FIELDS, JOB].map(Vec::from).into(),
    words: "name|command|image|env|resources|cpu|memory|chips|compute|variants|placement|filter|inputs|outputs|path|\
            digest|deadline|retry|run|workdir|array|ranks|gpus|secrets|after|checkpoint|url|: |- |\n  |{}|[]|&a |*a|\
            <<: *a|!!binary |500m|8 GiB|-1|1e99|0x10|null|~|../x|/abs|2h|5 PFLOPS FP16|---\n",
    check: task,
};

pub(crate) const FILTER: Target = Target {
    name: "filter",
    seeds: || FILTERS.map(Vec::from).into(),
    words: "and|or|not|in|!=|>=|^=|class|chip|city|country|cpi|key|ext.RV|true|1.5|-3|PFLOPS|(((((((((|))))))|\"\\\"\"|é",
    check: filter,
};

const RELEASED_FIELDS: &str = r#"{"name":"x","command":["./a","b"],"image":null,"env":{"A":"1"},"resources":{"cpu":"500m","memory":"8 GiB",
    "storage":"1 TB","chips":{"kind":"GPU","milli":500}},"variants":[{"name":"v","resources":{"compute":"5 PFLOPS FP16"},
    "command":["./c"]}],"placement":{"filter":"class = \"IC\"","residency":["CN"],"regions":["dalian"],
    "affinity":[{"filter":"city = \"G210200\"","weight":-5}],"spread":"A"},"inputs":[{"path":"a","digest":
    "sha256:0000000000000000000000000000000000000000000000000000000000000000","size_bytes":3,"executable":true}],
    "outputs":[{"path":"o/p","optional":true}],"priority":7,"deadline":"2h","max_runtime":"1h30m","budget":
    {"amount_minor":12,"currency":"CNY"},"objective":"cost","retry":{"max_attempts":2,"on_exit":[75]},"on_partition":"finish"}"#;

const JOB: &str = "name: sweep\nimage: python:3.12\nresources: { cpu: 2, memory: 4GiB, gpus: \"a100:2\" }\n\
                   array: 1-9:2%3\nsecrets: [TOKEN]\noutputs: [results/, \"*.csv\"]\nrun: |\n  echo a\n  echo b\n";

const FILTERS: [&str; 4] = [
    "class = \"IC\"",
    "chip = \"NVH800S80\" and fp16_tflops >= 900",
    "not (city = \"G110100\" or country = \"DE\") and cpi ^= \"cpi:1:C9\"",
    "class in (\"IC\", \"SC\")",
];

/// A valid document round-trips through JSON, both with the fields of release 0.1.0 and with all.
fn task(input: &[u8]) -> bool {
    let mut is_accepted = false;
    for format in [Format::Yaml, Format::Json] {
        if let Ok(spec) = parse_document(input, format) {
            let json = serde_json::to_vec(&spec).expect("plain data");
            assert_eq!(parse_document(&json, Format::Json).expect("its own JSON"), spec);
            let _ = validate(&spec, &Dictionary::first());
        }
        if let Ok(task) = parse_task(input, format) {
            is_accepted = true;
            if validate_task(&task, &Dictionary::latest()).is_ok() {
                let json = serde_json::to_vec(&task).expect("plain data");
                assert_eq!(parse_task(&json, Format::Json).expect("its own JSON"), task);
            }
        }
    }
    is_accepted
}

/// A filter's stored text parses again and selects the same identifiers. No clause refuses what the filter matches.
fn filter(input: &[u8]) -> bool {
    let Some(filter) = str::from_utf8(input).ok().and_then(|text| Filter::parse(text).ok()) else { return false };
    let (again, dictionary) = (Filter::parse(filter.as_str()).expect("its own text"), Dictionary::first());
    for vector in VECTORS {
        let cpi = Cpi::parse(vector).expect("a vector");
        let source = IdentifierSource { cpi: &cpi, dictionary: &dictionary };
        let matches = filter.matches(&source);
        assert_eq!(matches, again.matches(&source));
        assert!(!matches || filter.refusing(&source).next().is_none());
    }
    assert_eq!((filter.clauses().len(), filter.hints().len()), (again.clauses().len(), again.hints().len()));
    true
}
