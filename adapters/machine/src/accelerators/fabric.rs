//! Gives runs the machine's settings for NCCL and HCCL, and withholds chips while the stated fabric is not ready.

use super::AcceleratorOptions;
use super::detect::Detected;
use super::grant::{Grant, Passthrough};
use crate::links::Links;
use crate::network::Network;
use adapter_contract::host::Severity;
use adapter_contract::{FABRIC_FILES, Fabric};
use std::path::PathBuf;

/// A grant with the pool's variables and files, and with the site's own files. It has no devices yet.
pub(super) fn grant(fabric: &Fabric, network: Network) -> Grant {
    // They name interfaces and adapters that a run in a network of its own does not have.
    if network != Network::Host {
        return Grant::default();
    }

    let mut files = Passthrough::default();
    for path in FABRIC_FILES.map(PathBuf::from).into_iter().chain(fabric.files.iter().cloned()) {
        if let Ok(source) = path.canonicalize() {
            files.readable.push(path.clone());
            // An image gets `/sys` from the ordinary view.
            if !path.starts_with("/sys") {
                files.driver_files.insert(path, source);
            }
        }
    }

    let mut grant = Grant { fabric: fabric.job_variables(), ..Grant::default() };
    grant.add(&files, &[]);
    grant
}

/// Marks the healthy devices as unavailable if a part of the stated fabric is not ready.
pub(super) async fn check(found: &mut Detected, options: &AcceleratorOptions) {
    let fabric = options.devices.fabric.clone();
    if fabric == Fabric::default() {
        return;
    }

    // Reading an adapter's state calls its firmware, and the files may be on a network file system.
    let problem = tokio::task::spawn_blocking(move || {
        let links = Links::read();
        std::iter::once(&fabric).chain(fabric.pools.values()).find_map(|fabric| links.problem(fabric))
    });
    let Ok(Some(why)) = problem.await else { return };

    for device in &mut found.devices {
        device.problem.get_or_insert_with(|| Severity::Transient.because(&why));
    }
}
