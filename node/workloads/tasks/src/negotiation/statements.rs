//! Selects the signed statements to keep: the offer and acceptance behind each binding, and the outcome of its run. They
//! are stored in the write that acts on them.

use crate::records::TaskRecords;
use consensus_core::negotiation::{Attempt, EventKind, Message, Record, SignedStatement};
use consensus_store::RecordBatch;
use cpi::ids::MemberId;
use std::collections::BTreeMap;

/// Maximum size of one member's open offers. Beyond it, those for the oldest tasks are dropped.
const OFFER_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Statements {
    /// Each member's held offers that were neither released nor accepted, and their size.
    offers: BTreeMap<MemberId, (BTreeMap<Attempt, SignedStatement>, usize)>,
    unwritten: Vec<(Attempt, EventKind, SignedStatement)>,
}

fn size(signed: &SignedStatement) -> usize {
    signed.statement.len() + signed.envelope.len()
}

impl Statements {
    /// Call before the negotiator handles `message`.
    pub fn received(&mut self, from: MemberId, message: &Message, signed: &SignedStatement) {
        let Some(run) = message.attempt() else { return };
        if matches!(message, Message::Offer(_) | Message::Decline(_)) {
            self.take_offer(from, run);
        }
        if matches!(message, Message::Offer(offer) if offer.hold_ms > 0) {
            let (offers, bytes) = self.offers.entry(from).or_default();
            *bytes += size(signed);
            while *bytes > OFFER_BYTES_MAX
                && let Some((_, oldest)) = offers.pop_first()
            {
                *bytes -= size(&oldest);
            }
            offers.insert(run, signed.clone());
        }
    }

    /// Keeps a statement if the `records` that it caused bind or end its run.
    pub fn handled(&mut self, from: MemberId, run: Attempt, signed: SignedStatement, records: &[Record]) {
        let mut caused = records.iter().filter_map(|record| match record {
            Record::Event(event) if (event.task, event.member) == (run.task, Some(from)) => Some(event.kind),
            _ => None,
        });
        if let Some(kind) = caused.find(|kind| matches!(kind, EventKind::Accepted | EventKind::RunEnded)) {
            let offer = self.take_offer(from, run).filter(|_| kind == EventKind::Accepted);
            self.unwritten.extend(offer.map(|offer| (run, EventKind::Offered, offer)));
            self.unwritten.push((run, kind, signed));
        }
    }

    pub fn take_offer(&mut self, from: MemberId, run: Attempt) -> Option<SignedStatement> {
        let (offers, bytes) = self.offers.get_mut(&from)?;
        offers.remove(&run).inspect(|offer| *bytes -= size(offer))
    }

    pub fn write(&mut self, batch: &mut RecordBatch) {
        self.unwritten.drain(..).for_each(|(run, kind, signed)| TaskRecords::put_statement(batch, run, kind, &signed));
    }
}
