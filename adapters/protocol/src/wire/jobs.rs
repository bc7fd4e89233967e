//! Conversions between contract and wire types for job options, checkpoints and limits.

use super::tasks::{digest, path_text};
use super::{WireError, ip_addresses, list, proto, text};
use adapter_contract::isolation::GuestIsolation;
use adapter_contract::job::{CheckpointFound, RunArchive, RunCheckpoint, RunOptions};
use adapter_contract::limits::PoolLimits;
use adapter_contract::vault::Secret;
use cpi::task::job::{Download, JobFeatures, Upload};
use std::collections::{BTreeMap, HashMap};

/// Returns the features that a backend needs to honour `options`.
pub fn features_of(options: &RunOptions) -> JobFeatures {
    [
        (!options.archives.is_empty(), JobFeatures::FOLDERS),
        (!options.downloads.is_empty() || !options.uploads.is_empty(), JobFeatures::URLS),
        (!options.secrets.env.is_empty(), JobFeatures::SECRETS),
        (options.checkpoint.is_some(), JobFeatures::CHECKPOINTS),
        (options.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.path == "."), JobFeatures::CHECKPOINT_PATHS),
        (!options.mounts.is_empty(), JobFeatures::MOUNTS),
        (options.grace_ms.is_some(), JobFeatures::GRACE_PERIOD),
        (options.secrets.registry.is_some(), JobFeatures::IMAGE_PULL_SECRET),
    ]
    .into_iter()
    .filter(|(is_used, _)| *is_used)
    .fold(JobFeatures::NONE, |all, (_, feature)| all.with(feature))
}

/// The time for sending a run's results that the node adds to its job's limit, besides the fixed margins: an hour for
/// each full 256 GiB of its storage.
pub fn sending_ms(storage_bytes: u64) -> u64 {
    storage_bytes / (256 << 30) * 3_600_000
}

fn exposed(secrets: &BTreeMap<String, Secret>) -> HashMap<String, Vec<u8>> {
    secrets.iter().map(|(name, secret)| (name.clone(), secret.expose().to_vec())).collect()
}

fn concealed(secrets: HashMap<String, Vec<u8>>) -> BTreeMap<String, Secret> {
    secrets.into_iter().map(|(name, value)| (name, Secret::new(value))).collect()
}

impl From<RunOptions> for proto::JobOptions {
    fn from(options: RunOptions) -> Self {
        let archive = |RunArchive { input, into }| proto::Archive { input, into };
        let download = |download: Download| proto::Download {
            path: download.path,
            url: download.from,
            digest: download.digest.map(|digest| digest.0.to_vec()).unwrap_or_default(),
            executable: download.executable,
        };
        let upload = |Upload { path, to, optional }| proto::Upload { path, url: to, optional };
        let checkpoint = |RunCheckpoint { path, every_ms }| proto::CheckpointFolder { path, every_ms };
        Self {
            grace_ms: options.grace_ms,
            archives: options.archives.into_iter().map(archive).collect(),
            downloads: options.downloads.into_iter().map(download).collect(),
            uploads: options.uploads.into_iter().map(upload).collect(),
            checkpoint: options.checkpoint.map(checkpoint),
            secret_env: exposed(&options.secrets.env),
            secret_storage: exposed(&options.secrets.storage),
            secret_registry: options.secrets.registry.map(|secret| secret.expose().to_vec()),
            guest: options.guest.map(|GuestIsolation { is_required, wants_own_network }| proto::GuestIsolation {
                is_required,
                wants_own_network,
            }),
            rank_hosts: options.rank_hosts.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<proto::JobOptions> for RunOptions {
    type Error = WireError;
    fn try_from(wire: proto::JobOptions) -> Result<Self, WireError> {
        let download = |download: proto::Download| {
            let expected = (!download.digest.is_empty()).then(|| digest("downloads.digest", &download.digest));
            Ok(Download {
                path: text("downloads.path", download.path)?,
                from: text("downloads.url", download.url)?,
                digest: expected.transpose()?,
                executable: download.executable,
            })
        };
        let upload = |upload: proto::Upload| {
            let (path, to) = (text("uploads.path", upload.path)?, text("uploads.url", upload.url)?);
            Ok(Upload { path, to, optional: upload.optional })
        };
        let archive = |proto::Archive { input, into }| RunArchive { input, into };
        let checkpoint = |proto::CheckpointFolder { path, every_ms }| RunCheckpoint { path, every_ms };
        let mut options = Self {
            grace_ms: wire.grace_ms,
            archives: wire.archives.into_iter().map(archive).collect(),
            downloads: list("downloads", wire.downloads, download)?,
            uploads: list("uploads", wire.uploads, upload)?,
            checkpoint: wire.checkpoint.map(checkpoint),
            guest: wire.guest.map(|proto::GuestIsolation { is_required, wants_own_network }| GuestIsolation {
                is_required,
                wants_own_network,
            }),
            rank_hosts: ip_addresses("rank_hosts", &wire.rank_hosts)?,
            ..Default::default()
        };
        options.secrets.env = concealed(wire.secret_env);
        options.secrets.storage = concealed(wire.secret_storage);
        options.secrets.registry = wire.secret_registry.map(Secret::new);
        Ok(options)
    }
}

impl From<CheckpointFound> for proto::Checkpoint {
    fn from(found: CheckpointFound) -> Self {
        let CheckpointFound { sequence, source, digest, size_bytes } = found;
        Self { sequence, source: path_text(&source), digest: digest.0.to_vec(), size_bytes }
    }
}

impl TryFrom<proto::Checkpoint> for CheckpointFound {
    type Error = WireError;
    fn try_from(wire: proto::Checkpoint) -> Result<Self, WireError> {
        Ok(Self {
            sequence: wire.sequence,
            source: text("checkpoint.source", wire.source)?.into(),
            digest: digest("checkpoint.digest", &wire.digest)?,
            size_bytes: wire.size_bytes,
        })
    }
}

impl From<PoolLimits> for proto::PoolLimits {
    fn from(limits: PoolLimits) -> Self {
        let PoolLimits { runtime_ms_max, ranks_max, needs_command, chip_amounts, unisolated, .. } = limits;
        let chip_amounts =
            chip_amounts.into_iter().map(|(class, milli)| (class, proto::ChipAmounts { milli: Vec::from_iter(milli) }));
        Self { runtime_ms_max, ranks_max, needs_command, chip_amounts: chip_amounts.collect(), unisolated }
    }
}

impl From<proto::PoolLimits> for PoolLimits {
    fn from(wire: proto::PoolLimits) -> Self {
        Self {
            runtime_ms_max: wire.runtime_ms_max,
            ranks_max: wire.ranks_max,
            needs_command: wire.needs_command,
            unisolated: wire.unisolated,
            chip_amounts: wire
                .chip_amounts
                .into_iter()
                .map(|(class, amounts)| (class, amounts.milli.into_iter().collect()))
                .collect(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::ContentDigest;

    #[test]
    fn limits_survive_the_wire() {
        let mut limits = PoolLimits::default();
        (limits.runtime_ms_max, limits.ranks_max, limits.needs_command) = (Some(1), Some(2), true);
        limits.allow_chips("mig", 143, 7);
        limits.unisolated = Some("no firewall".to_owned());
        assert_eq!(PoolLimits::from(proto::PoolLimits::from(limits.clone())), limits);
    }

    #[test]
    fn every_option_and_secret_survives_the_wire() {
        let mut options = RunOptions::default();
        assert_eq!(features_of(&options), JobFeatures::NONE);
        options.grace_ms = Some(0);
        options.archives = vec![RunArchive { input: ".causeway/0".to_owned(), into: ".".to_owned() }];
        let (path, from, digest) = ("a".to_owned(), "s3://b/a".to_owned(), Some(ContentDigest::of(b"a")));
        options.downloads = vec![Download { path, from, digest, executable: true }];
        options.uploads = vec![Upload { path: "out/".to_owned(), to: "s3://b/".to_owned(), optional: true }];
        options.checkpoint = Some(RunCheckpoint { path: "saved".to_owned(), every_ms: 5 });
        options.guest = Some(GuestIsolation { is_required: true, wants_own_network: false });
        options.rank_hosts = ["192.0.2.1", "fe80::1"].map(|address| address.parse().unwrap()).into();
        options.secrets.env.insert("A".to_owned(), Secret::new(b"one".to_vec()));
        options.secrets.storage.insert("B".to_owned(), Secret::new(b"two".to_vec()));
        options.secrets.registry = Some(Secret::new(vec![0xff]));
        let received = RunOptions::try_from(proto::JobOptions::from(options.clone())).unwrap();
        assert_eq!(format!("{received:?}"), format!("{options:?}"));
        assert!(received.secrets.values().map(Secret::expose).eq(options.secrets.values().map(Secret::expose)));
        assert_eq!(features_of(&received).names().len(), 6);
    }
}
