//! Signs this node's statements and assigns their sequence numbers.
//!
//! Registry commands have their own counter, reserved on disk before use. The registry tracks a window of their
//! sequence numbers, and thousands of offers must not push a pending registration out of it. Other statements only need
//! a unique number.

use crate::Identity;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_store::{RecordBatch, Records, StoreError};
use ed25519_dalek::SigningKey;
use node_api::problem::{ApiError, Code};
use node_storage::{Table, tables};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

/// The end of the sequence numbers that are reserved for registry commands.
const COMMANDS: Table<(), u64> = Table::plain(tables::SIGNER_SEQUENCES).under(b"commands");
/// Sequence numbers reserved per sync. A crash skips at most this many, so it must be well below the registry's window
/// of 1,024.
const RESERVED: u64 = 256;

/// Why a statement could not be signed.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    /// The reservation could not be written. Continuing could reuse a sequence number after a crash.
    #[error("failed to reserve sequence numbers on disk")]
    Reserve(#[source] StoreError),
    /// The stored counter is malformed.
    #[error("the stored sequence number is damaged")]
    Damaged,
}

/// Signs for one member. Cheap to clone.
#[derive(Clone)]
pub struct Signer(Arc<Inner>);

struct Inner {
    key: SigningKey,
    federation: Federation,
    records: Records,
    commands: Mutex<Reserve>,
    /// The exclusive end of the range reserved on disk.
    reserved: Arc<AtomicU64>,
    reserving: Arc<AtomicBool>,
    others: AtomicU64,
}

struct Reserve {
    next: u64,
}

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signer").field("federation", &self.0.federation).finish_non_exhaustive()
    }
}

impl Signer {
    /// Opens a signer that continues after the last reservation in `records`. Blocks to write a new reservation.
    pub fn open(identity: &Identity, federation: Federation, records: Records) -> Result<Self, SignerError> {
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let used = match COMMANDS.get(&records, &()) {
            // The records may have been lost, and the registry rejects numbers below its window. The time in
            // microseconds exceeds any earlier number, because no node signs a million commands per second.
            Ok(None) => (clock.as_micros() as u64).max(1),
            Ok(Some(used)) => used,
            Err(StoreError::Damaged { .. }) => return Err(SignerError::Damaged),
            Err(error) => return Err(SignerError::Reserve(error)),
        };
        records.write_blocking(reservation(used + RESERVED)).map_err(SignerError::Reserve)?;
        Ok(Self(Arc::new(Inner {
            key: identity.signing_key().clone(),
            federation,
            records,
            commands: Mutex::new(Reserve { next: used }),
            reserved: Arc::new(AtomicU64::new(used + RESERVED)),
            reserving: Arc::default(),
            // A restart repeats no number unless more than a million statements were signed per millisecond.
            others: AtomicU64::new((clock.as_millis() as u64) << 20),
        })))
    }

    /// Moves the command counter past every number that this key can have used. Call it if the records may be older
    /// than the key's last command, as after a restore. Blocks for one sync.
    pub fn skip_used_sequences(&self) -> Result<(), SignerError> {
        let inner = &self.0;
        let mut commands = inner.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        commands.next = commands.next.max(clock.as_micros() as u64);
        inner.records.write_blocking(reservation(commands.next + RESERVED)).map_err(SignerError::Reserve)?;
        inner.reserved.store(commands.next + RESERVED, Ordering::Release);
        Ok(())
    }

    /// The federation that statements are signed for.
    pub fn federation(&self) -> Federation {
        self.0.federation
    }

    /// The public key.
    pub fn public_key(&self) -> [u8; 32] {
        self.0.key.verifying_key().to_bytes()
    }

    /// Signs a statement other than a registry command.
    pub fn seal(&self, kind: StatementKind, body: Vec<u8>) -> Envelope {
        let sequence = self.0.others.fetch_add(1, Ordering::Relaxed);
        Envelope::seal(kind, self.0.federation, &self.0.key, sequence, body)
    }

    /// Signs a registry command. Blocks for one sync in the rare case that the reservation is exhausted.
    ///
    /// # Errors
    /// [`SignerError::Reserve`].
    pub fn seal_command(&self, body: Vec<u8>) -> Result<Envelope, SignerError> {
        let sequence = self.next_command()?;
        Ok(Envelope::seal(StatementKind::RegistryCommand, self.0.federation, &self.0.key, sequence, body))
    }

    fn next_command(&self) -> Result<u64, SignerError> {
        let inner = &self.0;
        let mut commands = inner.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let sequence = commands.next;
        let reserved = inner.reserved.load(Ordering::Acquire);
        if sequence >= reserved {
            inner.records.write_blocking(reservation(sequence + RESERVED)).map_err(SignerError::Reserve)?;
            inner.reserved.fetch_max(sequence + RESERVED, Ordering::AcqRel);
        } else if reserved - sequence < RESERVED / 2 && !inner.reserving.swap(true, Ordering::AcqRel) {
            let (end, reserving) = (Arc::clone(&inner.reserved), Arc::clone(&inner.reserving));
            inner.records.write_then(reservation(reserved + RESERVED / 2), move |written| {
                if written.is_ok() {
                    end.fetch_max(reserved + RESERVED / 2, Ordering::AcqRel);
                }
                reserving.store(false, Ordering::Release);
            });
        }
        commands.next += 1;
        Ok(sequence)
    }
}

fn reservation(end: u64) -> RecordBatch {
    let mut batch = RecordBatch::default();
    COMMANDS.put(&mut batch, &(), &end);
    batch
}

impl From<crate::SignerError> for ApiError {
    fn from(error: crate::SignerError) -> Self {
        Self::new(Code::DiskFull, error.to_string())
    }
}

node_storage::stored_tables!(binary: COMMANDS);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_never_repeat_after_a_crash() {
        let folder = tempfile::tempdir().expect("a folder");
        let records = Records::open(folder.path()).expect("opened");
        let identity = Identity::generate();
        let federation = Federation { id: [1; 32], epoch: 0 };
        let first = Signer::open(&identity, federation, records.clone()).expect("opened");
        let mut last = first.seal_command(b"x".to_vec()).expect("signed").sequence;
        for incarnation in 0..3 {
            // A crash: the counter in memory is gone, the records are not.
            let signer = Signer::open(&identity, federation, records.clone()).expect("opened");
            for _ in 0..1_000 {
                let envelope = signer.seal_command(b"x".to_vec()).expect("signed");
                assert!(envelope.sequence > last, "life {incarnation}: {} after {last}", envelope.sequence);
                assert!(envelope.sequence - last <= RESERVED + 1, "a crash skips no more than a reservation");
                last = envelope.sequence;
            }
        }
    }

    /// The registry remembers what the key signed, and refuses lower sequences.
    #[test]
    fn sequences_keep_rising_after_the_records_are_lost() {
        let (identity, federation) = (Identity::generate(), Federation { id: [1; 32], epoch: 0 });
        let next = || {
            let folder = tempfile::tempdir().expect("a folder");
            let records = Records::open(folder.path()).expect("opened");
            let signer = Signer::open(&identity, federation, records).expect("opened");
            signer.seal_command(Vec::new()).expect("signed").sequence
        };
        let before = next();
        assert!(next() > before);
    }

    #[test]
    fn offers_do_not_use_up_the_commands_sequences() {
        let folder = tempfile::tempdir().expect("a folder");
        let records = Records::open(folder.path()).expect("opened");
        let identity = Identity::generate();
        let federation = Federation { id: [1; 32], epoch: 0 };
        let signer = Signer::open(&identity, federation, records).expect("opened");
        let first = signer.seal_command(Vec::new()).expect("signed").sequence;
        let offer = signer.seal(StatementKind::Offer, b"offer".to_vec());
        let next = signer.seal(StatementKind::Offer, b"offer".to_vec());
        assert_ne!(offer.sequence, next.sequence);
        offer.verify(StatementKind::Offer, &federation).expect("it holds");
        assert_eq!(signer.seal_command(Vec::new()).expect("signed").sequence, first + 1);
    }
}
