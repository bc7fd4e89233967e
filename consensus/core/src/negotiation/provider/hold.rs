//! Capacity reserved briefly for an offer. Holds are not persisted; after a restart an award is checked again.

use crate::negotiation::capacity::{Seat, Slot};
use crate::negotiation::message::Offer;
use consensus_base::time::Monotonic;
use cpi::ids::MemberId;

/// A reservation for one offer.
#[derive(Debug, Clone)]
pub struct Hold {
    /// The origin that asked.
    pub origin: MemberId,
    /// The reserved location.
    pub slot: Slot,
    /// Reserved locations of ranks 1 and above.
    pub others: Vec<Seat>,
    /// The offer, kept to answer repeated asks.
    pub offer: Box<Offer>,
    /// When it expires.
    pub until: Monotonic,
    /// How long the run would occupy its servers.
    pub span: super::calendar::Span,
}
