//! Takes signed documents back from a partner, after a restore from a backup.
//!
//! A document counts only with the signatures that made it count before, and only if it is later than the stored one.
//! The ledger, the months and the projects' spending follow from it as they do from any other change.

use crate::allocation::Subject;
use crate::book::Book;
use crate::buyer::Buyer;
use crate::machine::{Billing, ReceiveError};
use crate::month::MonthKey;
use crate::payment::{PaymentState, SignedPayment};
use crate::proof::{Role, Signature};
use crate::receipt::SignedReceipt;
use crate::run::Side;
use crate::statement::SignedStatement;
use crate::store::{self, ReadError, Store, Table};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};

/// Receipts come first, so that a statement finds its month complete.
const TABLES: [Table; 3] = [Table::Runs, Table::Months, Table::Payments];
/// A page ends after this many rows were read, or once its rows have this many bytes.
const PAGE_ROWS: usize = 2048;
const PAGE_BYTES: usize = 512 << 10;

/// A document between two regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Document {
    /// An agreed receipt, or a disputed one for its provider.
    Receipt(Box<SignedReceipt>),
    /// An agreed statement.
    Statement(Box<SignedStatement>),
    /// A payment in any state.
    Payment(Box<SignedPayment>),
}

/// Where a page of documents begins.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Cursor {
    table: usize,
    from: Vec<u8>,
}

impl Document {
    /// The region that is paid, and the one that pays.
    fn parties(&self) -> [MemberId; 2] {
        match self {
            Self::Receipt(signed) => [signed.receipt.provider, signed.receipt.buyer],
            Self::Statement(signed) => [signed.statement.provider, signed.statement.buyer],
            Self::Payment(signed) => [signed.payment.key.payee, signed.payment.key.payer],
        }
    }

    /// Whether it is a receipt that `me` has stored as agreed. Most are, and need not be verified.
    pub fn is_stored(&self, me: MemberId, store: &impl Store) -> bool {
        let Self::Receipt(signed) = self else { return false };
        let side = if signed.receipt.provider == me { Side::Provider } else { Side::Buyer };
        matches!(store::run(store, (signed.receipt.run, side)), Ok(Some(run)) if run.receipts().agreed() == Some(&signed.receipt))
    }
}

/// A page of the documents to which `partner` is a party, and the start of the next.
pub fn documents(
    store: &impl Store,
    partner: MemberId,
    cursor: &Cursor,
) -> Result<(Vec<Document>, Option<Cursor>), ReadError> {
    let Some(&table) = TABLES.get(cursor.table) else { return Ok((Vec::new(), None)) };
    let (mut page, mut bytes, mut next) = (Vec::new(), 0, Cursor { table: cursor.table + 1, from: Vec::new() });
    for (key, row) in store.scan(table, &cursor.from, PAGE_ROWS)? {
        let mut found = Vec::new();
        match table {
            Table::Runs => {
                let receipts = store::decode::<crate::run::Run>(&row)?.receipts().clone();
                let disputed = receipts.open.filter(|open| open.receipt.provider == partner);
                found.extend(receipts.agreed.into_iter().chain(disputed).map(Box::new).map(Document::Receipt));
            }
            Table::Months => {
                let agreed = store::decode::<crate::month::Month>(&row)?.statement.filter(SignedStatement::is_agreed);
                found.extend(agreed.map(Box::new).map(Document::Statement));
            }
            _ => found.push(Document::Payment(store::decode(&row)?)),
        }
        found.retain(|document| document.parties().contains(&partner));
        bytes += row.len() * found.len();
        page.extend(found);
        next = Cursor { table: cursor.table, from: [key, vec![0]].concat() };
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok((page, Some(next)))
}

impl<S: Store> Billing<S> {
    /// Verifies and stores a document that `partner` returned. Returns whether it was new. `owns` tells whether a key is
    /// a member's.
    pub fn recover(
        &mut self,
        now: Timestamp,
        partner: MemberId,
        document: Document,
        owns: impl Fn(MemberId, &[u8; 32]) -> bool,
    ) -> Result<bool, ReceiveError> {
        let (me, federation, [payee, payer]) = (self.identity.me, self.identity.federation, document.parties());
        if [payee, payer] != [me, partner] && [payee, payer] != [partner, me] {
            return Err(ReceiveError::Parties);
        }
        let (book, side) = (&mut self.book, if payee == me { Side::Provider } else { Side::Buyer });
        let require = |is_valid: bool| if is_valid { Ok(()) } else { Err(ReceiveError::Signature(partner)) };
        match document {
            Document::Receipt(signed) => {
                require(signed.receipt.is_bounded() && signed.verify(&federation).is_ok())?;
                require(owns(payee, &signed.provider.signature.key))?;
                require(signed.buyer.as_ref().is_some_and(|proof| owns(payer, &proof.signature.key)))?;
                let run = signed.receipt.run;
                book.load((run, side))?;
                if side == Side::Provider {
                    return Ok(self.seller.recover(book, now, *signed));
                }
                let receipts = |book: &Book<S>| book.purchase(run).map(|purchase| purchase.receipts.clone());

                // A rental or booking has no task, and a refresh would end it for that reason.
                let facts = match Subject::of(run) {
                    Subject::Task => self.buyer.refresh(book, now, run)?,
                    _ => None,
                };
                self.buyer.ensure(book, run, partner, facts.as_ref());
                let before = receipts(book);
                Buyer::record(book, *signed);
                crate::rental::end_if_closed(book, run);
                Ok(receipts(book) != before)
            }
            Document::Statement(signed) => {
                require(signed.is_agreed() && signed.verify(&federation) && owns(payee, &signed.provider.key))?;
                require(signed.response.iter().all(|(_, signature)| owns(payer, &signature.key)))?;
                let key = MonthKey { side, partner, period: signed.statement.period };
                let is_new = book.months.get(&key).is_none_or(|month| month.agreed().is_none());
                if is_new {
                    if side == Side::Provider {
                        book.state.ended = book.state.ended.max(Some(key.period));
                    }
                    book.month_mut(key).statement = Some(*signed);
                }
                Ok(is_new)
            }
            Document::Payment(signed) => {
                let is_valid = |member, role, signature: Option<Signature>| {
                    signature.is_none_or(|it| owns(member, &it.key) && it.covers(role, &federation, &signed.hash()))
                };
                let author = if signed.state == PaymentState::Claimed { signed.payer } else { signed.payee };
                require(author.is_some() && signed.payment.check().is_ok())?;
                require(is_valid(payer, Role::Payer, signed.payer) && is_valid(payee, Role::Payee, signed.payee))?;
                let is_new = book.payments.get(&signed.payment.key).is_none_or(|known| known.rank() < signed.rank());
                if is_new {
                    book.set_payment(*signed);
                }
                Ok(is_new)
            }
        }
    }
}
