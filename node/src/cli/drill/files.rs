//! Reads every artifact that the copy keeps, and names the datasets, snapshots and tasks whose files cannot be read.

use super::Progress;
use super::report::{FileState, Finding, Report};
use super::state::RestoredCopy;
use adapter_contract::sync::lock;
use adapter_files::store::for_each;
use cpi::ids::{ContentDigest, TaskId};
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::{ObjectStore as _, Readback};
use node_config::Config;
use node_datasets::{BackedUpDataset, backed_up_datasets};
use node_tasks::records::TaskRecords;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

/// How many artifacts are read at once. Each reads several of its chunks at once too.
const THREADS: usize = 4;
/// Begins the name of the dataset whose versions are a volume's snapshots.
const SNAPSHOTS: &str = "volume.";

/// Something that users know by name, with its artifacts.
struct Holding {
    finding: Finding,
    artifacts: BTreeSet<ContentDigest>,
    /// Those of `artifacts` whose loss does not spoil the backup: the checkpoints of an open task, which later ones
    /// replace, and what this region keeps of another's task.
    dispensable: BTreeSet<ContentDigest>,
}

/// Why an artifact could not be read.
enum Fault {
    Lost,
    Unavailable(String),
}

/// `copied_datasets` are the pins that the backup has left to other regions. Fails only if the drill is cancelled.
/// Blocking.
pub(super) fn check(
    config: &Config,
    copy: &RestoredCopy,
    copied_datasets: &BTreeSet<TaskId>,
    progress: &Progress,
    report: &mut Report,
) -> io::Result<()> {
    let mut datasets = backed_up_datasets(&copy.records, &copy.store, copy.me);
    let dataset_pins: BTreeSet<TaskId> = datasets.iter().filter_map(|dataset| dataset.pin).collect();
    for dataset in datasets.iter_mut().filter(|it| it.pin.is_some_and(|pin| copied_datasets.contains(&pin))) {
        dataset.artifacts.clear();
    }

    let mut holdings: Vec<Holding> = datasets.into_iter().map(|dataset| of_dataset(copy, dataset)).collect();
    report.datasets = holdings.iter().filter(|holding| holding.finding.kind == "dataset").count();
    report.snapshots = holdings.iter().filter(|holding| holding.finding.kind == "snapshot").count();

    if !report.manifest.artifacts {
        note_missing_files(holdings, copy.engine.is_some() || !config.storage.url.is_empty(), report);
        return Ok(());
    }

    if let Some(Err(error)) = copy.engine.as_ref().map(|engine| engine.list("00")) {
        report.warnings.push(format!("the storage engine is unavailable: {error}"));
    }

    let readback = Readback::new(copy.store.clone());
    holdings.extend(of_pins(copy, &readback, &dataset_pins));

    let faults = read_all(&readback, &holdings, progress)?;
    report.files = progress.artifacts.load(Ordering::Relaxed);
    report.read_bytes = progress.read_bytes.load(Ordering::Relaxed);
    report.findings.extend(holdings.into_iter().filter_map(|holding| judge(holding, &faults)));
    Ok(())
}

fn of_dataset(copy: &RestoredCopy, dataset: BackedUpDataset) -> Holding {
    let kind = match &dataset.project {
        None => "copy",
        Some(_) if dataset.name.starts_with(SNAPSHOTS) => "snapshot",
        Some(_) => "dataset",
    };
    let region = |member| copy.regions.get(&member).cloned().unwrap_or_else(|| member.to_string());

    let finding = Finding {
        project: dataset.project,
        other_regions: dataset.other_regions.into_iter().map(region).collect(),
        ..Finding::new(kind, dataset.name)
    };
    Holding { finding, artifacts: dataset.artifacts.into_iter().collect(), dispensable: BTreeSet::new() }
}

/// The files of each task, with those of its runs, and the inputs that workspaces and templates keep.
fn of_pins(copy: &RestoredCopy, readback: &Readback, dataset_pins: &BTreeSet<TaskId>) -> Vec<Holding> {
    let tasks = TaskRecords::new(copy.records.clone());
    let mut by_id: BTreeMap<TaskId, BTreeSet<ContentDigest>> = BTreeMap::new();

    for pinned in readback.pinned().into_iter().filter(|pinned| !dataset_pins.contains(&pinned.id)) {
        let artifacts = by_id.entry(pinned.id).or_default();
        artifacts.extend(pinned.stored);

        // An open task, or a custodian, pins files that it has yet to fetch.
        let has_ended = tasks.summary(pinned.id).ok().flatten().is_some_and(|summary| summary.ended.is_some());
        if has_ended && !tasks.is_kept(pinned.id).unwrap_or(false) {
            artifacts.extend(pinned.absent);
        }
    }

    let store = &copy.store;
    let lasting = BTreeSet::from_iter([store.lasting_pins(), store.template_pins(), store.workspace_pins()].concat());
    let holding = |(id, artifacts): (TaskId, BTreeSet<ContentDigest>)| {
        // The id of a lasting pin means nothing to users, and must stay secret.
        if lasting.contains(&id) {
            let finding = Finding::new("inputs", "kept for a workspace, service or later task".to_owned());
            return Holding { finding, artifacts, dispensable: BTreeSet::new() };
        }

        let dispensable = dispensable_of(copy, &tasks, id, &artifacts);
        Holding { finding: Finding::new("task", id.to_string()), artifacts, dispensable }
    };
    by_id.into_iter().filter(|(_, artifacts)| !artifacts.is_empty()).map(holding).collect()
}

fn dispensable_of(
    copy: &RestoredCopy,
    tasks: &TaskRecords,
    id: TaskId,
    artifacts: &BTreeSet<ContentDigest>,
) -> BTreeSet<ContentDigest> {
    let uploads = ProjectArtifacts::new(copy.store.clone(), copy.records.clone());
    let is_saved = |digest: &ContentDigest| uploads.uploaders(digest).is_ok_and(|projects| projects.is_empty());
    let has_ended = tasks.summary(id).ok().flatten().is_some_and(|summary| summary.ended.is_some());

    match tasks.custody(id) {
        Ok(Some(custody)) if custody.origin == copy.me && has_ended => BTreeSet::new(),
        Ok(Some(custody)) if custody.origin == copy.me => artifacts.iter().copied().filter(is_saved).collect(),
        Ok(_) => artifacts.clone(),
        Err(_) => BTreeSet::new(),
    }
}

fn read_all(
    readback: &Readback,
    holdings: &[Holding],
    progress: &Progress,
) -> io::Result<BTreeMap<ContentDigest, Fault>> {
    let digests: BTreeSet<ContentDigest> = holdings.iter().flat_map(|holding| &holding.artifacts).copied().collect();
    progress.artifacts.store(digests.len() as u64, Ordering::Relaxed);

    let pace = |bytes: u64| {
        progress.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        progress.proceed()
    };
    let faults = Mutex::new(BTreeMap::new());

    for_each(&Vec::from_iter(digests), THREADS, &|digest| {
        let fault = match readback.verify(digest, &pace) {
            Ok(true) => None,
            Ok(false) => Some(Fault::Lost),
            Err(error) => Some(Fault::Unavailable(error.to_string())),
        };
        lock(&faults).extend(fault.map(|fault| (*digest, fault)));

        progress.checked_artifacts.fetch_add(1, Ordering::Relaxed);
        progress.proceed()
    })?;
    Ok(faults.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner))
}

/// Returns `None` if all of the holding was read.
fn judge(holding: Holding, faults: &BTreeMap<ContentDigest, Fault>) -> Option<Finding> {
    let Holding { finding, artifacts, dispensable } = holding;
    if artifacts.is_empty() {
        return Some(without_copy(finding));
    }

    let is_lost = |digest: &&ContentDigest| matches!(faults.get(*digest), Some(Fault::Lost));
    let lost: Vec<&ContentDigest> = artifacts.iter().filter(is_lost).collect();
    let detail = format!("{} of its {} parts missing or damaged", lost.len(), artifacts.len());
    if !lost.iter().all(|digest| dispensable.contains(*digest)) {
        return Some(finding.with(FileState::Lost, detail));
    }

    for digest in &artifacts {
        if let Some(Fault::Unavailable(cause)) = faults.get(digest) {
            return Some(finding.with(FileState::Unavailable, cause.clone()));
        }
    }

    let detail = format!("{detail}: checkpoints that later ones may have replaced, or copies for another region");
    (!lost.is_empty()).then(|| finding.with(FileState::Dispensable, detail))
}

/// A version that this region did not store, or that the backup has left out.
fn without_copy(finding: Finding) -> Finding {
    if finding.other_regions.is_empty() {
        finding.with(FileState::Lost, "no region had a copy when the backup was taken".to_owned())
    } else {
        finding.with(FileState::Elsewhere, "the backup relies on other regions, whose copies were not read".to_owned())
    }
}

/// For a backup that has only the records.
fn note_missing_files(holdings: Vec<Holding>, has_engine: bool, report: &mut Report) {
    let chunks = if has_engine { " The chunks in the storage engine are useless without those." } else { "" };
    report.warnings.push(format!("this backup has no datasets, snapshots, inputs, results, logs or volumes.{chunks}"));

    for Holding { finding, .. } in holdings {
        let detail = if finding.other_regions.is_empty() {
            "a restore would lose it: no other region has a copy"
        } else {
            "it would depend on other regions' copies"
        };
        report.findings.push(finding.with(FileState::NotInBackup, detail.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state_of(parts: &[u8], other_regions: &[&str]) -> Option<FileState> {
        let faults = BTreeMap::from([
            (ContentDigest([1; 32]), Fault::Unavailable("down".to_owned())),
            (ContentDigest([2; 32]), Fault::Lost),
            (ContentDigest([3; 32]), Fault::Lost),
        ]);

        let other_regions = other_regions.iter().map(|region| (*region).to_owned()).collect();
        let finding = Finding { other_regions, ..Finding::new("dataset", "corpus@1".to_owned()) };
        let artifacts = parts.iter().map(|part| ContentDigest([*part; 32])).collect();
        let dispensable = [ContentDigest([3; 32])].into();
        judge(Holding { finding, artifacts, dispensable }, &faults).map(|finding| finding.state)
    }

    #[test]
    fn a_holding_is_as_bad_as_its_worst_part() {
        assert_eq!(state_of(&[0], &[]), None);
        assert_eq!(state_of(&[0, 1], &[]), Some(FileState::Unavailable));
        assert_eq!(state_of(&[0, 1, 2], &["dalian"]), Some(FileState::Lost));

        assert_eq!(state_of(&[0, 3], &[]), Some(FileState::Dispensable));
        assert_eq!(state_of(&[1, 3], &[]), Some(FileState::Unavailable));
        assert_eq!(state_of(&[2, 3], &[]), Some(FileState::Lost));

        assert_eq!(state_of(&[], &["dalian"]), Some(FileState::Elsewhere));
        assert_eq!(state_of(&[], &[]), Some(FileState::Lost));
    }
}
