//! Reads the load, memory and power of the accelerators that this process can see, when somebody asks for them.

use super::tool;
use adapter_contract::sync::lock;
use adapter_contract::usage::ChipSample;
use nix::unistd::{AccessFlags, access};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const NVIDIA_QUERY: [&str; 2] =
    ["--query-gpu=uuid,utilization.gpu,memory.used,memory.total,power.draw", "--format=csv,noheader,nounits"];
/// All requests within this time share one call of the tools.
const SHARED_FOR: Duration = Duration::from_secs(3);
/// How long a request waits for the tools. Slower ones finish in the background, for the next request.
const WAIT: Duration = Duration::from_secs(3);
const AGE_MAX: Duration = Duration::from_secs(60);
/// The pause after a tool has hung, because a hung driver can leave unkillable processes.
const PAUSE_AFTER_HANG: Duration = Duration::from_secs(600);

/// The usage of one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChipReading {
    /// NVIDIA's UUID, Ascend's physical id, or AMD's PCI address.
    pub id: String,
    /// What was read.
    pub sample: ChipSample,
}

#[derive(Debug, Default)]
struct Latest {
    readings: Vec<ChipReading>,
    at: Option<Instant>,
    next_at: Option<Instant>,
}

/// Reads the devices. The default finds the vendors' tools in `PATH` and their usual folders.
#[derive(Debug, Clone, Default)]
pub struct ChipReader {
    tools_dir: PathBuf,
    latest: Arc<Mutex<Latest>>,
    /// Held while the tools run.
    reading: Arc<tokio::sync::Mutex<()>>,
}

impl ChipReader {
    pub(super) fn with_tools_in(tools_dir: &Path) -> Self {
        Self { tools_dir: tools_dir.to_owned(), ..Self::default() }
    }

    /// The devices in the order of their tools. Empty if there is no recent reading.
    pub async fn read(&self) -> Vec<ChipReading> {
        if let Ok(guard) = Arc::clone(&self.reading).try_lock_owned() {
            let is_due = lock(&self.latest).next_at.is_none_or(|at| at <= Instant::now());
            if is_due {
                let reader = self.clone();
                tokio::spawn(async move {
                    reader.refresh().await;
                    drop(guard);
                });
            }
        }
        drop(tokio::time::timeout(WAIT, self.reading.lock()).await);
        let latest = lock(&self.latest);
        if latest.at.is_some_and(|at| at.elapsed() < AGE_MAX) { latest.readings.clone() } else { Vec::new() }
    }

    async fn refresh(&self) {
        let began = Instant::now();
        let mut readings = nvidia(&self.output("nvidia-smi", &NVIDIA_QUERY).await);
        readings.extend(ascend(&self.output("npu-smi", &["info"]).await));
        let of_amd = tokio::task::spawn_blocking(|| amd(Path::new("/dev/dri"), Path::new("/sys/class/drm")));
        readings.extend(of_amd.await.unwrap_or_default());
        let pause = if began.elapsed() >= tool::TIMEOUT { PAUSE_AFTER_HANG } else { SHARED_FOR };
        let now = Instant::now();
        *lock(&self.latest) = Latest { readings, at: Some(now), next_at: Some(now + pause) };
    }

    /// Empty if the tool is absent or fails.
    async fn output(&self, name: &str, arguments: &[&str]) -> String {
        let Some(path) = tool::find(name, &self.tools_dir) else { return String::new() };
        tool::output(&path, arguments).await.unwrap_or_default()
    }
}

/// A decimal number times `factor`. The tools print `[N/A]`, `NA` or `-` for what they do not measure.
fn scaled(text: &str, factor: u64) -> Option<u64> {
    let number = text.trim().parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
    Some((number * factor as f64).round() as u64)
}

fn reading(id: &str, [load, memory, memory_total, power]: [Option<u64>; 4]) -> ChipReading {
    let mut sample = ChipSample::default();
    (sample.load_permille, sample.power_mw) = (load, power);
    (sample.memory_bytes, sample.memory_total_bytes) = (memory, memory_total);
    ChipReading { id: id.to_owned(), sample }
}

fn nvidia(text: &str) -> Vec<ChipReading> {
    let rows = text.lines().filter_map(|line| {
        let [id, load, used, total, power] = line.split(',').collect::<Vec<_>>()[..] else { return None };
        let figures = [scaled(load, 10), scaled(used, 1 << 20), scaled(total, 1 << 20), scaled(power, 1000)];
        Some(reading(id.trim(), figures))
    });
    rows.collect()
}

/// Parses `npu-smi info`. A card's row has its id and its power. The row of a chip follows, with its id on the card,
/// perhaps its physical id, its PCI address, its load, and last its memory.
fn ascend(text: &str) -> Vec<ChipReading> {
    let (mut readings, mut card, mut power) = (Vec::new(), "", None);
    for line in text.lines() {
        let ["", ids, second, figures, ""] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else { continue };
        let ids: Vec<&str> = ids.split_whitespace().collect();
        let figures: Vec<&str> = figures.split([' ', '/']).filter(|word| !word.is_empty()).collect();
        match (&ids[..], &figures[..]) {
            (&[_, ref physical @ ..], &[load, .., used, total]) if second.contains(':') => {
                let figures = [scaled(load, 10), scaled(used, 1 << 20), scaled(total, 1 << 20), power.take()];
                readings.push(reading(physical.first().copied().unwrap_or(card), figures));
            }
            (&[id, ..], &[watts, ..]) => (card, power) = (id, scaled(watts, 1000)),
            _ => {}
        }
    }
    readings
}

/// Reads amdgpu's files for the render nodes in `nodes` that this process may open.
fn amd(nodes: &Path, sysfs: &Path) -> Vec<ChipReading> {
    let mut nodes: Vec<PathBuf> = nodes.read_dir().into_iter().flatten().flatten().map(|node| node.path()).collect();
    nodes.sort();
    let number = |path: PathBuf| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
    let rows = nodes.iter().filter(|node| access(node.as_path(), AccessFlags::R_OK).is_ok()).filter_map(|node| {
        let name = node.file_name()?.to_str().filter(|name| name.starts_with("renderD"))?;
        let device = sysfs.join(name).join("device").canonicalize().ok()?;
        let percent = number(device.join("gpu_busy_percent"))?;
        let monitors = device.join("hwmon").read_dir().into_iter().flatten().flatten();
        let files = monitors.flat_map(|it| ["power1_average", "power1_input"].map(|file| it.path().join(file)));
        let power = files.filter_map(number).next().map(|microwatts| microwatts / 1000);
        let [used, total] = ["mem_info_vram_used", "mem_info_vram_total"].map(|file| number(device.join(file)));
        Some(reading(device.file_name()?.to_str()?, [Some(percent.saturating_mul(10)), used, total, power]))
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nvidia_rows_may_lack_figures() {
        let found = nvidia("GPU-a, 87, 1024, 81559, 612.34\nGPU-b, [N/A], 0, 81559, [N/A]\nNo devices were found\n");
        let total = Some(81559 << 20);
        let expected =
            [("GPU-a", [Some(870), Some(1 << 30), total, Some(612_340)]), ("GPU-b", [None, Some(0), total, None])];
        assert_eq!(found, expected.map(|(id, figures)| reading(id, figures)));
    }

    #[test]
    fn ascend_chips_are_named_by_physical_id_and_a_cards_power_counts_once() {
        let text = "| NPU   Name  | Health | Power(W)    Temp(C)    Hugepages-Usage(page)|\n\
            | Chip  Phy-ID | Bus-Id | AICore(%)   Memory-Usage(MB)  HBM-Usage(MB) |\n+====+====+====+\n\
            | 4     Ascend910 | OK           | 170.7       49        0    / 0      |\n\
            | 0     8         | 0000:8D:00.0 | 95          0    / 0  51255/ 65536  |\n\
            | 4     Ascend910 | OK           | -           51        0    / 0      |\n\
            | 1     9         | 0000:8F:00.0 | 0           0    / 0  1 / 65536     |\n\
            | 6     910B3     | OK           | 90.0        40        0    / 0      |\n\
            | 0               | 0000:C1:00.0 | 1           0    / 0  2 / 65536     |\n\
            | 0       0       | 4321         | python3   | 30000                   |\n";
        let found: Vec<_> =
            ascend(text).into_iter().map(|it| (it.id, it.sample.load_permille, it.sample.power_mw)).collect();
        let expected = [("8", 950, Some(170_700)), ("9", 0, None), ("6", 10, Some(90_000))];
        assert_eq!(found, expected.map(|(id, load, power)| (id.to_owned(), Some(load), power)));
        assert_eq!(ascend(text)[0].sample.memory_bytes, Some(51255 << 20));
    }

    #[test]
    fn amd_devices_are_read_from_sysfs() {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        ["dri/renderD128", "dri/card0", "drm/renderD128/dev"].into_iter().for_each(|path| write(path, ""));
        write("0000:c5:00.0/gpu_busy_percent", "42\n");
        write("0000:c5:00.0/mem_info_vram_used", "7\n");
        write("0000:c5:00.0/hwmon/hwmon3/power1_input", "150000000\n");
        std::os::unix::fs::symlink("../../0000:c5:00.0", dir.path().join("drm/renderD128/device")).unwrap();
        let found = amd(&dir.path().join("dri"), &dir.path().join("drm"));
        assert_eq!(found, [reading("0000:c5:00.0", [Some(420), Some(7), None, Some(150_000)])]);
    }
}
