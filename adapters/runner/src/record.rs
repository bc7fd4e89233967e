//! A run's folder at the gateway, which holds all the state that must survive a node restart.
//!
//! ```text
//! TASK-FENCE/
//!   request.json    the request and its adapter; synced before the job is submitted
//!   submitted       empty marker: the platform accepted the job
//!   runner          the runner instance that owns the run
//!   stdout stderr   the bytes received so far, with `log-index` and the tails of long logs (`adapter_files::log`)
//!   output-N        the bytes received so far
//!   checkpoint.json the latest complete checkpoint, which is the descriptor or archive `checkpoint-N.tar`
//!   end.json        the result; written after logs and outputs are synced; ignored if truncated
//!   journal.json    what the run's coordinator has found and decided
//!   begun           gangs only: all ranks have connected; holds rank 0's address
//!   rank-end.json   the result of rank 0, if it does not become the run's at once
//!   rank-N/         likewise for rank N: runner, stdout, stderr, rank-end.json
//! ```

use crate::gang::Rank;
use adapter_contract::contract::{RunEnd, RunKey, RunRequest};
use adapter_contract::job::RunOptions;
use adapter_contract::role::reserved_variable;
use adapter_contract::run_key::{key_of, name_of};
use adapter_files::log::{self, Part};
use adapter_files::mirror;
use consensus_gang::Journal;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};

const REQUEST: &str = "request.json";
const SUBMITTED: &str = "submitted";
const RUNNER: &str = "runner";
const END: &str = "end.json";
const JOURNAL: &str = "journal.json";
const BEGUN: &str = "begun";
const RANK_END: &str = "rank-end.json";
/// The longest name of a runner's instance.
const INSTANCE_BYTES_MAX: usize = 64;

/// The content of `request.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GatewayRecord {
    /// Format; 1.
    pub version: u8,
    /// The adapter that it belongs to.
    pub adapter: String,
    #[serde(deserialize_with = "reserved_variable::deserialize_request")]
    pub request: RunRequest,
    /// Never holds secrets on disk.
    #[serde(default)]
    pub options: RunOptions,
    #[serde(default)]
    pub has_secrets: bool,
}

/// The folder of one run.
#[derive(Debug, Clone)]
pub(super) struct GatewayFolder(pub PathBuf);

/// A run as loaded from disk at startup.
pub(super) struct Found {
    pub key: RunKey,
    pub record: GatewayRecord,
    pub submitted: bool,
    pub has_begun: bool,
    pub end: Option<RunEnd>,
    pub journal: Option<Journal>,
    pub ranks: Vec<Rank>,
}

impl GatewayFolder {
    pub fn of(gateway_dir: &Path, key: &RunKey) -> Self {
        Self(gateway_dir.join(name_of(key)))
    }

    /// Creates the folder. It does not count as a run until its record is written; see [`is_half`].
    pub fn create(&self) -> io::Result<()> {
        std::fs::create_dir(&self.0)
    }

    /// Writes and syncs the record. Call this before submitting the job.
    pub fn write_record(&self, record: &GatewayRecord) -> io::Result<()> {
        write_synced(&self.0.join(REQUEST), record)
    }

    /// Loads the run; `None` if the folder's name is not a run name.
    pub fn read(&self) -> io::Result<Option<Found>> {
        let name = self.0.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(key) = key_of(name) else { return Ok(None) };
        let record: GatewayRecord = read_json(&self.0.join(REQUEST))?;

        let mut ranks = Vec::new();
        for rank in 0..record.request.ranks.max(1) {
            let folder = self.rank(rank);
            let runner = folder.runner();
            ranks.push(Rank { bound: runner.is_some(), runner, end: folder.end(RANK_END)?, ..Rank::default() });
        }
        let first_address = std::fs::read_to_string(self.0.join(BEGUN)).ok();
        let has_begun = if ranks.len() == 1 { ranks[0].bound } else { first_address.is_some() };
        ranks[0].address = first_address.unwrap_or_default();

        let submitted = self.0.join(SUBMITTED).exists();
        let journal = read_json(&self.0.join(JOURNAL)).ok();
        Ok(Some(Found { key, record, submitted, has_begun, end: self.end(END)?, journal, ranks }))
    }

    pub fn write_journal(&self, journal: &Journal) -> io::Result<()> {
        let path = self.0.join(JOURNAL);
        adapter_contract::vault::replace_file(&path, &serde_json::to_vec(journal)?)?;
        mirror::flush(&path)
    }

    fn runner(&self) -> Option<String> {
        match std::fs::read_to_string(self.0.join(RUNNER)) {
            // A power cut can leave the file empty. Treating that as an owner would lock out the real runner.
            Ok(text) if (1..=INSTANCE_BYTES_MAX).contains(&text.len()) => Some(text),
            _ => None,
        }
    }

    fn end(&self, name: &str) -> io::Result<Option<RunEnd>> {
        match read_json(&self.0.join(name)) {
            // An unsynced result was never acknowledged, so the runner reports it again.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => Ok(None),
            other => other.map(Some),
        }
    }

    /// A rank's folder. Rank 0 uses the run's folder.
    pub fn rank(&self, rank: u32) -> Self {
        if rank == 0 { self.clone() } else { Self(self.0.join(format!("rank-{rank}"))) }
    }

    /// Creates a rank's folder, but not its parent, because the run may have been removed.
    pub fn make_rank(&self, rank: u32) -> io::Result<Self> {
        let folder = self.rank(rank);
        if rank > 0
            && let Err(error) = std::fs::create_dir(&folder.0)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }
        Ok(folder)
    }

    pub fn record(&self) -> io::Result<GatewayRecord> {
        read_json(&self.0.join(REQUEST))
    }

    pub fn mark_submitted(&self) -> io::Result<()> {
        write_mirrored(&self.0.join(SUBMITTED), "")
    }

    /// Records `instance` as the owner. An interrupted write leaves an empty file, which means no owner.
    pub fn bind(&self, instance: &str) -> io::Result<()> {
        write_mirrored(&self.0.join(RUNNER), instance)
    }

    /// Records that all ranks have connected, and rank 0's address.
    pub fn mark_begun(&self, address: &str) -> io::Result<()> {
        write_mirrored(&self.0.join(BEGUN), address)
    }

    pub fn output(&self, index: usize) -> PathBuf {
        self.0.join(format!("output-{index}"))
    }

    pub fn log(&self, part: Part) -> PathBuf {
        self.0.join(part.name())
    }

    pub fn write_end(&self, end: &RunEnd) -> io::Result<()> {
        self.write_end_as(END, end)
    }

    pub fn write_rank_end(&self, end: &RunEnd) -> io::Result<()> {
        self.write_end_as(RANK_END, end)
    }

    fn write_end_as(&self, name: &str, end: &RunEnd) -> io::Result<()> {
        for part in Part::ALL {
            log::sync(&self.log(part))?;
        }
        for output in &end.outputs {
            File::open(&output.source)?.sync_data()?;
        }
        // A standby must not get the result before the outputs.
        mirror::flush(&self.0)?;
        write_synced(&self.0.join(name), end)
    }

    /// Atomically renames the folder to a name that is not a run name, and returns the path to delete.
    pub fn discard(&self) -> io::Result<Option<PathBuf>> {
        let left = self.0.with_file_name(format!(".{:016x}.gone", rand::random::<u64>()));
        match std::fs::rename(&self.0, &left) {
            Ok(()) => Ok(Some(left)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The file's length, or 0 if it is missing.
pub(super) fn length(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |meta| meta.len())
}

/// Appends `bytes`, which start at `offset`, skipping those already stored. Returns the new length.
///
/// # Errors
/// `InvalidInput` if there would be a gap, `FileTooLarge` beyond `bytes_max`, or an I/O error.
pub(super) fn append(path: &Path, offset: u64, bytes: &[u8], bytes_max: u64) -> io::Result<u64> {
    let mut file = File::options().create(true).append(true).open(path)?;
    // A reconnected runner may resend bytes that its old connection is still delivering.
    file.lock()?;
    let have = file.metadata()?.len();
    if offset > have {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("gap in stream: {have} bytes stored, but the piece starts at {offset}"),
        ));
    }
    let known = usize::try_from(have - offset).unwrap_or(usize::MAX).min(bytes.len());
    let new = &bytes[known..];
    if have + new.len() as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("more than {bytes_max} bytes")));
    }
    if let Err(error) = file.write_all(new) {
        // Roll back the partial write.
        let _ = file.set_len(have);
        return Err(error);
    }
    file.stream_position().map(|_| have + new.len() as u64)
}

/// Whether [`GatewayFolder::read`] failed because the record is missing or truncated. Such a run was never
/// acknowledged.
pub(super) fn is_half(error: &io::Error) -> bool {
    let unread = error.get_ref().and_then(|inner| inner.downcast_ref::<serde_json::Error>());
    // Complete JSON with an unexpected structure may come from a newer release.
    error.kind() == io::ErrorKind::NotFound || unread.is_some_and(|unread| !unread.is_data())
}

/// Writes in place, without a rename: syncing a new file also persists its name, so one sync is enough.
fn write_synced<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(&serde_json::to_vec(value).map_err(invalid)?)?;
    file.sync_all()?;
    mirror::flush(path)
}

fn write_mirrored(path: &Path, text: &str) -> io::Result<()> {
    std::fs::write(path, text)?;
    mirror::flush(path)
}

fn invalid(error: serde_json::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> io::Result<T> {
    serde_json::from_slice(&std::fs::read(path)?).map_err(invalid)
}

#[cfg(test)]
pub(super) fn request_for_test() -> RunRequest {
    let task = cpi::ids::TaskId([7; 16]);
    let epoch = cpi::ids::Epoch { counter: 1, member: cpi::ids::MemberId(1) };
    let key = RunKey { task, fence: cpi::ids::Fence { epoch, attempt: 1 } };
    RunRequest {
        key,
        pool: "p".to_owned(),
        class: "c".to_owned(),
        need: cpi::resource::Quantity::default(),
        ranks: 1,
        command: vec!["true".to_owned()],
        image: None,
        env: std::collections::BTreeMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: 1,
        lease_ttl_ms: 1,
        freeze_on_lapse: false,
        role: adapter_contract::role::RunRole::Batch,
        first_task: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_result_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let request = request_for_test();
        let key = request.key;
        let folder = GatewayFolder::of(dir.path(), &key);
        folder.create().unwrap();
        assert!(folder.read().is_err_and(|error| is_half(&error)));
        let (adapter, options) = ("a".to_owned(), RunOptions::default());
        folder.write_record(&GatewayRecord { version: 1, adapter, request, options, has_secrets: false }).unwrap();
        let end =
            adapter_contract::contract::without_program(cpi::reason::Reason::new(cpi::reason::ReasonCode::Oom, "x"));
        folder.write_end(&end).unwrap();
        assert_eq!(folder.read().unwrap().unwrap().end, Some(end));
        let path = folder.0.join(END);
        let text = std::fs::read(&path).unwrap();
        std::fs::write(&path, &text[..text.len() / 2]).unwrap();
        assert_eq!(folder.read().unwrap().unwrap().end, None);
        // An empty owner is ignored too.
        folder.bind("").unwrap();
        assert_eq!(folder.read().unwrap().unwrap().ranks[0].runner, None);
        folder.bind("a").unwrap();
        assert_eq!(folder.read().unwrap().unwrap().ranks[0].runner.as_deref(), Some("a"));
    }

    #[test]
    fn a_record_of_any_release_has_its_role() {
        use adapter_contract::role::{ReplicaNetwork, RunRole};
        use serde_json::json;

        let replica = json!({ "SERVICE_REPLICA": "0", "SERVICE_OWN_NETWORK": "1" });
        let workspace = RunRole::Workspace { ready_file: Some(".ready".to_owned()) };
        let cases = [
            (Some(json!({ "workspace": { "ready_file": ".ready" } })), json!({}), workspace.clone()),
            (Some(json!("batch")), replica.clone(), RunRole::Batch),
            (None, json!({ "CAUSEWAY_RUN_ROLE": "workspace:.ready" }), workspace),
            (None, json!({ "CAUSEWAY_RUN_ROLE": "batch", "SERVICE_REPLICA": "0" }), RunRole::Batch),
            (None, replica, RunRole::Replica(ReplicaNetwork::Own)),
            (None, json!({}), RunRole::Batch),
        ];

        for (field, env, role) in cases {
            let mut request = json!(request_for_test());
            request["env"] = env;
            request.as_object_mut().unwrap().remove("role");
            if let Some(field) = field {
                request["role"] = field;
            }

            let stored = json!({ "version": 1, "adapter": "a", "request": request }).to_string();
            let record: GatewayRecord = serde_json::from_str(&stored).unwrap();
            assert_eq!(record.request.role, role, "{stored}");
            assert!(!record.request.env.contains_key("CAUSEWAY_RUN_ROLE"));

            let again: GatewayRecord = serde_json::from_slice(&serde_json::to_vec(&record).unwrap()).unwrap();
            assert_eq!(again.request, record.request);
        }
    }

    #[test]
    fn append_skips_duplicates_and_rejects_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        assert_eq!(append(&path, 0, b"abc", 8).unwrap(), 3);
        assert_eq!(append(&path, 1, b"bcde", 8).unwrap(), 5);
        assert_eq!(append(&path, 0, b"ab", 8).unwrap(), 5);
        assert_eq!(append(&path, 6, b"g", 8).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        assert_eq!(append(&path, 5, b"fghi", 8).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(std::fs::read(&path).unwrap(), b"abcde");
    }

    #[test]
    fn a_piece_from_two_concurrent_connections_is_stored_once() {
        const PIECES: u64 = 2_000;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let both = std::sync::Barrier::new(2);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    for piece in 0..PIECES {
                        both.wait();
                        append(&path, piece * 8, &piece.to_be_bytes(), u64::MAX).unwrap();
                    }
                });
            }
        });
        let whole: Vec<u8> = (0..PIECES).flat_map(u64::to_be_bytes).collect();
        assert!(std::fs::read(&path).unwrap() == whole, "{} bytes", length(&path));
    }
}
