//! Tagged fields that follow the unchanged bincode of a released message or row.
//!
//! Bincode is positional, so adding a field to a released type would break older peers and stored rows. New facts go
//! into a tail instead. A `Tag<T>`, listed in `tags`, gives a field its number and type. `Extensions` is a set of
//! fields, which stay encoded until `get` is called, so a node can store and forward those that it does not know.
//! `Extended<T>` pairs a released value with its set. It must be the outermost encoded value, because the end of the
//! input marks an absent tail.
//!
//! A tag is critical if a reader that ignored it would act wrongly. An unknown critical field makes the whole value
//! fail to decode. Callers can replace a field but not remove it, so an older peer's empty set is never taken for a
//! removal.
//!
//! The tail is a count of one byte, then for each field its number, its critical flag and its length-prefixed value, in
//! ascending order. Without fields there is no tail. `docs/internals/formats.md` shows how to add one.

pub mod tags;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use consensus_base::codec;
use serde::de::{DeserializeOwned, Error as _, SeqAccess, Visitor};
use serde::ser::{Error as _, SerializeTuple as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// Maximum size of the values on a peer's message, in bytes.
const BYTES_MAX: usize = 64 << 10;
/// Maximum number of fields on a peer's message. The count has room for this release to add its own.
const FIELDS_MAX: usize = 128;

/// Names a field whose value is a `T`. All are listed in [`tags`].
#[derive(Debug)]
pub struct Tag<T> {
    number: u16,
    critical: bool,
    value: PhantomData<fn() -> T>,
}

impl<T> Tag<T> {
    /// A field that a reader may ignore.
    pub const fn optional(number: u16) -> Self {
        Self { number, critical: false, value: PhantomData }
    }

    /// A field without which a reader would act wrongly.
    pub const fn critical(number: u16) -> Self {
        Self { number, critical: true, value: PhantomData }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Field {
    critical: bool,
    value: Bytes,
}

/// A set of tagged fields, cheap to clone. A field can be replaced but not removed, so an empty set from an older peer
/// is never mistaken for a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extensions(Option<Arc<BTreeMap<u16, Field>>>);

impl Extensions {
    /// A set of one field.
    pub fn of<T: Serialize>(tag: Tag<T>, value: &T) -> Self {
        Self::default().with(tag, value)
    }

    /// Decodes a field. `None` if it is absent or unreadable, such as a later release's variant of an enum.
    pub fn get<T: DeserializeOwned>(&self, tag: Tag<T>) -> Option<T> {
        let field = self.0.as_ref()?.get(&tag.number)?;
        codec::decode_unversioned(&field.value).ok().map(|(value, _)| value)
    }

    /// Adds or replaces a field.
    pub fn set<T: Serialize>(&mut self, tag: Tag<T>, value: &T) {
        let value = codec::encode_unversioned(value).expect("tags have only plain fields");
        let field = Field { critical: tag.critical, value: value.into() };
        Arc::make_mut(self.0.get_or_insert_default()).insert(tag.number, field);
    }

    /// Like [`Self::set`], for chaining.
    #[must_use]
    pub fn with<T: Serialize>(mut self, tag: Tag<T>, value: &T) -> Self {
        self.set(tag, value);
        self
    }

    /// Adds or replaces all fields of `other`.
    #[must_use]
    pub fn with_all(mut self, other: &Self) -> Self {
        for (number, field) in other.fields() {
            Arc::make_mut(self.0.get_or_insert_default()).insert(*number, field.clone());
        }
        self
    }

    /// Splits off a field that belongs to a message, from those that belong to the state which it carries.
    pub(crate) fn take<T: DeserializeOwned>(&mut self, tag: Tag<T>) -> Option<T> {
        let (number, value) = (tag.number, self.get(tag));
        Arc::make_mut(self.0.as_mut().filter(|fields| fields.contains_key(&number))?).remove(&number);
        self.0.take_if(|fields| fields.is_empty());
        value
    }

    /// Takes the fields of a newer state, unless an older release has stripped them.
    pub(crate) fn advance(&mut self, newer: Self) {
        if !newer.is_empty() {
            *self = newer;
        }
    }

    /// Whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.fields().next().is_none()
    }

    /// Whether this release knows every critical field.
    pub(crate) fn is_understood(&self) -> bool {
        self.critical().all(|number| tags::KNOWN.contains(&(number, true)))
    }

    /// Whether the set is within the limits for peer input.
    pub(crate) fn is_bounded(&self) -> bool {
        self.fields().count() <= FIELDS_MAX
            && self.fields().map(|(_, field)| field.value.len()).sum::<usize>() <= BYTES_MAX
    }

    /// The numbers of the critical fields.
    pub(crate) fn critical(&self) -> impl Iterator<Item = u16> {
        self.fields().filter(|(_, field)| field.critical).map(|(number, _)| *number)
    }

    fn fields(&self) -> impl Iterator<Item = (&u16, &Field)> {
        self.0.iter().flat_map(|fields| fields.iter())
    }
}

/// A released value and its extensions. It must be the outermost value given to [`consensus_base::codec`], because the end of
/// the input is what marks an absent tail. Decoding fails on an unknown critical field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extended<T> {
    /// The part that every release reads.
    pub value: T,
    /// The fields added since.
    pub extensions: Extensions,
}

impl<T> Extended<T> {
    /// Attaches `extensions` to `value`.
    pub fn new(value: T, extensions: Extensions) -> Self {
        Self { value, extensions }
    }

    /// The value for a peer that reads no extensions; `None` if one is critical.
    pub fn released(&self) -> Option<&T> {
        self.extensions.critical().next().is_none().then_some(&self.value)
    }
}

impl<T> From<T> for Extended<T> {
    fn from(value: T) -> Self {
        Self::new(value, Extensions::default())
    }
}

impl<T: Serialize> Serialize for Extended<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let count = u8::try_from(self.extensions.fields().count()).map_err(S::Error::custom)?;
        if count == 0 {
            return self.value.serialize(serializer);
        }
        let mut parts = serializer.serialize_tuple(2 + usize::from(count))?;
        parts.serialize_element(&self.value)?;
        parts.serialize_element(&count)?;
        self.extensions.fields().try_for_each(|field| parts.serialize_element(&field))?;
        parts.end()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Extended<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2 + usize::from(u8::MAX), ExtendedVisitor(PhantomData))
    }
}

struct ExtendedVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ExtendedVisitor<T> {
    type Value = Extended<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value and its extensions")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Extended<T>, A::Error> {
        let value: T = parts.next_element()?.ok_or_else(|| A::Error::missing_field("value"))?;
        // Reading one byte fails only at the end of the input.
        let Ok(Some(count)) = parts.next_element::<u8>() else { return Ok(value.into()) };
        let mut fields = Vec::new();
        for _ in 0..count {
            fields.push(parts.next_element::<(u16, Field)>()?.ok_or_else(|| A::Error::missing_field("extension"))?);
        }
        if fields.is_empty() || !fields.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(A::Error::custom("extensions are empty, repeated or out of order"));
        }
        let extensions = Extensions(Some(Arc::new(fields.into_iter().collect())));
        if !extensions.is_understood() {
            return Err(A::Error::custom("a critical extension needs a newer release"));
        }
        Ok(Extended::new(value, extensions))
    }
}
