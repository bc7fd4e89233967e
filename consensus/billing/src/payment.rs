//! Payments between two regions. Money moves outside Causeway; this is the record of it, which both sign.
//!
//! The payee's record is authoritative. A payment counts once the payee has signed it as received, and the payer countersigns that
//! without asking. A payer's own record is only a claim.

use crate::book::Book;
use crate::ledger::{Account, Transfer};
use crate::machine::{Identity, ReceiveError, SettleError};
use crate::money::Money;
use crate::proof::{self, Hash, Role, Signature};
use crate::receipt::Message;
use crate::store::Store;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::CURRENCY_BYTES_MAX;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// Maximum length of a payment's reference, in bytes.
pub const REFERENCE_BYTES_MAX: usize = 128;

/// Names a payment. If both parties record a transfer under one reference, it counts once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PaymentKey {
    /// The region that paid.
    pub payer: MemberId,
    /// The region that was paid.
    pub payee: MemberId,
    /// Normally the bank's reference of the transfer.
    pub reference: SmolStr,
}

/// A transfer of money.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// The parties and the reference.
    pub key: PaymentKey,
    /// The amount; above zero.
    pub amount: Money,
    /// When it was paid.
    pub paid_at: Timestamp,
}

impl Payment {
    /// Returns what is wrong with it.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let PaymentKey { payer, payee, reference } = &self.key;
        if payer == payee {
            Err("a region cannot pay itself")
        } else if !(1..=REFERENCE_BYTES_MAX).contains(&reference.len()) || reference.contains(char::is_control) {
            Err("the reference must have 1 to 128 bytes, and no control characters")
        } else if self.amount.micro() == 0 {
            Err("the amount must be above zero")
        } else if self.amount.currency().as_str().len() > CURRENCY_BYTES_MAX {
            Err("the currency code is too long")
        } else {
            Ok(())
        }
    }
}

/// The state of a payment. It only moves to a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PaymentState {
    /// Recorded by the payer; the payee has not decided.
    Claimed,
    /// The payee has not received it.
    Rejected,
    /// The payee has received it.
    Received,
}

/// A payment with its signatures, which cover its state too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedPayment {
    /// The payment.
    pub payment: Payment,
    /// Its state.
    pub state: PaymentState,
    /// The payer's signature.
    pub payer: Option<Signature>,
    /// The payee's signature; absent in a claim.
    pub payee: Option<Signature>,
}

impl SignedPayment {
    /// Whether both have signed.
    pub fn is_agreed(&self) -> bool {
        self.payer.is_some() && self.payee.is_some()
    }

    pub(crate) fn hash(&self) -> Hash {
        proof::leaf(&(&self.payment, self.state))
    }

    pub(crate) fn rank(&self) -> (PaymentState, bool) {
        (self.state, self.is_agreed())
    }

    /// Adds or renews this region's signature, and returns the message for the other party.
    pub(crate) fn sign(&mut self, me: &Identity) -> (MemberId, Message) {
        let (PaymentKey { payer, payee, .. }, hash) = (&self.payment.key, self.hash());
        let (signature, role, to) = match me.me == *payer {
            true => (&mut self.payer, Role::Payer, *payee),
            false => (&mut self.payee, Role::Payee, *payer),
        };
        *signature = Some(me.sign_hash(role, &hash));
        (to, Message::Payment(Box::new(self.clone())))
    }

    /// Whether `me` waits for the other party's signature.
    pub(crate) fn is_awaited_by(&self, me: MemberId) -> bool {
        !self.is_agreed() && (self.state == PaymentState::Claimed) == (self.payment.key.payer == me)
    }

    /// What it contributes to the ledger of `me`.
    pub(crate) fn position(&self, me: MemberId) -> Vec<Transfer> {
        let Payment { key, amount, .. } = &self.payment;
        let (debit, credit) = match me == key.payee {
            true => (Account::Cash, Account::Partner(key.payer)),
            false => (Account::Partner(key.payee), Account::Cash),
        };
        let transfer = Transfer { debit, credit, amount: amount.clone() };
        if self.state == PaymentState::Received { vec![transfer] } else { Vec::new() }
    }
}

/// Records a payment that this region made or received. Repeating it changes nothing.
pub(crate) fn record(book: &mut Book<impl Store>, me: &Identity, payment: Payment) -> Result<(), SettleError> {
    let key = &payment.key;
    payment.check().map_err(SettleError::Payment)?;
    if ![key.payer, key.payee].contains(&me.me) {
        return Err(SettleError::Payment("this region is neither the payer nor the payee"));
    }
    let is_alike = |other: &PaymentKey| {
        (other.payer, other.payee) == (key.payer, key.payee) && other.reference.eq_ignore_ascii_case(&key.reference)
    };
    if !book.payments.contains_key(key) && book.payments.keys().any(is_alike) {
        return Err(SettleError::Payment("a recorded reference differs from this one only in case; use that one"));
    }
    let state = if me.me == key.payee { PaymentState::Received } else { PaymentState::Claimed };
    match book.payments.get(key) {
        Some(known) if known.state == PaymentState::Rejected && state == PaymentState::Claimed => {
            Err(SettleError::PaymentRejected)
        }
        Some(known) if known.state >= state && known.payment.amount == payment.amount => Ok(()),
        Some(known) if known.state >= state => Err(SettleError::ReferenceUsed(known.payment.amount.clone())),
        _ => {
            store_signed(book, me, payment, state);
            Ok(())
        }
    }
}

/// As the payee, confirms or rejects a payer's claim.
pub(crate) fn decide(
    book: &mut Book<impl Store>,
    me: &Identity,
    key: &PaymentKey,
    is_received: bool,
) -> Result<(), SettleError> {
    let known = book.payments.get(key).filter(|_| key.payee == me.me).ok_or(SettleError::NoClaim)?;
    let state = if is_received { PaymentState::Received } else { PaymentState::Rejected };
    if known.state > state {
        return Err(SettleError::PaymentReceived);
    }
    if known.state < state {
        let payment = known.payment.clone();
        store_signed(book, me, payment, state);
    }
    Ok(())
}

fn store_signed(book: &mut Book<impl Store>, me: &Identity, payment: Payment, state: PaymentState) {
    let mut signed = SignedPayment { payment, state, payer: None, payee: None };
    signed.sign(me);
    book.set_payment(signed);
}

/// Handles the other party's copy of a payment, and returns the reply.
pub(crate) fn receive(
    book: &mut Book<impl Store>,
    me: &Identity,
    from: MemberId,
    mut signed: SignedPayment,
    owns: impl Fn(MemberId, &[u8; 32]) -> bool,
) -> Result<Option<(MemberId, Message)>, ReceiveError> {
    let key = signed.payment.key.clone();
    let is_payer = (key.payer, key.payee) == (me.me, from);
    let is_claim = signed.state == PaymentState::Claimed;
    if !is_payer && (key.payer, key.payee) != (from, me.me) || is_claim && is_payer {
        return Err(ReceiveError::Parties);
    }
    let (known, hash) = (book.payments.get(&key).cloned(), signed.hash());
    let verify = |member, role, signature: Option<Signature>| {
        let is_valid = |it: Signature| owns(member, &it.key) && it.covers(role, &me.federation, &hash);
        if signature.is_some_and(is_valid) { Ok(()) } else { Err(ReceiveError::Signature(member)) }
    };
    if is_payer {
        verify(from, Role::Payee, signed.payee)?;
        signed.sign(me);
    } else {
        verify(from, Role::Payer, signed.payer)?;
        match known.as_ref().filter(|known| known.hash() == hash) {
            _ if is_claim => signed.payee = None,
            // The stored signature may be by a key that has since been replaced.
            Some(known) => signed.payee = known.payee,
            None => verify(me.me, Role::Payee, signed.payee)?,
        }
    }
    let mut latest = match known {
        Some(known) if known.rank() >= signed.rank() => known,
        _ => {
            book.set_payment(signed.clone());
            signed
        }
    };
    Ok((is_payer || is_claim && latest.state != PaymentState::Claimed).then(|| latest.sign(me)))
}
