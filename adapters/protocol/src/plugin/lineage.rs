//! A worker's record of the processes that have served its node, and the gRPC service `Lineages` that extends it.
//!
//! Only the process that the node has admitted raises the count, so a copy of the folder falls behind. The count is on
//! the disk before the node learns it, so no crash leaves the original behind.

use super::service::Answer;
use crate::wire::proto::{self, LineageMark, LineageQuery, LineageReport};
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tonic::{Request, Response, Status};

/// How many processes are remembered. A node that is restored from a backup knows an earlier one.
const MARKS_MAX: usize = 64;

pub(super) struct LineageFile {
    path: PathBuf,
    process: u64,
    /// The process that had last written the file when this one read it, as [`running_process`] names it.
    predecessor: Option<(u64, String)>,
    /// What is on the disk. It is not locked during a write, so a slow disk delays no connection.
    marks: Mutex<Vec<LineageMark>>,
    /// Whether the last write failed. Locked during a write.
    has_failed: Mutex<bool>,
    /// The node has refused the latest connection.
    pub is_refused: AtomicBool,
}

impl LineageFile {
    /// A missing or damaged file counts as empty.
    pub fn open(path: PathBuf) -> Self {
        let saved = read(&path).unwrap_or_default();
        let pairs: Vec<(u64, u64)> = serde_json::from_value(saved["marks"].clone()).unwrap_or_default();
        let marks = pairs.into_iter().map(|(process, count)| LineageMark { process, count }).collect();

        Self {
            path,
            process: rand::random(),
            predecessor: saved["pid"].as_u64().zip(saved["started"].as_str().map(str::to_owned)),
            marks: Mutex::new(marks),
            has_failed: Mutex::new(false),
            is_refused: AtomicBool::new(false),
        }
    }

    fn report(&self) -> LineageReport {
        // The folder is locked, so a predecessor that still runs has another one.
        let is_in_use =
            self.predecessor.as_ref().is_some_and(|(pid, started)| running_process(*pid).as_ref() == Some(started));
        LineageReport { marks: lock(&self.marks).clone(), is_in_use }
    }

    /// Blocks on the disk.
    fn advance(&self) {
        let mut has_failed = lock(&self.has_failed);
        let mut marks = lock(&self.marks).clone();

        let count = marks.last().map_or(0, |last| last.count).saturating_add(1);
        marks.pop_if(|last| last.process == self.process);
        marks.push(LineageMark { process: self.process, count });
        marks.drain(..marks.len().saturating_sub(MARKS_MAX));

        let written = write(&self.path, &marks);
        match &written {
            Ok(()) => *lock(&self.marks) = marks,
            Err(_) if *has_failed => {}
            Err(error) => eprintln!("cannot write {}: {error}; will keep trying", self.path.display()),
        }
        *has_failed = written.is_err();
    }
}

fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn write(path: &Path, marks: &[LineageMark]) -> io::Result<()> {
    let pairs: Vec<(u64, u64)> = marks.iter().map(|mark| (mark.process, mark.count)).collect();
    let pid = u64::from(std::process::id());
    let saved = json!({ "marks": pairs, "pid": pid, "started": running_process(pid) });
    replace_file(path, saved.to_string().as_bytes())
}

/// The boot and the clock tick in which the process `pid` started, unless it has ended.
fn running_process(pid: u64) -> Option<String> {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;

    // The state is the first field after the name, and the start time the twentieth.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let started = fields.get(19)?;
    (!matches!(fields[0], "Z" | "X")).then(|| format!("{} {started}", boot_id.trim()))
}

pub(super) struct LineageService(pub Arc<LineageFile>);

#[tonic::async_trait]
impl proto::lineages_server::Lineages for LineageService {
    async fn identify(&self, request: Request<LineageQuery>) -> Answer<LineageReport> {
        let query = request.into_inner();
        if !query.refusal.is_empty() {
            eprintln!("refused by the node: {}", query.refusal);
            self.0.is_refused.store(true, Ordering::Relaxed);
        }

        if query.advance {
            let file = Arc::clone(&self.0);
            let advanced = tokio::task::spawn_blocking(move || file.advance()).await;
            advanced.map_err(|error| Status::internal(error.to_string()))?;
        }
        Ok(Response::new(self.0.report()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(file: &LineageFile) -> Vec<u64> {
        file.report().marks.iter().map(|mark| mark.count).collect()
    }

    #[test]
    fn each_process_continues_the_count_and_only_the_latest_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let open = || LineageFile::open(folder.path().join("lineage.json"));

        let first = open();
        first.advance();
        first.advance();
        assert!(!first.report().is_in_use);

        let second = open();
        assert_eq!(second.report().marks, first.report().marks);
        assert!(second.report().is_in_use, "the writer, this test, still runs");
        second.advance();
        assert_eq!(counts(&second), [2, 3]);

        (0..MARKS_MAX).for_each(|_| open().advance());
        assert_eq!(counts(&open()), (4..).take(MARKS_MAX).collect::<Vec<u64>>());
    }

    #[test]
    fn a_count_that_cannot_be_stored_is_not_reported() {
        let folder = tempfile::tempdir().unwrap();
        let file = LineageFile::open(folder.path().join("lineage.json"));
        file.advance();

        folder.close().unwrap();
        file.advance();
        assert_eq!(counts(&file), [1]);
    }
}
