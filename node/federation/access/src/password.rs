//! Password hashing with Argon2id, at the library's default cost of 19 MiB and two passes.

use crate::service::invalid;
use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use node_api::problem::{ApiError, Code};
use std::sync::Arc;
use tokio::sync::Semaphore;

const CHARS: std::ops::RangeInclusive<usize> = 8..=1024;
/// Hashes computed at once. This bounds the memory and CPU that unauthenticated requests can take.
const RUNNING_MAX: usize = 2;
/// Hashes that are running or waiting.
const ADMITTED_MAX: usize = 64;

pub(crate) struct Hasher {
    admitted: Semaphore,
    running: Arc<Semaphore>,
}

impl Default for Hasher {
    fn default() -> Self {
        Self { admitted: Semaphore::new(ADMITTED_MAX), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

fn hash(password: &str) -> Option<String> {
    Some(Argon2::default().hash_password_with_salt(password.as_bytes(), &rand::random::<[u8; 16]>()).ok()?.to_string())
}

impl Hasher {
    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
        let busy = || ApiError::new(Code::Busy, "too many passwords are being checked");
        let _admitted = self.admitted.try_acquire().map_err(|_| busy())?;
        let running = Arc::clone(&self.running).acquire_owned().await.map_err(|_| busy())?;
        let work = move || (work(), running).0;
        tokio::task::spawn_blocking(work).await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))
    }

    /// Validates and hashes a new password.
    pub async fn hash(&self, password: String) -> Result<String, ApiError> {
        if !CHARS.contains(&password.chars().count()) {
            return Err(invalid("password", format!("expected {} to {} characters", CHARS.start(), CHARS.end())));
        }
        self.run(move || hash(&password))
            .await?
            .ok_or_else(|| ApiError::new(Code::Internal, "failed to hash the password"))
    }

    /// Checks a password. It takes as long without a stored hash, so that timing does not reveal which users exist.
    pub async fn verify(&self, password: String, stored: Option<String>) -> Result<bool, ApiError> {
        if password.chars().count() > *CHARS.end() {
            return Ok(false);
        }
        let verify = move || match stored.as_deref().map(PasswordHash::new) {
            Some(Ok(stored)) => Argon2::default().verify_password(password.as_bytes(), &stored).is_ok(),
            _ => {
                std::hint::black_box(hash(&password));
                false
            }
        };
        self.run(verify).await
    }
}
