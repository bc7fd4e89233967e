//! Bounds the submissions in flight, and serializes those with the same idempotency key or plan.

use crate::negotiation::HandleError;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

/// Far more than are admitted at once, because a submission holds its lock until it is durable.
const STRIPES: usize = 4_096;

/// Always lock the key before the plan, to avoid deadlock.
pub(crate) struct SubmissionLocks {
    in_flight: Arc<Semaphore>,
    keys: Vec<Arc<Mutex<()>>>,
    plans: Vec<Arc<Mutex<()>>>,
}

impl SubmissionLocks {
    pub fn new(in_flight_max: usize) -> Self {
        let stripes = || (0..STRIPES).map(|_| Arc::default()).collect();
        Self { in_flight: Arc::new(Semaphore::new(in_flight_max)), keys: stripes(), plans: stripes() }
    }

    /// Counts a submission until the permit is dropped.
    pub fn enter(&self) -> Result<OwnedSemaphorePermit, HandleError> {
        Arc::clone(&self.in_flight).try_acquire_owned().map_err(|_| HandleError::Busy)
    }

    /// `bytes` are two random bytes of the key's row.
    pub async fn lock_key(&self, bytes: [u8; 2]) -> OwnedMutexGuard<()> {
        lock_stripe(&self.keys, bytes).await
    }

    /// `bytes` are two random bytes of the plan's id.
    pub async fn lock_plan(&self, bytes: [u8; 2]) -> OwnedMutexGuard<()> {
        lock_stripe(&self.plans, bytes).await
    }
}

async fn lock_stripe(stripes: &[Arc<Mutex<()>>], bytes: [u8; 2]) -> OwnedMutexGuard<()> {
    Arc::clone(&stripes[usize::from(u16::from_be_bytes(bytes)) % STRIPES]).lock_owned().await
}
