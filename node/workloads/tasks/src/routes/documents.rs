//! Task documents: reading one from a request, validating one, their schema, and the document of a stored task.

use super::tasks::task_id;
use crate::service::{TaskError, TaskService};
use axum::body::Bytes;
use axum::extract::{FromRequest, Request, State};
use axum::http::header;
use cpi::task::job::TaskDocument;
use cpi::task::{FieldError, Format, ParsedTask, TaskDocumentError, parse_task, resolve_chips, validate_task};
use node_api::problem::{ApiError, Code};
use node_api::tasks::regions::{check_regions, known_regions, named_regions};
use node_api::tasks::sweep::check_sweep;
use node_api::tasks::{DocumentError, DocumentText, DocumentView, Validation};
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;
use node_membership::service::MemberService;
use node_registry::dictionary::DictionaryService;
use std::sync::Arc;

const NO_DIGEST: &str =
    "has no digest: upload the content first (`PUT /v1/artifacts/{digest}`); the CLI does this for you";
const NO_WORKDIR: &str = "names a folder on your machine: submit the task with the CLI or the SDK, which upload it";

/// Extracts a JSON or YAML body, according to `Content-Type`, without parsing it.
pub struct DocumentBody {
    bytes: Bytes,
    format: Format,
}

impl FromRequest<AppState> for DocumentBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &AppState) -> Result<Self, ApiError> {
        let kind =
            request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let format = match kind.split(';').next().unwrap_or_default().trim() {
            "application/json" => Format::Json,
            "application/yaml" | "application/x-yaml" | "text/yaml" => Format::Yaml,
            _ => {
                let detail = "expected `Content-Type: application/json` or `application/yaml`";
                return Err(ApiError::new(Code::UnsupportedMediaType, detail));
            }
        };
        let bytes =
            Bytes::from_request(request, state).await.map_err(|rejection| match rejection.status().as_u16() {
                413 => ApiError::new(Code::TooLarge, "the body is longer than `http.body_bytes_max`"),
                _ => ApiError::new(Code::MalformedBody, rejection.body_text()),
            })?;
        Ok(Self { bytes, format })
    }
}

impl DocumentBody {
    /// A document that the node has written for a user.
    pub fn json(document: &serde_json::Value) -> Self {
        Self { bytes: document.to_string().into(), format: Format::Json }
    }

    /// Parses and validates the task document.
    pub fn parse(self, state: &AppState) -> Result<TaskDocument, ApiError> {
        self.parse_with(state, |bytes, format| Ok((ParsedTask::parse(bytes, format)?, ()))).map(|(spec, ())| spec)
    }

    /// Like [`Self::parse`], for a document of which `read` makes a task and something more.
    pub fn parse_with<T>(
        self,
        state: &AppState,
        read: impl FnOnce(&[u8], Format) -> Result<(ParsedTask, T), TaskDocumentError>,
    ) -> Result<(TaskDocument, T), ApiError> {
        let Self { bytes, format } = self;
        let (parsed, more) = read(&bytes[..], format).map_err(|error| {
            let is_json = |text: String| serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok();
            if format == Format::Json && !cpi::text::decode(&bytes).is_ok_and(is_json) {
                return ApiError::new(Code::MalformedBody, error.to_string());
            }
            ApiError::from(error)
        })?;
        let (mut spec, dictionary) = (parsed.document, state.service::<DictionaryService>()?.current());
        spec.omit_defaults();
        resolve_chips(&mut spec, &dictionary);
        let as_written = |error: FieldError| FieldError { field: parsed.places.locate(&error.field).0, ..error };
        validate_task(&spec, &dictionary).map_err(|errors| errors.into_iter().map(as_written).collect::<Vec<_>>())?;
        check_named_regions(state, &spec)?;
        check_sweep(&spec).map_err(|error| vec![error])?;
        if spec.job.workdir.is_some() {
            return Err(ApiError::field(node_api::problem::FieldError::new("workdir", NO_WORKDIR)));
        }
        if let Some(input) = spec.inputs.iter().find(|input| input.digest.is_none()) {
            return Err(ApiError::field(node_api::problem::FieldError::new(
                format!("inputs.{}", input.path),
                NO_DIGEST,
            )));
        }
        Ok((spec, more))
    }
}

fn check_named_regions(state: &AppState, spec: &TaskDocument) -> Result<(), Vec<FieldError>> {
    match state.extension::<Arc<MemberService>>() {
        Some(members) if !named_regions(spec).all(|region| members.has_region(region)) => {
            check_regions(spec, &known_regions(members.list()))
        }
        _ => Ok(()),
    }
}

/// Everything in a parsed document that would keep it from being submitted.
fn field_errors(state: &AppState, service: &TaskService, spec: &TaskDocument) -> Vec<FieldError> {
    let error = |field, message| FieldError { field, message, nearest: None };
    let mut errors = match service.check(spec) {
        Ok(()) => Vec::new(),
        Err(TaskError::Invalid(errors)) => errors,
        Err(other) => vec![error(String::new(), other.to_string())],
    };
    errors.extend(check_named_regions(state, spec).err().unwrap_or_default());
    errors.extend(check_sweep(spec).err());
    errors.extend(spec.job.workdir.iter().map(|_| error("workdir".to_owned(), NO_WORKDIR.to_owned())));
    let local = spec.inputs.iter().enumerate().filter(|(_, input)| input.digest.is_none());
    errors.extend(local.map(|(at, _)| error(format!("inputs[{at}].digest"), NO_DIGEST.to_owned())));
    errors
}

/// Writes a document as YAML, or as JSON, which is YAML too, if the YAML would not be read back unchanged.
fn yaml_of(spec: &TaskDocument) -> String {
    let is_faithful = |yaml: &String| parse_task(yaml.as_bytes(), Format::Yaml).is_ok_and(|read| read == *spec);
    let yaml = serde_saphyr::to_string(spec).ok().map(|yaml| yaml.lines().map(with_unit).collect()).filter(is_faithful);
    yaml.unwrap_or_else(|| serde_json::to_string_pretty(spec).expect("a task document is plain data"))
}

/// Rewrites a line of YAML with a size or a duration as people write it, if a unit divides the number.
fn with_unit(line: &str) -> String {
    let rewritten = line.split_once(": ").and_then(|(key, value)| {
        let units: &[(u64, &str)] = match key.trim_start() {
            "memory" | "storage" | "size" => &[(1 << 40, " TiB"), (1 << 30, " GiB"), (1 << 20, " MiB")],
            "deadline" | "max_runtime" => &[(86_400, "d"), (3_600, "h"), (60, "m")],
            _ => return None,
        };
        let number = value.parse::<u64>().ok().filter(|number| *number > 0)?;
        let (size, unit) = units.iter().find(|(size, _)| number.is_multiple_of(*size))?;
        Some(format!("{key}: {}{unit}\n", number / size))
    });
    rewritten.unwrap_or_else(|| format!("{line}\n"))
}

/// The result of validating a document.
#[derive(serde::Serialize, utoipa::ToSchema)]
pub struct ValidationWithWarnings {
    #[serde(flatten)]
    validation: Validation,
    /// What is valid but probably unintended, such as an unknown variable in `outputs[0].path`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// The warnings about a document.
pub(super) fn warnings_of(spec: &TaskDocument) -> Vec<String> {
    cpi::task::path_warnings(spec).iter().map(ToString::to_string).collect()
}

/// Validates a task document without any effect. An invalid document is not an error of the request.
#[utoipa::path(post, path = "/v1/tasks:validate", tag = "tasks", request_body = DocumentText,
    responses((status = 200, description = "The errors, and the parsed document", body = ValidationWithWarnings)))]
pub async fn validate(
    State(state): State<AppState>,
    service: Result<Service<Arc<TaskService>>, ApiError>,
    Json(DocumentText { text }): Json<DocumentText>,
) -> Result<Json<ValidationWithWarnings>, ApiError> {
    let Service(service) = service?;
    let validation = service
        .read_blocking(move |service| {
            let (errors, document): (Vec<DocumentError>, _) = match ParsedTask::parse(text.as_bytes(), Format::Yaml) {
                Ok(ParsedTask { document: mut spec, places, .. }) => {
                    spec.omit_defaults();
                    resolve_chips(&mut spec, &(service.parts.dictionary)());
                    let errors = field_errors(&state, service, &spec).into_iter();
                    (errors.map(|error| DocumentError::located(error, &places)).collect(), Some(spec))
                }
                Err(error) => (vec![error.into()], None),
            };
            let warnings = document.as_ref().map(warnings_of).unwrap_or_default();
            let validation =
                Validation { valid: errors.is_empty(), errors, yaml: document.as_ref().map(yaml_of), document };
            Ok(ValidationWithWarnings { validation, warnings })
        })
        .await;
    validation.map(Json)
}

/// Returns the JSON Schema of task documents.
#[utoipa::path(get, path = "/v1/tasks:schema", tag = "tasks",
    responses((status = 200, description = "The schema", body = Object)))]
pub async fn schema() -> Json<serde_json::Value> {
    Json(cpi::task::document_schema())
}

/// Returns the document with which a task was submitted. That of an array has the amounts of its last retry.
#[utoipa::path(get, path = "/v1/tasks/{id}/document", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The document", body = DocumentView)))]
pub async fn document(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<DocumentView>, ApiError> {
    let id = task_id(&id)?;
    let mut document: TaskDocument = serde_json::from_slice(&service.document(id)?).map_err(|error| {
        ApiError::new(Code::Conflict, format!("this release cannot read the task's document: {error}"))
    })?;
    if let Some(admission) = service.deferred_admission(id)? {
        admission.amounts().apply_to(&mut document);
    }

    document.restore_task_variable(id, service.continued_job(id)?);
    crate::service::environments::attachment::detach(&mut document);
    document.job.datasets.iter_mut().for_each(|input| input.pinned = None);
    document.restore_dataset_paths();
    document.job.notify = service.notification(id);
    document.job.lasting_volumes.iter_mut().for_each(|volume| volume.site = None);
    let document = crate::checkpoints::ResumeSource::removed_from(&document).into_owned();

    let stated_sha256 = service.sha256_names(document.inputs.iter().filter_map(|input| input.digest))?;

    let lineage = service.lineage(id)?;
    let parents = lineage.parents().iter().map(ToString::to_string).collect();
    let task_inputs = lineage.task_inputs;
    Ok(Json(DocumentView { yaml: yaml_of(&document), document, stated_sha256, task_inputs, parents }))
}
