//! The time from `task run` to the start of the command in another region, for one large input and for many small ones.

use super::idle::cpu_seconds;
use crate::ring::{Ring, RingOptions, command, output, shell_task};
use anyhow::{Context as _, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use rand::Rng as _;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::{Instant, SystemTime};

/// The kernel's generator is fast in every build.
pub(super) fn write_random(path: &Path, bytes: u64) -> std::io::Result<File> {
    let mut random =
        BufReader::with_capacity(bytes.clamp(1, 1 << 20) as usize, File::open("/dev/urandom")?.take(bytes));
    let mut file = File::create(path)?;
    loop {
        let count = file.write(random.fill_buf()?)?;
        if count == 0 {
            return Ok(file);
        }
        random.consume(count);
    }
}

async fn two_regions() -> anyhow::Result<Ring> {
    Ring::start(RingOptions { nodes: 2, ..RingOptions::production() }).await
}

/// The CPU time of the child processes that have ended.
fn children_cpu_seconds() -> anyhow::Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6)
}

/// Sends a file of `mib` MiB, and compares that with `curl` followed by `sha256sum`. Needs four times as much disk.
pub async fn large(mib: u64) -> anyhow::Result<Value> {
    let ring = two_regions().await?;
    let source = ring.folder().join("input");
    write_random(&source, mib << 20)?.sync_all()?;
    let (curl_s, sha256sum_s) = curl_and_sha256sum(&source, &ring.folder().join("copy"))?;
    let mut result = stage(&ring, mib, "stat -c %s input", mib << 20).await?;
    let ratio = (curl_s + sha256sum_s) / result["seconds"].as_f64().context("seconds")?;
    for (name, value) in [("mib", mib as f64), ("curl_s", curl_s), ("sha256sum_s", sha256sum_s), ("speed_ratio", ratio)]
    {
        result[name] = json!(value);
    }
    Ok(result)
}

/// Sends a folder of `count` files of 1 KiB, and then again with one of them changed.
pub async fn small(count: u64) -> anyhow::Result<Value> {
    let ring = two_regions().await?;
    let write = |number: u64| {
        let folder = ring.folder().join(format!("input/{}", number / 100));
        let mut content = [0; 1024];
        rand::rng().fill_bytes(&mut content);
        std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(folder.join(number.to_string()), content))
    };
    (0..count).try_for_each(write)?;
    let (mib, check) = (count / 128, "find input -type f | wc -l");
    let first = stage(&ring, mib, check, count).await?;
    write(count / 2)?;
    Ok(json!({ "files": count, "first": first, "one_changed": stage(&ring, mib, check, count).await? }))
}

/// Uploads a dataset of `count` files of `kib` KiB, and reads it six times. Needs three times as much disk, or once as
/// much if only a few files are `distinct`.
pub async fn dataset(count: u64, kib: u64, distinct: u64) -> anyhow::Result<Value> {
    let ring = two_regions().await?;
    let source = ring.folder().join("input");
    let path = |number: u64| source.join(format!("{}/{number}", number / 1000));
    for number in 0..count {
        if number.is_multiple_of(1000) {
            std::fs::create_dir_all(source.join((number / 1000).to_string()))?;
        }
        if number < distinct {
            write_random(&path(number), kib << 10)?;
        } else {
            std::fs::hard_link(path(number % distinct), path(number))?;
        }
    }
    let began = Instant::now();
    let done = command(&ring.nodes[0].data_dir, &["data", "put", "input", "--copies", "1"])?.arg(&source).output()?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let put_s = began.elapsed().as_secs_f64();
    std::fs::remove_dir_all(source)?;
    let mut runs = Vec::new();
    for _ in 0..6 {
        runs.push(stage_from(&ring, "data:input", 0, "find input -type f | wc -l", count).await?);
    }
    Ok(json!({ "files": count, "kib": kib, "distinct": distinct.min(count), "put_s": put_s, "runs": runs }))
}

async fn stage(ring: &Ring, mib: u64, check: &str, expected: u64) -> anyhow::Result<Value> {
    stage_from(ring, "input", mib, check, expected).await
}

/// Runs a task with `from` as its `input` in the second region. Its command `check` must print `expected`.
async fn stage_from(ring: &Ring, from: &str, mib: u64, check: &str, expected: u64) -> anyhow::Result<Value> {
    let mut document = shell_task("staging", &format!("date +%s.%N > out; {check} >> out"), &["r1"]);
    document["inputs"] = json!([{ "path": "input", "from": from }]);
    document["resources"]["storage"] = json!((mib + 64) << 20);
    document["resources"]["cpu"] = json!(1);
    let file = ring.folder().join("task.json");
    std::fs::write(&file, document.to_string())?;
    let pids: Vec<u32> = ring.nodes.iter().filter_map(|node| node.pid()).collect();
    let cpu_before: Vec<f64> = pids.iter().map(|pid| cpu_seconds(*pid)).collect::<anyhow::Result<_>>()?;
    let cli_cpu_before = children_cpu_seconds()?;
    let began = SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64();
    let done = command(&ring.nodes[0].data_dir, &["task", "run", "--wait", "-o", "json"])?.arg(file).output()?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let out = String::from_utf8(output(&ring.client(0)?, &serde_json::from_slice(&done.stdout)?, "out").await?)?;
    let (started, found) = out.split_once('\n').context("two lines")?;
    ensure!(found.trim() == expected.to_string(), "the run found {found} instead of {expected}");
    let mut nodes = Vec::new();
    for (pid, before) in pids.iter().zip(cpu_before) {
        nodes.push(json!({ "cpu_s": cpu_seconds(*pid)? - before, "resident_peak_mib": resident_peak_mib(*pid)? }));
    }
    Ok(json!({
        "seconds": started.parse::<f64>()? - began,
        "origin": nodes[0],
        "provider": nodes[1],
        "cli_cpu_s": children_cpu_seconds()? - cli_cpu_before,
        "cli_resident_peak_mib": getrusage(UsageWho::RUSAGE_CHILDREN)?.max_rss() / 1024,
    }))
}

fn resident_peak_mib(pid: u32) -> anyhow::Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("VmHWM")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
}

/// The seconds that `curl` takes to fetch `source` from a loopback server into `copy`, and that `sha256sum` then takes.
fn curl_and_sha256sum(source: &Path, copy: &Path) -> anyhow::Result<(f64, f64)> {
    let (listener, mut file) = (TcpListener::bind("127.0.0.1:0")?, File::open(source)?);
    let url = format!("http://{}/", listener.local_addr()?);
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", file.metadata()?.len())?;
        std::io::copy(&mut BufReader::with_capacity(1 << 20, &mut file), &mut stream)
    });
    let time = |command: &mut Command| {
        let began = Instant::now();
        ensure!(command.output().with_context(|| format!("{command:?}"))?.status.success(), "{command:?} failed");
        Ok(began.elapsed().as_secs_f64())
    };
    let curl = time(Command::new("curl").args(["--fail", "--silent", "--noproxy", "*", &url, "--output"]).arg(copy))?;
    let sha256sum = time(Command::new("sha256sum").arg(copy))?;
    std::fs::remove_file(copy)?;
    Ok((curl, sha256sum))
}
