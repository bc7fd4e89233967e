//! A gang's shared folder: a `ReadWriteMany` claim that its Job owns, so that Kubernetes deletes it with the Job.

use crate::facts::name_in;
use crate::inner::Inner;
use crate::lasting::LastingConfig;
use crate::overlay::push;
use crate::{client, tag};
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::runner_input_bytes;
use adapter_contract::sync::lock;
use adapter_contract::{SHARED_DIR_VARIABLE, has_shared_folder};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Resource as _;
use serde_json::{Value, json};

/// Where every pod has the claim.
const FOLDER: &str = "/causeway/shared";
/// Like those of scratch volumes, the name marks the claim as the run's own. No scratch volume's name begins with `-`.
const VOLUME: &str = "volume--shared";
/// Space for inputs that are too small to be announced.
const MARGIN_BYTES: u64 = 1 << 30;

fn claim_name(request: &RunRequest) -> String {
    format!("{}--shared", tag::tag(&request.key))
}

/// The claim holds rank 0's whole working folder.
fn claim(request: &RunRequest, config: &LastingConfig, job_uid: &str) -> Value {
    let owner = json!({ "apiVersion": "batch/v1", "kind": "Job", "name": tag::tag(&request.key), "uid": job_uid });
    let labels = json!({ tag::MANAGED_BY: tag::CAUSEWAY });
    let metadata = json!({ "name": claim_name(request), "labels": labels, "ownerReferences": [owner] });

    let bytes = request.need.storage_bytes.saturating_add(runner_input_bytes(request)).saturating_add(MARGIN_BYTES);
    let resources = json!({ "requests": { "storage": bytes.to_string() } });
    let mut spec = json!({ "accessModes": ["ReadWriteMany"], "resources": resources });
    if let Some(class) = &config.storage_class {
        spec["storageClassName"] = json!(class);
    }
    json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec })
}

/// Mounts the claim in the first container of a pod's `spec`, if the run has a shared folder.
pub(super) fn mount(spec: &mut Value, request: &RunRequest) {
    if !has_shared_folder(request) {
        return;
    }

    let source = json!({ "claimName": claim_name(request) });
    push(&mut spec["volumes"], json!({ "name": VOLUME, "persistentVolumeClaim": source }));

    let container = &mut spec["containers"][0];
    push(&mut container["volumeMounts"], json!({ "name": VOLUME, "mountPath": FOLDER }));
    push(&mut container["env"], json!({ "name": SHARED_DIR_VARIABLE, "value": FOLDER }));
}

impl Inner {
    /// Creates the claim of a run that has a Job and a shared folder. An existing claim is kept.
    pub async fn create_shared_claim(&self, request: &RunRequest) -> Result<(), AdapterError> {
        if !has_shared_folder(request) {
            return Ok(());
        }
        let config = self.lasting_config().filter(|config| config.shared);
        let config = config.ok_or_else(|| AdapterError::unsupported("provide a shared_folder"))?;
        let name = name_in(&self.config.namespace, &tag::tag(&request.key));
        let Some(uid) = lock(&self.cache).jobs.all.get(&name).map(|job| job.uid.clone()) else { return Ok(()) };

        let path = PersistentVolumeClaim::url_path(&(), Some(&self.config.namespace));
        match client::create::<PersistentVolumeClaim>(&self.client(), path, &claim(request, config, &uid)).await {
            Err(error) if client::status(&error) != Some(409) => Err(self.map_error(&error)),
            _ => Ok(()),
        }
    }
}
