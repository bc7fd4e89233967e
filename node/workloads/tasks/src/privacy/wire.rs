//! What the negotiation driver does to each message that it sends or receives.

use super::keys::KeyRing;
use super::records::{Direction, Translator, distrust};
use crate::negotiation::TaskReadModel;
use bytes::Bytes;
use consensus_core::admission::RunProfile;
use consensus_core::custody::{self, CustodyRecord};
use consensus_core::negotiation::ceiling::CeilingChange;
use consensus_core::negotiation::{Message, Notice, Progress, TaskEvent, TaskRecord};
use consensus_core::privacy::{Disguise, Privacy, outline};
use cpi::ids::{MemberId, TaskId};
use std::sync::Arc;

/// The parts of a custody message that may be private.
#[derive(Default)]
struct Parts<'a> {
    custody: Option<&'a mut CustodyRecord>,
    task: Option<&'a mut TaskRecord>,
    events: &'a mut [TaskEvent],
    canceller: Option<&'a mut String>,
}

impl<'a> Parts<'a> {
    fn of(message: &'a mut custody::Message) -> Option<Self> {
        Some(match message {
            custody::Message::Write(write) => {
                let custody::Write { record, task, events, .. } = &mut **write;
                Self { custody: Some(record), task: task.as_mut(), events, canceller: None }
            }
            custody::Message::Claim(claim) => {
                let custody::Claim { record, task, .. } = &mut **claim;
                Self { custody: Some(record), task: task.as_mut(), ..Self::default() }
            }
            custody::Message::Promise { record, .. } | custody::Message::Told { record } => {
                Self { custody: Some(record), ..Self::default() }
            }
            custody::Message::Cancel { by, .. } => Self { canceller: Some(&mut by.principal), ..Self::default() },
            _ => return None,
        })
    }

    fn translate(self, translator: &Translator) {
        self.custody.into_iter().for_each(|custody| translator.custody(custody));
        self.events.iter_mut().for_each(|event| translator.event(event));
        self.canceller.into_iter().for_each(|principal| translator.text(principal));
    }
}

impl TaskReadModel {
    /// Whether a message is about a task of this origin. Only a cancellation does not say so itself.
    fn is_own(&self, keys: &KeyRing, task: TaskId, parts: &Parts<'_>) -> bool {
        parts.custody.as_ref().map_or_else(|| self.private_task(task).is_some(), |custody| custody.origin == keys.me)
    }

    /// The form of a task's record here. One that is not durable yet, or has been removed, is private.
    fn privacy_of(&self, task: TaskId) -> Privacy {
        self.task(task).ok().flatten().map_or(Privacy::Private, |entry| entry.record.admission.privacy.clone())
    }

    /// Encrypts a message to another custodian.
    pub(crate) fn encrypt_custody(&self, message: &mut custody::Message) {
        let Some((keys, task)) = self.keys().zip(message.task()) else { return };
        let Some(mut parts) = Parts::of(message).filter(|parts| self.is_own(keys, task, parts)) else { return };

        let privacy = parts.task.as_ref().map_or_else(|| self.privacy_of(task), |it| it.admission.privacy.clone());
        if privacy != Privacy::Private {
            return;
        }

        if let Some((record, custody)) = parts.task.take().zip(parts.custody.as_deref()) {
            *record = keys.secret.encrypt_task(keys.me, record);
            let shares = keys.first_shares(record, custody);
            if let Privacy::Outline(encrypted) = &mut record.admission.privacy {
                Arc::make_mut(encrypted).shares = shares;
            }
        }
        parts.translate(&keys.secret.translator(task, Direction::Encrypt));
    }

    /// Decrypts a custodian's message about a task of this origin.
    pub(crate) fn decrypt_custody(&self, message: &mut custody::Message) {
        let Some((keys, task)) = self.keys().zip(message.task()) else { return };
        let Some(mut parts) = Parts::of(message) else { return };

        parts.task.iter_mut().for_each(|record| distrust(record));
        if self.is_own(keys, task, &parts) {
            parts.task.iter_mut().for_each(|record| keys.secret.decrypt_task(record));
            parts.translate(&keys.secret.translator(task, Direction::Decrypt));
        }
    }

    /// Removes from a message of the negotiation what `to` must not read.
    pub(crate) fn encrypt_message(&self, to: MemberId, message: &mut Message) {
        let Some(me) = self.keys().map(|keys| keys.me) else { return };
        let translator = |task| self.key_for(to, task).map(|key| Translator { key, direction: Direction::Encrypt });

        match message {
            Message::Ask(ask) if to != me => {
                if let Some((document, profile)) = ask.document.as_mut().zip(ask.details.profile.as_mut()) {
                    self.blank(ask.task, document, profile);
                }
            }
            Message::Award(award) if to != me => self.blank(award.task, &mut award.document, &mut award.profile),
            Message::Ended(ended) => {
                translator(ended.task).inspect(|translator| translator.outcome(&mut ended.outcome));
            }
            Message::Progress(run, Progress::Activity { text, .. }) => {
                translator(run.task).inspect(|translator| translator.text(text));
            }
            Message::Gone(run, reason) => {
                translator(run.task).inspect(|translator| translator.reason(Some(reason)));
            }
            _ => {}
        }
    }

    /// The same for a notice.
    pub(crate) fn encrypt_notice(&self, to: MemberId, notice: &mut Notice) {
        let (task, text) = match notice {
            Notice::Stall { run, warning: Some(warning), .. } => (run.task, warning),
            Notice::Ceiling { task, change: CeilingChange::Raise { user, .. } } => (*task, user),
            Notice::Ceiling { task, change: CeilingChange::Warn(shortfall) } => (*task, &mut shortfall.detail),
            Notice::Extend { task, extension } => (*task, &mut extension.user),
            _ => return,
        };
        *text = self.text_for(to, task, text);
    }

    /// An unverified task has come from the only provider that may run it.
    fn blank(&self, task: TaskId, document: &mut Bytes, profile: &mut RunProfile) {
        let entry = self.task(task).ok().flatten();
        if entry.is_some_and(|entry| entry.record.admission.privacy == Privacy::Readable || entry.is_unverified()) {
            return;
        }

        *document = outline(document, Disguise::BLANK).unwrap_or_default();
        profile.needs.booking = profile.needs.booking.as_deref().map(Disguise::BLANK.text);
        profile.is_outline = true;
    }
}
