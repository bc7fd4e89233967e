//! Schema-based API testing: generates requests from the OpenAPI document and validates responses against it.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Maximum nesting depth of generated values.
const DEPTH_MAX: usize = 6;
/// Strings that commonly break parsers.
const TEXTS: &[&str] = &[
    "",
    " ",
    "0",
    "-1",
    "true",
    "null",
    "m1",
    "r0",
    "main",
    "..",
    "/etc/passwd",
    "a\u{0}b",
    "\u{202e}算力\u{fffd}",
    "%00%ff",
    "class = IC and (",
    "2026-02-30T25:00:00Z",
    "9999-12-31T23:59:59.999999999Z",
    "18446744073709551616",
    "sha256:00",
    "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS",
];
/// Numbers at the edges of their types.
const NUMBERS: &[i128] = &[0, 1, 2, 7, 60, 1000, -1, 65_536, u32::MAX as i128, i64::MAX as i128, u64::MAX as i128];

/// An operation of the document.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The `operationId`.
    pub name: String,
    /// The HTTP method, in upper case.
    pub method: String,
    /// The path template, with `{parameters}`.
    pub path: String,
    /// The OpenAPI operation object.
    pub about: Value,
}

/// A generated request.
#[derive(Debug, Clone)]
pub struct Request {
    /// Path and query.
    pub target: String,
    /// Headers, excluding the API key.
    pub headers: Vec<(String, String)>,
    /// Media type and body.
    pub body: Option<(String, String)>,
}

/// An OpenAPI document.
#[derive(Debug, Clone)]
pub struct Api {
    document: Value,
}

impl Api {
    /// Wraps the document that a node serves.
    pub fn new(document: Value) -> Self {
        Self { document }
    }

    /// All operations.
    pub fn operations(&self) -> Vec<Operation> {
        let paths = self.document["paths"].as_object().into_iter().flatten();
        let operations = paths.flat_map(|(path, item)| {
            let methods = item.as_object().into_iter().flatten();
            methods.map(move |(method, about)| Operation {
                name: about["operationId"].as_str().unwrap_or_default().to_owned(),
                method: method.to_uppercase(),
                path: path.clone(),
                about: about.clone(),
            })
        });
        operations.collect()
    }

    fn follow<'a>(&'a self, schema: &'a Value) -> &'a Value {
        let reference = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix('#'));
        reference.and_then(|pointer| self.document.pointer(pointer)).unwrap_or(schema)
    }

    /// Whether `schema` or one of its parts has the field `name`.
    fn describes(&self, schema: &Value, name: &str) -> bool {
        let mut parts = schema["allOf"].as_array().into_iter().flatten();
        !schema["properties"][name].is_null() || parts.any(|part| self.describes(self.follow(part), name))
    }

    /// Validates `value` against `schema`. The error gives the path of the mismatch and what was expected.
    pub fn conforms(&self, schema: &Value, value: &Value, at: &str) -> Result<(), String> {
        let schema = self.follow(schema);
        for choice in ["oneOf", "anyOf"] {
            if let Some(all) = schema[choice].as_array() {
                let tried: Vec<String> = all.iter().filter_map(|one| self.conforms(one, value, at).err()).collect();
                return if tried.len() < all.len() { Ok(()) } else { Err(tried.join("; or ")) };
            }
        }
        let parts = || schema["allOf"].as_array().into_iter().flatten().map(|part| self.follow(part));
        for part in parts() {
            // Each part checks the fields that no other part describes.
            let describes = |one: &Value, name: &str| self.describes(one, name);
            let mut own = value.clone();
            if let Some(fields) = own.as_object_mut() {
                fields.retain(|name, _| describes(part, name) || !parts().any(|other| describes(other, name)));
            }
            self.conforms(part, &own, at)?;
        }
        if let Some(all) = schema["enum"].as_array().filter(|all| !all.contains(value)) {
            return Err(format!("{at}: {value} is none of {all:?}"));
        }
        let kinds: Vec<&str> = match &schema["type"] {
            Value::Array(kinds) => kinds.iter().filter_map(Value::as_str).collect(),
            kind => kind.as_str().into_iter().collect(),
        };
        let fits = |kind: &str| match kind {
            "null" => value.is_null(),
            "string" => value.is_string(),
            "boolean" => value.is_boolean(),
            "integer" => value.is_i64() || value.is_u64(),
            "number" => value.is_number(),
            "array" => value.is_array(),
            _ => value.is_object(),
        };
        if !kinds.is_empty() && !kinds.iter().any(|kind| fits(kind)) {
            return Err(format!("{at}: {value} is no {}", kinds.join(" or ")));
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            if !schema["items"].is_null() {
                self.conforms(&schema["items"], item, &format!("{at}.{index}"))?;
            }
        }
        let Some(fields) = value.as_object() else { return Ok(()) };
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !fields.contains_key(name) {
                return Err(format!("{at}: {name} is missing"));
            }
        }
        for (name, field) in fields {
            let below = format!("{at}.{name}");
            match (&schema["properties"][name], &schema["additionalProperties"]) {
                (Value::Null, Value::Null) if schema["properties"].is_object() && schema["allOf"].is_null() => {
                    return Err(format!("{below} is not in the document"));
                }
                (Value::Null, more) if more.is_object() => self.conforms(more, field, &below)?,
                (Value::Null, _) => {}
                (property, _) => self.conforms(property, field, &below)?,
            }
        }
        Ok(())
    }
}

/// Generates requests from the document, most of them nearly valid.
pub struct RequestGenerator<'a> {
    api: &'a Api,
    random: ChaCha8Rng,
    /// Path parameter values that refer to existing resources.
    known: BTreeMap<&'static str, String>,
}

impl<'a> RequestGenerator<'a> {
    /// Creates a generator that is deterministic for `seed`.
    pub fn new(api: &'a Api, seed: u64, known: BTreeMap<&'static str, String>) -> Self {
        Self { api, random: ChaCha8Rng::seed_from_u64(seed), known }
    }

    /// Returns true with probability `permille` / 1000.
    fn chance(&mut self, permille: u32) -> bool {
        self.random.random_range(0..1000) < permille
    }

    fn one_of<T: Clone>(&mut self, list: &[T]) -> T {
        list[self.random.random_range(0..list.len())].clone()
    }

    fn text(&mut self) -> String {
        match self.random.random_range(0..20) {
            0 => "x".repeat(5_000),
            1..6 => {
                let known: Vec<String> = self.known.values().cloned().collect();
                self.one_of(&known)
            }
            _ => self.one_of(TEXTS).to_owned(),
        }
    }

    /// A request for `operation`.
    pub fn request(&mut self, operation: &Operation) -> Request {
        let (mut path, mut query, mut headers) = (operation.path.clone(), Vec::new(), Vec::new());
        for parameter in operation.about["parameters"].as_array().into_iter().flatten() {
            let name = parameter["name"].as_str().unwrap_or_default();
            let is_path = parameter["in"] == "path";
            if !is_path && parameter["required"] != true && self.chance(600) {
                continue;
            }
            let known = self.known.get(name).cloned().filter(|_| is_path);
            let value = match known {
                Some(known) if self.chance(850) => known,
                _ => match self.value(&parameter["schema"], 0) {
                    Value::String(text) => text,
                    other => other.to_string(),
                },
            };
            match parameter["in"].as_str() {
                Some("path") => path = path.replace(&format!("{{{name}}}"), &node_cli::encode(&value)),
                Some("query") => query.push(format!("{name}={}", node_cli::encode(&value))),
                _ if value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) => headers.push((name.to_owned(), value)),
                _ => {}
            }
        }
        let target = if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) };
        let bodies = operation.about["requestBody"]["content"].as_object().cloned().unwrap_or_default();
        let body = bodies.into_iter().next().map(|(kind, content)| {
            let example = content["example"].clone();
            let invented = if !example.is_null() && self.chance(300) {
                self.spoil(example)
            } else {
                self.value(&content["schema"], 0)
            };
            (kind, if self.chance(20) { "{\"a\":".to_owned() } else { invented.to_string() })
        });
        Request { target, headers, body }
    }

    /// Replaces one field of a valid example with an arbitrary value.
    fn spoil(&mut self, mut example: Value) -> Value {
        if let Some(fields) = example.as_object_mut().filter(|fields| !fields.is_empty()) {
            let names: Vec<String> = fields.keys().cloned().collect();
            let (name, value) = (self.one_of(&names), self.anything());
            fields.insert(name, value);
        }
        example
    }

    fn anything(&mut self) -> Value {
        match self.random.random_range(0..6) {
            0 => Value::Null,
            1 => json!([self.text()]),
            2 => json!({ self.text(): 1 }),
            3 => json!(self.chance(500)),
            4 => self.number(),
            _ => json!(self.text()),
        }
    }

    fn number(&mut self) -> Value {
        let number = self.one_of(NUMBERS);
        u64::try_from(number).map_or_else(|_| json!(i64::try_from(number).unwrap_or_default()), |number| json!(number))
    }

    fn value(&mut self, schema: &Value, depth: usize) -> Value {
        if depth > DEPTH_MAX || self.chance(30) {
            return self.anything();
        }
        let schema = self.api.follow(schema).clone();
        for choice in ["oneOf", "anyOf", "enum"] {
            if let Some(all) = schema[choice].as_array().filter(|all| !all.is_empty()) {
                let one = self.one_of(all);
                return if choice == "enum" { one } else { self.value(&one, depth + 1) };
            }
        }
        if !schema["const"].is_null() {
            return schema["const"].clone();
        }
        let kinds: Vec<String> = match &schema["type"] {
            Value::Array(kinds) => kinds.iter().filter_map(|kind| kind.as_str().map(str::to_owned)).collect(),
            kind => kind.as_str().map(str::to_owned).into_iter().collect(),
        };
        if kinds.is_empty() {
            return self.anything();
        }
        match self.one_of(&kinds).as_str() {
            "null" => Value::Null,
            "boolean" => json!(self.chance(500)),
            "integer" | "number" => self.number(),
            "array" => {
                let count = self.random.random_range(0..4);
                Value::Array((0..count).map(|_| self.value(&schema["items"], depth + 1)).collect())
            }
            "object" => self.object(&schema, depth),
            _ => json!(self.text()),
        }
    }

    fn object(&mut self, schema: &Value, depth: usize) -> Value {
        let mut out = Map::new();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let required = schema["required"].as_array().is_some_and(|all| all.iter().any(|one| one == name));
            if self.chance(if required { 970 } else { 350 }) {
                out.insert(name.clone(), self.value(field, depth + 1));
            }
        }
        if schema["additionalProperties"].is_object() || self.chance(30) {
            out.insert(self.text(), self.anything());
        }
        Value::Object(out)
    }
}
