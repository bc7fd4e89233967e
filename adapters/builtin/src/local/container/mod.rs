//! Container images. podman or Docker pulls and flattens an image, and it becomes the root of the ordinary sandbox.
//!
//! The engine runs nothing. A run with an image is therefore a child of its supervisor like any other, with the same
//! limits, network, devices, secrets and lease. `supervisor/run/pull.rs` calls [`Pull`]; `supervisor/image.rs` mounts
//! the result.

mod cache;
mod engine;
mod names;
mod reference;
mod start;

pub use cache::unpack as unpack_image;
pub(crate) use cache::{Access, IMAGE_GID, UnusedImages};
pub(crate) use engine::Cancel;
pub(crate) use start::Start;

use super::folder::{self, RunFolder};
use super::{Network, Warning};
use adapter_contract::contract::AdapterError;
use adapter_contract::vault::Secret;
use adapter_machine::{Engine, ImageOptions, tool};
use cpi::reason::{Reason, ReasonCode};
use engine::{FailureKind, PullFailure, Session};
use names::{Confirmations, NameRecord};
use reference::Reference;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The folder of unpacked images, next to the run folders.
pub(crate) const IMAGES: &str = "images";
/// In a run's folder: the name of its image's folder, and the folder for its changes to the image.
const IMAGE_ID: &str = "image.json";
pub(crate) const OVERLAY: &str = "overlay";
/// In a run's folder: the digest of its image, if that is known.
pub(crate) const IMAGE_DIGEST: &str = "image-digest.json";
/// The pause before a failed engine is checked again; it doubles. Docker's daemon may start after the node.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a registry may take to name the layers of an image: one that this machine has by its digest, one that it
/// has by its tag, and one that it lacks.
const PINNED_TIMEOUT: Duration = Duration::from_secs(10);
const STORED_TIMEOUT: Duration = Duration::from_secs(30);
const UNSTORED_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause between pulls of an image that is not stored, while its registry is down. It grows with the outage.
const REGISTRY_PAUSE_MIN: Duration = Duration::from_secs(5);
const REGISTRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest wait of one run for such a registry. Its task then waits without holding servers.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(30 * 60);
/// The same for a registry whose name is probably misspelt.
const UNKNOWN_HOST_WAIT_MAX: Duration = Duration::from_secs(30);
const CANCEL_POLL: Duration = Duration::from_millis(200);

/// An image that is unpacked in [`IMAGES`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Image {
    pub id: String,
    /// The digest by which its registry serves it.
    digest: Option<String>,
    /// The digests from which that one was chosen.
    known_digests: BTreeSet<String>,
    /// The size that the engine reports.
    size_bytes: u64,
    entry_point: Vec<String>,
    cmd: Vec<String>,
    /// `WORKDIR`; empty if the image has none.
    pub workdir: String,
    pub env: BTreeMap<String, String>,
    /// Why the registry did not confirm that this is the current image of its name.
    pub unconfirmed: Option<String>,
    pub access: Access,
    confirmations: Confirmations,
}

impl Image {
    /// The name of its folder in [`IMAGES`].
    pub fn folder(&self) -> String {
        match self.access {
            Access::Owner => format!("{}-owned", self.id),
            Access::Group => self.id.clone(),
        }
    }

    /// The supplementary group that a run needs for the image's files.
    pub fn group(&self) -> Option<u32> {
        (self.access == Access::Group).then_some(IMAGE_GID)
    }
}

/// Whether the engine works: its name or why it does not. `None` during the first check.
#[derive(Debug, Clone)]
pub(super) struct EngineState(watch::Receiver<Option<Result<String, String>>>);

impl EngineState {
    /// Finds the engine and stores it in `options`. Checks it in the background, until it works or `stop` is cancelled.
    pub fn start(options: &mut ImageOptions, stop: &CancellationToken) -> Self {
        // The launcher has another working directory. An empty path stays empty.
        options.auth_file = std::path::absolute(&options.auth_file).unwrap_or_default();
        options.found = Engine::find(&options.engine);
        let Some(Engine { program, .. }) = options.found.clone() else {
            let why = match options.engine.as_str() {
                "off" => "`image_engine` is off".to_owned(),
                "auto" => "neither podman nor Docker is installed".to_owned(),
                name => format!("{name} is not installed"),
            };
            return Self(watch::channel(Some(Err(why))).1);
        };
        let (sender, state) = watch::channel(None);
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            let name = program.display().to_string();
            for failures in 0_u32.. {
                match tool::output(&program, &["images", "--quiet"]).await {
                    Ok(_) => break,
                    Err(what) => sender.send_replace(Some(Err(format!("{name} {what}")))),
                };
                tokio::time::sleep(RETRY_PAUSE * 2_u32.pow(failures.min(6))).await;
            }
            sender.send_replace(Some(Ok(name)));
        }));
        Self(state)
    }

    /// True also during the first check, so that a task submitted right after the node's start is not refused.
    pub fn may_work(&self) -> bool {
        !matches!(*self.0.borrow(), Some(Err(_)))
    }

    /// Waits for the first check.
    pub async fn checked(&self) -> Result<String, String> {
        let state = self.0.clone().wait_for(Option::is_some).await.ok().and_then(|state| state.clone());
        state.unwrap_or_else(|| Err("the backend is closing".to_owned()))
    }

    /// A health note. It is a warning if the operator named an engine that cannot be used.
    pub fn note(&self, options: &ImageOptions, has_namespaces: bool) -> Option<String> {
        let why = match self.0.borrow().clone().filter(|_| options.engine != "off")? {
            Ok(name) if has_namespaces => return Some(format!("images are pulled by {name}")),
            Ok(_) => "runs have no mount namespace".to_owned(),
            Err(why) => why,
        };
        let problem = format!("tasks with an image are refused: {why}");
        let fix = "make the engine work for the node's user, or change `image_engine`";
        Some(if options.engine == "auto" { problem } else { Warning::new(problem, fix).to_string() })
    }

    /// Refuses an image that cannot be run here.
    pub async fn admit(&self, image: &str, options: &ImageOptions, has_namespaces: bool) -> Result<(), AdapterError> {
        let refused = |code, why: &str| AdapterError::fatal(code, format!("image {image:?}: {why}"));
        self.checked().await.map_err(|why| refused(ReasonCode::BackendUnsupported, &why))?;
        if !has_namespaces {
            return Err(refused(ReasonCode::BackendUnsupported, "runs have no mount namespace"));
        }
        let reference = Reference::parse(image).map_err(|why| refused(ReasonCode::InvalidTask, why))?;
        if options.registries.is_empty() || reference.is_listed(options) {
            return Ok(());
        }
        let why = format!("this region pulls only from {}", options.registries.join(", "));
        Err(refused(ReasonCode::PolicyRefused, &why))
    }
}

/// Gets the image of one run.
pub(crate) struct Pull<'a> {
    pub image: &'a str,
    /// The task's `USER:PASSWORD` for the registry.
    pub login: Option<&'a Secret>,
    pub network: Network,
    pub access: Access,
    pub options: &'a ImageOptions,
    pub runs_dir: &'a Path,
    pub folder: &'a RunFolder,
    /// The longer the run, the longer it waits for a registry that is down.
    pub max_runtime: Duration,
    /// The id of the array, if the run is an element of one.
    pub array: Option<&'a str>,
}

impl Pull<'_> {
    /// The unpacked image that the registry has just confirmed to another element of the run's array. Never waits.
    pub fn shared_by_array(&self) -> Option<Image> {
        let array = self.array?;
        let reference = Reference::parse(self.image).ok().filter(|reference| self.may_reach(reference))?;
        let stored = NameRecord::of(self.runs_dir, &reference, self.login).read()?;
        if !stored.confirmations.is_current(array, SystemTime::now()) {
            return None;
        }

        let image = self.claim(stored).ok()?;
        self.cache().try_use(&image.folder()).then_some(image)
    }

    /// Pulls the image and unpacks it if that is necessary. Blocks, and reports its progress in the run's folder.
    pub fn run(&self, cancel: &Cancel) -> Result<Image, Reason> {
        let failed = |why: &str| Reason::new(ReasonCode::StartFailed, format!("image {}: {why}", self.image));
        let reference = Reference::parse(self.image).map_err(failed)?;
        let engine = self.options.found.as_ref().ok_or_else(|| failed("there is no container engine"))?;
        if !self.may_reach(&reference) {
            let why = format!("the pool's network does not reach the registry {}", reference.registry);
            return Err(Reason::new(ReasonCode::PolicyRefused, why));
        }
        let temporary = self.folder.path("engine");
        let session = Session { engine, folder: &temporary, cancel };
        let fetched = std::fs::create_dir(&temporary).and_then(|()| self.fetch(&session, &reference));
        let _ = std::fs::remove_dir_all(&temporary);
        fetched.map_err(|error| {
            let code = match error.kind() {
                io::ErrorKind::FileTooLarge | io::ErrorKind::InvalidData => ReasonCode::StartFailed,
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ReasonCode::DiskFull,
                // The engine or the machine failed, and another may not.
                _ => ReasonCode::Internal,
            };
            Reason::new(code, format!("image {}: {error}", self.image))
        })?
    }

    fn may_reach(&self, reference: &Reference) -> bool {
        reference.is_listed(self.options) || !reference.is_closed_by(self.network)
    }

    fn cache(&self) -> cache::Cache<'_> {
        cache::Cache { runs_dir: self.runs_dir, bytes_max: self.options.cache_bytes }
    }

    /// Names the image in the run's folder, which keeps it from being evicted.
    fn claim(&self, image: Image) -> io::Result<Image> {
        let image = Image { access: self.access, ..image };
        folder::write_json(&self.folder.0, IMAGE_ID, &image.folder())?;
        folder::write_json(&self.folder.0, IMAGE_DIGEST, &image.digest)?;
        Ok(image)
    }

    fn progress(&self, text: &str) {
        let _ = folder::write_json(&self.folder.0, folder::PROGRESS, &text);
    }

    /// Asks the registry for the image. If the registry is unavailable, takes the image that it last gave this login.
    fn fetch(&self, session: &Session<'_>, reference: &Reference) -> io::Result<Result<Image, Reason>> {
        self.progress(&format!("pulling image {reference}"));
        let record = NameRecord::of(self.runs_dir, reference, self.login);
        let logins = engine::logins(reference, self.login, self.options)?;
        let is_pinned = reference.digest().is_some();
        let mut stored = record.read();
        let mut first_failure = None;

        loop {
            let timeout = match stored {
                Some(_) if is_pinned => PINNED_TIMEOUT,
                Some(_) => STORED_TIMEOUT,
                None => UNSTORED_TIMEOUT,
            };
            let Err(failure) = session.pull(reference, &logins, timeout, &|text: String| self.progress(&text))? else {
                let image = self.record_pulled(session, reference, &logins, stored)?;
                return self.unpack(session, reference, image).map(Ok);
            };
            session.cancel.check()?;

            // Registries delete a manifest whose tag has moved, but that does not withdraw access to it.
            if failure.kind == FailureKind::Refused || (failure.kind == FailureKind::Missing && !is_pinned) {
                record.remove();
                if let Some(digest) = stored.take().and_then(|image| image.digest)
                    && failure.kind == FailureKind::Refused
                {
                    NameRecord::of(self.runs_dir, &reference.at(&digest), self.login).remove();
                }
            }
            if let Some(image) = stored.take() {
                match self.unpack(session, reference, Image { unconfirmed: Some(failure.detail.clone()), ..image }) {
                    Ok(image) => return Ok(Ok(image)),
                    Err(error) => eprintln!("run-supervisor: cannot use the stored copy of {reference}: {error}"),
                }
            }

            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            let (wait, code) = self.wait_for(&failure, is_pinned);
            if waited >= wait {
                return Ok(Err(Reason::new(code, failure.detail)));
            }

            self.progress(&format!("waiting for the registry: {}", failure.detail));
            let next_pull = Instant::now() + (waited / 4).clamp(REGISTRY_PAUSE_MIN, REGISTRY_PAUSE_MAX);
            while Instant::now() < next_pull {
                std::thread::sleep(CANCEL_POLL);
                session.cancel.check()?;
            }
        }
    }

    /// How long the run waits for `failure` to pass, and the code with which it ends after that.
    fn wait_for(&self, failure: &PullFailure, is_pinned: bool) -> (Duration, ReasonCode) {
        let wait = (self.max_runtime / 60).min(REGISTRY_WAIT_MAX);
        match failure.kind {
            FailureKind::Missing | FailureKind::Refused => (Duration::ZERO, ReasonCode::ImageMissing),
            FailureKind::DiskFull => (Duration::ZERO, ReasonCode::DiskFull),
            // These two use an attempt, so that a short test and a misspelt name fail soon.
            _ if wait < REGISTRY_PAUSE_MIN => (Duration::ZERO, ReasonCode::TransferFailed),
            FailureKind::UnknownHost if !is_pinned => (wait.min(UNKNOWN_HOST_WAIT_MAX), ReasonCode::TransferFailed),
            FailureKind::UnknownHost | FailureKind::Outage => (wait, ReasonCode::Busy),
        }
    }

    /// Records the image that was just pulled under its name, and under the digest by which the task's next run asks.
    fn record_pulled(
        &self,
        session: &Session<'_>,
        reference: &Reference,
        logins: &[u8],
        stored: Option<Image>,
    ) -> io::Result<Image> {
        let (mut image, digests) = session.inspect(reference)?;
        let unchanged = stored.filter(|stored| stored.known_digests == digests).and_then(|stored| stored.digest);
        let known = reference.digest().map(str::to_owned).or(unchanged);
        image.digest = known.or_else(|| session.choose_digest(reference, &digests, logins));
        image.known_digests = digests;

        let pinned = image.digest.as_ref().map(|digest| reference.at(digest));
        for name in pinned.iter().chain([reference]) {
            let record = NameRecord::of(self.runs_dir, name, self.login);
            image.confirmations = record.read().map(|stored| stored.confirmations).unwrap_or_default();
            if let Some(array) = self.array {
                image.confirmations.add(array, SystemTime::now());
            }
            record.write(&image, session.folder)?;
        }
        Ok(image)
    }

    /// Unpacks the engine's copy of the image, unless the cache has it.
    fn unpack(&self, session: &Session<'_>, reference: &Reference, image: Image) -> io::Result<Image> {
        let image = self.claim(image)?;
        let cache = self.cache();
        cache.ensure(&image.folder(), image.size_bytes, session.cancel, |tree, claim| {
            let (mut bytes, mut reported) = (0, None);
            let mut counted = 0;
            let mut report = |done: u64| {
                let percent = (done.saturating_mul(100) / image.size_bytes.max(1)).min(99);
                if reported.replace(percent) != Some(percent) {
                    claim.written(done.saturating_sub(counted));
                    counted = done;
                    self.progress(&format!("unpacking image {reference}: {percent} %"));
                }
            };
            report(0);
            session.export(&image.id, |archive| {
                bytes = cache::unpack_for(self.access, archive, tree, cache.bytes_max, &mut report)?;
                Ok(())
            })?;
            Ok(bytes)
        })?;
        Ok(image)
    }
}
