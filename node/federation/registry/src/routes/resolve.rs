//! `/v1/identifiers:resolve` (the hot path), and the codec routes `:decode` and `:encode`.

use super::identifiers::{instant, key, reach, scan};
use crate::chips::{ChipResolver, as_chip};
use crate::dictionary::DictionaryService;
use crate::identifiers::{IdentifierService, Search};
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use cpi::ids::StableKey;
use node_api::chips::ResolvedChip;
use node_api::codec::{Decoded, Encoded};
use node_api::identifiers::ResolvedView;
use node_api::identifiers::requests::{BatchResult, DecodeRequest, ResolveAnswer, ResolveItem, ResolveRequest};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::extract::{Json, Service, json_response};
use node_http::fresh::Fresh;
use node_http::state::AppState;
use node_telemetry::metrics::Source;
use serde::Serialize;
use std::sync::Arc;
use std::time::Instant;

const BATCH_MAX: usize = 1000;

/// Selects the identifier to resolve.
enum Selector {
    Key(StableKey),
    /// The stable key is derived from the text.
    Text(String),
}

impl Selector {
    fn resolve(&self, service: &IdentifierService, at_ms: Option<u64>) -> Result<ResolvedView, ApiError> {
        Ok(match self {
            Self::Key(key) => service.resolve(*key, at_ms)?,
            Self::Text(text) => service.resolve_text(text, at_ms)?,
        })
    }

    /// Like [`Self::resolve`], encoded as JSON.
    fn resolve_json(&self, service: &IdentifierService, at_ms: Option<u64>) -> Result<Vec<u8>, ApiError> {
        let (key, asked) = match self {
            Self::Key(key) => (*key, None),
            Self::Text(text) => service.parse_asked(text)?,
        };
        Ok(service.resolve_to_json(key, asked, at_ms)?)
    }
}

fn selector(cpi: Option<String>, text: Option<&str>) -> Result<Selector, ApiError> {
    match (cpi, text) {
        (Some(cpi), None) => Ok(Selector::Text(cpi)),
        (None, Some(text)) => key(text).map(Selector::Key),
        _ => Err(ApiError::field(FieldError::new("cpi", "expected exactly one of `cpi` and `key`"))),
    }
}

/// Resolves an identifier to its attributes, capabilities, status and the place to send tasks.
///
/// A chip that is not in the registry is resolved by its owner. Its result also has `chip`, a `ChipView`.
#[utoipa::path(post, path = "/v1/identifiers:resolve", tag = "identifiers", request_body = ResolveRequest,
    responses((status = 200, description = "One identifier, or a page of them", body = ResolveAnswer)))]
pub async fn resolve(
    State(state): State<AppState>,
    Json(request): Json<ResolveRequest>,
) -> Result<Fresh<Response>, ApiError> {
    let started = Instant::now();
    let given = [
        request.cpi.is_some(),
        request.key.is_some(),
        request.prefix.is_some(),
        request.path.is_some(),
        request.batch.is_some(),
    ];
    if given.iter().filter(|is| **is).count() != 1 {
        let message = "expected exactly one of `cpi`, `key`, `prefix`, `path` and `batch`";
        return Err(ApiError::field(FieldError::new("cpi", message)));
    }
    let at = instant("at", request.at.as_deref())?;
    let service = state.service::<Arc<IdentifierService>>()?;
    reach(request.consistency, service).await?;
    let freshness = service.registry().freshness();
    // Owners know only the present.
    let chips = state.extension::<Arc<dyn ChipResolver>>().filter(|_| at.is_none());
    let mut source = Source { source: "local" };
    let response = if let Some(batch) = request.batch {
        let texts = batch.iter().map(|item| item.cpi.clone()).collect();
        let results = resolve_batch(service.clone(), batch, at).await?;
        Json(with_chips(results, texts, chips).await).into_response()
    } else if request.prefix.is_some() || request.path.is_some() {
        let filter = request.path.as_deref().map(path_filter).transpose()?;
        let list = format!("resolve\n{:?}\n{filter:?}\n{at:?}", request.prefix);
        let page = PageRequest::new(request.limit, request.page_token.as_deref(), &list)?;
        // An identifier that is retired now may have been active at that time.
        let search = Search { prefix: request.prefix, filter, state: at.map(|_| "all".to_owned()) };
        Json(resolve_page(service.clone(), search, page, at).await?).into_response()
    } else {
        let selector = selector(request.cpi, request.key.as_deref())?;
        match (selector.resolve_json(service, at), &selector, chips) {
            (Err(error), Selector::Text(text), Some(chips)) if error.code == Code::NotFound => {
                let Some(chip) = as_chip(text) else { return Err(error) };
                source = Source { source: "owner" };
                Json(chips.resolve(vec![chip]).await.pop().unwrap_or(Err(error))?).into_response()
            }
            (resolved, ..) => json_response(resolved?),
        }
    };
    state.metrics().resolve_duration.get_or_create(&source).observe(started.elapsed().as_secs_f64());
    Ok(Fresh(freshness, response))
}

/// Builds a filter from a computing path: address, chip type, model and id. `ANY` is a wildcard.
fn path_filter(path: &str) -> Result<String, ApiError> {
    let wrong = || {
        let message = "expected `ADDRESS/TYPE/MODEL/ID` as in identifiers; `ANY` or an empty part matches anything";
        ApiError::field(FieldError::new("path", message))
    };
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let plain = |part: &&str| part.bytes().all(|b| b.is_ascii_alphanumeric());
    let has_ip_address = parts[0].parse::<std::net::IpAddr>().is_ok();
    let is_plain = parts.iter().skip(usize::from(has_ip_address)).all(plain);
    if parts.len() > 4 || parts[0].is_empty() || path.len() > 160 || !is_plain {
        return Err(wrong());
    }
    let fields = ["address", "chip_type", "chip_model", "chip_uid"];
    let clauses = fields.iter().zip(&parts).filter(|(_, part)| !part.is_empty() && **part != "ANY");
    Ok(clauses.map(|(field, part)| format!("{field} = \"{part}\"")).collect::<Vec<_>>().join(" and "))
}

async fn resolve_batch(
    service: Arc<IdentifierService>,
    batch: Vec<ResolveItem>,
    at: Option<u64>,
) -> Result<Vec<BatchResult>, ApiError> {
    if batch.is_empty() || batch.len() > BATCH_MAX {
        let message = format!("{} items: expected 1 to {BATCH_MAX}", batch.len());
        return Err(ApiError::field(FieldError::new("batch", message)));
    }
    scan(move || {
        let one =
            |item: ResolveItem| match selector(item.cpi, item.key.as_deref()).and_then(|s| s.resolve(&service, at)) {
                Ok(resolved) => BatchResult { resolved: Some(resolved), code: None, detail: None },
                Err(error) => BatchResult { resolved: None, code: Some(error.code.text()), detail: Some(error.detail) },
            };
        Ok(batch.into_iter().map(one).collect::<Vec<_>>())
    })
    .await
}

/// Like `Batch`, with chips that their owners have resolved.
#[derive(Serialize)]
struct MixedBatch {
    results: Vec<MixedResult>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum MixedResult {
    Plain(Box<BatchResult>),
    Chip { resolved: Box<ResolvedChip> },
}

/// Asks the owners of the chips among `texts` that the registry lacks.
async fn with_chips(
    results: Vec<BatchResult>,
    texts: Vec<Option<String>>,
    chips: Option<&Arc<dyn ChipResolver>>,
) -> MixedBatch {
    let missing = results.iter().zip(texts).enumerate().filter_map(|(index, (result, text))| {
        let text = text.filter(|_| result.code == Some(Code::NotFound.text()))?;
        Some((index, as_chip(&text)?))
    });
    let (indices, identifiers): (Vec<_>, Vec<_>) = missing.unzip();

    let mut results: Vec<_> = results.into_iter().map(|result| MixedResult::Plain(Box::new(result))).collect();
    let Some(chips) = chips else { return MixedBatch { results } };

    for (index, result) in indices.into_iter().zip(chips.resolve(identifiers).await) {
        results[index] = match result {
            Ok(resolved) => MixedResult::Chip { resolved: Box::new(resolved) },
            Err(error) => {
                let failed = BatchResult { resolved: None, code: Some(error.code.text()), detail: Some(error.detail) };
                MixedResult::Plain(Box::new(failed))
            }
        };
    }
    MixedBatch { results }
}

async fn resolve_page(
    service: Arc<IdentifierService>,
    search: Search,
    page: PageRequest,
    at: Option<u64>,
) -> Result<ResolveAnswer, ApiError> {
    scan(move || {
        let found = service.search(&search, &page)?;
        let mut items = Vec::with_capacity(found.items.len());
        for view in found.items {
            match Selector::Key(key(&view.key)?).resolve(&service, at) {
                Ok(then) if at.is_some() && then.identifier.state == "retired" => {}
                Ok(found) => items.push(found),
                Err(error) if at.is_some() && error.code == Code::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ResolveAnswer::Page(Page { items, next_page_token: found.next_page_token, total: found.total }))
    })
    .await
}

/// Decodes an identifier using the dictionary. It need not be registered.
#[utoipa::path(post, path = "/v1/identifiers:decode", tag = "identifiers", request_body = DecodeRequest,
    responses((status = 200, description = "The fields and what they mean", body = Decoded)))]
pub async fn decode(
    dictionary: Result<Service<DictionaryService>, ApiError>,
    Json(request): Json<DecodeRequest>,
) -> Result<Json<Decoded>, ApiError> {
    Ok(Json(Decoded::of(&request.cpi, &dictionary?.0.current())?))
}

/// Encodes named fields as a canonical identifier. Accepts the `fields` of a `:decode` response, or the whole response.
#[utoipa::path(post, path = "/v1/identifiers:encode", tag = "identifiers",
    request_body(content = ref("#/components/schemas/CpiFields")),
    responses((status = 200, description = "The text", body = Encoded)))]
pub async fn encode(
    dictionary: Result<Service<DictionaryService>, ApiError>,
    Json(request): Json<serde_json::Value>,
) -> Result<Json<Encoded>, ApiError> {
    Ok(Json(Encoded::of(request, &dictionary?.0.current())?))
}
