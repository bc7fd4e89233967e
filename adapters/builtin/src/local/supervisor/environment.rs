//! The environment variables of a run, and the files in its `/etc` that are its own.

use super::sandbox::Inside;
use super::{uplink, view};
use crate::command::fabric;
use crate::command::port::Port;
use crate::command::variables::{Variables, add_defaults, add_task, reserved};
use crate::local::Network;
use crate::local::container::Image;
use crate::local::folder::RunRecord;
use adapter_contract::gang::OWN_ADDRESS_VARIABLE;
use adapter_contract::job::{ARGS_VARIABLE, RunSecrets, USER_VARIABLE};
use adapter_contract::volume::HOME_VARIABLE;
use nix::unistd::{Gid, Uid};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The name of every run's user and group.
const USER: &str = "causeway";
/// `PATH` after `~/.local/bin`, unless the task sets one.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The names of the files that [`own_files`] makes.
pub(super) const OWN_FILES: [&str; 5] = ["passwd", "group", "hosts", "hostname", "resolv.conf"];

fn shell() -> &'static str {
    if Path::new("/bin/bash").exists() { "/bin/bash" } else { "/bin/sh" }
}

/// The operator's readable folders that are named `bin`, then the system's.
fn search_path(readable: &[PathBuf]) -> String {
    let folders = readable.iter().filter(|path| path.ends_with("bin")).filter_map(|path| path.to_str());
    folders.chain([PATH]).collect::<Vec<_>>().join(":")
}

fn home_in(work: &Path, record: &RunRecord) -> PathBuf {
    record.request.env.get(HOME_VARIABLE).map_or_else(|| work.to_owned(), |path| work.join(path))
}

/// The home folder for the run's passwd entry. ssh finds `~/.ssh` by that entry, and not by `HOME`.
pub(super) fn passwd_home(record: &RunRecord) -> String {
    let home = home_in(Path::new(view::WORK), record).to_string_lossy().into_owned();
    if home.contains([':', '\n']) { view::WORK.to_owned() } else { home }
}

/// The variables of the command. Later ones replace earlier ones: defaults, the image's, the pool's, the task's, its
/// secrets, `CAUSEWAY_*` and those that select accelerators.
pub(super) fn variables(
    record: &RunRecord,
    image: Option<&Image>,
    secrets: &RunSecrets,
    inside: &Inside,
    port: &Port,
) -> Variables {
    let (request, mut of_image) = (&record.request, image.map(|image| image.env.clone()).unwrap_or_default());
    let path =
        of_image.remove("PATH").unwrap_or_else(|| search_path(if image.is_some() { &[] } else { &inside.readable }));
    let home = home_in(&inside.work, record);
    let (home, work, tmp) = (home.to_string_lossy(), inside.work.to_string_lossy(), inside.tmp.to_string_lossy());
    let user = if image.is_some() && request.env.contains_key(USER_VARIABLE) { "root" } else { USER };
    let defaults = [
        ("PATH", &*format!("{home}/.local/bin:{path}")),
        ("HOME", &home),
        ("PWD", &work),
        ("TMPDIR", &tmp),
        ("LANG", "C.UTF-8"),
        ("USER", user),
        ("LOGNAME", user),
        ("SHELL", shell()),
        // The system is read-only, so pip installs in HOME. Distributions forbid even that (PEP 668).
        ("PIP_BREAK_SYSTEM_PACKAGES", "1"),
    ]
    .into_iter()
    .chain(inside.variables.iter().copied())
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .collect::<Vec<_>>();
    let bytes = |(name, value): (String, String)| (name, value.into_bytes());
    let mut variables: Variables = defaults.into_iter().chain(of_image).map(bytes).collect();
    if let Some(image) = image.filter(|image| image.workdir.starts_with('/')) {
        variables.insert("CAUSEWAY_IMAGE_WORKDIR".to_owned(), image.workdir.clone().into_bytes());
    }
    variables.extend(record.grant.fabric.iter().cloned().map(bytes));
    fabric::add_pool(&mut variables);
    let mut env = request.env.clone();
    env.remove(ARGS_VARIABLE);
    env.extend(reserved(request));
    add_task(&mut variables, &env);
    variables.extend(secrets.env.iter().map(|(name, value)| (name.clone(), value.expose().to_vec())));
    variables.extend(reserved(request).map(bytes));
    record.grant.set_variables(&mut variables, &env, image.is_some());
    add_defaults(&mut variables, &request.command, port);
    variables
}

/// The contents of [`OWN_FILES`] for a run with these ids, derived from the machine's files.
pub(super) fn own_files(record: &RunRecord, (uid, gid): (Uid, Gid), network: Network) -> [String; 5] {
    let address = record.request.env.get(OWN_ADDRESS_VARIABLE).filter(|_| record.is_rank());
    let read = |path: &str| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    let hostname = read("/proc/sys/kernel/hostname");
    let mut machine = read("/etc/hosts");
    if let Some(address) = address.and_then(|address| address.parse().ok()) {
        machine = with_address(&machine, hostname.trim(), address);
    }

    [
        with_entry(
            &read("/etc/passwd"),
            uid.as_raw(),
            &format!("{gid}:Causeway run:{}:{}", passwd_home(record), shell()),
        ),
        with_entry(&read("/etc/group"), gid.as_raw(), ""),
        hosts(&machine, hostname.trim(), network),
        hostname,
        if network == Network::Outbound { uplink::resolv_conf() } else { read(view::RESOLV_CONF) },
    ]
}

/// Adds the run's entry to a user or group table, in place of any with its name or id.
pub(super) fn with_entry(table: &str, id: u32, rest: &str) -> String {
    let id = id.to_string();
    let others =
        table.lines().filter(|line| line.split(':').next() != Some(USER) && line.split(':').nth(2) != Some(&id));
    others.fold(String::new(), |text, line| text + line + "\n") + &format!("{USER}:x:{id}:{rest}\n")
}

/// Makes the machine's name resolve to the address at which the other ranks reach it. torchrun's c10d rendezvous finds
/// its host by that, and Debian lists the name under 127.0.1.1.
fn with_address(machine: &str, hostname: &str, address: IpAddr) -> String {
    let is_own = |name: &&str| name.split('.').next() == hostname.split('.').next() && *name != "localhost";
    let mut own = Vec::new();
    let mut rest = String::new();

    for line in machine.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(listed) = words.next() else { continue };
        let names: Vec<&str> = words.collect();
        let is_machines = names.contains(&hostname);

        let (moved, kept): (Vec<&str>, Vec<&str>) = names.into_iter().partition(|name| is_machines && is_own(name));
        own.extend(moved);
        if !kept.is_empty() {
            rest += &format!("{listed} {}\n", kept.join(" "));
        }
    }

    if own.is_empty() {
        own.push(hostname);
    }
    format!("{rest}{address} {}\n", own.join(" "))
}

/// Makes `localhost` and the machine's name resolve to addresses that the run can bind.
fn hosts(machine: &str, hostname: &str, network: Network) -> String {
    let names = |line: &str, name: &str| {
        line.split('#').next().unwrap_or_default().split_whitespace().skip(1).any(|listed| listed == name)
    };
    // In a network of its own, the run does not have the machine's addresses.
    let kept: Vec<_> = machine.lines().filter(|line| network == Network::Host || !names(line, hostname)).collect();
    let missing = ["localhost", hostname].into_iter().filter(|name| !kept.iter().any(|line| names(line, name)));
    let added = missing.fold(String::new(), |text, name| text + "127.0.0.1 " + name + "\n");
    kept.iter().fold(added, |text, line| text + line + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_readable_bin_folder_precedes_the_systems() {
        let readable = ["/opt/conda", "/opt/conda/bin", "/srv/model.bin"].map(PathBuf::from);
        assert_eq!(search_path(&readable), format!("/opt/conda/bin:{PATH}"));
    }

    #[test]
    fn the_runs_entry_replaces_those_with_its_name_or_id() {
        let table = "root:x:0:\ncauseway:x:998:\nalice:x:1000:";
        assert_eq!(with_entry(table, 1000, ""), "root:x:0:\ncauseway:x:1000:\n");
    }

    #[test]
    fn a_ranks_host_name_resolves_to_its_address() {
        for (machine, expected) in [
            ("127.0.0.1 localhost\n", "127.0.0.1 localhost\n192.0.2.7 gpu1\n"),
            ("127.0.0.1\tlocalhost gpu1 # own\n", "127.0.0.1 localhost\n192.0.2.7 gpu1\n"),
            ("127.0.1.1 gpu1.example gpu1\n10.0.0.1 gpu1.bmc", "10.0.0.1 gpu1.bmc\n192.0.2.7 gpu1.example gpu1\n"),
        ] {
            assert_eq!(with_address(machine, "gpu1", [192, 0, 2, 7].into()), expected);
        }
    }

    #[test]
    fn the_host_name_resolves_in_every_network() {
        let machine = "::1 localhost\n192.0.2.7 gpu1.example gpu1 # gpu2\n";
        assert_eq!(hosts(machine, "gpu1", Network::Host), machine);
        assert_eq!(hosts(machine, "gpu1", Network::None), "127.0.0.1 gpu1\n::1 localhost\n");
        assert_eq!(hosts(machine, "gpu2", Network::Host), format!("127.0.0.1 gpu2\n{machine}"));
    }
}
