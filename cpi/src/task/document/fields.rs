//! The table of a task document's fields. A test checks it against the JSON Schema.

use crate::ids::{ContentDigest, RegionName};
use crate::task::job::StartTime;
use crate::units::{ComputeAmount, CpuAmount, DurationText};
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt::Display;
use std::str::FromStr;

/// A field of a map.
pub(super) struct Field {
    pub name: &'static str,
    /// Its name in the canonical form.
    pub canonical: &'static str,
    pub shape: Shape,
    /// A valid value, for messages.
    pub example: &'static str,
    pub is_required: bool,
}

/// The values that a field accepts.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Text,
    /// A folder in the run's directory.
    Folder,
    Flag,
    /// A whole number within the range of its Rust type.
    Whole(i128, i128),
    Size,
    /// A number or text that the function converts to its canonical form.
    Amount(Convert),
    /// Text that the function converts to its canonical form.
    Name(Convert),
    Choice(&'static [&'static str]),
    /// A list, or a single item.
    List(&'static Shape),
    Map(&'static [Field]),
    Command,
    Script,
    Env,
    /// A file's name, or a map.
    Environment,
    Secrets,
    Chips,
    Checkpoint,
    Array,
    Indices,
    /// Recipients, or a map with them and the events.
    Notify,
    /// A list of exit codes, or `any`.
    ExitCodes,
    Input,
    Output,
    /// A map, or `NAME:PATH` for a lasting volume.
    Volume,
}

pub(super) type Convert = fn(&str) -> Result<Value, String>;

pub(super) fn convert<T: FromStr<Err: Display> + Serialize>(text: &str) -> Result<Value, String> {
    text.parse::<T>().map(|value| json!(value)).map_err(|error| error.to_string())
}

const fn optional(name: &'static str, shape: Shape, example: &'static str) -> Field {
    Field { name, canonical: name, shape, example, is_required: false }
}

const fn required(name: &'static str, shape: Shape, example: &'static str) -> Field {
    Field { is_required: true, ..optional(name, shape, example) }
}

const U32: Shape = Shape::Whole(0, u32::MAX as i128);
const U64: Shape = Shape::Whole(0, u64::MAX as i128);
const DURATION: Shape = Shape::Amount(convert::<DurationText>);
const TEXTS: Shape = Shape::List(&Shape::Text);
const REGIONS: Shape = Shape::List(&Shape::Name(convert::<RegionName>));
const COMMAND: Field = optional("command", Shape::Command, r#"["ls", "-l"]"#);
const RUN: Field = Field { canonical: "command", ..optional("run", Shape::Script, "python train.py") };
const IMAGE: Field = optional("image", Shape::Text, "python:3.12");

pub(super) const TASK: &[Field] = &[
    required("name", Shape::Text, "train-a-model"),
    COMMAND,
    RUN,
    IMAGE,
    optional("args", Shape::Command, r#"["--port", "8000"]"#),
    optional("user", Shape::Choice(&["root"]), "root"),
    optional("image_pull_secret", Shape::Text, "REGISTRY_LOGIN"),
    optional("workdir", Shape::Text, "."),
    optional("env", Shape::Env, r#"{ SEED: "7" }"#),
    optional("secrets", Shape::Secrets, "[HF_TOKEN]"),
    optional("resources", Shape::Map(RESOURCES), "{ cpu: 4, memory: 8 GiB }"),
    optional("environment", Shape::Environment, "requirements.txt"),
    optional("ranks", U32, "2"),
    optional("variants", Shape::List(&Shape::Map(VARIANT)), r#"[{ name: npu, resources: { chips: "NPU:1" } }]"#),
    optional("placement", Shape::Map(PLACEMENT), "{ regions: [dalian] }"),
    optional("inputs", Shape::List(&Shape::Input), "[train.py, data/]"),
    optional("outputs", Shape::List(&Shape::Output), "[result.json, checkpoints/]"),
    optional("volumes", Shape::List(&Shape::Volume), "[{ name: scratch, size: 200 GiB, path: tmp }]"),
    optional("checkpoint", Shape::Checkpoint, "{ path: checkpoints, every: 30m }"),
    optional("shared_folder", Shape::Folder, "checkpoints"),
    optional("array", Shape::Array, "{ indices: 0-999, concurrency: 10 }"),
    optional("sweep", TEXTS, r#"["lr=0.1,0.01", "seed=1..5"]"#),
    optional("each", Shape::Text, r#""data:raw/*/*.jsonl""#),
    optional("reuse", Shape::Flag, "true"),
    optional("after", TEXTS, "[prepare]"),
    optional("after_any", TEXTS, "[sweep]"),
    optional("max_failures", U32, "5"),
    optional("element_inputs", Shape::Folder, ".elements"),
    optional("notify", Shape::Notify, "[ann@example.com, TEAM_CHAT]"),
    optional("booking", Shape::Text, "pretrain"),
    optional("priority", Shape::Whole(0, u8::MAX as i128), "50"),
    optional("deadline", DURATION, "2h"),
    optional("max_runtime", DURATION, "1h30m"),
    optional("grace_period", DURATION, "30s"),
    optional("stall_timeout", DURATION, "30m"),
    optional("budget", Shape::Map(BUDGET), "{ amount_minor: 5000, currency: CNY }"),
    optional("capacity", Shape::Choice(&["guaranteed", "spot", "auto"]), "spot"),
    optional("start", Shape::Name(convert::<StartTime>), "best"),
    optional("price_per_tonne", U32, "100"),
    optional("objective", Shape::Choice(&["balanced", "cost", "start", "carbon"]), "cost"),
    optional("retry", Shape::Map(RETRY), "{ max_attempts: 3 }"),
    optional("on_partition", Shape::Choice(&["stop", "finish", "must_stop"]), "stop"),
    optional("copies", Shape::Whole(1, 2), "1"),
    optional("durability", Shape::Choice(&["local", "quorum"]), "quorum"),
];

const RESOURCES: &[Field] = &[
    optional("cpu", Shape::Amount(convert::<CpuAmount>), "4"),
    optional("memory", Shape::Size, "8 GiB"),
    optional("storage", Shape::Size, "100 GiB"),
    optional("chips", Shape::Chips, "{ kind: GPU, count: 1 }"),
    Field { canonical: "chips", ..optional("gpus", Shape::Chips, r#""A100:8""#) },
    Field { canonical: "chips", ..optional("accelerators", Shape::Chips, r#""A100:8""#) },
    optional("compute", Shape::Name(convert::<ComputeAmount>), "5 PFLOPS FP16"),
];

pub(super) const ENVIRONMENT: &[Field] = &[
    optional("file", Shape::Text, "requirements.txt"),
    optional("extras", TEXTS, "[train]"),
    optional("groups", TEXTS, "[test]"),
    optional("packages", TEXTS, "[numpy, scipy==1.14.1]"),
    optional("python", Shape::Text, "3.12"),
    optional("setup", Shape::Text, "pip install --no-build-isolation flash-attn"),
    optional("inputs", TEXTS, "[wheels/]"),
    optional("env", Shape::Env, r#"{ MAX_JOBS: "4" }"#),
    optional("secrets", Shape::Secrets, "[PIP_EXTRA_INDEX_URL]"),
    optional("gpus", Shape::Chips, r#""A100:1""#),
    optional("cpu", Shape::Amount(convert::<CpuAmount>), "4"),
    optional("memory", Shape::Size, "8 GiB"),
    optional("storage", Shape::Size, "100 GiB"),
    optional("max_runtime", DURATION, "4h"),
];

pub(super) const CHIPS: &[Field] = &[
    optional("model", Shape::Text, "A100"),
    optional("kind", Shape::Choice(&["GPU", "NPU", "DCU", "TPU", "DPU", "FPG", "ASC", "QPU", "CPU"]), "GPU"),
    optional("count", U32, "1"),
    optional("milli", U64, "500"),
];

const VARIANT: &[Field] = &[
    required("name", Shape::Text, "ascend"),
    required("resources", Shape::Map(RESOURCES), "{ cpu: 4, memory: 8 GiB }"),
    COMMAND,
    RUN,
    IMAGE,
];

const PLACEMENT: &[Field] = &[
    optional("filter", Shape::Text, "country = CN"),
    optional("prefix", Shape::Text, "cpi:1:C91210231MA00CP027A"),
    optional("regions", REGIONS, "[dalian, beijing]"),
    optional("exclude_regions", REGIONS, "[dalian]"),
    optional("accept_unisolated", REGIONS, "[dalian]"),
    optional("cities", TEXTS, "[G210200]"),
    optional("residency", TEXTS, "[CN]"),
    optional("classification", Shape::Text, "internal"),
    optional("affinity", Shape::List(&Shape::Map(AFFINITY)), "[{ filter: city = G210200, weight: 10 }]"),
    optional("spread", Shape::Text, "EXPERIMENT"),
];

const AFFINITY: &[Field] = &[
    required("filter", Shape::Text, "city = G210200"),
    required("weight", Shape::Whole(i8::MIN as i128, i8::MAX as i128), "10"),
];

pub(super) const INPUT: &[Field] = &[
    optional("path", Shape::Text, "data.csv"),
    optional("from", Shape::Text, "data.csv"),
    optional("digest", Shape::Name(convert::<ContentDigest>), "sha256:..."),
    optional("size_bytes", U64, "1024"),
    optional("executable", Shape::Flag, "true"),
    optional("folder", Shape::Flag, "true"),
    optional("include", TEXTS, r#"["*.json", "*.safetensors"]"#),
    optional("exclude", TEXTS, r#"["onnx/"]"#),
    optional("token_secret", Shape::Text, "HF_TOKEN"),
];

pub(super) const OUTPUT: &[Field] = &[
    required("path", Shape::Text, "result.json"),
    optional("to", Shape::Text, "s3://results/run-1/"),
    optional("optional", Shape::Flag, "true"),
];

pub(super) const VOLUME: &[Field] = &[
    required("name", Shape::Text, "scratch"),
    optional("size", Shape::Size, "200 GiB"),
    required("path", Shape::Folder, "tmp"),
    optional("home", Shape::Flag, "true"),
];

pub(super) const CHECKPOINT: &[Field] = &[
    optional("path", Shape::Folder, "checkpoints"),
    optional("paths", Shape::List(&Shape::Folder), "[results, .snakemake]"),
    optional("every", DURATION, "30m"),
    optional("own_shards", Shape::Flag, "true"),
];

pub(super) const ARRAY: &[Field] =
    &[required("indices", Shape::Indices, r#""0-999""#), optional("concurrency", U32, "10")];

pub(super) const NOTIFY: &[Field] = &[
    required("to", TEXTS, "[ann@example.com, TEAM_CHAT]"),
    optional("when", Shape::List(&Shape::Choice(&["start", "interrupt", "end", "fail"])), "[end, interrupt]"),
];

const BUDGET: &[Field] = &[required("amount_minor", U64, "5000"), required("currency", Shape::Text, "CNY")];

const RETRY: &[Field] = &[optional("max_attempts", U32, "3"), optional("on_exit", Shape::ExitCodes, "[75]")];

#[cfg(test)]
mod tests {
    use super::super::{Places, reader::Reader};
    use super::*;
    use std::collections::BTreeSet;

    const TABLES: &[(&str, &[Field])] = &[
        ("TaskSpec", TASK),
        ("Resources", RESOURCES),
        ("Environment", ENVIRONMENT),
        ("ChipRequest", CHIPS),
        ("Variant", VARIANT),
        ("Placement", PLACEMENT),
        ("Affinity", AFFINITY),
        ("InputFile", INPUT),
        ("OutputFile", OUTPUT),
        ("ScratchVolume", VOLUME),
        ("Checkpoint", CHECKPOINT),
        ("TaskArray", ARRAY),
        ("Notification", NOTIFY),
        ("Budget", BUDGET),
        ("Retry", RETRY),
    ];

    #[test]
    fn the_tables_have_the_fields_of_the_schema() {
        let schema = crate::task::document_schema();
        for (name, fields) in TABLES {
            let object = if *name == "TaskSpec" { &schema } else { &schema["$defs"][name] };
            let published: BTreeSet<&str> =
                object["properties"].as_object().unwrap().keys().map(String::as_str).collect();
            assert_eq!(fields.iter().map(|field| field.name).collect::<BTreeSet<_>>(), published, "{name}");
        }
    }

    #[test]
    fn every_example_is_valid() {
        for field in TABLES.iter().flat_map(|(_, fields)| fields.iter()).filter(|field| field.name != "digest") {
            let node = crate::text::parse_yaml(field.example).unwrap().roots.remove(0);
            let mut reader = Reader { places: Places::default(), warnings: Vec::new() };
            reader
                .value(&node, field, field.shape, field.name)
                .unwrap_or_else(|error| panic!("{}: {error}", field.name));
        }
    }
}
