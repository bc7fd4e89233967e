//! What a handler adds to the audit record of the current request.
//!
//! Most handlers need nothing from here, because the fields in [`FIELDS`] are copied from JSON requests and responses.
//! Outside the task that handles a request, these functions do nothing.

use super::redact;
use node_api::audit::AuditEntry;
use node_api::problem::ApiError;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The top-level fields of requests and responses that say what was changed. None of them may ever hold a secret.
#[rustfmt::skip]
const FIELDS: &[&str] = &[
    "id", "name", "key", "digest", "cpis", "successor", "adapter", "verb", "resource", "pool", "region", "sha256",
    "user", "group", "role", "project", "permissions", "enterprises", "release", "city", "country",
];
/// A longer list is recorded as its length, and any other longer value is left out.
const VALUE_BYTES_MAX: usize = 2048;
/// Limits on what is copied from one body.
const FIELDS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 40;

tokio::task_local! {
    pub(super) static NOTES: Notes;
}

#[derive(Debug, Default)]
pub(super) struct Draft {
    pub entry: AuditEntry,
    /// Whether to copy fields from JSON bodies. Never for an open route: a login's `user` may be a mistyped password.
    pub reads_bodies: bool,
    /// In a `PATCH`, null may clear a setting, so it is copied too.
    pub is_patch: bool,
    pub is_hidden: bool,
    pub is_login: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Notes(Arc<Mutex<Draft>>);

impl Notes {
    pub fn lock(&self) -> MutexGuard<'_, Draft> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn edit(change: impl FnOnce(&mut Draft)) {
    let _ = NOTES.try_with(|notes| change(&mut notes.lock()));
}

/// Adds a field to the record's `detail`. Never pass a secret.
pub fn note(name: &str, value: impl Serialize) {
    edit(|draft| add(&mut draft.entry, name, json!(value)));
}

/// Removes a field that was copied from the request, because on this route it is part of a secret.
pub fn omit(name: &str) {
    edit(|draft| drop(draft.entry.detail.remove(name)));
}

/// Names the project that the call concerns.
pub fn note_project(project: &str) {
    note("project", project);
}

/// Names the existing user, and the token, that a refused or not yet authenticated call claims.
pub fn note_principal(user: &str, token_id: Option<&str>) {
    edit(|draft| (draft.entry.principal, draft.entry.token_id) = (user.to_owned(), token_id.map(str::to_owned)));
}

/// Has the call recorded durably if it succeeds, even if its method is `GET`.
pub fn note_access() {
    edit(|draft| draft.is_login = true);
}

/// Marks the call as a login that begins this session. It is recorded durably, even if its method is `GET`.
pub fn note_login(user: &str, session_id: &str, method: &str) {
    note_principal(user, Some(session_id));
    note("login", method);
    edit(|draft| draft.is_login = true);
}

/// Records a 404 as a denial: the object exists, but the caller may not see it. Returns `error` unchanged.
pub fn hidden(error: ApiError) -> ApiError {
    hidden_if(true, error)
}

/// Like [`hidden`], if the object exists.
pub fn hidden_if(exists: bool, error: ApiError) -> ApiError {
    edit(|draft| draft.is_hidden = exists);
    error
}

/// Copies the fields in [`FIELDS`] from a JSON body. From a request, which must have passed its type's validation, it
/// also copies the `reason`, numbers and booleans.
pub(crate) fn note_body(body: &[u8], is_request: bool) {
    edit(|draft| {
        if !draft.reads_bodies {
            return;
        }
        for (name, raw) in serde_json::from_slice::<BTreeMap<String, &RawValue>>(body).unwrap_or_default() {
            let is_cleared = is_request && draft.is_patch && raw.get() == "null";
            let is_setting = is_cleared || raw.get().starts_with(|c: char| c.is_ascii_digit() || "-tf".contains(c));
            let is_wanted = FIELDS.contains(&name.as_str()) || (is_request && (is_setting || name == "reason"));
            let fits = name.len() < NAME_BYTES_MAX && draft.entry.detail.len() < FIELDS_MAX;
            // A response adds what the node chose, and does not replace what was asked for.
            if !is_wanted || !fits || draft.entry.detail.contains_key(&name) {
                continue;
            }
            if is_cleared {
                draft.entry.detail.insert(name, Value::Null);
                continue;
            }
            let value = if raw.get().len() <= VALUE_BYTES_MAX {
                serde_json::from_str(raw.get())
            } else {
                serde_json::from_str::<Vec<IgnoredAny>>(raw.get()).map(|items| json!(items.len()))
            };
            // Nested objects may hold anything.
            let is_flat =
                |value: &Value| value.as_array().map_or(!value.is_object(), |all| all.iter().all(Value::is_string));
            add(&mut draft.entry, &name, value.ok().filter(is_flat).unwrap_or_default());
        }
    });
}

pub(super) fn add(entry: &mut AuditEntry, name: &str, mut value: Value) {
    scrub(&mut value);
    match (name, value) {
        (_, Value::Null) => {}
        ("project", Value::String(project)) => entry.project = Some(project),
        ("reason", Value::String(reason)) => entry.reason = Some(reason),
        (_, value) => drop(entry.detail.insert(name.to_owned(), value)),
    }
}

fn scrub(value: &mut Value) {
    match value {
        Value::String(text) => *text = redact::text(text),
        Value::Array(items) => items.iter_mut().for_each(scrub),
        Value::Object(fields) => fields.values_mut().for_each(scrub),
        _ => {}
    }
}
