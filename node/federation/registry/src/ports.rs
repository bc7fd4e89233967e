//! Implements the HTTP service traits for this crate's services, and maps their errors to API errors.

use crate::dictionary::{DictionaryService, PublishError};
use crate::identifiers::{FindIdentifiers, IdentifierError, IdentifierService, WrittenIdentifier};
use crate::interface::{Registry, RegistryError};
use async_trait::async_trait;
use cpi::dictionary::Dictionary;
use cpi::ids::StableKey;
use cpi::reason::ReasonCode;
use node_api::identifiers::{
    FreshnessView, IdentifierView, RegistrationAck, RegistryStatusView, ReleaseView, ResolvedView, RevisionView,
    StatisticsRow,
};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_http::ports::{DictionaryPort, IdentifierPort, RegistryPort, Search, Selector, Written};
use std::sync::Arc;
use tokio::sync::watch;

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        let detail = error.to_string();
        match error {
            RegistryError::NoQuorum => Self::new(Code::Unavailable, detail).reason(ReasonCode::NoQuorum),
            RegistryError::Timeout { .. } => Self::new(Code::Timeout, detail),
            RegistryError::Busy => Self::new(Code::Busy, detail).reason(ReasonCode::Busy),
            RegistryError::Failed(_) => Self::new(Code::Internal, detail),
        }
    }
}

impl From<IdentifierError> for ApiError {
    fn from(error: IdentifierError) -> Self {
        let detail = error.to_string();
        match error {
            IdentifierError::Cpi(error) => error.into(),
            IdentifierError::Filter(error) => error.into(),
            IdentifierError::NotFound { .. } => Self::new(Code::NotFound, detail),
            IdentifierError::Dimension { .. } => Self::parameter("group_by", detail),
            IdentifierError::TooMany { .. } => Self::parameter("filter", detail),
            IdentifierError::TooMuch { .. } => Self::new(Code::TooLarge, detail),
            IdentifierError::Refused(refusal) => refusal.into(),
            IdentifierError::Registry(error) => error.into(),
        }
    }
}

impl From<PublishError> for ApiError {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Load(error) => Self::field(node_api::problem::FieldError::new("release", error.to_string())),
            PublishError::Refused(refusal) => refusal.into(),
            PublishError::Registry(error) => error.into(),
        }
    }
}

#[async_trait]
impl IdentifierPort for IdentifierService {
    fn freshness(&self) -> FreshnessView {
        self.registry().freshness()
    }

    async fn catch_up(&self) -> Result<(), ApiError> {
        Ok(self.registry().catch_up().await?)
    }

    fn resolve(&self, selector: &Selector, at_ms: Option<u64>) -> Result<ResolvedView, ApiError> {
        Ok(match selector {
            Selector::Key(key) => IdentifierService::resolve(self, *key, at_ms)?,
            Selector::Text(text) => self.resolve_text(text, at_ms)?,
        })
    }

    fn resolve_json(&self, selector: &Selector, at_ms: Option<u64>) -> Result<Vec<u8>, ApiError> {
        let (key, asked) = match selector {
            Selector::Key(key) => (*key, None),
            Selector::Text(text) => self.parse_asked(text)?,
        };
        Ok(self.resolve_to_json(key, asked, at_ms)?)
    }

    fn get(&self, key: StableKey, at_ms: Option<u64>) -> Result<IdentifierView, ApiError> {
        Ok(IdentifierService::get(self, key, at_ms)?)
    }

    fn get_or_pending(&self, key: StableKey) -> Result<IdentifierView, ApiError> {
        Ok(IdentifierService::get_or_pending(self, key)?)
    }

    fn search(&self, search: &Search, page: &PageRequest) -> Result<Page<IdentifierView>, ApiError> {
        let state = search.state.as_deref().unwrap_or("active");
        let find = FindIdentifiers {
            prefix: search.prefix.clone(),
            filter: search.filter.clone(),
            retired: state == "all",
            only_retired: state == "retired",
            limit: page.limit,
            after: page.after.clone(),
        };
        if state == "pending" {
            let place = |view: &IdentifierView| format!("{}\n{}\n{:020}", view.cpi, view.owner, view.revision);
            let mut all = self.waiting(&find)?;
            all.sort_by_key(place);
            return Ok(page.cut(all, place));
        }
        let (items, next) = IdentifierService::search(self, &find)?;
        Ok(Page { items, next_page_token: next.map(|place| page.token(&place)), total: None })
    }

    fn history(&self, key: StableKey, page: &PageRequest) -> Result<Page<RevisionView>, ApiError> {
        let all = IdentifierService::history(self, key)?;
        Ok(page.cut(all, |revision| format!("{:020}", revision.revision)))
    }

    fn statistics(&self, group_by: &[String], filter: Option<&str>) -> Result<Vec<StatisticsRow>, ApiError> {
        Ok(IdentifierService::statistics(self, group_by, filter)?)
    }

    async fn register(&self, text: &str, key: Option<StableKey>) -> Result<Written, ApiError> {
        self.check_registration(text)?;
        let written = IdentifierService::register(self, text, key).await?;
        Ok(Written { view: written.view, committed: written.committed })
    }

    async fn register_briefly(&self, text: &str) -> Result<RegistrationAck, ApiError> {
        self.check_registration(text)?;
        Ok(IdentifierService::register_briefly(self, text).await?)
    }

    async fn register_many(&self, texts: &[String]) -> Result<Vec<Result<Written, ApiError>>, ApiError> {
        let checks: Vec<_> = texts.iter().map(|text| self.check_registration(text)).collect();
        let allowed = texts.iter().zip(&checks).filter(|(_, check)| check.is_ok());
        let allowed: Vec<String> = allowed.map(|(text, _)| text.clone()).collect();

        let mut responses = IdentifierService::register_many(self, &allowed).await?.into_iter();
        let one = |written: WrittenIdentifier| Written { view: written.view, committed: written.committed };
        let mut next = || responses.next().expect("one result for each identifier").map(one).map_err(ApiError::from);
        Ok(checks.into_iter().map(|check| check.and_then(|()| next())).collect())
    }

    async fn revise(&self, key: StableKey, text: &str, expected_revision: u64) -> Result<Written, ApiError> {
        self.check_change(key, Some(text))?;
        let written = IdentifierService::revise(self, key, text, expected_revision).await?;
        Ok(Written { view: written.view, committed: written.committed })
    }

    async fn retire(
        &self,
        key: StableKey,
        expected_revision: u64,
        successor: Option<StableKey>,
    ) -> Result<Written, ApiError> {
        self.check_change(key, None)?;
        let written = IdentifierService::retire(self, key, expected_revision, successor).await?;
        Ok(Written { view: written.view, committed: written.committed })
    }
}

/// Implements `DictionaryPort`.
pub struct Dictionaries {
    /// Holds the active release.
    pub service: DictionaryService,
    /// Stores all releases.
    pub registry: Arc<dyn Registry>,
}

#[async_trait]
impl DictionaryPort for Dictionaries {
    fn current(&self) -> Arc<Dictionary> {
        self.service.current()
    }

    fn releases(&self) -> Vec<ReleaseView> {
        self.service.releases(&self.registry.reader())
    }

    fn document(&self, release: u32) -> Option<Vec<u8>> {
        self.registry.reader().release(release)
    }

    async fn publish(&self, document: &[u8]) -> Result<ReleaseView, ApiError> {
        Ok(self.service.publish(&self.registry, document).await?)
    }
}

/// Implements `RegistryPort`.
pub struct RegistryService(pub Arc<dyn Registry>);

#[async_trait]
impl RegistryPort for RegistryService {
    fn status(&self) -> RegistryStatusView {
        self.0.status()
    }

    async fn snapshot(&self) -> Result<(String, u64), ApiError> {
        let (path, index) = self.0.snapshot().await?;
        Ok((path.display().to_string(), index))
    }

    fn watch_applied(&self) -> watch::Receiver<u64> {
        self.0.watch_applied()
    }
}
