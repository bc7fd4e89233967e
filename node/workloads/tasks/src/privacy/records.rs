//! Converts a task's records between the origin's plain form and the custodians' encrypted one.
//!
//! Both directions are deterministic. So a provider and the origin encrypt one outcome to the same bytes, and custody can
//! compare ends by their digests.

use super::keys::OriginSecret;
use adapter_files::outputs::executable_outputs;
use adapter_files::sealed::is_encrypted_name;
use consensus_core::admission::{Admission, TaskKind, TaskOwner, join_owner};
use consensus_core::custody::{CustodyRecord, EndMark};
use consensus_core::negotiation::recovery::TaskCopy;
use consensus_core::negotiation::{Actor, RunOutcome, TaskEvent, TaskFacts, TaskRecord};
use consensus_core::privacy::{Disguise, EncryptedTask, Privacy, outline};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use node_api::access::Owner;
use node_artifacts::{BundledInput, SealKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Stands in for the outline of a document that this release cannot parse.
const EMPTY_OUTLINE: &[u8] = br#"{"name":"private"}"#;

/// What a bound provider decrypts.
#[derive(Serialize, Deserialize)]
pub(super) struct ProviderPart {
    pub origin: MemberId,
    pub document: String,
    pub inputs: Vec<BundledInput>,
}

/// What only the origin decrypts.
#[derive(Serialize, Deserialize)]
struct OriginPart {
    principal: String,
    idempotency_key: Option<String>,
    admission: Admission,
}

pub(super) fn encrypt_json(key: &SealKey, value: &impl Serialize) -> String {
    key.encrypt_text(&serde_json::to_string(value).expect("it has only plain fields"))
}

pub(super) fn decrypt_json<T: DeserializeOwned>(key: &SealKey, token: &str) -> Option<T> {
    serde_json::from_str(&key.decrypt_token(token)?.0).ok()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Encrypt,
    Decrypt,
}

/// Changes the private fields of one task's records in place.
pub(super) struct Translator {
    pub key: SealKey,
    pub direction: Direction,
}

impl Translator {
    pub fn text(&self, text: &mut String) {
        *text = match self.direction {
            Direction::Encrypt => self.key.encrypt_text(text),
            Direction::Decrypt => self.key.decrypt_text(text),
        };
    }

    pub fn reason(&self, reason: Option<&mut Reason>) {
        reason.into_iter().for_each(|reason| self.text(&mut reason.detail));
    }

    pub fn event(&self, event: &mut TaskEvent) {
        self.text(&mut event.detail);
        self.reason(event.reason.as_mut());
        if let Actor::Principal(principal) = &mut event.actor {
            self.text(principal);
        }
    }

    pub fn outcome(&self, outcome: &mut RunOutcome) {
        self.reason(outcome.reason.as_mut());
        match self.direction {
            Direction::Encrypt => self.encrypt_files(outcome),
            Direction::Decrypt => self.decrypt_files(outcome),
        }
    }

    fn encrypt_files(&self, outcome: &mut RunOutcome) {
        let outputs = outcome.outputs.iter_mut().map(|file| (file, false));
        let logs = outcome.logs.iter_mut().map(|file| {
            // The marker of executable outputs only has their positions, and repeats the digest of one.
            let is_marker = !executable_outputs(&file.path).is_empty();
            (file, is_marker)
        });

        for (file, is_marker) in outputs.chain(logs).filter(|(file, _)| !is_encrypted_name(&file.digest)) {
            if !is_marker {
                file.path = self.key.encrypt_path(&file.path, &file.digest);
            }
            file.digest = self.key.encrypted_name(&file.digest);
        }
    }

    fn decrypt_files(&self, outcome: &mut RunOutcome) {
        let mut digests = BTreeMap::new();

        for file in outcome.outputs.iter_mut().chain(&mut outcome.logs) {
            if let Some((path, Some(digest))) = self.key.decrypt_token(&file.path) {
                file.path = path;
                digests.insert(file.digest, digest);
            }
            file.digest = digests.get(&file.digest).copied().unwrap_or(file.digest);
        }
    }

    fn end(&self, end: &mut EndMark) {
        self.reason(end.reason.as_mut());

        let Some(outcome) = &mut end.outcome else { return };
        let covers_outcome = end.digest == outcome.digest();
        self.outcome(outcome);
        if covers_outcome {
            end.digest = outcome.digest();
        }
    }

    fn facts(&self, facts: &mut TaskFacts) {
        let translate = |(mut image, mut digest): (String, String)| {
            self.text(&mut image);
            self.text(&mut digest);
            (image, digest)
        };
        facts.image_pins = std::mem::take(&mut facts.image_pins).into_iter().map(translate).collect();

        if let Some((_, warning)) = &mut facts.stalled_run {
            self.text(warning);
        }
        if let Some(shortfall) = facts.ceiling.as_mut().and_then(|ceiling| ceiling.shortfall.as_mut()) {
            self.text(&mut shortfall.detail);
        }
        if let Some(grant) = &mut facts.grant {
            self.text(&mut grant.limit);
        }

        // The store resolves an encrypted name that returns to the origin.
        if let Some(fallback) = &mut facts.fallback {
            self.reason(fallback.failure.as_mut());
            if let Some(previous) = fallback.previous.as_mut().filter(|_| self.direction == Direction::Encrypt) {
                previous.digest = self.key.encrypted_name(&previous.digest);
            }
        }
    }

    pub fn custody(&self, custody: &mut CustodyRecord) {
        self.facts(custody.facts_mut());

        if let Some(cancel) = &mut custody.cancel {
            self.text(&mut cancel.by.principal);
        }
        if let Some(end) = &mut custody.end {
            self.end(Arc::make_mut(end));
        }
    }
}

impl OriginSecret {
    pub(super) fn translator(&self, task: TaskId, direction: Direction) -> Translator {
        Translator { key: self.key(task), direction }
    }

    /// The token that a bound provider decrypts with the task's key.
    pub(super) fn provider_part(&self, me: MemberId, record: &TaskRecord) -> String {
        let document = String::from_utf8_lossy(&record.document).into_owned();
        encrypt_json(&self.key(record.task), &ProviderPart { origin: me, document, inputs: self.inputs(record) })
    }

    /// The record that custodians get, without their shares of the key.
    pub(super) fn encrypt_task(&self, me: MemberId, record: &TaskRecord) -> TaskRecord {
        let key = self.key(record.task);
        let input_secret = self.input_secret(record);
        let text = |text: &str| key.encrypt_text(text);
        let input = |digest: &ContentDigest| input_secret.encrypted_name(digest);

        let origin_part = OriginPart {
            principal: record.principal.clone(),
            idempotency_key: record.idempotency_key.clone(),
            admission: record.admission.clone(),
        };
        let encrypted = EncryptedTask {
            for_provider: self.provider_part(me, record),
            for_origin: encrypt_json(&self.record_key(record.task), &origin_part),
            shares: Vec::new(),
        };

        let owner = Owner::parse(&record.principal);
        let owner = TaskOwner { user: text(owner.user), project: text(owner.project) };
        let principal = join_owner(&owner.user, &owner.project);

        let mut admission = Admission { owner, privacy: Privacy::Outline(encrypted.into()), ..origin_part.admission };
        admission.needs.booking = admission.needs.booking.as_deref().map(text);
        if let TaskKind::Replica { service: name, .. } | TaskKind::Workspace { name } = &mut admission.kind {
            *name = text(name);
        }

        TaskRecord {
            task: record.task,
            principal,
            idempotency_key: None,
            document: outline(&record.document, Disguise { text: &text, input: &input })
                .unwrap_or(EMPTY_OUTLINE.into()),
            need: record.need.clone(),
            submitted: record.submitted,
            admission,
            proof: record.proof,
        }
    }

    /// Turns a record of this origin that has come from a peer back into what was submitted, if it is authentic.
    pub(super) fn decrypt_task(&self, record: &mut TaskRecord) {
        let Privacy::Outline(encrypted) = &record.admission.privacy else { return };
        let provider_part = decrypt_json::<ProviderPart>(&self.key(record.task), &encrypted.for_provider);
        let origin_part = decrypt_json::<OriginPart>(&self.record_key(record.task), &encrypted.for_origin);
        let Some((provider_part, origin_part)) = provider_part.zip(origin_part) else { return };

        record.document = provider_part.document.into();
        record.principal = origin_part.principal;
        record.idempotency_key = origin_part.idempotency_key;
        record.admission = origin_part.admission;
    }

    /// Prepares a copy for a peer that was restored.
    pub(crate) fn encrypt_copy(&self, me: MemberId, copy: &mut TaskCopy) {
        if copy.record.admission.privacy == Privacy::Private {
            copy.record = self.encrypt_task(me, &copy.record);
            self.translate_copy(copy, Direction::Encrypt);
        }
    }

    /// Takes a peer's copy after this node was restored.
    pub(crate) fn decrypt_copy(&self, me: MemberId, copy: &mut TaskCopy) {
        if copy.is_from_lease {
            return;
        }

        distrust(&mut copy.record);
        if copy.custody.origin == me {
            self.decrypt_task(&mut copy.record);
            self.translate_copy(copy, Direction::Decrypt);
        }
    }

    fn translate_copy(&self, copy: &mut TaskCopy, direction: Direction) {
        let translator = self.translator(copy.record.task, direction);
        translator.custody(&mut copy.custody);
        copy.events.iter_mut().for_each(|event| translator.event(event));
    }
}

/// No honest peer sends an origin's plain record. One that passed for this node's own would get its sender the task's key.
pub(super) fn distrust(record: &mut TaskRecord) {
    if record.admission.privacy == Privacy::Private {
        record.admission.privacy = Privacy::Readable;
    }
}
