//! Converts the node's configuration to settings for the plugin host and the runner gateway.

use adapter_host::{ImageSpec, Launch, PluginSpec, ProgramSpec, Timing, discover};
use adapter_runner::{GatewayConfig, GatewayTls};
use cpi::ids::ContentDigest;
use node_config::{Config, PluginSection};
use std::path::PathBuf;

pub(super) fn plugins_dir(config: &Config) -> Option<PathBuf> {
    let folder = &config.adapters.host.plugins_dir;
    (!folder.as_os_str().is_empty()).then(|| folder.clone())
}

/// Converts a plugin's configuration entry to the host's spec.
pub(super) fn spec_of(config: &Config, section: &PluginSection) -> PluginSpec {
    let launch = match (section.sha256, &section.image) {
        (None, _) => Launch::Dialled,
        (Some(sha256), Some(image)) => {
            let (args, mounts) = (section.args.clone(), section.mounts.clone());
            ImageSpec { image: image.clone(), args, sha256, mounts }.into()
        }
        (Some(sha256), None) => program_of(config, section, sha256).into(),
    };
    PluginSpec {
        name: section.name.clone(),
        launch,
        config: config.plugin_config(section),
        credentials: section.credentials.clone(),
        replicas: section.replicas,
        limits: section.limits,
    }
}

/// Resolves a plugin's program. Without a `path`, it is looked up in the plugin folder.
fn program_of(config: &Config, section: &PluginSection, sha256: ContentDigest) -> ProgramSpec {
    let mut args = section.args.clone();
    let path = section.path.clone().unwrap_or_else(|| {
        let folder = &config.adapters.host.plugins_dir;
        match discover(folder).0.into_iter().find(|found| found.name == section.name) {
            Some(found) => {
                if args.is_empty() {
                    args = found.args;
                }
                found.path
            }
            // Not found: starting the plugin reports that, and a later restart can pick the program up.
            None => folder.join(&section.name),
        }
    });
    ProgramSpec { path, args, sha256 }
}

/// Returns the runner gateway's settings, if it is enabled.
pub(super) fn gateway_config(config: &Config) -> Option<GatewayConfig> {
    let section = &config.adapters.desk;
    let listen = section.listen.parse().ok()?;
    let tls = (!section.tls_cert.as_os_str().is_empty()).then(|| GatewayTls {
        cert: section.tls_cert.clone(),
        key: section.tls_key.clone(),
        ca: section.tls_ca.clone(),
    });
    let defaults = GatewayConfig::new(&config.plugins_dir().join("desk"));
    Some(GatewayConfig {
        listen,
        advertise: (!section.advertise.is_empty()).then(|| section.advertise.clone()),
        tls,
        insecure: section.insecure,
        log_bytes_max: config.adapters.local.log_bytes_max,
        output_bytes_max: section.output_bytes_max,
        linger_ms: section.linger_ms,
        lost_ms: section.lost_ms,
        ..defaults
    })
}

pub(super) fn timing(config: &Config) -> Timing {
    let host = &config.adapters.host;
    Timing {
        start_ms: host.start_ms,
        call_ms: host.call_ms,
        wait_ms: host.wait_ms,
        heartbeat_ms: host.heartbeat_ms,
        heartbeats_missed_max: host.heartbeats_missed_max,
        backoff_ms_min: host.backoff_ms_min,
        backoff_ms_max: host.backoff_ms_max,
        flaps_max: host.flaps_max,
        flap_window_ms: host.flap_window_ms,
        quarantine_ms: host.quarantine_ms,
        drain_ms: host.drain_ms,
        probation_ms: host.probation_ms,
        events_per_second_max: host.events_per_second_max,
    }
}
