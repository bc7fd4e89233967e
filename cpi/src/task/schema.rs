//! The JSON Schemas of task documents: the canonical form, which the API returns, and the form that people write.

use super::job::{JobOptions, TaskDocument};
use super::{ChipRequest, TaskSpec};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};
use std::borrow::Cow;

/// The canonical form. It keeps the name `TaskSpec`, by which the API's clients know it.
impl JsonSchema for TaskDocument {
    fn schema_name() -> Cow<'static, str> {
        TaskSpec::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        "cpi::task::TaskDocument".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = TaskSpec::json_schema(generator);
        let options = JobOptions::json_schema(generator);
        let options = options.get("properties").and_then(Value::as_object).cloned().unwrap_or_default();
        if let Some(Value::Object(properties)) = schema.get_mut("properties") {
            properties.extend(options);
        }
        let definitions = generator.definitions_mut();
        if let Some(input) = definitions.get_mut("InputFile") {
            input["description"] = json!("A file or folder that is placed in the run's directory.");
            input["properties"]["from"]["description"] = json!(
                "A file, folder or pattern on the submitter's machine, which the CLI uploads; an `s3://`, `https://` \
                 or `http://` URL; a model, `hf://OWNER/NAME[@REVISION]` or `modelscope://...`; `task:TASK/OUTPUT`; \
                 or a dataset or a path in one, `data:NAME[@VERSION][/PATH]`."
            );
            let patterns = |what: &str| json!({ "type": "array", "items": { "type": "string" }, "description": what });
            input["properties"]["include"] = patterns("For a model: patterns of the files to take. Default: all.");
            input["properties"]["exclude"] = patterns("For a model: patterns of the files to leave out.");
            let secret = "For a model: the secret with the token. Default: `HF_TOKEN` or `MODELSCOPE_API_TOKEN`.";
            input["properties"]["token_secret"] = json!({ "type": "string", "description": secret });
            input["properties"]["folder"] =
                json!({ "type": "boolean", "description": "Whether `digest` names the manifest of a folder." });
        }
        if let Some(volume) = definitions.get_mut("ScratchVolume") {
            volume["description"] = json!(
                "With a `size`, a scratch directory that is deleted after the run. Without one, a lasting volume of the project."
            );
            volume["required"] = json!(["name", "path"]);
            volume["properties"]["home"] = json!({ "type": "boolean", "description": "For a lasting volume: whether it is the command's `HOME`." });
        }
        if let Some(checkpoint) = definitions.get_mut("Checkpoint") {
            let description = "Each rank gets back only its own shards, and the files that are no shards.";
            checkpoint["properties"]["own_shards"] = json!({ "type": "boolean", "description": description });

            let description = "Several files and folders that are saved together, in place of `path`.";
            checkpoint["properties"]["paths"] =
                json!({ "type": "array", "items": { "type": "string" }, "description": description });
            checkpoint["required"] = json!([]);
        }
        if let Some(output) = definitions.get_mut("OutputFile") {
            output["description"] = json!("A file, folder or pattern that is collected after the run.");
            output["properties"]["to"] = json!({ "type": "string", "description": "An `s3://` URL or a dataset, `data:NAME`, that receives it instead of the origin." });
        }
        schema
    }
}

/// The JSON Schema of task documents as people write them, short forms included.
pub fn document_schema() -> Value {
    let mut schema = schemars::schema_for!(TaskDocument).to_value();
    let text = json!({ "type": "string" });
    let scalar = json!({ "type": ["string", "number", "boolean"] });
    schema["patternProperties"] = json!({ "^x-": { "description": "Ignored. Holds YAML anchors." } });

    let fields = &mut schema["properties"];
    fields["run"] = json!({ "type": "string", "description": "A shell script, instead of `command`." });
    fields["command"]["items"] = scalar.clone();
    fields["env"]["additionalProperties"] = scalar;
    allow(&mut fields["env"], json!({ "type": "array", "items": { "type": ["string", "object"] } }));
    allow(&mut fields["array"], json!({ "type": ["string", "array"] }));
    allow(&mut fields["checkpoint"], json!({ "type": "array", "items": { "type": "string" } }));
    allow(&mut fields["notify"], json!({ "type": ["string", "array"] }));
    for list in ["inputs", "outputs", "volumes"] {
        allow(&mut fields[list]["items"], text.clone());
    }
    for field in ["inputs", "outputs", "secrets", "after", "after_any", "checkpoint", "environment"] {
        allow(&mut fields[field], text.clone());
    }

    let types = &mut schema["$defs"];
    types["Variant"]["properties"]["run"] = json!({ "type": "string", "description": "Replaces the task's script." });
    for list in ["regions", "exclude_regions", "accept_unisolated", "cities", "residency"] {
        allow(&mut types["Placement"]["properties"][list], text.clone());
    }
    for list in ["include", "exclude"] {
        allow(&mut types["InputFile"]["properties"][list], text.clone());
    }
    for list in ["to", "when"] {
        allow(&mut types["Notification"]["properties"][list], text.clone());
    }
    allow(&mut types["Retry"]["properties"]["on_exit"], json!({ "const": "any" }));
    if let Some(input) = types["InputFile"].as_object_mut() {
        input.remove("required");
    }
    let short = json!({ "type": ["string", "number"] });
    let chips = json!({
        "description": "Accelerators: `MODEL:COUNT`, a model, or a number of GPUs.",
        "anyOf": [short, { "$ref": format!("#/$defs/{}", ChipRequest::schema_name()) }],
    });
    let environment = &mut types["Environment"]["properties"];
    environment["gpus"] = chips.clone();
    allow(&mut environment["python"], json!({ "type": "number" }));
    for list in ["extras", "groups", "packages", "inputs", "secrets"] {
        allow(&mut environment[list], text.clone());
    }
    let resources = &mut types["Resources"]["properties"];
    allow(&mut resources["chips"], short);
    resources["gpus"] = chips.clone();
    resources["accelerators"] = chips;
    schema
}

/// Lets a field also have another form.
fn allow(field: &mut Value, form: Value) {
    let description = field.as_object_mut().and_then(|field| field.remove("description"));
    *field = json!({ "anyOf": [field.take(), form] });
    if let Some(description) = description {
        field["description"] = description;
    }
}
