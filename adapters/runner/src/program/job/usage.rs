//! Reports the command's usage to the gateway. A report that fails is not repeated.

use crate::program::Setting;
use crate::program::processes::pids;
use crate::proto;
use adapter_builtin::command::load::ProcessLoad;
use adapter_builtin::command::variables::Variables;
use adapter_builtin::local::{ChipReader, ChipReading};
use adapter_contract::usage::ChipSample;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tonic::{Code, Request};

/// The interval is a twentieth of the command's age, within these bounds.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(15));
const REPORT_WITHIN: Duration = Duration::from_secs(5);
/// The folder is measured with every tenth report, for at most [`WALK_MAX`].
const WALK_EVERY: u64 = 10;
const WALK_MAX: Duration = Duration::from_secs(1);
/// The variables by which a platform selects a job's devices.
const VISIBLE: [&str; 3] = ["ASCEND_RT_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "CUDA_VISIBLE_DEVICES"];

/// Reports until the gateway turns out to lack the service.
pub(in crate::program) async fn report(setting: &Setting) {
    while !setting.has_started.get() {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let (began, chips, visible) = (Instant::now(), ChipReader::default(), visible_devices());
    let (mut load, mut disk_bytes) = (ProcessLoad::default(), None);
    for round in 0_u64.. {
        tokio::time::sleep((began.elapsed() / 20).clamp(INTERVAL.0, INTERVAL.1)).await;
        let mut sample = load.sample(&pids().list_quickly());
        if round.is_multiple_of(WALK_EVERY) {
            let folder = setting.folder().join("work");
            disk_bytes = tokio::task::spawn_blocking(move || disk_space(folder)).await.ok().flatten();
        }
        (sample.rank, sample.disk_bytes) = (setting.rank.unwrap_or(0), disk_bytes);
        if setting.has_chips.get() {
            sample.chips = own_chips(chips.read().await, visible.as_deref());
        }
        let Some(channel) = setting.channel.borrow().clone() else { continue };
        let Ok(bearer) = format!("Bearer {}", setting.token).parse() else { return };
        let mut request = Request::new(proto::UsageReport { run: setting.run.clone(), sample: Some(sample.into()) });
        request.metadata_mut().insert("authorization", bearer);
        let mut client = proto::run_usage_client::RunUsageClient::new(channel);
        let sent = tokio::time::timeout(REPORT_WITHIN, client.report_usage(request)).await;
        if matches!(sent, Ok(Err(status)) if status.code() == Code::Unimplemented) {
            return;
        }
    }
}

/// The devices that the platform has selected for the job, separated by commas.
fn visible_devices() -> Option<String> {
    let all = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_vec())));
    let mut variables: Variables = all.collect();
    super::npus::select(&mut variables, Path::new("/dev"));
    String::from_utf8(VISIBLE.into_iter().find_map(|name| variables.remove(name))?).ok()
}

/// A platform that does not hide the other jobs' devices names this one's by id or by index.
fn own_chips(all: Vec<ChipReading>, visible: Option<&str>) -> Vec<ChipSample> {
    let names: Option<Vec<&str>> = visible.map(|list| list.split(',').collect());
    let names = names.filter(|names| names.len() < all.len());
    let is_own = |index: usize, id: &str| {
        names.as_ref().is_none_or(|names| names.contains(&id) || names.contains(&index.to_string().as_str()))
    };
    all.iter().enumerate().filter(|(index, chip)| is_own(*index, &chip.id)).map(|(_, chip)| chip.sample).collect()
}

/// The disk space of a folder. `None` if it has too many files.
fn disk_space(folder: PathBuf) -> Option<u64> {
    let (began, mut folders, mut bytes) = (Instant::now(), vec![folder], 0_u64);
    while let Some(folder) = folders.pop() {
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            let Ok(meta) = entry.metadata() else { continue };
            bytes = bytes.saturating_add(meta.blocks().saturating_mul(512));
            folders.extend(meta.is_dir().then(|| entry.path()));
            if began.elapsed() > WALK_MAX {
                return None;
            }
        }
    }
    Some(bytes)
}
