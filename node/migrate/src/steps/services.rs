//! Gives the versions of services that 0.3.0 made the revision that their secrets have now.
//!
//! `service up` compares revisions to decide whether it replaces the replicas. A deposit of the escrow has no secrets, so
//! a version that is converted there is replaced once if it names any.

use super::{Fields, convert_each};
use consensus_core::negotiation::read_document;
use consensus_store::{Records, StoreError};
use cpi::ids::ContentDigest;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Both by project and name.
const SERVICES: Table<(String, String), Fields> = Table::versioned::<1>(tables::SERVICES);
const SECRETS: Table<(String, String), Secret> = Table::bincode::<1>(tables::PROJECT_SECRETS);

#[derive(Default, Serialize, Deserialize)]
struct Secret {
    updated_at: String,
    updated_by: String,
    size_bytes: usize,
    encrypted: Vec<u8>,
}

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, SERVICES, |batch, key, mut service| {
        let Some(Value::Object(templates)) = service.get_mut("templates") else { return Ok(()) };

        let mut has_changed = false;
        for template in templates.values_mut().filter(|template| template["secrets"].is_null()) {
            let Some(document) = template["document"].as_str() else { continue };

            let revision = revision_of_secrets(records, &key.0, document)?;
            template["secrets"] = json!(revision);
            has_changed = true;
        }

        if has_changed {
            SERVICES.put(batch, &key, &service);
        }
        Ok(())
    })
}

/// The digest of the ciphertexts of the secrets that `document` names.
fn revision_of_secrets(records: &Records, project: &str, document: &str) -> Result<ContentDigest, StoreError> {
    let names = read_document(document.as_bytes()).map(|task| task.job.secrets).unwrap_or_default();

    let mut ciphertexts = Vec::new();
    for name in names {
        match SECRETS.get(records, &(project.to_owned(), name)) {
            Ok(Some(secret)) => ciphertexts.extend(secret.encrypted),
            // A start needs the service's row, so a damaged secret must not leave it unconverted.
            Ok(None) | Err(StoreError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(ContentDigest::of(&ciphertexts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{open, put, recorded};

    #[test]
    fn only_a_version_without_a_revision_gets_one() {
        let (_folder, records) = open();
        let key = |name: &str| ("vision".to_owned(), name.to_owned());
        put(&records, SECRETS, &key("TOKEN"), &Secret { encrypted: b"cipher".to_vec(), ..Secret::default() });

        let mut service = recorded("SERVICES").remove(0);
        let document = json!({ "name": "qwen", "command": ["serve"], "secrets": ["TOKEN", "DELETED"] });
        service["templates"]["5"]["document"] = document.to_string().into();
        service["templates"]["6"] = service["templates"]["5"].clone();
        service["templates"]["6"]["secrets"] = json!(ContentDigest::of(b"replaced"));
        put(&records, SERVICES, &key("qwen"), &service);

        run(&records).unwrap();

        service["templates"]["5"]["secrets"] = json!(ContentDigest::of(b"cipher"));
        assert_eq!(SERVICES.get(&records, &key("qwen")).unwrap(), Some(service));
    }
}
