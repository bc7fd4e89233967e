//! The probe's shell script and the parser of its output.
//!
//! The script has no fixed text. It is a shuffled choice of the commands with which job scripts record their machine, and
//! each line of output is recognised by its own format. All arithmetic happens here, not at the provider.

use cpi::dictionary::{Chip, Dictionary};
use node_api::credit::ProbeResources;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use std::collections::BTreeMap;

/// Equivalent commands for each source. A missing file or tool prints nothing.
const SOURCES: &[&[&str]] = &[
    &["grep Cpus_allowed_list /proc/self/status", "cat /proc/self/status", "grep -i cpus /proc/self/status"],
    &["grep ^processor /proc/cpuinfo", "grep -e ^processor -e '^cpu MHz' /proc/cpuinfo"],
    &["head -n 3 /proc/meminfo", "grep ^Mem /proc/meminfo", "cat /proc/meminfo"],
    &[CGROUP_LIMITS],
];
/// The limits of the process's cgroups and of their ancestors, in cgroup v1 and v2.
const CGROUP_LIMITS: &str = r#"cat /proc/self/cgroup | while IFS=: read -r _ c p; do while :; do
  (cd "/sys/fs/cgroup/$c$p" && grep -sH . "$PWD"/cpu.max "$PWD"/cpu.cfs_*_us "$PWD"/memory.max "$PWD"/memory.limit_in_bytes)
  [ -n "$p" ] || break; p=${p%/*}
done; done"#;
const CHIP_SOURCES: &[&[&str]] = &[
    &["nvidia-smi -L", "nvidia-smi --list-gpus"],
    &["npu-smi info -m"],
    &["rocm-smi --showproductname --csv"],
    &["grep -h PCI_ID /sys/bus/pci/devices/*/uevent", "cat /sys/bus/pci/devices/*/uevent | grep ^PCI_ID"],
];
const FILLERS: &[&str] = &["date", "uname -a", "pwd", "id", "df -k .", "ulimit -a", "ls -la", "umask", "uptime"];

/// A script, and the last line that it prints if a shell really runs it to its end.
pub(super) fn generate(has_chips: bool) -> (String, String) {
    let mut rng = rand::rng();
    let sources = SOURCES.iter().chain(CHIP_SOURCES.iter().filter(|_| has_chips));
    let mut lines: Vec<&str> = sources.filter_map(|commands| commands.choose(&mut rng).copied()).collect();
    lines.extend(FILLERS.iter().filter(|_| rand::random_ratio(1, 3)));
    lines.shuffle(&mut rng);
    let label = ["step", "seed", "batch", "shard", "run"].choose(&mut rng).copied().unwrap_or_default();
    let [a, b]: [u32; 2] = [(); 2].map(|()| rand::random_range(2..5000));
    (format!("{}\necho {label} $(({a} * {b}))\n", lines.join("\n")), format!("{label} {}", a * b))
}

/// Counts the processors in a list such as `0-3,8`.
fn count_cpus(list: &str) -> Option<u64> {
    list.split(',').try_fold(0, |sum: u64, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        sum.checked_add(last.parse::<u64>().ok()?.checked_sub(first.parse().ok()?)?)?.checked_add(1)
    })
}

fn quota_milli(quota: &str, period: &str) -> Option<u64> {
    quota.parse::<u64>().ok()?.checked_mul(1000)?.checked_div(period.parse().ok()?)
}

/// The values of the lines `NAME: VALUE`.
fn values<'a>(output: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = output.lines().filter_map(|line| line.split_once(':'));
    pairs.filter(move |(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

/// The usable cores and memory: the least of the machine, the affinity mask and the cgroups' limits. A limit alone
/// proves nothing, because it may exceed the machine.
fn cores_and_memory(output: &str) -> (Option<u64>, Option<u64>) {
    let lines = output.lines().filter(|line| line.starts_with("/sys/fs/cgroup"));
    let files: BTreeMap<&str, &str> = lines.filter_map(|line| line.rsplit_once(':')).collect();
    let quotas = files.iter().filter_map(|(path, value)| match path.rsplit_once('/')? {
        (_, "cpu.max") => value.split_once(' ').and_then(|(quota, period)| quota_milli(quota, period)),
        (folder, "cpu.cfs_quota_us") => quota_milli(value, files.get(format!("{folder}/cpu.cfs_period_us").as_str())?),
        _ => None,
    });
    let limits =
        files.iter().filter(|(path, _)| path.ends_with("/memory.max") || path.ends_with("/memory.limit_in_bytes"));
    let limits = limits.filter_map(|(_, value)| value.parse::<u64>().ok());
    let online = Some(values(output, "processor").count() as u64).filter(|count| *count > 0);
    let allowed = values(output, "Cpus_allowed_list").find_map(count_cpus);
    let kib = values(output, "MemTotal").find_map(|value| value.strip_suffix(" kB")?.parse::<u64>().ok());
    let cpu_milli = online.map(|online| quotas.fold(online.min(allowed.unwrap_or(online)) * 1000, u64::min));
    (cpu_milli, kib.map(|kib| limits.fold(kib.saturating_mul(1024), u64::min)))
}

/// The names in lines such as `GPU 0: NVIDIA H800 (UUID: GPU-5f0c)`. MIG instances are indented, and are not counted.
fn nvidia_names(output: &str) -> Vec<&str> {
    let names = output.lines().filter_map(|line| line.strip_prefix("GPU ")?.split_once(": ")?.1.split_once(" (UUID"));
    names.map(|(name, _)| name).collect()
}

/// Counts the chips that their vendor's tool lists.
fn count_with_tool(output: &str, vendor: &str) -> usize {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    // A chip's row begins with at least three ids. That of a management controller has two.
    let is_npu = |line: &&str| line.split_whitespace().take_while(|word| is_number(word)).count() >= 3;
    let is_card = |line: &&str| {
        line.strip_prefix("card").and_then(|rest| rest.split_once(',')).is_some_and(|(n, _)| is_number(n))
    };
    match vendor {
        "NVIDIA" => nvidia_names(output).len(),
        "Huawei" => output.lines().skip_while(|line| !line.contains("Chip Name")).skip(1).filter(is_npu).count(),
        "AMD" => output.lines().filter(is_card).count(),
        _ => 0,
    }
}

/// Counts chips on the PCI bus. A model may have ids that the dictionary lacks, so other devices of its vendor leave
/// the count open unless there are too few of those as well.
fn count_on_bus(output: &str, chip: &Chip, claimed: u64) -> Option<u64> {
    let id = chip.pci_id.as_ref()?.to_ascii_uppercase();
    let devices: Vec<&str> = output.lines().filter_map(|line| line.strip_prefix("PCI_ID=")).collect();
    let count = |prefix: &str| devices.iter().filter(|device| device.starts_with(prefix)).count() as u64;
    let (exact, of_vendor) = (count(&id), count(id.get(..5)?));
    if exact >= claimed { Some(exact) } else { (!devices.is_empty() && of_vendor < claimed).then_some(of_vendor) }
}

/// The code of the model that nvidia-smi names, by family such as `H800`. `None` if the dictionary has no such family.
fn nvidia_model(output: &str, claimed: &Chip, dictionary: &Dictionary) -> Option<String> {
    let words =
        |name: &str| name.split(|c: char| !c.is_ascii_alphanumeric()).map(str::to_ascii_uppercase).collect::<Vec<_>>();
    let family =
        |chip: &Chip| words(&chip.code.name).into_iter().find(|word| word.contains(|c: char| c.is_ascii_digit()));
    let found: Vec<String> = nvidia_names(output).into_iter().flat_map(words).collect();
    let mut candidates = [claimed].into_iter().chain(dictionary.chips.iter()).filter(|chip| chip.vendor == "NVIDIA");
    family(claimed).filter(|_| claimed.vendor == "NVIDIA")?;
    // The driver may split a family's name, as in `RTX 4090 D`.
    if nvidia_names(output).into_iter().any(|name| dictionary.recognise_reported(name).contains(&claimed)) {
        return Some(claimed.code.code.clone());
    }
    candidates
        .find(|chip| family(chip).is_some_and(|family| found.contains(&family)))
        .map(|chip| chip.code.code.clone())
}

/// What the output shows of the resources that were `claimed`.
pub(super) fn measure(output: &str, claimed: &ProbeResources, dictionary: &Dictionary) -> ProbeResources {
    let (cpu_milli, memory_bytes) = cores_and_memory(output);
    let chip = claimed.chip_model.as_ref().and_then(|model| dictionary.chips.get(model));
    let chips = chip.zip(claimed.chips).and_then(|(chip, claimed)| match count_with_tool(output, &chip.vendor) {
        0 => count_on_bus(output, chip, claimed),
        listed => Some(listed as u64),
    });
    ProbeResources {
        cpu_milli,
        memory_bytes,
        chips,
        chip_model: chip.and_then(|chip| nvidia_model(output, chip, dictionary)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chips(model: &str, count: u64, output: &str) -> (Option<u64>, Option<String>) {
        let claimed =
            ProbeResources { chips: Some(count), chip_model: Some(model.into()), ..ProbeResources::default() };
        let measured = measure(output, &claimed, &Dictionary::latest());
        (measured.chips, measured.chip_model)
    }

    #[test]
    fn every_variant_runs_in_sh_and_finds_this_machine() {
        let usable = std::thread::available_parallelism().unwrap().get() as u64;
        let mut scripts = std::collections::BTreeSet::new();
        for _ in 0..20 {
            let (script, last_line) = generate(true);
            let run = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            let output = String::from_utf8(run.stdout).unwrap();
            assert!(run.status.success() && output.lines().last() == Some(&last_line), "{script}");
            let (cpu_milli, memory_bytes) = cores_and_memory(&output);
            assert_eq!((cpu_milli.unwrap() / 1000).max(1), usable, "{script}");
            assert!(memory_bytes.unwrap() > 1 << 26, "{script}");
            scripts.insert(script);
        }
        assert_eq!(scripts.len(), 20);
    }

    #[test]
    fn the_tightest_limit_counts_but_a_limit_alone_measures_nothing() {
        let machine = format!("{}MemTotal:       16384 kB\nCpus_allowed_list:\t0-3,6\n", "processor\t: 0\n".repeat(8));
        assert_eq!(cores_and_memory(&machine), (Some(5000), Some(16 << 20)));
        let v2 = "/sys/fs/cgroup/a:b/cpu.max:max 100000\n/sys/fs/cgroup/cpu.max:250000 100000\n\
            /sys/fs/cgroup/a:b/memory.max:4096\n/sys/fs/cgroup/memory.max:max\n";
        assert_eq!(cores_and_memory(&format!("{machine}{v2}")), (Some(2500), Some(4096)));
        let v1 = "/sys/fs/cgroup/cpu/j/cpu.cfs_period_us:50000\n/sys/fs/cgroup/cpu/j/cpu.cfs_quota_us:75000\n\
            /sys/fs/cgroup/cpu/cpu.cfs_quota_us:-1\n/sys/fs/cgroup/memory/memory.limit_in_bytes:9223372036854771712\n";
        assert_eq!(cores_and_memory(&format!("{machine}{v1}")), (Some(1500), Some(16 << 20)));
        for unreadable in [v2, "", "MemTotal: many kB\nCpus_allowed_list: 9-0,18446744073709551615"] {
            assert_eq!(cores_and_memory(unreadable), (None, None));
        }
    }

    #[test]
    fn vendor_tools_give_the_count_and_for_nvidia_the_model() {
        let gpus = |name: &str| {
            format!("GPU 0: {name} (UUID: GPU-1)\n  MIG 1g.5gb Device 0: (UUID: MIG-2)\nGPU 1: {name} (UUID: GPU-3)\n")
        };
        assert_eq!(chips("NVH800S80", 8, &gpus("NVIDIA H800")), (Some(2), Some("NVH800S80".into())));
        assert_eq!(chips("NVA100S80", 2, &gpus("NVIDIA A100-SXM4-80GB")), (Some(2), Some("NVA100S80".into())));
        assert_eq!(chips("NVH800S80", 2, &gpus("NVIDIA GeForce RTX 4090")), (Some(2), Some("NVRTX4090".into())));
        assert_eq!(chips("NVH800S80", 2, &gpus("NVIDIA Graphics Device")), (Some(2), None));
        let npus = "\tNPU ID  Chip ID  Chip Logic ID  Chip Name\n\t0  0  0  Ascend 910B3\n\t0  1  -  Mcu\n\t1  0  1  Ascend 910B3\n";
        assert_eq!(chips("HWA910B3", 8, npus), (Some(2), None));
        assert_eq!(
            chips("AMMI300X", 8, "device,Card series\ncard0,MI300X\ncard1,MI300X\ncardsystem,6\n"),
            (Some(2), None)
        );
    }

    #[test]
    fn without_a_tool_only_the_pci_bus_can_show_that_chips_are_missing() {
        assert_eq!(chips("NVH800S80", 2, "").0, None);
        assert_eq!(chips("NVH800S80", 2, "PCI_ID=8086:1237\n").0, Some(0));
        assert_eq!(chips("NVH800S80", 2, "PCI_ID=10DE:2324\nPCI_ID=10DE:2324\n").0, Some(2));
        assert_eq!(chips("NVH800S80", 2, "PCI_ID=10DE:FFFF\nPCI_ID=10DE:FFFF\n").0, None);
        assert_eq!(chips("UNLISTED", 2, "PCI_ID=8086:1237\n").0, None);
    }
}
