//! The outline of a task: a document with only what placing and billing need. It is built from a list of allowed
//! fields, so a field that is added to documents stays private.

use crate::negotiation::{AVOID_HOSTS_VARIABLE, read_document};
use bytes::Bytes;
use cpi::ids::{ContentDigest, MemberId};
use cpi::task::job::{PinnedDataset, TaskDocument};
use serde_json::{Map, Value, json};

/// The fields that an outline has as they are.
const PUBLIC_FIELDS: &[&str] = &[
    "resources",
    "ranks",
    "priority",
    "deadline",
    "budget",
    "objective",
    "retry",
    "on_partition",
    "durability",
    "stall_timeout",
    "copies",
];
/// The public fields that a holder or a provider changes for one run.
const RUN_TERMS: &[&str] = &["max_runtime", "grace_period", "capacity", "start", "price_per_tonne"];
const PUBLIC_PLACEMENT: &[&str] = &[
    "filter",
    "prefix",
    "regions",
    "exclude_regions",
    "accept_unisolated",
    "cities",
    "residency",
    "classification",
    "affinity",
];
const PLACEHOLDER: &str = "private";

/// What takes the place of the names and digests in an outline.
#[derive(Clone, Copy)]
pub struct Disguise<'a> {
    pub text: &'a dyn Fn(&str) -> String,
    pub input: &'a dyn Fn(&ContentDigest) -> ContentDigest,
}

impl Disguise<'static> {
    /// For a region that is asked to run the task. It gives the same result for a document and for any outline of it.
    pub const BLANK: Self = Self { text: &|_| PLACEHOLDER.to_owned(), input: &|_| ContentDigest([0; 32]) };
}

fn only(fields: &Value, names: &[&str]) -> Map<String, Value> {
    names.iter().filter_map(|name| Some(((*name).to_owned(), fields.get(name)?.clone()))).collect()
}

/// Shows whether the task or variant `fields` has a command and an image.
fn add_program(fields: &Value, outline: &mut Map<String, Value>) {
    if fields["command"].as_array().is_some_and(|command| !command.is_empty()) {
        outline.insert("command".to_owned(), json!([PLACEHOLDER]));
    }
    if fields["image"].is_string() {
        outline.insert("image".to_owned(), json!(PLACEHOLDER));
    }
}

fn variants(fields: &Value) -> Vec<Value> {
    let variant = |(number, fields): (usize, &Value)| {
        let mut outline = only(fields, &["resources"]);
        outline.insert("name".to_owned(), json!(format!("variant-{}", number + 1)));
        add_program(fields, &mut outline);
        Value::Object(outline)
    };
    fields["variants"].as_array().into_iter().flatten().enumerate().map(variant).collect()
}

/// An uploaded folder becomes a file, and a model a dataset.
fn inputs(task: &TaskDocument, disguise: Disguise<'_>) -> Vec<Value> {
    let files = task.inputs.iter().map(|file| (file.digest, file.size_bytes));
    let folders = task.job.folders.iter().map(|folder| (Some(folder.digest), Some(folder.size_bytes)));
    let uploads = files.chain(folders).map(|(digest, size_bytes)| {
        json!({ "path": PLACEHOLDER, "digest": digest.as_ref().map(disguise.input), "size_bytes": size_bytes })
    });

    let datasets = task.job.pinned_datasets().map(|dataset| PinnedDataset { digest: None, ..dataset.clone() });
    let models = task.job.pinned_models().map(|(_, size_bytes)| PinnedDataset::new(MemberId(0), None, size_bytes));
    let mounted = datasets.chain(models);

    uploads.chain(mounted.map(|it| json!({ "path": PLACEHOLDER, "from": "data:private", "dataset": it }))).collect()
}

fn outputs(task: &TaskDocument, disguise: Disguise<'_>) -> Vec<Value> {
    let returned = task.outputs.iter().map(|output| json!({ "path": (disguise.text)(&output.path) }));
    let uploads = task.job.uploads.iter().map(|it| json!({ "path": (disguise.text)(&it.path), "to": "s3://private" }));
    returned.chain(uploads).collect()
}

fn volumes(task: &TaskDocument) -> Vec<Value> {
    let scratch = task.volumes.iter().map(|it| json!({ "name": PLACEHOLDER, "path": PLACEHOLDER, "size": it.size }));
    let lasting = task.job.lasting_volumes.iter();
    scratch.chain(lasting.map(|it| json!({ "name": PLACEHOLDER, "path": PLACEHOLDER, "site": it.site }))).collect()
}

/// The outline of `document`. `None` if that cannot be parsed.
pub fn outline(document: &[u8], disguise: Disguise<'_>) -> Option<Bytes> {
    let task = read_document(document).ok()?;
    let fields: Value = serde_json::from_slice(document).ok()?;

    let mut outline = only(&fields, PUBLIC_FIELDS);
    outline.extend(only(&fields, RUN_TERMS));
    outline.insert("name".to_owned(), json!((disguise.text)(&task.name)));
    outline.insert("placement".to_owned(), only(&fields["placement"], PUBLIC_PLACEMENT).into());
    add_program(&fields, &mut outline);

    if let Some(booking) = &task.job.booking {
        outline.insert("booking".to_owned(), json!((disguise.text)(booking)));
    }
    if let Some(checkpoint) = &task.job.checkpoint {
        let checkpoint = json!({ "path": PLACEHOLDER, "every": checkpoint.every, "own_shards": task.job.own_shards });
        outline.insert("checkpoint".to_owned(), checkpoint);
    }

    let lists = [
        ("variants", variants(&fields)),
        ("inputs", inputs(&task, disguise)),
        ("outputs", outputs(&task, disguise)),
        ("volumes", volumes(&task)),
    ];
    for (name, entries) in lists.into_iter().filter(|(_, entries)| !entries.is_empty()) {
        outline.insert(name.to_owned(), entries.into());
    }

    outline.sort_keys();
    Some(Value::Object(outline).to_string().into())
}

/// The document that a provider runs: `document`, on the terms in the outline that it has `leased`. `None` if that is
/// the outline of another document.
pub fn with_run_terms(document: &[u8], leased: &[u8]) -> Option<Bytes> {
    let terms: Value = serde_json::from_slice(leased).ok()?;
    let mut fields: Map<String, Value> = serde_json::from_slice(document).ok()?;

    fields.retain(|name, _| !RUN_TERMS.contains(&name.as_str()));
    fields.extend(only(&terms, RUN_TERMS));

    // The provider itself adds this, after the outline has arrived.
    if let Some(hosts) = terms["env"].get(AVOID_HOSTS_VARIABLE) {
        let env = fields.entry("env").or_insert_with(|| json!({})).as_object_mut()?;
        env.insert(AVOID_HOSTS_VARIABLE.to_owned(), hosts.clone());
    }

    let document = Bytes::from(Value::Object(fields).to_string());
    let parsed = |document: &[u8]| read_document(&outline(document, Disguise::BLANK)?).ok();
    (parsed(&document)? == parsed(leased)?).then_some(document)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::TaskNeeds;
    use crate::negotiation::{Need, input_bytes};
    use cpi::dictionary::Dictionary;

    fn document() -> Value {
        let digest = ContentDigest::of(b"content");
        json!({
            "name": "MARK", "command": ["MARK"], "image": "MARK", "args": ["MARK"], "env": { "MARK": "MARK" },
            "resources": { "chips": { "kind": "GPU", "count": 2 } }, "ranks": 4, "max_runtime": "14d",
            "variants": [{ "name": "MARK", "resources": { "cpu": "2" }, "image": "MARK" }],
            "placement": { "regions": ["dalian"], "residency": ["CN"], "spread": "MARK" },
            "inputs": [
                { "path": "MARK", "digest": digest, "size_bytes": 7 },
                { "path": "MARK", "digest": digest, "size_bytes": 70, "folder": true },
                { "path": "MARK", "from": "https://MARK/" },
                { "path": "MARK", "from": "data:MARK@1", "dataset": { "home": 1, "digest": digest, "size_bytes": 700 } },
            ],
            "outputs": [{ "path": "MARK/" }, { "path": "MARK", "to": "s3://MARK" }, { "path": "m", "to": "data:MARK" }],
            "volumes": [{ "name": "MARK", "path": "MARK", "size": "1 GiB" }, { "name": "MARK", "path": "MARK" }],
            "environment": { "packages": ["MARK"] }, "secrets": ["MARK"], "image_pull_secret": "MARK",
            "checkpoint": { "paths": ["MARK"] }, "shared_folder": "MARK", "after": ["MARK"], "sweep": ["MARK=1,2"],
            "grace_period": "5m",
        })
    }

    fn blank(document: &Value) -> Bytes {
        outline(document.to_string().as_bytes(), Disguise::BLANK).unwrap()
    }

    #[test]
    fn an_outline_has_no_text_or_digest_of_its_document() {
        let outline = String::from_utf8(blank(&document()).into()).unwrap();
        assert!(!outline.contains("MARK") && !outline.contains(&ContentDigest::of(b"content").hex()), "{outline}");
    }

    #[test]
    fn an_outline_is_placed_and_priced_like_its_document() {
        let task = read_document(document().to_string().as_bytes()).unwrap();
        let outline = read_document(&blank(&document())).unwrap();
        let need =
            |task: &TaskDocument| Need { input_bytes: input_bytes(task), ..Need::of(task, &Dictionary::first()) };

        assert_eq!(need(&outline), need(&task));
        assert_eq!(TaskNeeds { features: task.features(), ..TaskNeeds::of(&outline) }, TaskNeeds::of(&task));
        assert!(outline.omitted_amounts().eq(task.omitted_amounts()));
    }

    #[test]
    fn only_the_terms_of_a_run_may_differ_from_the_leased_outline() {
        let opened = |field: &str, value: Value| {
            let mut leased: Value = serde_json::from_slice(&blank(&document())).unwrap();
            leased[field] = value;
            let opened = with_run_terms(document().to_string().as_bytes(), leased.to_string().as_bytes())?;
            Some(serde_json::from_slice::<Value>(&opened).unwrap())
        };

        assert_eq!(opened("max_runtime", json!("2d")).unwrap()["max_runtime"], "2d");
        let env = json!({ AVOID_HOSTS_VARIABLE: "n2", "LD_PRELOAD": "a.so" });
        assert_eq!(opened("env", env).unwrap()["env"], json!({ AVOID_HOSTS_VARIABLE: "n2", "MARK": "MARK" }));
        assert_eq!(opened("ranks", json!(2)), None);
    }
}
