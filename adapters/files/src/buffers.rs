//! The process's pool of chunk buffers. The allocator returns large blocks to the kernel soon after they are freed, and
//! clearing a fresh page costs about as much as encrypting it.
//!
//! A buffer is an ordinary vector. One that is dropped instead of recycled is simply freed.

use adapter_contract::sync::lock;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Mutex;

/// The allocator reuses smaller blocks by itself.
const POOLED_BYTES_MIN: usize = 64 << 10;
/// Capacities are multiples of this, plus [`SPARE_BYTES`], so that chunks of similar lengths can use the same buffers.
const STEP_BYTES: usize = 256 << 10;
/// Lets a chunk be encrypted where it is.
const SPARE_BYTES: usize = 64;
/// The most that the pool keeps.
const IDLE_BYTES_MAX: usize = 24 << 20;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());

struct Pool {
    /// The most recently recycled last.
    idle: VecDeque<Vec<u8>>,
    idle_bytes: usize,
}

impl Pool {
    const fn new() -> Self {
        Self { idle: VecDeque::new(), idle_bytes: 0 }
    }

    /// The best fit. A much larger buffer would make the bytes in flight take more memory than their limits allow for.
    fn take(&mut self, capacity: usize) -> Option<Vec<u8>> {
        let fitting = self.idle.iter().enumerate().rev().filter(|(_, it)| it.capacity() >= capacity);
        let (index, _) = fitting.filter(|(_, it)| it.capacity() <= 2 * capacity).min_by_key(|(_, it)| it.capacity())?;

        let buffer = self.idle.remove(index)?;
        self.idle_bytes -= buffer.capacity();
        Some(buffer)
    }

    fn put(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.idle_bytes += buffer.capacity();
        self.idle.push_back(buffer);

        while self.idle_bytes > IDLE_BYTES_MAX
            && let Some(oldest) = self.idle.pop_front()
        {
            self.idle_bytes -= oldest.capacity();
        }
    }
}

/// An empty buffer with room for `length` bytes, and for what encryption adds to them.
pub fn take(length: usize) -> Vec<u8> {
    if length < POOLED_BYTES_MIN {
        return Vec::with_capacity(length + SPARE_BYTES);
    }

    let capacity = length.next_multiple_of(STEP_BYTES) + SPARE_BYTES;
    let pooled = lock(&POOL).take(capacity);
    pooled.unwrap_or_else(|| Vec::with_capacity(capacity))
}

/// A buffer with `length` zeros.
pub fn zeroed(length: usize) -> Vec<u8> {
    static ZEROS: [u8; POOLED_BYTES_MIN] = [0; POOLED_BYTES_MIN];

    // `resize` writes single bytes in an unoptimised build.
    let mut buffer = take(length);
    while buffer.len() < length {
        buffer.extend_from_slice(&ZEROS[..ZEROS.len().min(length - buffer.len())]);
    }
    buffer
}

/// A buffer with a copy of `bytes`.
pub fn copy_of(bytes: &[u8]) -> Vec<u8> {
    let mut buffer = take(bytes.len());
    buffer.extend_from_slice(bytes);
    buffer
}

/// Returns a buffer to the pool.
pub fn recycle(buffer: Vec<u8>) {
    if (STEP_BYTES..=IDLE_BYTES_MAX / 4).contains(&buffer.capacity()) {
        lock(&POOL).put(buffer);
    }
}

/// Bytes that recycle `buffer` when their last clone is dropped.
pub fn share(buffer: Vec<u8>) -> Bytes {
    Bytes::from_owner(Recycled(buffer))
}

/// Frees the idle buffers. A process that lives on calls this after its transfers.
pub fn release() {
    let idle = std::mem::replace(&mut *lock(&POOL), Pool::new());
    drop(idle);
}

struct Recycled(Vec<u8>);

impl AsRef<[u8]> for Recycled {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Recycled {
    fn drop(&mut self) {
        recycle(std::mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_returns_empty_and_only_for_a_similar_length() {
        let mut pool = Pool::new();
        pool.put(vec![7; 4 * STEP_BYTES]);

        assert!(pool.take(STEP_BYTES).is_none() && pool.take(5 * STEP_BYTES).is_none());
        assert_eq!(pool.take(3 * STEP_BYTES), Some(Vec::new()));
        assert!(pool.take(3 * STEP_BYTES).is_none());
    }

    #[test]
    fn the_pool_is_bounded() {
        let mut pool = Pool::new();
        for steps in (1..=16).cycle().take(200) {
            pool.put(Vec::with_capacity(steps * STEP_BYTES));
            assert!(pool.idle.iter().map(Vec::capacity).sum::<usize>() <= IDLE_BYTES_MAX);
        }
    }
}
