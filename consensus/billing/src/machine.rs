//! The sans-IO billing state machine of one node. It authenticates messages, and passes inputs to its roles.
//!
//! `Billing` has three roles. The `Seller` meters the runs that this region provides, and repeats each receipt until it
//! is countersigned. The `Buyer` checks receipts against its own record of each run. `Settlement` closes months with
//! statements. All three change one `Book`, a write-back cache over the driver's `Store`. It derives ledger entries
//! from the change of each row, so a repeated input posts nothing twice.
//!
//! Apply any number of inputs, such as `observe` and `receive`, then call `commit`. It signs the new receipts and due
//! statements with the node's `Identity`, posts to the ledger, and returns a `Commit`. The driver must write its
//! `writes` atomically and durably before the next input, and before it sends the `messages`. Otherwise a partner could
//! hold a signature that this node forgets in a crash. Messages may be lost, and may be addressed to this node.
//!
//! Times are the node's wall clock, because meters outlive the process.

use crate::allocation::{Allocations, Subject};
use crate::book::Book;
use crate::buyer::Buyer;
use crate::change::Change;
use crate::charging::Fact;
use crate::money::{Money, MoneyError};
use crate::month::MonthKey;
use crate::observation::Observation;
use crate::payment::{self, Payment, PaymentKey};
use crate::period::Period;
use crate::proof::{Hash, Role, Signature, Tree};
use crate::receipt::{Batch, Credit, Message, NOTE_BYTES_MAX, Receipt, SignedReceipt, Verdict};
use crate::run::Side;
use crate::seller::Seller;
use crate::settlement::{self, Settlement, SettlementConfig};
use crate::spending::Spending;
use crate::store::{ReadError, Store, Write};
use crate::tariff::Tariffs;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::run::RunId;
use ed25519_dalek::SigningKey;
use smol_str::SmolStr;

/// Settings of billing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Running time between a run's interim receipts.
    pub interim_every_ms: u64,
    /// How much more time than its own record allows the buyer accepts for a run.
    pub tolerance_ms: u64,
    /// How long a buyer that is able to sign may leave a receipt unanswered before that is a dispute.
    pub answer_within_ms: u64,
    /// How long a lease is certain to last after its node stops renewing it.
    pub lease_margin_ms: u64,
    /// The project that is charged for a run of an unknown task.
    pub default_project: SmolStr,
    /// Months, statements and tax.
    pub settlement: SettlementConfig,
}

impl Config {
    /// The margin of a lease of `ttl_ms` that is renewed every `renew_ms`.
    ///
    /// The last renewals before a crash may have had no reply, so more frequent ones do not raise the margin above two
    /// thirds of the lease. A margin of up to 20 s is not reduced.
    pub fn lease_margin_ms(ttl_ms: u64, renew_ms: u64) -> u64 {
        ttl_ms.saturating_sub(renew_ms).min((ttl_ms / 3 * 2).max(20_000))
    }
}

/// This node's member id, federation and signing key.
pub struct Identity {
    /// This member.
    pub me: MemberId,
    /// The id of its federation.
    pub federation: Hash,
    /// Its signing key.
    pub key: SigningKey,
}

impl Identity {
    pub(crate) fn sign(&self, role: Role, tree: &Tree) -> Signature {
        self.sign_hash(role, tree.root())
    }

    pub(crate) fn sign_hash(&self, role: Role, hash: &Hash) -> Signature {
        Signature::new(&self.key, role, &self.federation, hash)
    }
}

/// The effects of the inputs since the last commit.
#[derive(Debug, Default)]
pub struct Commit {
    /// To be written atomically and durably, before the next input and before any message is sent.
    pub writes: Vec<Write>,
    /// Messages with their recipients, which may be this node. They may be lost.
    pub messages: Vec<(MemberId, Message)>,
    /// The agreed receipts that `writes` add or replace.
    pub changes: Vec<Change>,
    /// The receipts that this buyer begins to dispute with `writes`.
    pub disputes: Vec<Dispute>,
}

/// A buyer's objection to a receipt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dispute {
    /// The run.
    pub run: RunId,
    /// The region that issued the receipt.
    pub provider: MemberId,
    /// What is wrong.
    pub ground: crate::receipt::Ground,
}

/// Figures for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Receipts of this provider that are not countersigned.
    pub unconfirmed: u64,
    /// Sales and purchases in dispute.
    pub disputes: u64,
}

/// Why a message was not handled.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The message is empty or exceeds a limit. Nothing changed.
    #[error("the message is empty or exceeds a size limit")]
    Size,
    /// It was sent by or meant for someone else. Nothing changed.
    #[error("the message names other parties than the sender and the recipient")]
    Parties,
    /// It may name a run twice. Nothing changed.
    #[error("the receipts are not in the order of their runs")]
    Order,
    /// It is forged. Nothing changed.
    #[error("a signature is not valid, or its key does not belong to {0}")]
    Signature(MemberId),
    /// The store failed.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Why an operator's decision was refused. Nothing changed.
#[derive(Debug, thiserror::Error)]
pub enum SettleError {
    /// No sale to correct.
    #[error("this region did not provide that run; only its provider can correct a receipt")]
    NoSale,
    /// The lease is not settled.
    #[error("the run has no final receipt yet")]
    NotFinal,
    /// No dispute to end.
    #[error("this region does not dispute a final receipt or correction for that run")]
    NoDispute,
    /// The approval is for another amount than the one claimed.
    #[error("the provider claims {0}; approve exactly that amount")]
    OtherAmount(Money),
    /// The note is missing or too long.
    #[error("the note must have 1 to {NOTE_BYTES_MAX} bytes")]
    Note,
    /// The month to close has not begun.
    #[error("that month has not begun; the current one is {0}")]
    FuturePeriod(Period),
    /// No statement to approve.
    #[error("this region has received no statement from that provider for that month")]
    NoStatement,
    /// The approval is for an earlier draft.
    #[error("that is not the exact time of the current statement, which may have been replaced; review it again")]
    OtherStatement,
    /// The payment is not valid, for this reason.
    #[error("{0}")]
    Payment(&'static str),
    /// The reference is taken.
    #[error("that reference is already used for a payment of {0}")]
    ReferenceUsed(Money),
    /// A rejected payment cannot be claimed again.
    #[error("the payee rejected the payment with that reference; only the payee can still confirm it")]
    PaymentRejected,
    /// A received payment cannot be rejected.
    #[error("the payment is signed as received; to undo it, record a payment in the opposite direction")]
    PaymentReceived,
    /// No claim to decide.
    #[error("no payment to this region has that payer and reference")]
    NoClaim,
    /// The amount is not valid.
    #[error(transparent)]
    Amount(#[from] MoneyError),
    /// The store failed.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Billing at one node. Apply any number of inputs, then [`Self::commit`].
///
/// All times are the node's wall clock, because meters outlive the process. No decision compares two nodes' clocks,
/// except that a buyer uses the times which a custodian recorded in its place.
pub struct Billing<S> {
    pub(crate) identity: Identity,
    pub(crate) book: Book<S>,
    pub(crate) seller: Seller,
    pub(crate) buyer: Buyer,
    settlement: Settlement,
    pub(crate) allocations: Allocations,
    replies: Vec<(MemberId, Message)>,
    /// When the node last ran before its start, while the length of that absence is in doubt.
    pub(crate) absent_since: Option<Timestamp>,
}

impl<S: Store> Billing<S> {
    /// Loads the open runs and the balances.
    pub fn open(identity: Identity, config: Config, store: S) -> Result<Self, ReadError> {
        let (book, settlement) = (
            Book::open(identity.me, store, config.settlement.calendar.clone())?,
            Settlement::new(config.settlement.clone()),
        );
        let (seller, buyer) = (Seller::new(identity.me, config.clone()), Buyer { me: identity.me, config });
        let allocations = Allocations::default();
        Ok(Self { identity, book, seller, buyer, settlement, allocations, replies: Vec::new(), absent_since: None })
    }

    /// Applies an observation that was made at `at`.
    pub fn observe(&mut self, at: Timestamp, observation: Observation) -> Result<(), ReadError> {
        let book = &mut self.book;
        match observation {
            // Polls report late, so their times must not move the seller's clock.
            Observation::Allocation(event) => {
                return self.allocations.observe(book, &mut self.seller, &self.settlement.tariffs, at, event);
            }
            Observation::Restarted { ref leases } => self.seller.close_orphans(book, leases),
            _ => {}
        }
        self.seller.watch(book, at);
        match observation {
            Observation::Restarted { .. } => {
                self.seller.await_reports(book, at);
                for run in book.live(Side::Buyer).collect::<Vec<_>>() {
                    crate::rental::end_if_closed(book, run);
                }

                let open: Vec<RunId> =
                    book.live(Side::Buyer).filter(|run| Subject::of(*run) == Subject::Task).collect();
                open.into_iter().try_for_each(|run| self.buyer.refresh(book, at, run).map(drop))
            }
            Observation::Task(progress) => self.buyer.progress(book, at, &progress),
            Observation::Replaced(run, ending) => Buyer::replaced(book, run, ending),
            lease => self.seller.observe(book, at, lease),
        }
    }

    /// Applies a fact about a run with charging terms.
    pub fn note(&mut self, fact: Fact) {
        self.seller.note(&mut self.book, fact);
    }

    /// Notes that the node renewed its leases throughout a span without observations, so that the span is metered.
    pub fn was_alive(&mut self, from: Timestamp, until: Timestamp) {
        self.seller.watch(&mut self.book, from);
        self.book.state.alive_at = self.book.state.alive_at.max(until);
        self.seller.watch(&mut self.book, until);
    }

    /// Notes that `buyer`, or with `None` every buyer, was out of reach until now. Its budgets count that time only once a
    /// receipt covers it, so each of its priced runs gets one as soon as it is known to run.
    pub fn note_outage(&mut self, buyer: Option<MemberId>) {
        self.seller.note_outage(&self.book, buyer);
    }

    /// Handles a message from the authenticated member `from`. `owns` tells whether a key is a member's.
    pub fn receive(
        &mut self,
        now: Timestamp,
        from: MemberId,
        message: Message,
        owns: impl Fn(MemberId, &[u8; 32]) -> bool,
    ) -> Result<(), ReceiveError> {
        if !message.is_bounded() {
            return Err(ReceiveError::Size);
        }
        let Identity { me, federation, .. } = self.identity;
        let verify = |member, role, signature: &Signature, tree: &Tree| {
            let is_valid = owns(member, &signature.key) && signature.covers(role, &federation, tree.root());
            if is_valid { Ok(()) } else { Err(ReceiveError::Signature(member)) }
        };
        let open = |batch: &Batch, provider, buyer| {
            if batch.receipts.iter().any(|receipt| (receipt.provider, receipt.buyer) != (provider, buyer)) {
                return Err(ReceiveError::Parties);
            }
            let tree = Tree::new(batch.receipts.iter().map(Receipt::hash).collect());
            verify(provider, Role::Provider, &batch.signature, &tree).map(|()| tree)
        };
        let is_genuine = |signed: &SignedReceipt| {
            signed.is_agreed()
                && (signed.receipt.provider, signed.receipt.buyer) == (me, from)
                && owns(me, &signed.provider.signature.key)
                && signed.buyer.as_ref().is_some_and(|proof| owns(from, &proof.signature.key))
                && signed.verify(&federation).is_ok()
        };
        match message {
            Message::Receipts(batch) => {
                let receipts = open(&batch, from, me)?;
                self.answer(now, from, batch, &receipts)?;
            }
            Message::Verdicts { batch, verdicts, signature } => {
                let receipts = open(&batch, me, from)?;
                let answers = verdict_tree(&receipts, &verdicts);
                verify(from, Role::Buyer, &signature, &answers)?;
                for (index, (receipt, verdict)) in batch.receipts.into_iter().zip(verdicts).enumerate() {
                    if matches!(&verdict, Verdict::Outdated(signed) if !is_genuine(signed)) {
                        continue;
                    }
                    let (provider, buyer) = (receipts.proof(index, batch.signature), answers.proof(index, signature));
                    let signed = SignedReceipt { receipt, provider, buyer: Some(buyer), objection: None };
                    self.seller.verdict(&mut self.book, signed, verdict)?;
                }
                self.seller.answered(now, from);
            }
            Message::Agreed(receipts) => {
                if receipts.iter().any(|signed| (signed.receipt.provider, signed.receipt.buyer) != (me, from)) {
                    return Err(ReceiveError::Parties);
                }
                for signed in receipts.into_iter().filter(is_genuine) {
                    self.seller.verdict(&mut self.book, signed, Verdict::Accept)?;
                }
            }
            Message::Statement(signed) => {
                self.settlement.receive(&mut self.book, &self.identity, now, (from, *signed), &owns)?;
            }
            Message::Payment(signed) => {
                self.replies.extend(payment::receive(&mut self.book, &self.identity, from, *signed, &owns)?);
            }
        }
        self.book.state.signers.insert(from);
        Ok(())
    }

    /// Checks the receipts of a verified batch, signs the verdicts and records them.
    fn answer(&mut self, now: Timestamp, from: MemberId, batch: Batch, receipts: &Tree) -> Result<(), ReceiveError> {
        // Each verdict is reached without the others of its batch, so a batch must not name a run twice.
        if !batch.receipts.is_sorted_by(|a, b| a.run < b.run) {
            return Err(ReceiveError::Order);
        }
        let judge = |receipt| self.buyer.judge(&mut self.book, now, receipt);
        let verdicts = batch.receipts.iter().map(judge).collect::<Result<Vec<_>, _>>()?;
        let answers = verdict_tree(receipts, &verdicts);
        let signature = self.identity.sign(Role::Buyer, &answers);
        for (index, (receipt, verdict)) in batch.receipts.iter().zip(&verdicts).enumerate() {
            let objection = match verdict {
                Verdict::Accept => None,
                Verdict::Object(objection) => Some(objection.clone()),
                _ => continue,
            };
            let (provider, buyer) = (receipts.proof(index, batch.signature), Some(answers.proof(index, signature)));
            Buyer::record(&mut self.book, SignedReceipt { receipt: receipt.clone(), provider, buyer, objection });
        }
        let disputed =
            batch.receipts.iter().zip(&verdicts).filter(|(_, verdict)| matches!(verdict, Verdict::Object(_)));
        let agreed = disputed.filter_map(|(receipt, _)| self.book.purchase(receipt.run)?.receipts.agreed.clone());
        let agreed: Vec<SignedReceipt> = agreed.filter(|signed| signed.receipt.provider == from).collect();
        if !agreed.is_empty() {
            self.replies.push((from, Message::Agreed(agreed)));
        }
        // A provider that charges a closed month has missed its statement's countersignature, or has lost it.
        let closed = self.book.closed(Side::Buyer, from);
        let is_late = |(receipt, verdict): (&Receipt, &Verdict)| {
            matches!(verdict, Verdict::Later | Verdict::Outdated(_))
                && receipt.marks().any(|mark| Some(mark.period) <= closed)
        };
        if batch.receipts.iter().zip(&verdicts).any(is_late) {
            self.replies.extend(settlement::last_agreed(&self.book, &self.identity, from));
        }
        self.replies.push((from, Message::Verdicts { batch, verdicts, signature }));
        Ok(())
    }

    /// As the provider, replaces the amount of an ended run. It takes effect once the buyer has countersigned.
    pub fn correct(&mut self, now: Timestamp, run: RunId, amount: Money, note: &str) -> Result<(), SettleError> {
        self.seller.correct(&mut self.book, now, run, amount, note, None)
    }

    /// Like [`Self::correct`], for a credit note. It does nothing if a receipt of the run lists that note already.
    pub fn credit(
        &mut self,
        now: Timestamp,
        run: RunId,
        total: Money,
        note: &str,
        credit: Credit,
    ) -> Result<(), SettleError> {
        self.seller.correct(&mut self.book, now, run, total, note, Some(credit))
    }

    /// Ends `run` if it is the open period of a machine, and begins the next, so that it can be corrected.
    pub fn end_period(&mut self, run: RunId) -> Result<(), SettleError> {
        Ok(self.allocations.end_period(&mut self.book, &mut self.seller, run)?)
    }

    /// As the buyer, approves the disputed `amount`. The receipt is countersigned when the provider next sends it.
    pub fn approve(&mut self, run: RunId, amount: &Money) -> Result<(), SettleError> {
        Buyer::approve(&mut self.book, run, amount)
    }

    /// Notes until when leases were extended through the node's last stop, so that their runs are charged for it. Call it
    /// before the first input from after that stop.
    pub fn note_extended_leases(&mut self, leases: impl IntoIterator<Item = (RunId, Timestamp)>) {
        self.seller.extended.extend(leases);

        // Booked servers stay in service for as long as runs continue.
        if let Some(until) = self.seller.extended.values().max().copied() {
            let booked = self.book.live(Side::Provider).filter(|run| Subject::of(*run) == Subject::Reservation);
            self.seller.extended.extend(booked.map(|run| (run, until)));
        }
    }

    /// As the provider, closes all months up to `period` without waiting for their grace period. If that is the current
    /// month, later usage is charged in the next.
    pub fn close(&mut self, now: Timestamp, period: Period) -> Result<(), SettleError> {
        self.settlement.close(&mut self.book, now, period)?;
        self.seller.watch(&mut self.book, now);
        Ok(())
    }

    /// As the buyer, countersigns the disputed statement that `provider` issued at `issued_at`.
    pub fn approve_statement(
        &mut self,
        provider: MemberId,
        period: Period,
        issued_at: Timestamp,
    ) -> Result<(), SettleError> {
        let key = MonthKey { side: Side::Buyer, partner: provider, period };
        self.replies.extend(self.settlement.approve(&mut self.book, &self.identity, key, issued_at)?);
        Ok(())
    }

    /// Records a payment that this region made or received. Repeating it changes nothing.
    pub fn record_payment(&mut self, now: Timestamp, payment: Payment) -> Result<(), SettleError> {
        payment::record(&mut self.book, &self.identity, payment).map(|()| self.settlement.send_at(now))
    }

    /// As the payee, confirms or rejects a payment that the payer has recorded.
    pub fn decide_payment(&mut self, now: Timestamp, key: &PaymentKey, is_received: bool) -> Result<(), SettleError> {
        payment::decide(&mut self.book, &self.identity, key, is_received).map(|()| self.settlement.send_at(now))
    }

    /// While paused, this node neither proposes nor countersigns statements. Metering and payments go on.
    pub fn pause_closing(&mut self, is_paused: bool) {
        self.settlement.is_paused = is_paused;
        self.absent_since = self.absent_since.filter(|_| is_paused);
    }

    /// Replaces the tariffs whose rebates new statements grant.
    pub fn set_tariffs(&mut self, tariffs: Tariffs) {
        self.settlement.tariffs = tariffs;
    }

    /// What the projects have spent up to `now`.
    pub fn spending(&mut self, now: Timestamp) -> Spending {
        self.book.spending(now)
    }

    /// Checkpoints the meters, issues interim receipts and repeats unanswered ones.
    pub fn handle_timeout(&mut self, now: Timestamp) -> Result<(), ReadError> {
        self.seller.handle_timeout(&mut self.book, now)
    }

    /// When to call [`Self::handle_timeout`] and [`Self::commit`]. Valid after a commit.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.seller.poll_timeout(&self.book).into_iter().chain(self.settlement.poll_timeout(&self.book)).min()
    }

    /// Signs the new receipts and due statements, posts to the ledger, and returns what to write and send.
    pub fn commit(&mut self, now: Timestamp) -> Commit {
        let mut messages = std::mem::take(&mut self.replies);
        self.seller.sign(&mut self.book, &self.identity, now, &mut messages);
        self.book.stage();
        self.settlement.step(&mut self.book, &self.identity, now, &mut messages);
        let mut writes = self.book.commit(now);
        self.allocations.commit(&mut writes);
        self.seller.arm_retries(&self.book, now);
        let (changes, disputes) = (std::mem::take(&mut self.book.changes), std::mem::take(&mut self.book.disputes));
        Commit { writes, messages, changes, disputes }
    }

    /// The figures as of the last commit.
    pub fn counts(&self) -> Counts {
        Counts { unconfirmed: self.book.state.awaited.values().sum(), disputes: self.book.state.disputes }
    }
}

pub(crate) fn verdict_tree(receipts: &Tree, verdicts: &[Verdict]) -> Tree {
    Tree::new(receipts.leaves().iter().zip(verdicts).map(|(receipt, verdict)| verdict.hash(receipt)).collect())
}
