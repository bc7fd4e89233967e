//! The operator's settings for the cache, and the view of what the region holds.

use crate::rows::{COPIES, SETTINGS};
use crate::{Datasets, failed};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::reason::Reason;
use node_api::datasets::{DatasetCacheSettings, DatasetCacheView, HeldDatasetView};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::rfc3339;
use node_telemetry::spawn::{spawn_blocking, spawn_task};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

const ITEMS_MAX: usize = 1000;
/// How long a request waits for a deletion. It is below the default timeout of requests.
const DROP_WAIT: Duration = Duration::from_secs(25);

impl Datasets {
    pub(crate) fn settings(&self) -> Result<DatasetCacheSettings, Reason> {
        Ok(SETTINGS.get(self.records(), &()).map_err(failed)?.unwrap_or_default())
    }

    /// Blocking.
    pub(crate) fn apply(&self, settings: &DatasetCacheSettings) -> Result<(), Reason> {
        let cache = &self.parts.cache;
        cache.own().set_limit(settings.size_bytes);
        let shared = settings.shared_dir.as_deref().map(Path::new);
        // A file system that is not mounted must not be replaced by a folder on the node's disk.
        let shared = shared.map(|dir| dir.metadata().map(|_| (dir, &settings.shared_pools[..]))).transpose();
        shared.and_then(|shared| cache.share(shared)).map_err(|error| {
            let dir = settings.shared_dir.as_deref().unwrap_or_default();
            Reason::new(cpi::reason::ReasonCode::InvalidTask, format!("the shared cache {dir} cannot be used: {error}"))
        })?;
        if let Some(shared) = cache.shared() {
            shared.set_limit(settings.shared_size_bytes);
        }
        Ok(())
    }

    /// Returns an absolute path, without links if it exists here, that is apart from the node's data folder. Blocking.
    pub(crate) fn outside_data_dir(&self, field: &str, text: &str) -> Result<PathBuf, ApiError> {
        let (path, wrong) = (Path::new(text), |why: &str| ApiError::field(FieldError::new(field, why)));
        let is_plain = text.len() <= 1024 && !text.contains(char::is_control);
        if !is_plain || !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return Err(wrong("expected an absolute path without `..`"));
        }
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let (path, data_dir) = (real(path), real(&self.parts.data_dir));
        if path.starts_with(&data_dir) || data_dir.starts_with(&path) {
            return Err(wrong("must be neither in the node's data folder nor above it"));
        }
        Ok(path)
    }

    pub(crate) async fn set_settings(self: Arc<Self>, settings: DatasetCacheSettings) -> Result<(), ApiError> {
        let (this, new) = (Arc::clone(&self), settings.clone());
        let apply = move || -> Result<(), ApiError> {
            if let Some(text) = &new.shared_dir {
                let dir = this.outside_data_dir("shared_dir", text)?;
                let wrong = |why: String| ApiError::field(FieldError::new("shared_dir", why));
                let mut entries = dir.read_dir().map_err(|error| wrong(format!("the node cannot list it: {error}")))?;
                if entries.next().is_some() && !dir.join("index").is_dir() {
                    return Err(wrong("expected an empty folder, which the cache takes over".to_owned()));
                }
            }
            this.apply(&new).map_err(|reason| ApiError::field(FieldError::new("shared_dir", reason.detail)))?;
            Ok(this.parts.cache.sweep(Duration::MAX, |_| true).map_err(failed)?)
        };
        spawn_blocking(apply).await.map_err(failed)??;
        Ok(SETTINGS.store(self.records(), &(), &settings).await.map_err(failed)?)
    }

    /// Deletes all that is stored for another region. Many files take minutes, so the deletion outlasts its caller.
    pub(crate) async fn drop_guest(self: &Arc<Self>, home: MemberId) -> Result<(), ApiError> {
        let this = Arc::clone(self);
        let deletion = spawn_task(async move { this.drop_copies_of(home).await });

        let Ok(ended) = tokio::time::timeout(DROP_WAIT, deletion).await else {
            let error = ApiError::new(Code::Busy, "the deletion continues in the background");
            return Err(error.hint("`causeway data cache` shows what is left."));
        };
        Ok(ended.map_err(failed)??)
    }

    async fn drop_copies_of(&self, home: MemberId) -> Result<(), Reason> {
        let copies: Vec<_> = COPIES.rows(self.records()).within(&home).collect::<Result<_, _>>().map_err(failed)?;
        for ((_, id), copy) in copies {
            self.drop_copy(home, id, copy.content).await?;
        }
        Ok(())
    }

    pub(crate) fn cache_view(&self) -> Result<DatasetCacheView, Reason> {
        let (mut view, own) = (DatasetCacheView::default(), self.parts.cache.own());
        (view.settings, view.limit_bytes) = (self.settings()?, own.limit_bytes().map_err(failed)?);
        view.used_bytes = own.list().iter().map(|(_, folder)| folder.size_bytes).sum();
        (view.guest_bytes, view.guest_limit_bytes) = self.guest_bytes()?;
        let mut items = Vec::new();
        let mut add = |label: String, place: &str, size_bytes: u64, runs: usize, at_ms: u64| {
            let mut item = HeldDatasetView::default();
            (item.label, item.place, item.size_bytes) = (label, place.to_owned(), size_bytes);
            (item.runs, item.used_at) = (runs as u64, rfc3339(Timestamp(at_ms)));
            items.push(item);
        };
        for (place, cache) in [("cache", Some(own.clone())), ("shared", self.parts.cache.shared())] {
            for (_, folder) in cache.map(|cache| cache.list()).unwrap_or_default() {
                let at_ms = folder.used.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
                add(folder.label, place, folder.size_bytes, folder.runs, at_ms);
            }
        }
        for row in COPIES.rows(self.records()) {
            let ((home, _), copy) = row.map_err(failed)?;
            if home != self.me && copy.lent_from.is_none() {
                add(
                    format!("{} of {}", copy.label, self.region(home)),
                    "stored",
                    copy.content.size_bytes,
                    0,
                    copy.made_ms,
                );
            }
        }
        items.sort_by_key(|item| std::cmp::Reverse(item.size_bytes));
        items.truncate(ITEMS_MAX);
        view.items = items;
        Ok(view)
    }
}
