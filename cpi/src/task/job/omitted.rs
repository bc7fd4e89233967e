//! The amounts that a task with chips leaves out, and that its origin therefore chooses.
//!
//! [`Resources`] always has a value for each, so a document records which of them were not written.

use super::TaskDocument;
use crate::resource::Quantity;
use crate::task::Resources;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A field of `resources` that has a default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    /// Cores.
    Cpu,
    /// Memory.
    Memory,
    /// Scratch storage.
    Storage,
}

impl Amount {
    /// All of them.
    pub const ALL: &[Self] = &[Self::Cpu, Self::Memory, Self::Storage];

    /// The field's name in a document.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Storage => "storage",
        }
    }

    /// Its value in `resources`, in thousandths of cores or in bytes.
    pub fn of(self, resources: &Resources) -> u64 {
        match self {
            Self::Cpu => resources.cpu.milli,
            Self::Memory => resources.memory.0,
            Self::Storage => resources.storage.0,
        }
    }

    /// Its field in `quantity`.
    pub fn field(self, quantity: &mut Quantity) -> &mut u64 {
        match self {
            Self::Cpu => &mut quantity.cpu_milli,
            Self::Memory => &mut quantity.memory_bytes,
            Self::Storage => &mut quantity.storage_bytes,
        }
    }

    /// Whether `resources` has the default of a task without chips.
    pub fn is_default(self, resources: &Resources) -> bool {
        self.of(resources) == self.of(&Resources::default())
    }
}

/// The amounts that were not written, each with its variant; 0 is the main one.
#[derive(Debug, Clone, Default)]
pub(super) struct Omitted {
    amounts: Vec<(usize, Amount)>,
    is_filled: bool,
}

/// Documents are compared by their values, not by how they were written.
impl PartialEq for Omitted {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Omitted {}

impl Omitted {
    /// Reads them from a document in canonical JSON.
    pub(super) fn of(fields: &Map<String, Value>) -> Self {
        let others = fields.get("variants").and_then(Value::as_array).into_iter().flatten();
        let main = fields.get("resources").unwrap_or(&Value::Null);
        let mut amounts = Vec::new();
        for (variant, resources) in std::iter::once(main).chain(others.map(|other| &other["resources"])).enumerate() {
            if !resources["chips"].is_null() || !resources["compute"].is_null() {
                let missing = Amount::ALL.iter().filter(|amount| resources[amount.name()].is_null());
                amounts.extend(missing.map(|amount| (variant, *amount)));
            }
        }
        Self { amounts, is_filled: false }
    }
}

impl TaskDocument {
    /// The amounts that variants with chips leave out, each with its variant; 0 is the main one. They are not
    /// serialised. An amount that was changed after parsing is not among them.
    pub fn omitted_amounts(&self) -> impl Iterator<Item = (usize, Amount)> {
        self.job.omitted.amounts.iter().copied().filter(|(variant, amount)| {
            let resources = self.all_resources().nth(*variant);
            !self.job.omitted.is_filled && resources.is_some_and(|resources| amount.is_default(resources))
        })
    }

    /// Leaves the amounts that were not written to the origin. A deserialised document already does so, but one from
    /// [`ParsedTask::parse`](crate::task::ParsedTask::parse) states the defaults of a task without chips.
    pub fn omit_defaults(&mut self) {
        self.job.omitted.is_filled = false;
    }

    /// The opposite of [`Self::omit_defaults`].
    pub fn fill_defaults(&mut self) {
        self.job.omitted.is_filled = true;
    }

    /// The resources of the main variant, then those of the others.
    pub fn all_resources(&self) -> impl Iterator<Item = &Resources> {
        std::iter::once(&self.resources).chain(self.variants.iter().map(|variant| &variant.resources))
    }

    /// Removes the omitted amounts from this document's JSON.
    pub(super) fn remove_omitted(&self, fields: &mut Map<String, Value>) {
        for (variant, amount) in self.omitted_amounts() {
            let resources = match variant.checked_sub(1) {
                None => &mut fields["resources"],
                Some(other) => &mut fields["variants"][other]["resources"],
            };
            if let Value::Object(resources) = resources {
                resources.retain(|name, _| name != amount.name());
            }
        }
    }
}
