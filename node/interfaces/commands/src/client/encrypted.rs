//! What a custodian returns of a task is encrypted. The key comes with the task's ticket, and stays on this machine.

use super::Client;
use crate::exit::{CliError, Exit};
use adapter_files::sealed::{BundleReader, SealKey, has_tokens, mask_tokens};
use cpi::ids::ContentDigest;
use futures::StreamExt as _;
use serde_json::Value;
use std::io::{self, Write as _};
use std::path::Path;

/// Decrypts the texts in a response, and masks those that `key` does not open.
pub(super) fn reveal(value: &mut Value, key: Option<&SealKey>) {
    match value {
        Value::String(text) if has_tokens(text) => {
            *text = mask_tokens(&key.map_or_else(|| text.clone(), |key| key.decrypt_text(text)));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| reveal(item, key)),
        Value::Object(fields) => fields.values_mut().for_each(|field| reveal(field, key)),
        _ => {}
    }
}

impl Client {
    /// Returns a client that decrypts what a custodian has of the task with this `key` of a ticket.
    #[must_use]
    pub fn with_task_key(self, key: Option<&str>) -> Self {
        Self { task_key: key.and_then(SealKey::from_text), ..self }
    }

    /// Whether it has a task's key, and so calls a custodian.
    pub(crate) fn has_task_key(&self) -> bool {
        self.task_key.is_some()
    }

    pub(crate) fn task_key(&self) -> Result<&SealKey, CliError> {
        self.task_key.as_ref().ok_or_else(|| CliError::Failed {
            message:
                "this region has the task's files only encrypted. Ask the task's origin, or use a ticket with the \
                      permissions `logs` and `outputs`"
                    .to_owned(),
            exit: Exit::Denied,
        })
    }

    /// Downloads the bundle `name` to a temporary file in `folder`. `progress` is called with the length of each piece.
    pub async fn bundle(
        &self,
        name: ContentDigest,
        folder: &Path,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<BundleReader, CliError> {
        let index_key = self.task_key()?.index_key(&name);
        let mut file = tempfile::tempfile_in(folder)?;
        let mut offset = 0;

        // An interrupted download continues for as long as each attempt brings more.
        'attempts: loop {
            let start = offset;
            let mut pieces = self.artifact_from(name, offset).await?;
            while let Some(piece) = pieces.next().await {
                let piece = match piece {
                    Err(_) if offset > start => continue 'attempts,
                    piece => piece?,
                };
                file.write_all(&piece)?;
                offset += piece.len() as u64;
                progress(piece.len() as u64);
            }

            let failed = |error: io::Error| anyhow::anyhow!("failed to decrypt the copy at {}: {error}", self.base);
            return Ok(BundleReader::open(file, &index_key).map_err(failed)?);
        }
    }
}
