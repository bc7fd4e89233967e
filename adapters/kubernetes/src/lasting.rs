//! Lasting volumes: persistent volume claims that no Job owns.

use crate::client;
use crate::inner::Inner;
use crate::overlay::push;
use crate::tag;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::volume::{VolumeAction, VolumeReport, VolumeRequest, volume_ids};
use cpi::ids::TaskId;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, Resource as _};
use serde::Deserialize;
use serde_json::{Value, json};

/// Parent directory of the mounts. The runner links them into the run's folder.
const FOLDER: &str = "/causeway/lasting";
const CLAIM_PREFIX: &str = "cw-volume-";
/// Label that holds a volume's id.
const VOLUME: &str = "causeway.network/volume";

/// Storage for lasting volumes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct LastingConfig {
    /// Defaults to the cluster's default storage class.
    pub storage_class: Option<String>,
    /// Whether claims are `ReadWriteMany`, instead of `ReadWriteOnce`.
    pub shared: bool,
}

fn claim_name(id: TaskId) -> String {
    format!("{CLAIM_PREFIX}{}", id.to_string().to_lowercase())
}

/// Whether a claim with this name is a lasting volume.
pub(super) fn is_claim(name: &str) -> bool {
    name.starts_with(CLAIM_PREFIX)
}

pub(super) fn folder(id: TaskId) -> String {
    format!("{FOLDER}/{id}")
}

fn claim(request: &VolumeRequest, config: &LastingConfig) -> Value {
    let labels = json!({ tag::MANAGED_BY: tag::CAUSEWAY, VOLUME: request.id.to_string() });
    let mode = if config.shared { "ReadWriteMany" } else { "ReadWriteOnce" };
    let mut spec = size_of_claim(request);
    spec["accessModes"] = json!([mode]);
    if let Some(class) = &config.storage_class {
        spec["storageClassName"] = json!(class);
    }
    let metadata = json!({ "name": claim_name(request.id), "labels": labels });
    json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec })
}

fn size_of_claim(request: &VolumeRequest) -> Value {
    json!({ "resources": { "requests": { "storage": request.size_bytes.to_string() } } })
}

/// Mounts a run's volumes in the first container of a pod's `spec`.
pub(super) fn mount(spec: &mut Value, request: &RunRequest) {
    for id in volume_ids(&request.env) {
        let name = claim_name(id);
        push(&mut spec["volumes"], json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }));
        push(&mut spec["containers"][0]["volumeMounts"], json!({ "name": name, "mountPath": folder(id) }));
    }
}

impl Inner {
    /// The settings of lasting volumes, if runs can have any.
    pub fn lasting_config(&self) -> Option<&LastingConfig> {
        self.config.lasting_volumes.as_ref().filter(|_| self.config.runner.is_some())
    }

    pub async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let config = self.lasting_config().ok_or_else(|| AdapterError::unsupported("keep lasting volumes"))?;
        // A 404 may then come from a proxy in front of the server.
        if let Some(error) = self.stale() {
            return Err(error);
        }
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client(), &self.config.namespace);
        let name = claim_name(request.id);
        let mut found = client::timed(claims.get_opt(&name)).await.map_err(|error| self.map_error(&error))?;
        match (request.action, found.is_some()) {
            (VolumeAction::Create, false) => {
                let path = PersistentVolumeClaim::url_path(&(), Some(&self.config.namespace));
                let created = client::create(&self.client(), path, &claim(&request, config)).await;
                found = Some(created.map_err(|error| self.map_error(&error))?);
            }
            (VolumeAction::Grow, true) => {
                let patch = Patch::Merge(json!({ "spec": size_of_claim(&request) }));
                let patched = client::timed(claims.patch(&name, &PatchParams::default(), &patch)).await;
                patched.map_err(|error| self.map_error(&error))?;
            }
            (VolumeAction::Delete, true) => {
                let deleted = client::timed(claims.delete(&name, &DeleteParams::default())).await;
                deleted.map_err(|error| self.map_error(&error))?;
                // Kubernetes removes it once no pod uses it.
                found = None;
            }
            _ => {}
        }
        let phase = |claim: &PersistentVolumeClaim| claim.status.as_ref().and_then(|status| status.phase.clone());
        let found = found
            .filter(|claim| claim.metadata.deletion_timestamp.is_none() && phase(claim).as_deref() != Some("Lost"));
        let modes = found.as_ref().and_then(|claim| claim.spec.as_ref()?.access_modes.as_ref());
        let mut report = VolumeReport {
            is_shared: modes.map_or(config.shared, |modes| modes.iter().any(|mode| mode == "ReadWriteMany")),
            ..Default::default()
        };
        (report.exists, report.source) = (found.is_some(), folder(request.id).into());
        Ok(report)
    }
}
