//! Generates values of any type through its `Deserialize`, until every variant of every enum in it has appeared.

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, VariantAccess, Visitor,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

const ROUNDS: u32 = 200_000;
/// Below this depth, options and collections are empty, so that recursive types end.
const DEPTH_MAX: usize = 24;
/// Tried in turn where a type validates its text.
const TEXTS: &[&str] = &[
    "01ARZ3NDEKTSV4RRFFQ69G5FAV",
    "2026-01-02T03:04:05Z",
    "sha256:000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
    "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS",
    "192.0.2.1",
    "192.0.2.0/24",
    "192.0.2.1:80",
    "2026-01-02",
    "5s",
    "5",
    "AAEC",
    "[]",
    "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
];
/// Tried in turn where a type validates its number. The first is a month.
const NUMBERS: &[u16] = &[2026 * 12, 1];

type Names = &'static [&'static str];

#[derive(Default)]
struct State {
    human_readable: bool,
    round: u32,
    /// How often the value at each path was refused.
    refusals: BTreeMap<String, usize>,
    last_path: String,
    /// Counts this round's values, so that neighbouring fields differ.
    values: u16,
    variants: BTreeSet<(Names, &'static str)>,
}

/// A few values of `T` that together have every field and variant. Fails if a variant cannot be generated.
pub(crate) fn of<T: DeserializeOwned>(human_readable: bool) -> Result<Vec<T>, String> {
    let state = RefCell::new(State { human_readable, ..State::default() });
    let (mut samples, mut covered, mut last_error) = (Vec::new(), BTreeSet::new(), String::new());
    for round in 1..=ROUNDS {
        let sample = T::deserialize(Source { state: &state, path: String::new() });
        let state = &mut *state.borrow_mut();
        let variants = std::mem::take(&mut state.variants);
        (state.round, state.values) = (round, 0);
        match sample {
            Ok(sample) if samples.is_empty() || !variants.is_subset(&covered) => {
                samples.push(sample);
                covered.extend(variants);
                if covered.iter().all(|&(names, _)| names.iter().all(|name| covered.contains(&(names, name)))) {
                    return Ok(samples);
                }
            }
            Ok(_) => {}
            Err(error) => {
                last_error = format!("{}: {error}", state.last_path);
                *state.refusals.entry(state.last_path.clone()).or_default() += 1;
            }
        }
    }
    Err(format!("failed to generate every variant of {}; last error at {last_error}", std::any::type_name::<T>()))
}

struct Source<'a> {
    state: &'a RefCell<State>,
    path: String,
}

impl Source<'_> {
    fn child(&self, name: impl std::fmt::Display) -> Self {
        Self { state: self.state, path: format!("{}.{name}", self.path) }
    }

    fn collection_length(&self) -> usize {
        usize::from(self.path.matches('.').count() < DEPTH_MAX)
    }

    /// A small number, or the next of `alternatives` if the last value at this path was refused.
    fn value<T: Copy>(&self, alternatives: &[T]) -> (u16, Option<T>) {
        let mut state = self.state.borrow_mut();
        state.last_path.clone_from(&self.path);
        state.values += 1;
        let refusals = state.refusals.get(&self.path).map_or(0, |count| count % (alternatives.len() + 1));
        (2 + state.values % 120, refusals.checked_sub(1).map(|at| alternatives[at]))
    }
}

impl IntoDeserializer<'_> for Source<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! methods {
    ($self:ident, $visitor:ident; $($($method:ident($($argument:tt: $type:ty),*))|+ => $body:expr,)*) => {$($(
        fn $method<V: Visitor<'de>>($self, $($argument: $type,)* $visitor: V) -> Result<V::Value, Error> {
            $body
        }
    )+)*};
}

impl<'de> Deserializer<'de> for Source<'_> {
    type Error = Error;

    methods! { self, visitor;
        deserialize_any() | deserialize_str() | deserialize_string() | deserialize_identifier() => {
            let (number, other) = self.value(TEXTS);
            visitor.visit_string(other.map_or_else(|| format!("text{number}"), str::to_owned))
        },
        deserialize_u8() | deserialize_u16() | deserialize_u32() | deserialize_u64() | deserialize_u128()
        | deserialize_i8() | deserialize_i16() | deserialize_i32() | deserialize_i64() | deserialize_i128()
        | deserialize_f32() | deserialize_f64() => {
            let (number, other) = self.value(NUMBERS);
            visitor.visit_u16(other.unwrap_or(number))
        },
        deserialize_bool() => visitor.visit_bool(true),
        deserialize_char() => visitor.visit_char('c'),
        deserialize_bytes() | deserialize_byte_buf() => visitor.visit_bytes(&self.value(NUMBERS).0.to_le_bytes()),
        deserialize_unit() | deserialize_ignored_any() | deserialize_unit_struct(_: &'static str) => visitor.visit_unit(),
        deserialize_newtype_struct(_: &'static str) => visitor.visit_newtype_struct(self),
        deserialize_option() => if self.collection_length() == 0 { visitor.visit_none() } else { visitor.visit_some(self) },
        deserialize_seq() => visitor.visit_seq(SeqDeserializer::new((0..self.collection_length()).map(|at| self.child(at)))),
        deserialize_tuple(length: usize) | deserialize_tuple_struct(_: &'static str, length: usize) => {
            visitor.visit_seq(SeqDeserializer::new((0..length).map(|at| self.child(at))))
        },
        deserialize_map() => {
            let entries = (0..self.collection_length()).map(|_| (self.child("key"), self.child("value")));
            visitor.visit_map(MapDeserializer::new(entries))
        },
        deserialize_struct(_: &'static str, fields: Names) => {
            visitor.visit_seq(SeqDeserializer::new(fields.iter().map(|field| self.child(field))))
        },
        deserialize_enum(_: &'static str, names: Names) => {
            let mut hasher = DefaultHasher::new();
            (self.state.borrow().round, &self.path).hash(&mut hasher);
            let name = names[hasher.finish() as usize % names.len()];
            self.state.borrow_mut().variants.insert((names, name));
            visitor.visit_enum(Variant(name, self.child(name)))
        },
    }

    fn is_human_readable(&self) -> bool {
        self.state.borrow().human_readable
    }
}

struct Variant<'a>(&'static str, Source<'a>);

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = Error;
    type Variant = Source<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Source<'a>), Error> {
        seed.deserialize(self.0.into_deserializer()).map(|variant| (variant, self.1))
    }
}

impl<'de> VariantAccess<'de> for Source<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    methods! { self, visitor;
        tuple_variant(length: usize) => self.deserialize_tuple(length, visitor),
        struct_variant(fields: Names) => self.deserialize_struct("", fields, visitor),
    }
}
