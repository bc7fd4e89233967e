//! Downloads before the command and uploads after it, each in a process in the run's sandbox.
//!
//! No other process of the run exists meanwhile, so none can read the storage credentials from that process.

use super::{Step, Supervision};
use crate::local::supervisor::child::Child;
use crate::local::supervisor::scratch::allowance;
use crate::local::supervisor::sys;
use crate::local::{clock, folder};
use adapter_files::remote::{self, Settings, UploadEvent, UploadingRun};
use adapter_files::space::Ledger;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::WaitStatus;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const PROGRESS_CHARS_MAX: usize = 400;

/// A message from the transfer process.
#[derive(Serialize, Deserialize)]
enum Report {
    Progress(String),
    Downloaded(ContentDigest),
    Upload(UploadEvent),
    Failed(Reason),
}

impl Supervision<'_> {
    /// Checks the destinations of the uploads, and fetches the downloads.
    pub(super) fn download(&mut self) -> io::Result<()> {
        if !self.record.options.downloads.is_empty() || !self.record.options.uploads.is_empty() {
            self.transfer(Step::Download)?;
        }
        Ok(())
    }

    /// Sends the uploads of a command that ran, and returns why that failed. A cancelled run sends none: the task may
    /// already be running elsewhere, and writing to the same URLs. What is not sent is collected like any output.
    pub(super) fn upload(&mut self) -> io::Result<Option<Reason>> {
        if self.record.options.uploads.is_empty() || self.status.is_none() {
            return Ok(None);
        }

        // Renewals may have filled the socket during the last save, so that a cancellation is only in its file.
        self.handle_control();
        if let Ok(cancel) = folder::read_json(&self.folder.path(folder::CANCEL)) {
            self.apply(cancel);
        }
        if self.cancelled {
            return Ok(None);
        }
        let of_command = self.cause.take();
        let needed = remote::upload_time(
            &self.folder.path(folder::WORK),
            &self.record.options.uploads,
            self.scratch.bytes_max(),
        );
        self.time_limit_ms = self.time_limit_ms.max(clock::boot_ms() + needed.as_millis() as u64);
        self.transfer(Step::Upload)?;
        Ok(std::mem::replace(&mut self.cause, of_command))
    }

    /// Runs one transfer process to its end. A failure becomes the `cause`.
    fn transfer(&mut self, step: Step) -> io::Result<()> {
        self.reopen();
        self.step = step;
        let oom_kills = self.oom_kills();
        let (reports, theirs) = UnixDatagram::pair()?;
        reports.set_nonblocking(true)?;
        let sandbox = self.sandbox();
        let Some(pid) = sys::fork()? else {
            sys::exit_after(|| {
                let Err(reason) = self.transfer_process(&sandbox, &theirs) else { return 0 };
                send(&theirs, &Report::Failed(reason));
                1
            })
        };
        (self.child, self.reports) = (Some(pid), Some(reports));
        let status = self.wait_for_child()?;
        self.read_reports();
        self.reports = None;
        self.set_progress(None);
        if self.cause.is_none() && !matches!(status, WaitStatus::Exited(_, 0)) {
            self.cause = Some(if self.oom_kills() > oom_kills {
                self.report(adapter_files::limits::Limit::Memory);
                Reason::new(ReasonCode::Oom, "in a transfer")
            } else {
                Reason::new(ReasonCode::TransferFailed, format!("the transfer's process failed: {status:?}"))
            });
        }
        Ok(())
    }

    fn transfer_process(&self, sandbox: &Child<'_>, reports: &UnixDatagram) -> Result<(), Reason> {
        let (request, options) = (&self.record.request, &self.record.options);
        let secrets = self.secrets.env.iter().chain(&self.secrets.storage);
        let secrets = secrets.map(|(name, value)| (name.clone(), String::from_utf8_lossy(value.expose()).into_owned()));
        let settings = Settings {
            env: request.env.clone().into_iter().chain(secrets).collect(),
            bytes_max: Some(allowance(request)),
            // The supervisor freezes this process when the lease expires.
            run: Some(UploadingRun { key: request.key, job: request.job_id(), lease_until: Arc::default() }),
            ..Settings::default()
        };
        let enter = || -> io::Result<_> {
            sys::close_all_but(reports.as_raw_fd())?;
            // The sandbox hides the ledger's socket, so connect first.
            let has_downloads = self.step == Step::Download && !options.downloads.is_empty();
            let claim = has_downloads.then(|| Ledger::of(&self.folder.path(folder::WORK)).empty_claim());
            let inside = sandbox.enter(None)?;
            // An exec would do this.
            sys::drop_capabilities()?;
            nix::sys::prctl::set_dumpable(false)?;
            // A write past the limit of file sizes then fails with an error, which names the file.
            let (terminate, cancel) = (SigSet::from(Signal::SIGTERM), Arc::clone(&settings.cancel));
            (terminate | Signal::SIGXFSZ).thread_block()?;
            std::thread::Builder::new().spawn(move || cancel.store(terminate.wait().is_ok(), Ordering::Relaxed))?;
            Ok((inside, claim))
        };
        let (inside, claim) = enter().map_err(|error| Reason::new(ReasonCode::StartFailed, error.to_string()))?;
        let mut progress =
            |text: &str| send(reports, &Report::Progress(text.chars().take(PROGRESS_CHARS_MAX).collect()));
        if self.step == Step::Download {
            remote::check_uploads(&inside.work, &options.uploads, &settings, &mut progress)?;
            let claim = claim.map(|claim| claim.relocated(&inside.work));
            let digest = remote::download_for_run(&inside.work, options, claim, &settings, &mut progress)?;
            send(reports, &Report::Downloaded(digest));
            Ok(())
        } else {
            let report = |event| send(reports, &Report::Upload(event));
            remote::upload_of_rank(&inside.work, &options.uploads, self.rank, &settings, &mut progress, &report)
        }
    }

    /// Handles pending messages from the transfer process.
    pub(super) fn read_reports(&mut self) {
        let mut buffer = [0; 4096];
        while let Some(Ok(count)) = self.reports.as_ref().map(|reports| reports.recv(&mut buffer)) {
            match serde_json::from_slice(&buffer[..count]) {
                Ok(Report::Progress(text)) => self.set_progress(Some(&text)),
                Ok(Report::Downloaded(digest)) => {
                    // Without it, later runs could get other content unnoticed.
                    if let Err(error) = folder::write_json(&self.folder.0, folder::DOWNLOAD_DIGEST, &digest.to_string())
                    {
                        let why = format!("failed to record the digest of the downloads: {error}");
                        self.cause.get_or_insert(Reason::new(ReasonCode::StartFailed, why));
                    }
                }
                Ok(Report::Upload(event)) => self.upload_events.push(event),
                Ok(Report::Failed(reason)) if self.cause.is_none() => self.cause = Some(reason),
                _ => {}
            }
        }
    }
}

fn send(reports: &UnixDatagram, report: &Report) {
    if let Ok(bytes) = serde_json::to_vec(report) {
        let _ = reports.send(&bytes);
    }
}
