//! Predicts whether NCCL will fall back to TCP between servers, which it does silently.

use super::nccl::NcclSettings;
use crate::command::variables::{CHIPS, Variables, number, text};
use adapter_contract::INTERFACES_VARIABLE;
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_machine::Links;
use nix::sys::resource::{Resource, getrlimit};
use std::path::{Path, PathBuf};

const LIBRARY_FOLDERS: [&str; 6] =
    ["usr/lib/x86_64-linux-gnu", "usr/lib/aarch64-linux-gnu", "usr/lib64", "usr/lib", "usr/local/lib", "lib64"];
/// The largest of the usual default limits.
const SMALL_LOCKED_BYTES: u64 = 64 << 20;
const LOADER_CACHE_BYTES_MAX: u64 = 4 << 20;

/// What keeps one rank of a gang from using the fabric. Call this in the command's file system, with its final variables.
pub fn warnings(variables: &Variables) -> Vec<String> {
    if number::<u32>(variables, RANKS_VARIABLE).is_none_or(|ranks| ranks < 2) {
        return Vec::new();
    }
    let mut warnings = find(variables, &Links::read(), Path::new("/"));

    let locked_bytes = getrlimit(Resource::RLIMIT_MEMLOCK).map_or(u64::MAX, |(soft, _)| soft);
    if locked_bytes <= SMALL_LOCKED_BYTES && has_entry(Path::new("/dev/infiniband"), "uverbs") {
        warnings.push(format!(
            "RDMA may fail, because the run can lock only {} KiB of memory; the operator can set \
            LimitMEMLOCK=infinity for the worker, slurmd or containerd",
            locked_bytes >> 10
        ));
    }
    warnings
}

pub(super) fn find(variables: &Variables, links: &Links, root: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(stated) = text(variables, INTERFACES_VARIABLE)
        && super::stated_interfaces(variables, links).is_empty()
    {
        warnings.push(format!("this server has none of the pool's interfaces ({stated}), so another network is used"));
    }

    // AMD's RCCL follows NCCL. Ascend chips have network ports of their own, and HCCL fails without them.
    let has_gpus = number::<f64>(variables, CHIPS).is_some_and(|chips| chips > 0.0)
        && (variables.contains_key("CUDA_VISIBLE_DEVICES")
            || ["dev/nvidiactl", "dev/kfd"].iter().any(|node| root.join(node).exists()));
    if has_gpus {
        let settings = NcclSettings::read(variables, root);
        let cause = tcp_cause(&settings, variables, links, root);
        warnings.extend(cause.map(|cause| format!("NCCL will use TCP between servers, not RDMA: {cause}")));
        warnings.extend(settings.mistakes);
    }
    warnings
}

fn tcp_cause(settings: &NcclSettings, variables: &Variables, links: &Links, root: &Path) -> Option<&'static str> {
    match settings.get("NCCL_NET") {
        Some(network) if network.eq_ignore_ascii_case("socket") => return Some("NCCL_NET is Socket"),
        // NCCL fails if it cannot use a network that is named.
        Some(_) => return None,
        None => {}
    }
    if settings.get("NCCL_IB_DISABLE").is_some_and(|value| value.trim().parse::<i64>().is_ok_and(|value| value != 0)) {
        return Some("NCCL_IB_DISABLE is set");
    }

    if !has_entry(&root.join("dev/infiniband"), "uverbs") {
        return Some("the run has no device in /dev/infiniband; choose a pool with InfiniBand or RoCE");
    }
    if !has_library("libibverbs.so", variables, root) {
        return Some("libibverbs is missing; install libibverbs1 and ibverbs-providers in the image or on the server");
    }
    if links.ports.iter().any(|port| port.device.starts_with("mlx5")) && !has_library("libmlx5", variables, root) {
        return Some("libmlx5 is missing; install ibverbs-providers in the image or on the server");
    }

    // Without `/sys`, nothing is known about the ports.
    let active: Vec<_> = links.ports.iter().filter(|port| port.is_active).collect();
    if links.ports.is_empty() || active.iter().any(|port| settings.selects(port)) {
        return None;
    }
    Some(if active.is_empty() { "no RDMA port is active" } else { "NCCL_IB_HCA selects no active port" })
}

fn has_entry(folder: &Path, prefix: &str) -> bool {
    folder.read_dir().into_iter().flatten().flatten().any(|it| it.file_name().to_string_lossy().starts_with(prefix))
}

/// Whether the dynamic loader finds a library whose name begins with `prefix`.
fn has_library(prefix: &str, variables: &Variables, root: &Path) -> bool {
    let own = text(variables, "LD_LIBRARY_PATH").unwrap_or_default().split(':').map(PathBuf::from);
    if own.chain(LIBRARY_FOLDERS.map(|folder| root.join(folder))).any(|folder| has_entry(&folder, prefix)) {
        return true;
    }

    let cache = root.join("etc/ld.so.cache");
    cache.metadata().is_ok_and(|meta| meta.is_file() && meta.len() <= LOADER_CACHE_BYTES_MAX)
        && std::fs::read(cache).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(prefix))
}
