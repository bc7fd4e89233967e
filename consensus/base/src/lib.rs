//! What all state machines share: the binary codec, signed envelopes, time, release numbers, and two containers.

pub mod codec;
pub mod envelope;
pub mod release;
pub mod shared;
pub mod table;
pub mod time;
