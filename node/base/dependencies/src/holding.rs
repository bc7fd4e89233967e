//! Where a project's stored data is: one entry for each object and each other region that has some of it.

use crate::object::Id;
use cpi::ids::MemberId;

/// What a region has of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Its files or records.
    Stored,
    /// Perhaps a cached or incomplete copy, there or on its workers.
    Cached,
    /// The region has yet to confirm the removal. It is asked until it does.
    Removing,
}

/// An object's data in one other region.
#[derive(Debug, Clone)]
pub struct Holding {
    /// The object. It may have been deleted here.
    pub id: Id,
    /// The region.
    pub member: MemberId,
    /// What that region has.
    pub presence: Presence,
    /// The index of its feature in the record.
    pub(crate) source: usize,
}

impl Holding {
    /// An entry for a feature to return.
    pub fn new(id: Id, member: MemberId, presence: Presence) -> Self {
        Self { id, member, presence, source: 0 }
    }

    /// Whether its removal has not begun.
    pub fn needs_withdrawal(&self) -> bool {
        matches!(self.presence, Presence::Stored | Presence::Cached)
    }

    /// For users. `region` is the member's name.
    pub fn describe(&self, region: &str) -> String {
        let note = match self.presence {
            Presence::Stored => "",
            Presence::Cached => " (cache)",
            Presence::Removing => " (being removed)",
        };
        format!("{} in {region}{note}", self.id)
    }
}
