//! Everyday work between two regions, as a user types it, beside a local `rsync` of the same files.
//!
//! Each row is one command. Its CPU time is that of the whole machine, which must be idle otherwise.

use super::files::write_random;
use crate::ring::{Ring, RingOptions, command};
use anyhow::{Context as _, ensure};
use serde_json::{Map, Value, json};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// The files of a sweep's code.
const CODE_FILES: u64 = 2_000;
const SMALL_BYTES: std::ops::Range<u64> = 512..12 << 10;

/// The sizes of the inputs.
#[derive(Debug, Clone, Copy)]
pub struct Sizes {
    pub mib: u64,
    pub files: u64,
    pub elements: u64,
}

/// The kinds of folder.
#[derive(Debug, Clone, Copy)]
enum Shape {
    /// One large file.
    Large,
    /// Many small files.
    Small,
    /// Code, images and weights, with a tenth of the small files and a quarter of the large one.
    Mixed,
}

#[derive(Debug, Clone, Copy)]
struct Timing {
    seconds: f64,
    cpu_seconds: f64,
}

impl Timing {
    fn to_json(self) -> Value {
        json!({ "seconds": self.seconds, "cpu_s": self.cpu_seconds })
    }
}

/// The time that all cores have worked since the boot.
fn machine_cpu_seconds() -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks: Vec<f64> = stat.split_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
    let [user, nice, system, _idle, _waiting, interrupts, soft_interrupts, ..] = ticks[..] else {
        anyhow::bail!("/proc/stat has too few fields");
    };

    let hertz = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)?.context("clock ticks")? as f64;
    Ok((user + nice + system + interrupts + soft_interrupts) / hertz)
}

fn time(command: &mut Command) -> anyhow::Result<Timing> {
    // The writes of an earlier step are not this one's work.
    nix::unistd::sync();

    let cpu_before = machine_cpu_seconds()?;
    let began = Instant::now();
    let done = command.output().with_context(|| format!("starting {command:?}"))?;
    ensure!(done.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&done.stderr));

    Ok(Timing { seconds: began.elapsed().as_secs_f64(), cpu_seconds: machine_cpu_seconds()? - cpu_before })
}

fn write_files(folder: &Path, count: u64, lengths: std::ops::Range<u64>) -> anyhow::Result<()> {
    for number in 0..count {
        let path = folder.join(format!("{}/{number}.bin", number / 100));
        std::fs::create_dir_all(path.parent().context("a file has a folder")?)?;
        write_random(&path, rand::random_range(lengths.clone()))?;
    }
    Ok(())
}

impl Shape {
    fn name(self) -> &'static str {
        match self {
            Self::Large => "large",
            Self::Small => "small",
            Self::Mixed => "mixed",
        }
    }

    /// Fills `folder`, and returns the file to edit.
    fn write(self, folder: &Path, sizes: Sizes) -> anyhow::Result<PathBuf> {
        std::fs::create_dir_all(folder)?;
        let weights = folder.join("weights.bin");
        match self {
            Self::Large => return Ok(write_random(&weights, sizes.mib << 20).map(|_| weights)?),
            Self::Small => write_files(&folder.join("src"), sizes.files, SMALL_BYTES)?,
            Self::Mixed => {
                write_files(&folder.join("src"), sizes.files.div_ceil(10), SMALL_BYTES)?;
                write_files(&folder.join("images"), sizes.files / 250, 100 << 10..1 << 20)?;
                write_random(&weights, sizes.mib << 18)?;
            }
        }
        Ok(folder.join("src/0/0.bin"))
    }
}

fn edit(file: &Path) -> anyhow::Result<()> {
    Ok(std::fs::File::options().append(true).open(file)?.write_all(b"an edit")?)
}

/// A user of the first region, whose tasks run in the second.
struct User {
    ring: Ring,
    storage: String,
}

impl User {
    async fn new(sizes: Sizes) -> anyhow::Result<Self> {
        let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::production() }).await?;
        let storage_mib = sizes.mib.max(sizes.files / 64) + 256;
        Ok(Self { ring, storage: format!("{storage_mib}MiB") })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.ring.folder().join(name)
    }

    fn causeway(&self, arguments: &[&str]) -> anyhow::Result<Timing> {
        time(command(&self.ring.nodes[0].data_dir, arguments)?.current_dir(self.ring.folder()))
    }

    fn run(&self, options: &[&str], script: &str) -> anyhow::Result<Timing> {
        let place = ["run", "--in", "r1", "--cpu", "1", "--storage", &self.storage];
        self.causeway(&[&place[..], options, &["--", "sh", "-c", script]].concat())
    }

    fn rsync(&self, from: &str, to: &str) -> anyhow::Result<Timing> {
        time(Command::new("rsync").args(["--archive", &format!("{from}/"), to]).current_dir(self.ring.folder()))
    }

    fn expect_same(&self, one: &str, other: &str) -> anyhow::Result<()> {
        time(Command::new("diff").args(["--recursive", "--brief", one, other]).current_dir(self.ring.folder()))
            .map(drop)
    }
}

/// Each kind of transfer starts in new regions, so that it finds no chunk of an earlier one.
async fn transfers(shape: Shape, sizes: Sizes) -> anyhow::Result<Value> {
    let mut rows = Map::new();
    let mut row = |name: &str, timing: Timing| {
        rows.insert(name.to_owned(), timing.to_json());
        timing.seconds
    };

    let user = User::new(sizes).await?;
    let edited = shape.write(&user.path("files"), sizes)?;
    let run = || user.run(&["--workdir", "files"], "true");
    row("rsync", user.rsync("files", "copy")?);
    row("rsync_unchanged", user.rsync("files", "copy")?);
    row("run", run()?);
    edit(&edited)?;
    row("rsync_edited", user.rsync("files", "copy")?);
    row("run_edited", run()?);
    drop(user);

    let user = User::new(sizes).await?;
    let edited = shape.write(&user.path("files"), sizes)?;
    let put = || user.causeway(&["data", "put", "set", "files", "--copies", "1"]);
    let read = || user.run(&["--no-workdir", "--input", "data:set"], "true");
    let get = || user.causeway(&["data", "get", "set", "got"]);
    let first_put = row("put", put()?);
    let unchanged_put = row("put_unchanged", put()?);
    let first_use = row("use", read()?);
    edit(&edited)?;
    row("put_edited", put()?);
    let edited_use = row("use_edited", read()?);
    row("get", get()?);
    row("get_unchanged", get()?);
    user.expect_same("files", "got")?;
    drop(user);

    let user = User::new(sizes).await?;
    let script = output_script(shape, sizes);
    row("output", user.run(&["--no-workdir", "--fetch", "out", "--output", "fetched"], &script)?);
    ensure!(user.path("fetched/out").read_dir()?.next().is_some(), "the output is empty");

    rows.insert("put_unchanged_ratio".to_owned(), json!(unchanged_put / first_put));
    rows.insert("use_edited_ratio".to_owned(), json!(edited_use / first_use));
    Ok(rows.into())
}

/// Writes random files of about this shape into `out`.
fn output_script(shape: Shape, sizes: Sizes) -> String {
    let large = |mib: u64| format!("head -c {mib}M /dev/urandom > out/weights.bin");
    let small = |files: u64| format!("head -c {}K /dev/urandom | split -b 6K -a 4 - out/", files * 6);

    match shape {
        Shape::Large => format!("mkdir out && {}", large(sizes.mib)),
        Shape::Small => format!("mkdir out && {}", small(sizes.files)),
        Shape::Mixed => format!("mkdir out && {} && {}", large(sizes.mib / 4), small(sizes.files.div_ceil(10))),
    }
}

/// The rate of a fetched sweep with code, against that of one without.
async fn sweep(sizes: Sizes) -> anyhow::Result<Value> {
    let user = User::new(Sizes { mib: 0, files: 0, ..sizes }).await?;
    write_files(&user.path("code"), CODE_FILES, SMALL_BYTES)?;

    let values = format!("seed=1..{}", sizes.elements);
    let sweep = |code: &[&str], output: &str| {
        let options = [code, &["--sweep", &values, "--fetch", "result", "--output", output]].concat();
        user.run(&options, "echo {seed} > result")
    };
    let bare = sweep(&["--no-workdir"], "bare")?;
    let with_code = sweep(&["--workdir", "code"], "with-code")?;

    Ok(json!({
        "elements": sizes.elements,
        "without_code": bare.to_json(),
        "with_code": with_code.to_json(),
        "rate_ratio": bare.seconds / with_code.seconds,
    }))
}

/// Leaves out the parts whose size is 0. Needs `rsync`, and eight times the large file on the disk.
pub async fn run(sizes: Sizes) -> anyhow::Result<Value> {
    let mut result = json!({ "mib": sizes.mib, "files": sizes.files });
    for (shape, size) in
        [(Shape::Large, sizes.mib), (Shape::Small, sizes.files), (Shape::Mixed, sizes.mib.min(sizes.files))]
    {
        if size > 0 {
            result[shape.name()] = transfers(shape, sizes).await?;
        }
    }
    if sizes.elements > 0 {
        result["sweep"] = sweep(sizes).await?;
    }
    Ok(result)
}
