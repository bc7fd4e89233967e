//! Changes of agreed receipts, which a commit reports for statistics.

use crate::receipt::Receipt;
use crate::run::Run;
use crate::store::{self, ReadError};
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// A run's agreed receipt before and after a commit. The difference of their amounts is what the ledger posted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The project that pays; `None` for a sale.
    pub project: Option<SmolStr>,
    /// For a sale, a time during the run. Receipts give none, because a correction is dated when it is made.
    pub metered_at: Option<Timestamp>,
    /// The receipt that is replaced, if any.
    pub before: Option<Receipt>,
    /// The receipt that replaces it. `None` if the run turned out to be another provider's.
    pub after: Option<Receipt>,
}

impl Change {
    pub(crate) fn of(before: Option<&Receipt>, run: &Run) -> Option<Self> {
        let after = run.receipts().agreed();
        let project = if let Run::Purchase(purchase) = run { Some(&purchase.project) } else { None };
        let metered_at = if let Run::Sale(sale) = run { Some(sale.meter.read_at) } else { None };
        (before != after).then(|| Self {
            project: project.cloned(),
            metered_at,
            before: before.cloned(),
            after: after.cloned(),
        })
    }

    /// Encodes changes as one row.
    pub fn encode(changes: &[Self]) -> Vec<u8> {
        store::encode(&changes)
    }

    /// Decodes a row.
    pub fn decode(row: &[u8]) -> Result<Vec<Self>, ReadError> {
        store::decode(row)
    }
}
