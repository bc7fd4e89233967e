//! Selects the calls to audit and builds their records.
//!
//! A new route needs no code here: any method but `GET` and `HEAD` counts as an administrative change, which is on disk
//! before it is acknowledged, and every denial is recorded. So are the reads of users' content, in `CONTENT_ROUTES`.

mod notes;
mod redact;

pub(crate) use notes::note_body;
pub use notes::{hidden, hidden_if, note, note_access, note_login, note_principal, note_project, omit};

use crate::address::client_address;
use crate::audit::reads::CONTENT_ROUTES;
use crate::audit::{AuditLog, FlushError};
use crate::caller::Caller;
use crate::state::AppState;
use axum::extract::Request;
use axum::http::Method;
use axum::response::Response;
use node_api::audit::{AuditEntry, AuditOutcome};
use node_api::auth::CALLBACK_ROUTE;
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_telemetry::trace::TraceId;
use notes::{NOTES, Notes};
use std::net::IpAddr;
use std::sync::Arc;

/// Routes that change nothing although their method is `POST`. Only their denials and logins are recorded.
const READS: &[&str] = &[
    "/v1/identifiers:resolve",
    "/v1/identifiers:decode",
    "/v1/identifiers:encode",
    "/v1/plans",
    "/v1/project-invitations:inspect",
    "/v1/tasks:validate",
    "/v1/tasks:estimate",
    "/v1/tasks/{id}/extend:quote",
    "/v1/bookings:estimate",
    "/v1/services:estimate",
    "/v1/datasets/{dataset}/versions:estimate",
    "/v1/volumes:estimate",
    "/v1/volumes/{volume}/snapshots:estimate",
    "/v1/workspaces:estimate",
    "/v1/tasks:quote",
    "/v1/tasks/{id}/retry:quote",
    "/v1/workspaces:quote",
    "/v1/workspaces/{workspace}/start:quote",
    "/v1/workspaces/{workspace}/extend:quote",
    "/v1/services:quote",
    "/v1/machines:quote",
    "/v1/bookings:quote",
    "/v1/services/{service}/scale:quote",
    "/v1/services/{service}/rollback:quote",
    "/v1/services/{service}/restart:quote",
    "/v1/machines/{machine}/start:quote",
    "/v1/machines/{machine}/resize:quote",
    "/v1/bookings/{booking}/extend:quote",
    "/v1/volumes:quote",
    "/v1/volumes/{volume}/snapshot-settings:quote",
    "/v1/datasets/{dataset}/copy:quote",
    "/v1/operations:quote",
    "/v1/credit/probes:quote",
    "/v1/volumes/{volume}/resize:quote",
    "/v1/artifacts:missing",
    "/v1/scheduling-policy:preview",
    "/v1/sso/device",
    "/v1/sso/device:poll",
    CALLBACK_ROUTE,
];
/// Prefixes of routes whose changes arrive at a high rate, and do not wait for the disk.
const HIGH_RATE: &[&str] = &["/v1/tasks", "/v1/artifacts", "/v1/identifiers"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Read,
    HighRate,
    Administrative,
}

/// The audit of one call. If it is dropped unfinished, because the client disconnected, it still records a change.
pub(crate) struct Audited<'a> {
    /// `None` without a log, and once the call is finished.
    log: Option<&'a AuditLog>,
    class: Class,
    time: jiff::Timestamp,
    trace: TraceId,
    method: Method,
    route: &'a str,
    path: &'a str,
    address: Option<IpAddr>,
    is_dry_run: bool,
    caller: Option<Caller>,
    notes: Notes,
}

impl<'a> Audited<'a> {
    pub fn begin(state: &'a AppState, request: &Request, trace: TraceId, route: &'a str, path: &'a str) -> Self {
        let method = request.method().clone();
        let class = if matches!(method, Method::GET | Method::HEAD) || route.is_empty() || READS.contains(&route) {
            Class::Read
        } else if HIGH_RATE.iter().any(|prefix| route.starts_with(prefix)) {
            Class::HighRate
        } else {
            Class::Administrative
        };
        Self {
            log: state.extension(),
            class,
            time: timestamp(),
            trace,
            method,
            route,
            path,
            address: client_address(state, request),
            is_dry_run: request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "dry_run=true")),
            caller: None,
            notes: Notes::default(),
        }
    }

    /// Runs `step` so that it can add notes.
    pub fn during<T>(&self, step: impl FnOnce() -> T) -> T {
        NOTES.sync_scope(self.notes.clone(), step)
    }

    /// Wraps the handler so that it can add notes.
    pub fn scope<F: Future>(&self, handler: F) -> impl Future<Output = F::Output> + use<F> {
        NOTES.scope(self.notes.clone(), handler)
    }

    pub fn identify(&mut self, caller: Option<&Caller>) {
        self.caller = caller.cloned();
        let mut draft = self.notes.lock();
        draft.reads_bodies = caller.is_some() && self.class != Class::Read;
        draft.is_patch = self.method == Method::PATCH;
    }

    /// Holds a change back while the log is behind, and refuses an administrative one while it cannot be written.
    pub async fn before_change(&self) -> Result<(), ApiError> {
        match (self.log, self.class) {
            (Some(log), Class::Administrative) => {
                log.check().await.map_err(|error| unwritable("nothing was changed", &error))
            }
            (Some(log), Class::HighRate) => {
                log.wait_for_room().await;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Records the call. Replaces the success of an administrative change by an error if its record is not on disk.
    pub async fn finish(&mut self, answer: Result<Response, ApiError>) -> Result<Response, ApiError> {
        let Some(log) = self.log.take() else { return answer };
        let (status, code) = match &answer {
            Ok(response) => {
                (response.status().as_u16(), response.extensions().get::<Arc<ApiError>>().map(|error| error.code))
            }
            Err(error) => (error.code.status(), Some(error.code)),
        };
        let (is_hidden, is_login) = {
            let draft = self.notes.lock();
            (draft.is_hidden, draft.is_login)
        };
        let outcome = match code {
            Some(Code::RateLimited) => AuditOutcome::Denied,
            Some(_) if is_hidden => AuditOutcome::Denied,
            Some(Code::Timeout) => AuditOutcome::Unknown,
            _ => AuditOutcome::of(Some(status)),
        };
        let (is_authenticated, is_change) = (self.caller.is_some(), self.class != Class::Read);
        let entry =
            || AuditEntry { error: code.map(|code| code.text().to_owned()), ..self.entry(Some(status), outcome) };
        match outcome {
            AuditOutcome::Ok if is_login || (is_authenticated && self.class == Class::Administrative) => {
                let committed = log.commit(entry()).await;
                committed.map_err(|error| unwritable("the change was made but is not recorded yet", &error))?;
            }
            AuditOutcome::Ok if self.method == Method::GET && CONTENT_ROUTES.contains(&self.route) => {
                log.push_read(entry()).await;
            }
            AuditOutcome::Ok | AuditOutcome::Unknown if is_authenticated && is_change => log.push(entry()),
            AuditOutcome::Denied => log.push_or_count(entry(), is_authenticated),
            AuditOutcome::Failed if is_authenticated && is_change => log.push_or_count(entry(), true),
            AuditOutcome::Ok if is_change => log.push_or_count(entry(), false),
            _ => {}
        }
        answer
    }

    fn entry(&self, status: Option<u16>, outcome: AuditOutcome) -> AuditEntry {
        let mut entry = AuditEntry {
            time: self.time,
            trace_id: self.trace.to_string(),
            method: redact::text(self.method.as_str()).chars().take(16).collect(),
            route: self.route.to_owned(),
            path: redact::path(self.path),
            status,
            outcome: Some(outcome),
            address: self.address.map(|address| address.to_string()),
            ..std::mem::take(&mut self.notes.lock().entry)
        };
        if let Some(caller) = &self.caller {
            entry.principal = caller.user().to_owned();
            entry.token_id = caller.credential().map(|credential| credential.id.clone());
            let mut segments = self.route.split('/').zip(self.path.split('/'));
            if let Some((_, project)) = segments.find(|(name, _)| *name == "{project}") {
                entry.project.get_or_insert_with(|| redact::path(project));
            }
        }
        if self.is_dry_run {
            notes::add(&mut entry, "dry_run", true.into());
        }
        entry
    }
}

impl Drop for Audited<'_> {
    fn drop(&mut self) {
        if let Some(log) = self.log
            && (self.notes.lock().is_login || (self.caller.is_some() && self.class != Class::Read))
        {
            log.push(self.entry(None, AuditOutcome::Unknown));
        }
    }
}

fn unwritable(consequence: &str, error: &FlushError) -> ApiError {
    ApiError::new(Code::DiskFull, format!("{consequence}, because {error}"))
}
