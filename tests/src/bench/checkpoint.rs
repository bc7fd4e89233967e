//! What the checkpoints of four ranks cost in writes, space, traffic and memory, and their speed compared with restic.
//!
//! Bytes are given as multiples of one save. It needs root, to read the counters of all processes, and disk for twelve
//! saves.

use crate::ring::{RingOptions, files_below, processes_below, with_descendants};
use crate::s3::{KEY_ID, S3Server, SECRET, provided_by};
use crate::saving::{Gang, Shape, s3_section};
use anyhow::ensure;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

const RANKS: u64 = 4;
const SAVES: u64 = 3;
/// Copying has ended once all processes together write less than a MiB in this time.
const QUIET: Duration = Duration::from_secs(5);

/// A measurement with a federation of its own.
#[derive(Debug, Clone, Copy)]
pub enum Part {
    /// Bytes written, kept and sent again.
    ThreeRegions,
    /// Rates on the node's disk.
    Disk,
    /// Rates with SeaweedFS.
    S3,
}

/// Each save has `mib` MiB of fresh random bytes in `files` files.
pub async fn run(mib: u64, files: u64, parts: &[Part]) -> anyhow::Result<Value> {
    ensure!(nix::unistd::geteuid().is_root(), "this benchmark needs root");
    let shape = Shape { ranks: RANKS, bytes: mib << 20, files: files.max(RANKS) };
    ensure!(shape.bytes >= shape.files, "{mib} MiB are too little for {} files", shape.files);

    let mut result = json!({ "mib": mib, "files": shape.files });
    for part in parts {
        let (name, figures) = match part {
            Part::ThreeRegions => ("three_regions", costs(shape).await?),
            Part::Disk => ("disk", rates(shape, &provided_by("restic.sh")?, None).await?),
            Part::S3 => {
                let server = S3Server::start()?;
                server.create_bucket("chunks").await?;
                ("s3", rates(shape, &provided_by("restic.sh")?, Some(&server)).await?)
            }
        };
        eprintln!("{name}: {figures}");
        result[name] = figures;
    }
    Ok(result)
}

/// Three saves and a small change, for an origin in another region.
async fn costs(shape: Shape) -> anyhow::Result<Value> {
    let gang = Gang::start(RingOptions::production(), "", shape).await?;
    let memory = MemoryWatch::start(&gang);
    let in_saves = |bytes: u64| bytes as f64 / shape.bytes as f64;

    let all = gang.ring.folder();
    let written_at_start = written_bytes(all);
    let kept_at_start = kept_bytes(all);
    for number in 1..=SAVES {
        let took = gang.save().await?;
        settle(&gang).await?;
        eprintln!("save {number} took {took:.0?}, and is copied; peak MiB so far: {}", memory.peaks());
    }
    let mut result = json!({
        "written_per_save": in_saves((written_bytes(all) - written_at_start) / SAVES),
        "kept": in_saves(kept_bytes(all).saturating_sub(kept_at_start)),
    });

    let by_nodes = || -> Vec<u64> {
        gang.ring.nodes.iter().filter_map(|node| node.pid()).map(|pid| written_by(pid as i32)).collect()
    };
    let written_before = by_nodes();
    let sent_before = gang.link.bytes();
    gang.save_after(&change_one_percent(shape)).await?;
    settle(&gang).await?;

    let written: Vec<u64> = by_nodes().iter().zip(written_before).map(|(after, before)| after - before).collect();
    result["one_percent_changed"] = json!({
        "sent_by_ranks": in_saves(gang.link.bytes() - sent_before),
        "stored_by_provider": in_saves(written[0]),
        "stored_by_other_regions": in_saves(written[1..].iter().sum()),
    });
    result["memory_peak_mib"] = memory.finish();

    // Deleting a million files takes minutes.
    eprintln!("deleting the files, after measuring {result}");
    Ok(result)
}

/// A script that overwrites one stretch in the middle of a rank's data.
fn change_one_percent(shape: Shape) -> String {
    let file_bytes = shape.bytes.div_ceil(shape.files);
    let mut position = shape.bytes / RANKS / 2;
    let end = position + shape.bytes / RANKS / 100;

    let mut script = String::new();
    while position < end {
        let file = position / file_bytes;
        let offset = position % file_bytes;
        let count = (end - position).min(file_bytes - offset);
        script.push_str(&format!(
            "dd if=/dev/urandom of=ck/$CAUSEWAY_RANK/{file:07} bs=1M seek={offset} count={count} \
             iflag=count_bytes,fullblock oflag=seek_bytes conv=notrunc status=none\n"
        ));
        position += count;
    }
    script
}

/// Saves and restores in a single region, so that no remote copy interferes. Every rank restores all shards.
async fn rates(shape: Shape, restic: &str, server: Option<&S3Server>) -> anyhow::Result<Value> {
    let storage = server.map(|server| s3_section(server.port())).unwrap_or_default();
    let mut gang = Gang::start(RingOptions { nodes: 1, ..RingOptions::production() }, &storage, shape).await?;

    let memory = MemoryWatch::start(&gang);
    let before = gang.bytes_through_node().await?;
    let save = gang.save().await?;
    let through_node = gang.bytes_through_node().await? - before;
    let saving_memory = memory.finish();

    let [restic_save, restic_restore] = time_restic(&gang, restic, server)?;

    let memory = MemoryWatch::start(&gang);
    let restore = gang.resume_elsewhere().await?;

    let compare = |bytes: u64, ours: Duration, theirs: Duration, memory: Value| {
        json!({
            "seconds": ours.as_secs_f64(),
            "mib_per_s": (bytes >> 20) as f64 / ours.as_secs_f64(),
            "restic_mib_per_s": (bytes >> 20) as f64 / theirs.as_secs_f64(),
            "speed_ratio": theirs.div_duration_f64(ours),
            "memory_peak_mib": memory,
        })
    };
    Ok(json!({
        "share_through_node": through_node as f64 / shape.bytes as f64,
        "save": compare(shape.bytes, save, restic_save, saving_memory),
        "restore": compare(shape.bytes * RANKS, restore, restic_restore, memory.finish()),
    }))
}

/// The times of one backup of the ranks' folders, and of a concurrent restore for each rank.
fn time_restic(gang: &Gang, program: &str, server: Option<&S3Server>) -> anyhow::Result<[Duration; 2]> {
    let scratch = tempfile::tempdir()?;
    let repository = server.map_or("repository".to_owned(), |server| format!("s3:{}/chunks/restic", server.url()));
    let restic = |arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(["--quiet", "--no-cache", "--repo", &repository]).args(arguments);
        command.env_clear().env("RESTIC_PASSWORD", "bench").env("AWS_DEFAULT_REGION", "us-east-1");
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        command.current_dir(scratch.path()).stdout(Stdio::null());
        command
    };
    time_all(vec![restic(&["init"])])?;

    let mut backup = restic(&["backup"]);
    backup.args(gang.rank_folders().iter().map(|folder| folder.join("ck")));
    let restores = (0..RANKS).map(|rank| restic(&["restore", "latest", "--target", &rank.to_string()]));
    Ok([time_all(vec![backup])?, time_all(restores.collect())?])
}

fn time_all(mut commands: Vec<Command>) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let children: Vec<_> = commands.iter_mut().map(Command::spawn).collect();
    let statuses: Vec<_> = children.into_iter().map(|child| child?.wait()).collect();

    for status in statuses {
        ensure!(status?.success(), "restic failed");
    }
    Ok(began.elapsed())
}

async fn settle(gang: &Gang) -> anyhow::Result<()> {
    let is_copied = async || {
        let list = gang.checkpoints().await;
        list["in_other_region"]["sequence"] == list["items"][0]["sequence"]
    };
    gang.wait("the copy in another region", is_copied).await?;

    let is_quiet = async || {
        let before = written_bytes(gang.ring.folder());
        tokio::time::sleep(QUIET).await;
        written_bytes(gang.ring.folder()).abs_diff(before) < 1 << 20
    };
    gang.wait("the end of all writing", is_quiet).await
}

fn processes(folder: &Path) -> BTreeSet<i32> {
    with_descendants(processes_below(folder)).into_iter().collect()
}

/// A number in a file of `/proc`. Zero if the process has ended.
fn counter(pid: i32, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Includes the children that have ended, and files that were deleted before they reached the disk.
fn written_by(pid: i32) -> u64 {
    counter(pid, "io", "write_bytes:")
}

fn written_bytes(folder: &Path) -> u64 {
    processes(folder).into_iter().map(written_by).sum()
}

fn kept_bytes(folder: &Path) -> u64 {
    let files = files_below(folder).into_iter().filter_map(|path| path.metadata().ok());
    let by_inode: BTreeMap<u64, u64> = files.map(|file| (file.ino(), file.len())).collect();
    by_inode.values().sum()
}

/// Samples the anonymous resident memory of the largest node, and of the largest process on a worker.
struct MemoryWatch {
    stop: mpsc::Sender<()>,
    thread: std::thread::JoinHandle<()>,
    peaks: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl MemoryWatch {
    fn start(gang: &Gang) -> Self {
        let folder = gang.ring.folder().to_owned();
        let nodes: Vec<u32> = gang.ring.nodes.iter().filter_map(|node| node.pid()).collect();

        let peaks: Arc<Mutex<BTreeMap<&'static str, u64>>> = Arc::default();
        let shared = Arc::clone(&peaks);
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(500)) == Err(mpsc::RecvTimeoutError::Timeout) {
                for pid in processes(&folder) {
                    let mut peaks = shared.lock().unwrap_or_else(PoisonError::into_inner);
                    let peak = peaks.entry(if nodes.contains(&(pid as u32)) { "node" } else { "worker" }).or_default();
                    *peak = (*peak).max(counter(pid, "status", "RssAnon:") >> 10);
                }
            }
        });
        Self { stop, thread, peaks }
    }

    fn peaks(&self) -> Value {
        json!(*self.peaks.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn finish(self) -> Value {
        drop(self.stop);
        self.thread.join().map_or(Value::Null, |()| json!(*self.peaks.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}
