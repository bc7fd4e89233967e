//! What the members that must not read a task know of it, and who holds which part of its key.
//!
//! The state machines do no cryptography. Their driver encrypts what leaves a region that may read the task, and
//! decrypts what enters one. An adopter therefore places the *outline* like any other document.

mod key_slots;
mod outline;

pub use key_slots::{KeySlot, KeySlots};
pub use outline::{Disguise, outline, with_run_terms};

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum length of the detail of an event or a reason, once it is encrypted.
pub const TEXT_BYTES_MAX: usize = 6 * crate::negotiation::DETAIL_CHARS_MAX;

/// The form in which a task's record is stored and sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Privacy {
    /// Release 0.5.0 or an earlier one admitted it, and its custodians have all of it.
    #[default]
    Readable,
    /// The origin's record. Other members get the outline.
    Private,
    /// Another member's record, whose document is an outline and whose texts are encrypted.
    Outline(Arc<EncryptedTask>),
}

impl Privacy {
    pub fn is_outline(&self) -> bool {
        matches!(self, Self::Outline(_))
    }
}

/// What an outline leaves out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedTask {
    /// The document and the keys of its inputs, under the task's key.
    pub for_provider: String,
    /// The rest of the record, under a key that only the origin has.
    pub for_origin: String,
    /// The first custodians' shares of the task's key, each encrypted to its holder.
    pub shares: Vec<String>,
}
