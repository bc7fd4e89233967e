//! The encoding of keys. It preserves their order: numbers are big-endian, and a pair is its parts in turn.

use super::DecodeError;
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, StableKey, TaskId};

/// A key of a table, or a part of one.
pub trait Key: Sized {
    /// The length of the encoding, if it is fixed. Otherwise a zero byte ends the first part of a pair, so that part
    /// must not contain one.
    const BYTES: Option<usize> = None;

    /// Appends the encoding.
    fn write_key(&self, out: &mut Vec<u8>);

    /// Decodes all of `bytes`.
    fn read_key(bytes: &[u8]) -> Option<Self>;
}

/// A key of type `K`, or its borrowed form.
pub trait AsKey<K> {
    /// Returns `prefix` followed by the encoding.
    fn encode_after(&self, prefix: &[u8]) -> Vec<u8>;
}

impl<K: Key> AsKey<K> for K {
    fn encode_after(&self, prefix: &[u8]) -> Vec<u8> {
        let mut out = prefix.to_vec();
        self.write_key(&mut out);
        out
    }
}

impl AsKey<String> for str {
    fn encode_after(&self, prefix: &[u8]) -> Vec<u8> {
        [prefix, self.as_bytes()].concat()
    }
}

impl AsKey<Vec<u8>> for [u8] {
    fn encode_after(&self, prefix: &[u8]) -> Vec<u8> {
        [prefix, self].concat()
    }
}

pub(super) fn decode<K: Key>(bytes: &[u8]) -> Result<K, DecodeError> {
    K::read_key(bytes).ok_or_else(|| format!("the bytes are not a valid {}", std::any::type_name::<K>()).into())
}

fn separator<A: Key>() -> &'static [u8] {
    if A::BYTES.is_some() { &[] } else { &[0] }
}

/// The start of every pair with this first part.
pub(super) fn start_of<A: Key>(prefix: &[u8], first: &(impl AsKey<A> + ?Sized)) -> Vec<u8> {
    [&first.encode_after(prefix), separator::<A>()].concat()
}

/// An exclusive upper bound of the keys that start with `prefix`.
pub(super) fn end_of(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte != u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        // Text has no such byte, and other keys are shorter.
        None => vec![u8::MAX; 256],
    }
}

impl<A: Key, B: Key> Key for (A, B) {
    const BYTES: Option<usize> = if let (Some(a), Some(b)) = (A::BYTES, B::BYTES) { Some(a + b) } else { None };

    fn write_key(&self, out: &mut Vec<u8>) {
        self.0.write_key(out);
        out.extend(separator::<A>());
        self.1.write_key(out);
    }

    fn read_key(bytes: &[u8]) -> Option<Self> {
        let (first, rest) = bytes.split_at_checked(A::BYTES.or_else(|| bytes.iter().position(|byte| *byte == 0))?)?;
        Some((A::read_key(first)?, B::read_key(&rest[separator::<A>().len()..])?))
    }
}

impl<const N: usize> Key for [u8; N] {
    const BYTES: Option<usize> = Some(N);

    fn write_key(&self, out: &mut Vec<u8>) {
        out.extend(self);
    }

    fn read_key(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok()
    }
}

impl Key for Vec<u8> {
    fn write_key(&self, out: &mut Vec<u8>) {
        out.extend(self);
    }

    fn read_key(bytes: &[u8]) -> Option<Self> {
        Some(bytes.to_vec())
    }
}

impl Key for String {
    fn write_key(&self, out: &mut Vec<u8>) {
        out.extend(self.as_bytes());
    }

    fn read_key(bytes: &[u8]) -> Option<Self> {
        Self::from_utf8(bytes.to_vec()).ok()
    }
}

/// Implements [`Key`] through conversions to and from another key.
macro_rules! keys {
    ($($key:ty as $inner:ty: $to:expr, $from:expr;)*) => {$(
        impl Key for $key {
            const BYTES: Option<usize> = <$inner as Key>::BYTES;

            fn write_key(&self, out: &mut Vec<u8>) {
                let to: fn(Self) -> $inner = $to;
                to(*self).write_key(out);
            }

            fn read_key(bytes: &[u8]) -> Option<Self> {
                <$inner>::read_key(bytes).map($from)
            }
        }
    )*};
}

keys! {
    () as [u8; 0]: |()| [], drop;
    u8 as [u8; 1]: u8::to_be_bytes, u8::from_be_bytes;
    u32 as [u8; 4]: u32::to_be_bytes, u32::from_be_bytes;
    u64 as [u8; 8]: u64::to_be_bytes, u64::from_be_bytes;
    TaskId as [u8; 16]: |id| id.0, TaskId;
    StableKey as [u8; 16]: |key| key.0, StableKey;
    ContentDigest as [u8; 32]: |digest| digest.0, ContentDigest;
    MemberId as u64: |id| id.0, MemberId;
    Timestamp as u64: |at| at.0, Timestamp;
    Epoch as (u64, MemberId): |epoch| (epoch.counter, epoch.member), |(counter, member)| Epoch { counter, member };
    Fence as (Epoch, u32): |fence| (fence.epoch, fence.attempt), |(epoch, attempt)| Fence { epoch, attempt };
}
