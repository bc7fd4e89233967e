//! Detects this machine's CPU, memory, disk and address, and compares declared capacity with them.

mod arm;

use crate::output::{bytes, thousandths};
use cpi::dictionary::{Dictionary, generic_model};
use cpi::resource::{ChipKind, Quantity};
use node_config::Config;
use std::net::Ipv4Addr;
use std::path::Path;

/// Reported names of CPUs whose dictionary name has other words, by code.
const OTHER_NAMES: [(&str, &str); 3] =
    [("HWKP920", "Kunpeng 920 7260"), ("AWGRV3", "Graviton3"), ("NVGRACE", "NVIDIA Grace")];

/// The resources of this machine.
#[derive(Debug, Clone)]
pub struct Machine {
    /// The CPU's name as the kernel or the firmware reports it; empty if they report none.
    pub cpu_name: String,
    /// Logical cores that this process may use.
    pub cores: u64,
    /// Total memory.
    pub memory_bytes: u64,
    /// Size of the file system of the data folder.
    pub disk_bytes: u64,
    /// Free space on that file system.
    pub disk_free_bytes: u64,
}

impl Machine {
    /// Detects the resources. `data_dir` need not exist yet.
    pub fn detect(data_dir: &Path) -> anyhow::Result<Self> {
        use anyhow::Context as _;
        let memory = proc_field("/proc/meminfo", "MemTotal");
        let memory_kib = memory.and_then(|text| text.strip_suffix(" kB")?.parse::<u64>().ok());
        let disk = std::path::absolute(data_dir)?.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok());
        let disk = disk.with_context(|| format!("cannot find the file system of {}", data_dir.display()))?;
        Ok(Self {
            cpu_name: arm::cpu_name(Path::new("/"))
                .or_else(|| proc_field("/proc/cpuinfo", "model name"))
                .unwrap_or_default(),
            cores: std::thread::available_parallelism().context("cannot count the cores")?.get() as u64,
            memory_bytes: memory_kib.context("cannot read MemTotal in /proc/meminfo")? << 10,
            disk_bytes: disk.blocks().saturating_mul(disk.fragment_size()),
            disk_free_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
        })
    }

    /// The dictionary code of the CPU, or the generic code if the dictionary lacks it.
    pub fn cpu_model(&self, dictionary: &Dictionary) -> String {
        let words = |name: &str| -> Vec<String> {
            let words = name.split(|c: char| !c.is_ascii_alphanumeric() && c != '+').filter(|word| !word.is_empty());
            // The single-socket variant of an EPYC has the same figures and a trailing P.
            let suffix: &[char] = if name.contains("EPYC") { &['P'] } else { &[] };
            words.map(|word| word.trim_end_matches(suffix).to_ascii_uppercase()).collect()
        };
        let reported = words(&self.cpu_name);
        let mut cpus = dictionary.chips.iter().filter(|chip| chip.kind == ChipKind::Cpu);
        let is_reported = |name: &str| words(name).iter().all(|word| reported.contains(word));
        let found = cpus.find(|chip| {
            is_reported(&chip.code.name)
                || OTHER_NAMES.iter().any(|(code, name)| *code == chip.code.code && is_reported(name))
        });
        found.map_or_else(|| generic_model(ChipKind::Cpu), |chip| chip.code.code.clone())
    }

    /// Describes each way in which the `local` classes, given as server count and capacity per server, exceed this
    /// machine. Their runs all share it.
    pub fn overcommitted(&self, classes: &[(u32, Quantity)]) -> Vec<String> {
        let total = |part: fn(&Quantity) -> u64| {
            let parts = classes.iter().map(|(servers, each)| part(each).saturating_mul(u64::from(*servers)));
            parts.fold(0, u64::saturating_add)
        };
        let (cpu_milli, memory) = (total(|each| each.cpu_milli), total(|each| each.memory_bytes));
        let storage = total(|each| each.storage_bytes);
        let servers = classes.iter().map(|(servers, _)| *servers).max().unwrap_or(0);
        let excesses = [
            (servers > 1).then(|| format!("{servers} servers on 1 machine")),
            (cpu_milli > self.cores * 1000)
                .then(|| format!("{} cores on a machine with {}", thousandths(cpu_milli), self.cores)),
            (memory > self.memory_bytes)
                .then(|| format!("{} of memory on a machine with {}", bytes(memory), bytes(self.memory_bytes))),
            (storage > self.disk_bytes)
                .then(|| format!("{} of storage on a disk of {}", bytes(storage), bytes(self.disk_bytes))),
        ];
        excesses.into_iter().flatten().collect()
    }
}

/// The server count and capacity per server of each class that the `local` backend drives.
pub fn local_classes(config: &Config) -> Vec<(u32, Quantity)> {
    let classes = config.pools_of("local").into_iter().flat_map(|pool| pool.classes);
    classes.map(|class| (class.servers, class.per_server)).collect()
}

/// The value of the first `name: value` line of a file in `/proc`.
fn proc_field(path: &str, name: &str) -> Option<String> {
    field(&std::fs::read_to_string(path).ok()?, name)
}

fn field(text: &str, name: &str) -> Option<String> {
    let (_, value) = text.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name)?;
    Some(value.trim().to_owned())
}

/// This machine's IPv4 address on the network of its default route, or else any that is not loopback. Reads the
/// kernel's routing tables and sends nothing.
pub fn address() -> Option<Ipv4Addr> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    address_in(&read("/proc/net/route"), &read("/proc/net/fib_trie"))
}

fn address_in(routes: &str, trie: &str) -> Option<Ipv4Addr> {
    let lines: Vec<&str> = trie.lines().map(str::trim).collect();
    let own = lines.windows(2).filter(|pair| pair[1] == "/32 host LOCAL");
    let own = own.filter_map(|pair| pair[0].strip_prefix("|-- ")?.parse::<Ipv4Addr>().ok());
    let own: Vec<Ipv4Addr> = own.filter(|address| !address.is_loopback() && !address.is_link_local()).collect();
    // Interface, destination and mask. Addresses are printed as native-endian hexadecimal.
    let routes: Vec<(&str, u32, u32)> = routes
        .lines()
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let hex = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok();
            Some((*fields.first()?, hex(1)?, hex(7)?))
        })
        .collect();
    let default = routes.iter().find(|(.., mask)| *mask == 0).map(|(interface, ..)| *interface);
    let is_on_default = |address: &&Ipv4Addr| {
        let bits = u32::from_ne_bytes(address.octets());
        routes
            .iter()
            .any(|&(interface, network, mask)| Some(interface) == default && mask != 0 && bits & mask == network)
    };
    own.iter().find(is_on_default).or(own.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::GIB;

    fn machine(cpu_name: &str) -> Machine {
        let cpu_name = cpu_name.to_owned();
        Machine { cpu_name, cores: 2, memory_bytes: 24 * GIB, disk_bytes: 100 * GIB, disk_free_bytes: GIB }
    }

    #[test]
    fn a_cpu_gets_its_own_code_or_the_generic_one_and_never_a_similar_one() {
        for (name, code) in [
            ("Intel(R) Xeon(R) Platinum 8480+", "INX8480P"),
            ("Intel(R) Xeon(R) Gold 6248R CPU @ 3.00GHz", "INX6248R"),
            ("INTEL(R) XEON(R) PLATINUM 8592+", "INX8592P"),
            ("Intel(R) Xeon(R) Platinum 8358P CPU @ 2.60GHz", "INX8358P"),
            ("AMD EPYC 9554P 64-Core Processor", "AMEP9554"),
            ("Intel(R) Xeon(R) Platinum 8480C", "GENCPU"),
            ("AMD EPYC", "GENCPU"),
            ("", "GENCPU"),
        ] {
            assert_eq!(machine(name).cpu_model(&Dictionary::latest()), code, "{name}");
        }
    }

    #[test]
    fn classes_are_compared_with_the_machine_together() {
        let half = Quantity { cpu_milli: 1000, memory_bytes: 12 * GIB, storage_bytes: 50 * GIB, chip_milli: 0 };
        assert!(machine("").overcommitted(&[(1, half), (1, half)]).is_empty());
        assert_eq!(
            machine("").overcommitted(&[(3, half), (1, half)]),
            [
                "3 servers on 1 machine",
                "4 cores on a machine with 2",
                "48 GiB of memory on a machine with 24 GiB",
                "200 GiB of storage on a disk of 100 GiB"
            ]
        );
    }

    #[test]
    fn the_address_of_the_default_route_is_preferred_to_that_of_a_bridge() {
        let hex = |octets| format!("{:08X}", u32::from_ne_bytes(octets));
        let route = |name, network, mask| {
            format!("{name}\t{}\t00000000\t0001\t0\t0\t0\t{}\t0\t0\t0\n", hex(network), hex(mask))
        };
        let routes = "Iface\tDestination\tGateway\n".to_owned()
            + &route("eth0", [0; 4], [0; 4])
            + &route("docker0", [172, 17, 0, 0], [255, 255, 0, 0])
            + &route("eth0", [192, 0, 2, 0], [255, 255, 255, 0]);
        let trie =
            ["127.0.0.1", "172.17.0.1", "192.0.2.7"].map(|own| format!("  |-- {own}\n     /32 host LOCAL\n")).concat();
        assert_eq!(address_in(&routes, &trie), Some(Ipv4Addr::new(192, 0, 2, 7)));
        assert_eq!(address_in("", ""), None);
    }
}
