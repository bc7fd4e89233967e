//! Gathers all that an ended run returns: its outputs, the uploads that did not arrive, the files that it left behind,
//! and its report. The supervisor and the runner share this.

use super::inputs::{Inputs, Sources};
use super::left_behind::{self, Covered, Searched};
use super::packing::Packing;
use super::report::{KilledProcesses, LEFT_BEHIND_OUTPUT, NoteKind, REPORT_OUTPUT, Report};
use super::{Collected, Collector, Layers, TemporaryFolder, is_result_of};
use crate::delivery::content_bytes;
use crate::limits::LimitHit;
use crate::ranks::Rank;
use crate::remote::{UploadEvent, UploadOutcome};
use adapter_contract::contract::{OutputFound, RunOutput};
use adapter_contract::job::RunOptions;
use cpi::ids::ContentDigest;
use cpi::reason::{Fault, Reason, ReasonCode};
use cpi::task::job::Upload;
use std::io;
use std::path::{Path, PathBuf};

/// The part of [`Ending::sent_bytes_max`] that is set aside for the report.
const REPORT_RESERVE_BYTES: u64 = 64 << 10;

/// What is known of a run when its files are collected.
#[derive(Debug)]
pub struct Ending {
    work: PathBuf,
    archives: PathBuf,
    wanted: Vec<RunOutput>,
    uploads: Vec<Upload>,
    checkpoint: Option<String>,
    sources: Sources,
    /// Why the command failed or was stopped.
    pub failure: Option<Reason>,
    /// What the upload step reported.
    pub upload_events: Vec<UploadEvent>,
    /// Why that step failed.
    pub upload_failure: Option<Reason>,
    /// Whether uploads that arrived count as left behind too.
    pub keeps_uploads: bool,
    /// The limits that the run hit.
    pub limits: Vec<LimitHit>,
    /// The processes that outlived its command.
    pub killed: Option<KilledProcesses>,
    /// Where else it may have left files.
    pub temporary: Vec<TemporaryFolder>,
    /// The paths of its scratch volumes.
    pub volumes: Vec<String>,
    /// Bounds the total length of the outputs' files, including holes, and separately that of the files left behind.
    pub file_bytes_max: u64,
    /// Bounds the total length of what is returned, as a runner's gateway does.
    pub sent_bytes_max: u64,
    /// Set if its folders will be combined with those of other ranks.
    pub rank: Option<Rank>,
    /// Whether large outputs are returned as descriptors, for [`crate::delivery`].
    pub in_chunks: bool,
    /// Set if its folder is an overlay.
    pub layers: Option<Layers>,
}

impl Ending {
    /// `work` is the run's folder. `archives` is created if necessary, and must not be writable by the run.
    pub fn new(work: PathBuf, archives: PathBuf, wanted: Vec<RunOutput>, options: &RunOptions) -> Self {
        Self {
            work,
            archives,
            wanted,
            uploads: options.uploads.clone(),
            // A checkpoint of `.` may select only some paths, and must not hide the other files.
            checkpoint: options.checkpoint.as_ref().map(|saved| saved.path.clone()).filter(|path| path != "."),
            sources: Sources::of(options),
            failure: None,
            upload_events: Vec::new(),
            upload_failure: None,
            keeps_uploads: false,
            limits: Vec::new(),
            killed: None,
            temporary: Vec::new(),
            volumes: Vec::new(),
            file_bytes_max: u64::MAX,
            sent_bytes_max: u64::MAX,
            rank: None,
            in_chunks: false,
            layers: None,
        }
    }

    /// Records which files are inputs. Call this before a checkpoint's paths and outputs are moved to their places, so
    /// that what an earlier run wrote counts as the job's own. Blocking.
    pub fn record_inputs(&self) {
        // A node that asks for no report could not explain why an output is absent.
        if self.wants(REPORT_OUTPUT) {
            let declared: Vec<&str> = self.wanted.iter().map(|output| output.path.as_str()).collect();
            let _ = self.sources.record(&self.work, &self.archives, &declared);
        }

        if self.wants(LEFT_BEHIND_OUTPUT) {
            // After a failure the inputs are kept too.
            let _ = left_behind::write_baseline(self.searched(), &self.archives);
        }
    }

    /// Collects the files. The result's `failure` is the run's reason. Blocking.
    pub fn collect(self) -> Collected {
        let mut report = Report { limits: self.limits.clone(), killed: self.killed.clone(), ..Report::default() };
        // A node that asks for no report does not accept uploads as outputs either.
        let unsent = if self.wants(REPORT_OUTPUT) { self.unsent() } else { Vec::new() };
        let is_declared = |output: &&RunOutput| ![REPORT_OUTPUT, LEFT_BEHIND_OUTPUT].contains(&output.path.as_str());
        let mut wanted: Vec<RunOutput> = self.wanted.iter().filter(is_declared).cloned().collect();
        for (upload, _) in &unsent {
            if wanted.iter().all(|output| output.path != upload.path) {
                wanted.push(RunOutput { path: upload.path.clone(), optional: true });
            }
        }
        let packing =
            Packing { work: &self.work, archives: &self.archives, rank: self.rank, in_chunks: self.in_chunks };
        let inputs = Inputs::load(&self.archives, self.failure.is_some());
        let mut all = Collector::new(packing, self.file_bytes_max, &self.sources, inputs).collect(&wanted, &mut report);
        let bytes_left = self.fit(&mut all, &mut report);
        let is_returned = self.note_uploads(&unsent, &mut all, &mut report);
        let upload_failure = self.upload_failure.clone().map(|reason| final_reason(reason, is_returned));
        all.failure = self.failure.clone().or(upload_failure).or(all.failure);
        if self.wants(LEFT_BEHIND_OUTPUT) {
            let (covered, bytes_max) = (self.covered(&wanted, &all), bytes_left.min(self.file_bytes_max));
            let checkpoint = self.checkpoint.as_deref();
            if let Some((summary, archive)) =
                left_behind::collect(packing, self.searched(), &covered, checkpoint, bytes_max, &mut all.warnings)
            {
                report.left_behind = Some(summary);
                all.found.extend(archive);
            }
        }
        if let Some(layers) = &self.layers {
            let failure = all.found.iter().find_map(|found| Some((found, layers.copy_up(&self.work, found).err()?)));
            let failure = failure.map(|(found, error)| format!("output {}: {error}", found.path));
            all.failure = all.failure.or(failure.map(|detail| Reason::new(ReasonCode::DiskFull, detail)));
        }
        if self.wants(REPORT_OUTPUT) && !report.is_empty() {
            let sent = all.found.iter().map(|found| found.size_bytes).fold(0, u64::saturating_add);
            match write_report(&report, &self.archives, self.sent_bytes_max.saturating_sub(sent)) {
                Ok(found) => all.found.push(found),
                Err(error) => all.warnings.push(format!("failed to write the run's report: {error}")),
            }
        }
        all
    }

    fn searched(&self) -> Searched<'_> {
        Searched { work: &self.work, layers: self.layers.as_ref(), temporary: &self.temporary }
    }

    fn wants(&self, path: &str) -> bool {
        self.wanted.iter().any(|output| output.path == path)
    }

    /// The uploads that are not known to be complete, each with the cause.
    fn unsent(&self) -> Vec<(&Upload, String)> {
        let stopped = self.upload_failure.as_ref().map_or("the run was cancelled".to_owned(), Reason::to_string);
        let cause =
            |index| match self.upload_events.iter().rfind(|event| event.index == index).map(|last| &last.outcome) {
                Some(UploadOutcome::Sent) => None,
                Some(UploadOutcome::Failed(reason)) => Some(reason.detail.clone()),
                _ => Some(stopped.clone()),
            };
        self.uploads.iter().enumerate().filter_map(|(index, upload)| Some((upload, cause(index)?))).collect()
    }

    /// Leaves out the outputs that exceed `sent_bytes_max`, and returns how much of it remains.
    fn fit(&self, all: &mut Collected, report: &mut Report) -> u64 {
        let (limit, mut bytes_left) = (self.sent_bytes_max, self.sent_bytes_max.saturating_sub(REPORT_RESERVE_BYTES));
        for found in std::mem::take(&mut all.found) {
            let content_bytes = self.in_chunks.then(|| content_bytes(&found.source)).flatten().unwrap_or(0);
            if let Some(left) = bytes_left.checked_sub(found.size_bytes.max(content_bytes)) {
                bytes_left = left;
                all.found.push(found);
                continue;
            }
            let why = format!("with it the outputs have more than {limit} bytes (`adapters.desk.output_bytes_max`)");
            report.note(&found.path, NoteKind::NotReturned, &why);
            all.warnings.push(format!("output {}: {why}", found.path));
            all.failure.get_or_insert(Reason::new(ReasonCode::OutputMissing, format!("{}: {why}", found.path)));
        }
        bytes_left
    }

    /// Reports what the uploads left out. Returns whether any of them goes to the origin instead.
    fn note_uploads(&self, unsent: &[(&Upload, String)], all: &mut Collected, report: &mut Report) -> bool {
        for event in &self.upload_events {
            let Some(upload) = self.uploads.get(event.index) else { continue };
            match &event.outcome {
                UploadOutcome::Skipped(why) => {
                    report.note(&upload.path, NoteKind::EntrySkipped, why);
                    all.warnings.push(format!("output {}: not uploaded: {why}", upload.path));
                }
                UploadOutcome::RanksDiffer(detail) => report.note(&upload.path, NoteKind::RanksDiffer, detail),
                _ => {}
            }
        }
        let mut is_returned = false;
        for (Upload { path, .. }, why) in unsent {
            if all.found.iter().any(|found| is_result_of(path, &found.path)) {
                is_returned = true;
                report.note(path, NoteKind::NotUploaded, why);
                all.warnings.push(format!("output {path}: not uploaded, and returned to the origin instead: {why}"));
            }
        }
        if self.failure.is_some() && !is_returned {
            all.warnings.extend(self.upload_failure.as_ref().map(Reason::to_string));
        }
        is_returned
    }

    /// What is not left behind. An output that was not returned is, so that as much of it as possible is kept.
    fn covered(&self, wanted: &[RunOutput], all: &Collected) -> Covered {
        let is_returned = |path: &&String| all.found.iter().any(|found| is_result_of(path, &found.path));
        let returned = wanted.iter().map(|output| &output.path).filter(is_returned);
        // On a store that cannot compare or copy, a rank may replace what another has uploaded.
        let keeps_uploads = self.keeps_uploads || self.rank.is_some_and(|rank| rank.number > 0);
        let is_guarded =
            |index| !self.upload_events.contains(&UploadEvent { index, outcome: UploadOutcome::Unguarded });
        let sent = self.upload_events.iter().filter(|event| !keeps_uploads && event.outcome == UploadOutcome::Sent);
        let sent = sent.filter(|event| is_guarded(event.index));
        let sent = sent.filter_map(|event| Some(&self.uploads.get(event.index)?.path));
        // After a success, the checkpoint folder often holds the final model.
        let saved = self.checkpoint.iter().filter(|_| all.failure.is_some());
        let mut covered = Covered::default();
        returned.chain(sent).chain(saved).chain(&self.volumes).for_each(|path| covered.add(&self.work, path));
        covered
    }
}

/// The reason of a run whose command succeeded and whose upload failed. If the output is safe, the code must not be one
/// for which the origin runs the command again.
fn final_reason(reason: Reason, is_returned: bool) -> Reason {
    if !is_returned || reason.code == ReasonCode::Cancelled {
        return reason;
    }
    let code = if reason.code.fault() == Fault::Submitter { reason.code } else { ReasonCode::OutputMissing };
    Reason::new(code, format!("an upload failed, so the output is in `task artifacts` instead: {}", reason.detail))
}

/// Writes a report into the folder `archives`, unless it is longer than `bytes_max`.
pub fn write_report(report: &Report, archives: &Path, bytes_max: u64) -> io::Result<OutputFound> {
    let (json, source) = (serde_json::to_vec(report)?, archives.join(REPORT_OUTPUT));
    let size_bytes = json.len() as u64;
    if size_bytes > bytes_max {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    std::fs::create_dir_all(archives)?;
    std::fs::write(&source, &json)?;
    Ok(OutputFound { path: REPORT_OUTPUT.to_owned(), source, digest: ContentDigest::of(&json), size_bytes })
}
