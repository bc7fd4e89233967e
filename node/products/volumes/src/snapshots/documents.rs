//! The tasks that restore a snapshot, and take one where the backend cannot. Its form is that of `causeway volume save`.

use super::dataset_of;
use adapter_contract::role::variables::STREAMED_OUTPUT_VARIABLE;
use cpi::dictionary::Dictionary;
use cpi::task::job::TaskDocument;
use cpi::task::{Format, parse_task, validate_task};
use node_api::datasets::DatasetView;
use node_api::problem::ApiError;
use node_api::volume_snapshots::{ARCHIVE, VolumeSnapshotSettings};
use node_api::volumes::VolumeView;
use serde_json::{Value, json};

/// The time limit is an hour, plus the time that a copy takes at this many bytes per second.
const RATE_MIN: u64 = 20 << 20;
/// Space beyond the files, for their headers and their growth: this much, and a quarter.
const SPARE_BYTES: u64 = 64 << 20;
const OLD_RUNNER: &str = "causeway-runner in this pool is too old for snapshots: ask its operator to upgrade it";

/// Reads the volume `name`, which holds `bytes`. Unless it `may_change` meanwhile, a change fails the task. If it
/// `is_streamed`, the archive is a named pipe that the runner reads.
pub(super) fn snapshot(
    name: &str,
    bytes: u64,
    settings: &VolumeSnapshotSettings,
    may_change: bool,
    is_streamed: bool,
) -> Result<TaskDocument, ApiError> {
    // Only GNU tar tells a changed file (1) from a failure (2). Its warnings would put the names of files into the log.
    let tolerated = u8::from(may_change);
    let target = if is_streamed { ARCHIVE } else { "part" };
    let tar = format!(
        "tolerated=0; \
         case $(tar --version) in *GNU*) set -- --sparse --warning=none --exclude=./lost+found; tolerated={tolerated};; esac; \
         tar \"$@\" -C volume -cf {target} .; [ $? -le $tolerated ]"
    );
    let script = if is_streamed {
        format!("[ -p {ARCHIVE} ] || {{ echo '{OLD_RUNNER}' >&2; exit 1; }}; {tar}")
    } else {
        // A failed task returns its files, so none may remain.
        format!("trap 'rm -f part' EXIT; trap 'exit 143' TERM; {tar} && mv part {ARCHIVE}")
    };

    let mut fields = common_fields(name, &script, bytes, settings);
    fields["name"] = json!(format!("snapshot-{name}"));
    fields["outputs"] = json!([{ "path": ARCHIVE, "to": format!("data:{}", dataset_of(name)) }]);
    if is_streamed {
        fields["env"][STREAMED_OUTPUT_VARIABLE] = json!(ARCHIVE);
        // The list of chunks is the only file, and is far below a thousandth of their size.
        fields["resources"]["storage"] = json!(SPARE_BYTES + bytes / 1024);
    } else {
        fields["resources"]["storage"] = json!(bytes.saturating_add(bytes / 4 + SPARE_BYTES));
    }
    if let Some(copies) = settings.copies {
        fields["copies"] = json!(copies);
    }
    if let Some(residency) = &settings.residency {
        fields["placement"]["residency"] = json!(residency);
    }
    if let Some(classification) = &settings.classification {
        fields["placement"]["classification"] = json!(classification);
    }
    parse(&fields)
}

/// Writes `snapshot` into an empty volume, durably.
pub(super) fn restore(
    volume: &VolumeView,
    snapshot: &DatasetView,
    settings: &VolumeSnapshotSettings,
) -> Result<TaskDocument, ApiError> {
    let bytes = snapshot.size_bytes.unwrap_or(volume.size_bytes);
    let script = format!("tar -C volume -xpof data/{ARCHIVE} && {{ sync -f volume/. || sync; }}");
    // The backends that count a volume's files also mount datasets. The others may copy them.
    let copied_bytes = if volume.used_bytes.is_some() { 0 } else { bytes };

    let mut fields = common_fields(&volume.name, &script, bytes, settings);
    fields["name"] = json!(format!("restore-{}", volume.name));
    fields["inputs"] = json!([{ "path": "data", "from": format!("data:{}", snapshot.reference) }]);
    fields["resources"]["storage"] = json!(copied_bytes.saturating_add(SPARE_BYTES));
    parse(&fields)
}

/// The time limit of a task that reads or writes `bytes`. Its quote is for this time.
pub(super) fn max_runtime_s(bytes: u64) -> u64 {
    3600 + bytes / RATE_MIN
}

fn common_fields(volume: &str, script: &str, bytes: u64, settings: &VolumeSnapshotSettings) -> Value {
    let mut fields = json!({
        "command": ["sh", "-c", script],
        "volumes": [format!("{volume}:volume")],
        "max_runtime": format!("{}s", max_runtime_s(bytes)),
    });
    if let Some(image) = &settings.image {
        fields["image"] = json!(image);
    }
    fields
}

fn parse(fields: &Value) -> Result<TaskDocument, ApiError> {
    let mut task = parse_task(fields.to_string().as_bytes(), Format::Json)?;
    task.omit_defaults();
    validate_task(&task, &Dictionary::latest())?;
    Ok(task)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streamed_snapshot_asks_for_little_storage() {
        let task =
            |is_streamed| snapshot("home", 1 << 40, &VolumeSnapshotSettings::default(), true, is_streamed).unwrap();

        assert!(task(true).resources.storage.0 < 2 << 30);
        assert_eq!(task(true).env[STREAMED_OUTPUT_VARIABLE], ARCHIVE);
        assert!(task(false).resources.storage.0 > 1 << 40);
    }
}
