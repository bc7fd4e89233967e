//! The program's memory allocator.
#![allow(unsafe_code, reason = "the mimalloc crate has no safe way to set an option")]

use std::ffi::{c_int, c_long};

/// RocksDB's memory too: the crate replaces the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` in `mimalloc.h`.
const OPTION_PURGE_DELAY: c_int = 15;

/// How long freed memory stays resident. With mimalloc's default of a second, the freed buffers of chunks double the
/// memory of a node that receives a checkpoint.
const PURGE_DELAY_MS: c_long = 10;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Call this before any thread starts. The variable `MIMALLOC_PURGE_DELAY` takes precedence.
pub(crate) fn configure() {
    // SAFETY: mimalloc checks the option's range, and no other thread reads it yet.
    unsafe { mi_option_set_default(OPTION_PURGE_DELAY, PURGE_DELAY_MS) }
}
