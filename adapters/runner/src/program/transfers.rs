//! The steps around the command: unpacking archives and downloading before it, and uploading after it.
//!
//! Each runs on a thread of its own, so that the runner keeps serving its connection.

use super::Setting;
use super::mounts::DataMount;
use super::shared::SharedFolder;
use super::store::GatewayStore;
use crate::proto;
use adapter_contract::job::RunOptions;
use adapter_contract::ticket::PROXY_VARIABLE;
use adapter_dial::Proxy;
use adapter_files::archive::{self, Limits, UnpackOptions};
use adapter_files::folder::is_pattern;
use adapter_files::remote::{self, Settings, UploadEvent, UploadingRun};
use adapter_protocol::wire::{MOUNTS_VARIABLE, read_mounts};
use cpi::reason::{Reason, ReasonCode};
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Where an input is stored, unless it is unpacked as it arrives. Archives stay outside the command's folder.
pub(super) fn input_path(folder: &Path, order: &proto::Order, index: usize) -> PathBuf {
    let path = &order.inputs[index].path;
    if order.options.iter().flat_map(|options| &options.archives).any(|archive| archive.input == *path) {
        folder.join(format!("archive-{index}"))
    } else {
        folder.join("work").join(path)
    }
}

/// A step in progress.
pub(super) struct Transfer {
    thread: JoinHandle<Result<(), Reason>>,
    cancel: Arc<AtomicBool>,
    /// Why it was stopped.
    cause: Option<Reason>,
    until: Option<Instant>,
}

/// A line about the current transfer; empty if there is none.
pub(super) type Progress = Arc<watch::Sender<String>>;

impl Transfer {
    /// Fills the command's folder. The inputs must have been fetched.
    pub fn prepare(setting: &Setting, order: &proto::Order, options: &RunOptions) -> Self {
        let store = Arc::clone(&setting.store);
        let progress = Arc::clone(&setting.progress);
        let download_digest = Arc::clone(&setting.download_digest);
        let namespace = setting.mounts.clone();
        let shared = setting.shared.get().cloned();
        let (folder, wanted, needed) = (setting.folder().to_owned(), order.clone(), options.clone());
        let has_urls = !options.downloads.is_empty() || !options.uploads.is_empty();
        let limit = has_urls.then(|| Duration::from_millis(order.max_runtime_ms));
        Self::start(order, options, None, limit, progress, move |settings, progress| {
            unpack(&folder, &wanted, &needed, &store, shared.as_deref(), &settings.cancel)?;
            let mounts = read_mounts(wanted.env.get(MOUNTS_VARIABLE).cloned())
                .map_err(|error| Reason::new(ReasonCode::StartFailed, error.to_string()))?;
            super::mounts::link(&folder, &mounts, DataMount::of(&wanted)?, namespace.as_ref())?;
            remote::check_uploads(&folder.join("work"), &needed.uploads, settings, progress)?;
            let digest = remote::download_for_run(&folder.join("work"), &needed, None, settings, progress)?;
            download_digest.get_or_init(|| digest.to_string());
            shared.as_deref().map_or(Ok(()), SharedFolder::create)?;
            super::outputs::ending(&folder, &wanted, &needed).record_inputs();
            super::checkpoints::prepare_paths(&folder, &wanted, &needed).map_err(|error| {
                Reason::new(ReasonCode::StartFailed, format!("failed to prepare the checkpoint's paths: {error}"))
            })?;
            Ok(())
        })
    }

    /// Sends the uploads, and reports each to `events`.
    #[expect(clippy::too_many_arguments, reason = "they have no common owner")]
    pub fn upload(
        work: &Path,
        order: &proto::Order,
        options: &RunOptions,
        run: Option<UploadingRun>,
        rank: Option<adapter_files::ranks::Rank>,
        limit: Duration,
        progress: Progress,
        events: std::sync::mpsc::Sender<UploadEvent>,
    ) -> Self {
        let (work, uploads) = (work.to_owned(), options.uploads.clone());
        Self::start(order, options, run, Some(limit), progress, move |settings, progress| {
            remote::upload_of_rank(&work, &uploads, rank, settings, progress, &|event| drop(events.send(event)))
        })
    }

    fn start(
        order: &proto::Order,
        options: &RunOptions,
        run: Option<UploadingRun>,
        limit: Option<Duration>,
        progress: Progress,
        step: impl FnOnce(&Settings, &mut dyn FnMut(&str)) -> Result<(), Reason> + Send + 'static,
    ) -> Self {
        // The job's own environment has the platform's proxy settings.
        let own = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let secrets = options.secrets.env.iter().chain(&options.secrets.storage);
        let secrets = secrets.map(|(name, value)| (name.clone(), String::from_utf8_lossy(value.expose()).into_owned()));
        let own = own.filter(|(name, _)| !name.starts_with("AWS_"));
        // Every other proxy variable takes precedence over `ALL_PROXY`.
        let proxy = std::env::var(PROXY_VARIABLE).ok().and_then(|url| Proxy::parse(PROXY_VARIABLE, &url).ok());
        let proxy = proxy.map(|proxy| ("ALL_PROXY".to_owned(), proxy.url()));
        let settings = Settings {
            env: proxy.into_iter().chain(own).chain(order.env.clone()).chain(secrets).collect(),
            run,
            ..Settings::default()
        };
        let cancel = Arc::clone(&settings.cancel);
        let thread = tokio::task::spawn_blocking(move || {
            let done = step(&settings, &mut |text| drop(progress.send_replace(text.to_owned())));
            progress.send_replace(String::new());
            done
        });
        Self { thread, cancel, cause: None, until: limit.and_then(|limit| Instant::now().checked_add(limit)) }
    }

    /// Ends the step early. The first cause is kept.
    pub fn stop(&mut self, cause: Reason) {
        self.cause.get_or_insert(cause);
        self.cancel.store(true, Ordering::Relaxed);
    }

    /// Waits for the result. Cancel safe, but must not be called again after it has returned.
    pub async fn finished(&mut self) -> Result<(), Reason> {
        let joined = match self.until {
            Some(until) => tokio::time::timeout_at(until.into(), &mut self.thread).await.ok(),
            None => Some((&mut self.thread).await),
        };
        let joined = match joined {
            Some(joined) => joined,
            None => {
                self.stop(Reason::new(ReasonCode::TimeLimit, "in a transfer"));
                (&mut self.thread).await
            }
        };
        let done = joined.unwrap_or_else(|error| Err(Reason::new(ReasonCode::Internal, error.to_string())));
        self.cause.take().map_or(done, Err)
    }
}

/// Unpacks and deletes the archives that arrived as files, then creates the folders that hold outputs.
fn unpack(
    folder: &Path,
    order: &proto::Order,
    options: &RunOptions,
    store: &Arc<GatewayStore>,
    shared: Option<&SharedFolder>,
    is_cancelled: &Arc<AtomicBool>,
) -> Result<(), Reason> {
    let work = folder.join("work");
    for wanted in options.archives.iter().skip(super::arrivals::streamed(order, options).len()) {
        let lost = |error: io::Error| Reason::new(ReasonCode::InputLost, format!("input {}: {error}", wanted.input));
        let index = order.inputs.iter().position(|input| input.path == wanted.input);
        let path = input_path(folder, order, index.ok_or_else(|| lost(io::ErrorKind::NotFound.into()))?);
        let file = File::open(&path).map_err(lost)?;
        // Only sparse entries can be longer than their archive.
        let limits = Limits::bytes(file.metadata().map_err(lost)?.len());
        let settings = UnpackOptions { limits, ..UnpackOptions::default() };
        adapter_files::checkpoint::clear_for_restore(&work, wanted).map_err(|error| error.reason())?;
        if let Some(checkpoint) = adapter_files::checkpoint::restored_in_chunks(wanted, &path) {
            store.restore(folder, &wanted.into, &checkpoint, shared, is_cancelled).map_err(|error| {
                let reason = adapter_files::delivery::adapter_error(error).reason;
                Reason::new(reason.code, format!("failed to restore the checkpoint: {}", reason.detail))
            })?;
        } else {
            archive::unpack(BufReader::new(file), &work, &wanted.into, &settings).map_err(|error| error.reason())?;
        }
        let _ = std::fs::remove_file(path);
    }
    let outputs = order.outputs.iter().map(|output| &output.path);
    let paths = outputs.chain(options.uploads.iter().map(|upload| &upload.path));
    let parents = paths.filter_map(|path| Path::new(path).parent()?.to_str());
    for parent in parents.filter(|parent| !parent.is_empty() && !is_pattern(parent) && !work.join(parent).is_dir()) {
        // An empty archive creates the folder without following a link that leaves `work`.
        archive::unpack(io::empty(), &work, parent, &UnpackOptions::default()).map_err(|error| error.reason())?;
    }
    Ok(())
}
