//! The stored secrets. Each value is encrypted with the vault's key and bound to its project and name.

use adapter_contract::job::RunSecrets;
use adapter_contract::vault::{Secret, Vault};
use consensus_store::Records;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::TaskDocument;
use node_api::access::{DEFAULT_PROJECT, Owner};
use node_api::problem::{ApiError, Code};
use node_api::secrets::SecretView;
use node_api::time::timestamp;
use node_http::precondition::Precondition;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::sync::Mutex;

/// By project and name.
const SECRETS: Table<(String, String), Row> = Table::bincode::<1>(tables::PROJECT_SECRETS);
/// Maximum number of secrets in a project.
const SECRETS_MAX: usize = 256;
/// Maximum total size of the secrets that a task names. With the storage secrets, they fit in one peer message.
const TASK_BYTES_MAX: usize = 512 << 10;
/// The secrets that a task with an `s3://` URL gets for its transfers, if they exist.
pub(crate) const STORAGE: [&str; 5] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_ENDPOINT_URL"];

#[derive(Serialize, Deserialize)]
struct Row {
    updated_at: String,
    updated_by: String,
    size_bytes: usize,
    encrypted: Vec<u8>,
}

impl Row {
    fn read(records: &Records, project: &str, name: &str) -> Result<Option<Self>, Reason> {
        SECRETS.get(records, &key(project, name)).map_err(failed)
    }

    fn view(self, project: &str, name: &str) -> SecretView {
        let Self { updated_at, updated_by, .. } = self;
        SecretView { name: name.to_owned(), project: project.to_owned(), updated_at, updated_by }
    }
}

fn key(project: &str, name: &str) -> (String, String) {
    (project.to_owned(), name.to_owned())
}

fn failed(error: impl std::fmt::Display) -> Reason {
    Reason::new(ReasonCode::Internal, format!("failed to access the stored secrets: {error}"))
}

fn set_command(project: &str, name: &str) -> String {
    let flag = if project == DEFAULT_PROJECT { String::new() } else { format!(" --project {project}") };
    format!("`causeway secret set {name}{flag}`")
}

pub(crate) fn uses_s3(task: &TaskDocument) -> bool {
    let sources = task.job.downloads.iter().map(|input| &input.from);
    sources.chain(task.job.uploads.iter().map(|output| &output.to)).any(|url| url.starts_with("s3://"))
}

/// Checks that `project` has every secret that a task names, and that together they are within the limit.
pub fn check_available(records: &Records, project: &str, task: &TaskDocument) -> Result<(), Reason> {
    let (mut missing, mut bytes) = (Vec::new(), 0);
    for name in task.job.secrets.iter().chain(&task.job.image_pull_secret) {
        match Row::read(records, project, name)? {
            Some(row) => bytes += row.size_bytes,
            None => missing.push(name.as_str()),
        }
    }
    if let Some((first, others)) = missing.split_first() {
        let others = if others.is_empty() { String::new() } else { format!(", and likewise {}", others.join(", ")) };
        let detail = format!("project {project} has no secret {first}: run {}{others}", set_command(project, first));
        return Err(Reason::new(ReasonCode::SecretMissing, detail));
    }
    if bytes > TASK_BYTES_MAX {
        let detail = format!("the task's secrets have {bytes} bytes in total; at most 512 KiB are allowed");
        return Err(Reason::new(ReasonCode::InvalidTask, detail));
    }
    Ok(())
}

/// A digest that changes with the value of any secret in a task's environment, and reveals none of them.
pub fn revision_of_secrets(records: &Records, project: &str, task: &TaskDocument) -> Result<ContentDigest, Reason> {
    let mut ciphertexts = Vec::new();
    for name in &task.job.secrets {
        ciphertexts.extend(Row::read(records, project, name)?.map(|row| row.encrypted).unwrap_or_default());
    }
    Ok(ContentDigest::of(&ciphertexts))
}

/// The secrets of this region's projects. Clones share them.
#[derive(Clone)]
pub struct Secrets {
    pub(crate) records: Records,
    vault: Arc<Vault>,
    /// Serialises writes, so that the limit per project holds.
    writing: Arc<Mutex<()>>,
}

impl Secrets {
    /// Uses the key of `vault` for the secrets in `records`.
    pub fn new(records: Records, vault: Arc<Vault>) -> Self {
        Self { records, vault, writing: Arc::default() }
    }

    /// The project and name of every secret whose row can be decoded.
    pub fn all_names(&self) -> Vec<(String, String)> {
        SECRETS.rows(&self.records).keys().flatten().collect()
    }

    /// A project's secrets, by name.
    pub(crate) fn list(&self, project: &str) -> Result<Vec<SecretView>, Reason> {
        let rows = SECRETS.rows(&self.records).within(project);
        rows.map(|row| row.map(|((_, name), row)| row.view(project, &name)).map_err(failed)).collect()
    }

    /// Stores or replaces a secret. Durable on return.
    pub(crate) async fn set(
        &self,
        owner: &Owner<'_>,
        name: &str,
        value: Secret,
        precondition: Precondition,
    ) -> Result<SecretView, ApiError> {
        let (project, _writing) = (owner.project, self.writing.lock().await);
        let is_new = !SECRETS.contains(&self.records, &key(project, name)).map_err(failed)?;
        precondition.check(!is_new, || format!("secret {name} in project {project}"))?;
        if is_new && SECRETS.rows(&self.records).within(project).count() >= SECRETS_MAX {
            let detail = format!("project {project} already has {SECRETS_MAX} secrets, which is the limit");
            return Err(ApiError::new(Code::Conflict, detail).hint("Remove one with `causeway secret delete NAME`."));
        }
        let key = key(project, name);

        // An unchanged value keeps its ciphertext, and so its revision.
        let is_same = |old: &Vec<u8>| {
            self.vault.decrypt(&SECRETS.key(&key), old).is_some_and(|old| old.expose() == value.expose())
        };
        let kept = Row::read(&self.records, project, name).ok().flatten().map(|row| row.encrypted).filter(is_same);
        let row = Row {
            updated_at: format!("{:.3}", timestamp()),
            updated_by: owner.user.to_owned(),
            size_bytes: value.expose().len(),
            encrypted: kept.unwrap_or_else(|| self.vault.encrypt(&SECRETS.key(&key), value.expose())),
        };
        SECRETS.store(&self.records, &key, &row).await.map_err(failed)?;
        Ok(row.view(project, name))
    }

    /// Deletes a secret. Durable on return.
    pub(crate) async fn delete(&self, project: &str, name: &str) -> Result<(), ApiError> {
        let _writing = self.writing.lock().await;
        if !SECRETS.contains(&self.records, &key(project, name)).map_err(failed)? {
            let error = ApiError::not_found(format!("secret {name} in project {project}"));
            return Err(error.hint("`causeway secret list` shows the names."));
        }
        Ok(SECRETS.remove(&self.records, &key(project, name)).await.map_err(failed)?)
    }

    /// The current value of a secret, for use at this node.
    pub fn value(&self, project: &str, name: &str) -> Result<Option<Secret>, Reason> {
        let Some(row) = Row::read(&self.records, project, name)? else { return Ok(None) };
        let unreadable = || {
            let detail =
                format!("secret {name} was stored under another vault key: run {}", set_command(project, name));
            Reason::new(ReasonCode::SecretMissing, detail)
        };
        self.vault.decrypt(&SECRETS.key(&key(project, name)), &row.encrypted).ok_or_else(unreadable).map(Some)
    }

    /// The current values of the secrets that a task of `project` uses, and no others.
    pub fn of_task(&self, project: &str, task: &TaskDocument) -> Result<RunSecrets, Reason> {
        check_available(&self.records, project, task)?;
        let required = |name: &str| {
            let deleted = || Reason::new(ReasonCode::SecretMissing, format!("secret {name} was deleted"));
            self.value(project, name)?.ok_or_else(deleted)
        };
        let (job, mut secrets) = (&task.job, RunSecrets::default());
        for name in &job.secrets {
            secrets.env.insert(name.clone(), required(name)?);
        }
        secrets.registry = job.image_pull_secret.as_deref().map(required).transpose()?;
        if uses_s3(task) {
            for name in STORAGE {
                secrets.storage.extend(self.value(project, name)?.map(|value| (name.to_owned(), value)));
            }
        }
        for name in job.models.iter().filter_map(|model| model.token_secret.as_ref()) {
            secrets.storage.insert(name.clone(), required(name)?);
        }
        Ok(secrets)
    }
}

node_storage::stored_tables!(binary: SECRETS);
