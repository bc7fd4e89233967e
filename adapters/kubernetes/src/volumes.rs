//! Scratch volumes: persistent volume claims that are deleted with their run.
//!
//! Kubernetes 1.21 and later create a pod's claims themselves (generic ephemeral volumes). On older versions this
//! module creates them after the Job, which owns them. The pod waits for the claims, and deleting the Job deletes them.

use crate::facts::name_in;
use crate::inner::Inner;
use crate::job::JobContext;
use crate::{client, tag};
use adapter_contract::contract::{AdapterError, RunKey, RunRequest, RunVolume};
use adapter_contract::sync::lock;
use adapter_rules::Direction;
use cpi::reason::ReasonCode;
use cpi::resource::VolumePlace;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Resource as _;
use serde_json::{Value, json};

/// Parent directory of the mounts in a pod with a runner. It is outside the run directory, whose path only the runner
/// knows.
pub(super) const FOLDER: &str = "/causeway/volumes";
/// The first minor version with generic ephemeral volumes enabled by default.
const MAKES_CLAIMS_MINOR: u32 = 21;

fn internal(error: impl std::fmt::Display) -> AdapterError {
    AdapterError::fatal(ReasonCode::Internal, error.to_string())
}

/// Builds a claim template for a volume or, given the Job's `uid`, a standalone claim.
fn claim(key: &RunKey, volume: &RunVolume, context: &JobContext<'_>, uid: Option<&str>) -> Result<Value, AdapterError> {
    let config = context.config.volumes.as_ref().ok_or_else(|| AdapterError::unsupported("provide volumes"))?;
    let job = tag::tag(key);
    let mut source = json!({ "tag": job, "class": config.storage_class, "size_bytes": volume.size_bytes });
    if let Some(uid) = uid {
        source["name"] = json!(name_of(key, volume));
        source["job"] = json!({ "name": job, "uid": uid });
    }
    context.rules.convert(Direction::South, "claim", &source).map_err(internal)
}

fn name_of(key: &RunKey, volume: &RunVolume) -> String {
    format!("{}-{}", tag::tag(key), volume.name)
}

/// Builds the rule input for a run's volumes. Each has a mount path and either a `template` or a `claim` name.
///
/// Empty if no storage is configured and the pod has a runner, which then uses the pod's ephemeral storage.
///
/// # Errors
/// If there is no runner and `volumes` or `work.path` is not configured.
pub(super) fn in_pod(request: &RunRequest, context: &JobContext<'_>) -> Result<Vec<Value>, AdapterError> {
    if context.config.volumes.is_none() && context.runner.is_some() {
        return Ok(Vec::new());
    }
    let volume = |volume: &RunVolume| {
        let mount = match (context.runner, &context.config.work.path) {
            (Some(_), _) => format!("{FOLDER}/{}", volume.name),
            (None, Some(work)) => format!("{}/{}", work.trim_end_matches('/'), volume.path),
            (None, None) => return Err(AdapterError::unsupported("provide volumes without `runner` or `work.path`")),
        };
        Ok(if context.minor >= MAKES_CLAIMS_MINOR {
            json!({ "name": volume.name, "mount": mount, "template": claim(&request.key, volume, context, None)? })
        } else {
            json!({ "name": volume.name, "mount": mount, "claim": name_of(&request.key, volume) })
        })
    };
    request.volumes.iter().map(volume).collect()
}

impl Inner {
    /// Where runs get their volumes.
    pub fn volume_place(&self) -> VolumePlace {
        let by_runner = self.config.runner.is_some();
        match self.config.volumes {
            Some(_) if by_runner || self.config.work.path.is_some() => VolumePlace::Platform,
            None if by_runner => VolumePlace::Server,
            _ => VolumePlace::None,
        }
    }

    /// Creates the claim of a run's shared folder and, on versions without generic ephemeral volumes, those of its
    /// volumes. Existing claims are kept.
    pub async fn create_claims(&self, request: &RunRequest) -> Result<(), AdapterError> {
        self.create_shared_claim(request).await?;
        if request.volumes.is_empty() || self.config.volumes.is_none() {
            return Ok(());
        }
        let inventory = self.classes();
        let context = self.context(&inventory, &request.pool, &request.class, None);
        if context.minor >= MAKES_CLAIMS_MINOR {
            return Ok(());
        }
        let name = name_in(&self.config.namespace, &tag::tag(&request.key));
        let Some(uid) = lock(&self.cache).jobs.all.get(&name).map(|job| job.uid.clone()) else { return Ok(()) };
        for volume in &request.volumes {
            let claim = claim(&request.key, volume, &context, Some(&uid))?;
            let path = PersistentVolumeClaim::url_path(&(), Some(&self.config.namespace));
            match client::create::<PersistentVolumeClaim>(&self.client(), path, &claim).await {
                Ok(_) => {}
                Err(error) if client::status(&error) == Some(409) => {}
                Err(error) => return Err(self.map_error(&error)),
            }
        }
        Ok(())
    }
}
