//! Builds the OpenAPI 3.1 document from utoipa's output, adding the `cpi` schemas and each operation's id, errors and
//! examples.

use crate::authorize::{Need, Needs};
use crate::examples;
use crate::middleware::OPEN_PATHS;
use axum::http::Method;
use node_api::alerts::AlertView;
use node_api::page::Page;
use node_api::problem::{Code, Problem};
use node_api::reports::PartnerStatement;
use serde_json::{Map, Value, json};
use utoipa::openapi::OpenApi;
use utoipa::{PartialSchema as _, ToSchema as _};

/// Further names of schemas, as `(alias, name)`. No route uses an alias, but generated clients do.
const ALIASES: &[(&str, &str)] = &[
    ("CommittedBudget", "BudgetView"),
    ("DatedLedgerEntry", "LedgerEntryView"),
    ("DetailedCharge", "ChargeView"),
    ("DocumentWithDigests", "DocumentView"),
    ("MissingWithNaming", "MissingArtifacts"),
    ("NetworkedWorker", "WorkerView"),
    ("Page_CommittedBudget", "Page_BudgetView"),
    ("Page_DatedLedgerEntry", "Page_LedgerEntryView"),
    ("Page_DetailedCharge", "Page_ChargeView"),
    ("Page_NetworkedWorker", "Page_WorkerView"),
    ("Page_TariffDetails", "Page_TariffView"),
    ("PricedPlanView", "PlanView"),
    ("ReceiptDetails", "ReceiptView"),
    ("SetWorkerNetwork", "WorkerNetwork"),
    ("TariffDetails", "TariffView"),
];

/// Completes the document that utoipa generated from the handlers.
pub fn complete(mut generated: OpenApi) -> Value {
    let needs = &Needs::take(&mut generated);
    let mut document = serde_json::to_value(generated).expect("a document has only plain fields");
    document["openapi"] = json!("3.1.0");
    document["info"] = json!({
        "title": "Causeway",
        "version": env!("CARGO_PKG_VERSION"),
        "description": "Regional data centres joined into one computing network. Any node serves requests; responses name \
            the node and the freshness of its data. Errors are RFC 9457 problem details.",
        "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
    });
    document["servers"] = json!([{ "url": "/" }]);
    document["security"] = json!([{ "api_key": [] }]);
    let components = &mut document["components"];
    components["securitySchemes"] = json!({ "api_key": {
        "type": "http", "scheme": "bearer", "description": "A user's token or session, or the node's API key from the file api.key in its data folder",
    }, "callback_token": {
        "type": "http", "scheme": "bearer", "description": "The vault secret callback/ADAPTER; valid only for callbacks",
    }});
    components["schemas"]["Problem"] = serde_json::to_value(Problem::schema()).expect("a schema is JSON");
    let mut more = Vec::new();
    Problem::schemas(&mut more);
    // No route names these released schemas, but generated clients do.
    let pages = [
        ("AlertView", Page::<AlertView>::schema()),
        ("PartnerStatement", Page::<PartnerStatement>::schema()),
        ("ReleaseView", Page::<node_api::identifiers::ReleaseView>::schema()),
    ];
    more.extend(pages.map(|(item, schema)| (format!("Page_{item}"), schema)));
    for (name, schema) in more {
        components["schemas"][name] = serde_json::to_value(schema).expect("a schema is JSON");
    }
    for (name, schema) in cpi_schemas() {
        components["schemas"][name] = schema;
    }
    for (alias, name) in ALIASES {
        if let Some(schema) = components["schemas"].get(name).cloned() {
            components["schemas"][alias] = schema;
        }
    }
    components["responses"] = error_responses();
    // A `log` event also has the fields of the other two, so more than one variant can match.
    if let Some(schema) = components["schemas"].get_mut("LogStreamEvent").and_then(Value::as_object_mut)
        && let Some(variants) = schema.remove("oneOf")
    {
        schema.insert("anyOf".to_owned(), variants);
    }
    let schemas = components["schemas"].clone();
    if let Some(paths) = document["paths"].as_object_mut() {
        for (path, item) in paths {
            for (method, operation) in item.as_object_mut().into_iter().flatten().filter(|(_, value)| value.is_object())
            {
                add_need(operation, needs, method, path);
                // Handler names repeat across resources, so prefix the tag.
                let name = format!("{}_{}", text(&operation["tags"][0]), text(&operation["operationId"]));
                operation["operationId"] = json!(name);
                add_examples(operation, &name, &schemas);
                add_errors(operation);
                if !OPEN_PATHS.contains(&path.as_str()) && operation["responses"]["429"].is_null() {
                    operation["responses"]["429"] = json!({ "$ref": "#/components/responses/E429" });
                }
            }
        }
    }
    document
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// States the permission that an operation needs, as `x-permission` and `x-permission-scope`.
fn add_need(operation: &mut Value, needs: &Needs, method: &str, path: &str) {
    let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap_or_default();
    let (scope, permission) = match needs.get(&method, path) {
        None => return,
        Some(Need::Open) => ("open", None),
        Some(Need::SignedIn) => ("signed_in", None),
        Some(Need::Region(permission)) => ("region", Some(permission)),
        Some(Need::AnyProject(permission) | Need::Task(permission)) => ("project", Some(permission)),
    };
    operation["x-permission-scope"] = json!(scope);
    if let Some(permission) = permission {
        operation["x-permission"] = json!(permission);
    }
    if scope != "open" {
        operation["responses"]["403"] = json!({ "$ref": "#/components/responses/E403" });
    }
}

/// Adds an example to the operation's request and to each 2xx response.
fn add_examples(operation: &mut Value, name: &str, schemas: &Value) {
    let of_body = |kind: &str, schema: &Value| match kind {
        "application/json" => examples::answer(schemas, schema, ""),
        "text/event-stream" => json!("id: 1\nevent: event\ndata: {}\n\n"),
        "application/openmetrics-text" => json!("# TYPE causeway_build info\n"),
        _ => json!("hello\n"),
    };
    let complete = |body: &mut Value, known: Option<Value>| {
        for (kind, content) in body["content"].as_object_mut().into_iter().flatten() {
            let example = known.clone().unwrap_or_else(|| of_body(kind, &content["schema"]));
            content["example"] = example;
        }
    };
    if name == "dictionary_publish" {
        // A release has hundreds of codes, so link to one instead.
        let first = json!({ "first": { "externalValue": "/v1/dictionary/releases/1" } });
        operation["requestBody"]["content"]["application/json"]["examples"] = first;
    } else if operation["requestBody"].is_object() {
        complete(&mut operation["requestBody"], examples::request(name));
    }
    for (status, response) in operation["responses"].as_object_mut().into_iter().flatten() {
        if status.starts_with('2') && response["content"].is_object() {
            complete(response, None);
        }
    }
}

/// The `cpi` schemas, with their references rewritten to `#/components/schemas/`.
fn cpi_schemas() -> Vec<(String, Value)> {
    let mut out = Vec::new();
    let roots = [
        ("TaskSpec", schemars::schema_for!(cpi::task::job::TaskDocument).to_value()),
        ("PoolSpec", schemars::schema_for!(cpi::resource::PoolSpec).to_value()),
        ("ClassStatus", schemars::schema_for!(cpi::resource::ClassStatus).to_value()),
        ("RegionPlace", schemars::schema_for!(cpi::resource::RegionPlace).to_value()),
        ("Reason", schemars::schema_for!(cpi::reason::Reason).to_value()),
        ("Description", cpi::resolve::schema()),
        ("CpiFields", schemars::schema_for!(cpi::identifier::CpiFields).to_value()),
        ("Fence", schemars::schema_for!(cpi::ids::Fence).to_value()),
    ];
    for (name, mut schema) in roots {
        repoint(&mut schema);
        if let Some(object) = schema.as_object_mut() {
            object.remove("$schema");
            if let Some(Value::Object(defs)) = object.remove("$defs") {
                out.extend(defs);
            }
        }
        out.push((name.to_owned(), schema));
    }
    out
}

fn repoint(schema: &mut Value) {
    match schema {
        Value::Object(object) => {
            for (key, value) in object.iter_mut() {
                match value {
                    Value::String(text) if key == "$ref" => *text = text.replace("#/$defs/", "#/components/schemas/"),
                    _ => repoint(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(repoint),
        _ => {}
    }
}

fn error_responses() -> Value {
    let mut out = Map::new();
    for code in Code::ALL {
        let name = format!("E{}", code.status());
        let entry = out.entry(name).or_insert_with(|| {
            json!({
                "description": "",
                "content": { "application/problem+json": {
                    "schema": { "$ref": "#/components/schemas/Problem" }, "examples": {},
                }},
            })
        });
        let words = entry["description"].as_str().unwrap_or_default();
        let line = format!("`{}`: {}.", code.text(), code.title());
        entry["description"] = json!(if words.is_empty() { line } else { format!("{words} {line}") });
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736".to_owned();
        let example =
            node_api::problem::ApiError::new(*code, code.title()).into_problem("/v1/example", trace, "beijing");
        entry["content"]["application/problem+json"]["examples"][code.text()] = json!({ "value": example });
    }
    Value::Object(out)
}

/// Adds the error responses that the middleware, extractors and services can return for an operation.
fn add_errors(operation: &mut Value) {
    let open = operation["security"].as_array().is_some_and(|all| all.iter().any(|one| one == &json!({})));
    let has_body = operation["requestBody"].is_object();
    let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
    let in_path = parameters.iter().any(|parameter| parameter["in"] == "path");
    let mut statuses = vec![500];
    if !open {
        statuses.extend([401, 403, 429, 503]);
    }
    if has_body {
        statuses.extend([400, 413, 415, 422, 507]);
    }
    if !parameters.is_empty() {
        statuses.push(400);
    }
    // A body can name a resource too, such as the identifier to resolve.
    if in_path || has_body {
        statuses.push(404);
    }
    if has_body || in_path {
        statuses.extend([409, 412]);
    }
    for status in statuses {
        let responses = &mut operation["responses"];
        if responses[status.to_string()].is_null() {
            responses[status.to_string()] = json!({ "$ref": format!("#/components/responses/E{status}") });
        }
    }
}
