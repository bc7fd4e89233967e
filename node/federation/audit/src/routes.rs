//! `/v1/audit`: search, export and verification of the audit log.

use crate::search::{self, Filter, Position};
use crate::{Audit, export};
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use node_api::audit::{AuditCheckpoint, AuditEntry, AuditOutcome, AuditReport};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_telemetry::spawn::spawn_blocking;
use serde::Deserialize;
use std::io::{self, BufWriter};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

/// An export ends if its client reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => Region(Audit),
        get => Region(Audit),
        download => Region(Audit),
        verify => Region(Audit),
        checkpoints => Region(Audit),
    ]
}

/// Declares a query with the filter's parameters and its own. `deny_unknown_fields` rules out `flatten`.
macro_rules! filter_query {
    ($name:ident { $($own:tt)* }) => {
        #[derive(Debug, Deserialize, IntoParams)]
        #[into_params(parameter_in = Query)]
        #[serde(deny_unknown_fields)]
        struct $name {
            /// Only records from this time on, RFC 3339.
            #[param(value_type = Option<String>, format = DateTime)]
            since: Option<jiff::Timestamp>,
            /// Only records before this time, RFC 3339.
            #[param(value_type = Option<String>, format = DateTime)]
            until: Option<jiff::Timestamp>,
            /// Only those of this user.
            principal: Option<String>,
            /// Only those of this project.
            project: Option<String>,
            /// Only those with this outcome.
            #[param(inline)]
            outcome: Option<AuditOutcome>,
            /// Only those from this IP address.
            #[param(value_type = Option<String>)]
            address: Option<IpAddr>,
            /// Only those whose route template or path starts with this.
            route: Option<String>,
            /// Only those with this trace id.
            trace_id: Option<String>,
            /// Only those of this token or session.
            token_id: Option<String>,
            $($own)*
        }

        impl $name {
            fn filter(&self, state: &AppState) -> Filter {
                let region = format!("@{}", state.region());
                Filter {
                    since: self.since,
                    until: self.until,
                    principal: self.principal.as_ref().map(|name| name.strip_suffix(&region).unwrap_or(name).to_owned()),
                    project: self.project.clone(),
                    outcome: self.outcome,
                    address: self.address.map(|address| address.to_canonical().to_string()),
                    route: self.route.clone(),
                    trace_id: self.trace_id.as_ref().map(|id| id.to_ascii_lowercase()),
                    token_id: self.token_id.clone(),
                }
            }
        }
    };
}

filter_query!(ListQuery {
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
});

filter_query!(ExportQuery {
    /// Return CSV instead of JSON lines.
    #[serde(default)]
    csv: bool,
});

/// Searches the audit log, newest first. A page may be short or empty although more records match.
#[utoipa::path(get, path = "/v1/audit", tag = "audit", params(ListQuery),
    responses((status = 200, description = "A page", body = Page<AuditEntry>)))]
async fn list(
    State(state): State<AppState>,
    Service(audit): Service<Arc<Audit>>,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<AuditEntry>>, ApiError> {
    let filter = query.filter(&state);
    // A client may compute a relative time again for each page.
    let name = format!("audit {:?}", Filter { since: None, until: None, ..filter.clone() });
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &name)?;
    let position: Option<Position> = match page.after.as_deref().map(<[u8]>::as_chunks) {
        None => None,
        Some((&[file, offset], [])) => Some([file, offset]),
        Some(_) => return Err(ApiError::new(Code::InvalidPageToken, "`page_token` was not given by this list")),
    };
    let limit = page.limit;
    let (items, next) = audit.read(move |files, _| search::page(files, &filter, position, limit)).await?;
    Ok(Json(Page { items, next_page_token: next.map(|next| page.token(next.as_flattened())), total: None }))
}

/// Returns one audit record.
#[utoipa::path(get, path = "/v1/audit/{seq}", tag = "audit",
    params(("seq" = u64, Path, description = "Its sequence number")),
    responses((status = 200, description = "The record", body = AuditEntry)))]
async fn get(Service(audit): Service<Arc<Audit>>, Path(seq): Path<u64>) -> Result<Json<AuditEntry>, ApiError> {
    let found = audit.read(move |files, _| search::find(files, seq)).await?;
    found.map(Json).ok_or_else(|| ApiError::not_found(format!("audit record {seq}")))
}

/// Passes what a blocking thread writes to a response body.
struct BodyWriter(mpsc::Sender<io::Result<Bytes>>);

impl io::Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.send_timeout(Ok(Bytes::copy_from_slice(bytes)), STALL_TIMEOUT);
        tokio::runtime::Handle::current().block_on(sent).map_err(|_| io::Error::other("the client stopped reading"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Exports the audit log, oldest first. Unfiltered JSON lines end with a signed checkpoint, and can be verified.
#[utoipa::path(get, path = "/v1/audit:export", tag = "audit", params(ExportQuery),
    responses((status = 200, description = "The records", content((String = "application/x-ndjson"), (String = "text/csv")))))]
async fn download(
    State(state): State<AppState>,
    Service(audit): Service<Arc<Audit>>,
    Query(query): Query<ExportQuery>,
) -> Result<Response, ApiError> {
    let (permit, filter, is_csv) = (audit.export_permit()?, query.filter(&state), query.csv);
    let (files, head) = audit.snapshot().await?;
    let (sender, pieces) = mpsc::channel(4);
    let written = spawn_blocking(move || {
        let (_permit, out) = (permit, BufWriter::with_capacity(64 << 10, BodyWriter(sender)));
        if is_csv { export::csv(&files, &filter, out) } else { export::json_lines(&files, &filter, head, out) }
    });
    // After a failure the body ends with an error, so that it cannot be taken for complete.
    let body = futures::stream::unfold(Some((pieces, written)), |open| async move {
        let (mut pieces, written) = open?;
        match pieces.recv().await {
            Some(piece) => Some((piece, Some((pieces, written)))),
            None => written.await.map_err(io::Error::other).flatten().err().map(|error| (Err(error), None)),
        }
    });
    let kind = if is_csv { "text/csv; charset=utf-8" } else { "application/x-ndjson" };
    Ok(([(header::CONTENT_TYPE, kind)], Body::from_stream(body)).into_response())
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct VerifyQuery {
    /// Ignore damage and checkpoints before this record.
    from: Option<u64>,
}

/// Verifies the audit log's hash chain against the checkpoints that this node and its peers hold.
#[utoipa::path(get, path = "/v1/audit:verify", tag = "audit", params(VerifyQuery),
    responses((status = 200, description = "The result, also if the log is damaged", body = AuditReport)))]
async fn verify(
    Service(audit): Service<Arc<Audit>>,
    Query(query): Query<VerifyQuery>,
) -> Result<Json<AuditReport>, ApiError> {
    Ok(Json(audit.verify(query.from.unwrap_or(0)).await?))
}

/// Lists the audit checkpoints that this node holds for a region.
#[utoipa::path(get, path = "/v1/audit/checkpoints/{region}", tag = "audit",
    params(("region" = String, Path, description = "The region that signed them"), PageQuery),
    responses((status = 200, description = "A page", body = Page<AuditCheckpoint>)))]
async fn checkpoints(
    Service(audit): Service<Arc<Audit>>,
    Path(region): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<AuditCheckpoint>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("audit checkpoints {region}"))?;
    let (items, next) = audit.held(&region, page.after.as_deref().unwrap_or_default(), page.limit)?;
    Ok(Json(Page { items, next_page_token: next.map(|next| page.token(&next)), total: None }))
}
