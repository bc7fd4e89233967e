//! The name by which a provider knows the user behind a task, a machine or a booking.

use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Stands for one user of an origin. Only that origin can derive or resolve it. Its text is 24 hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pseudonym(pub [u8; Self::BYTES]);

impl Pseudonym {
    pub const BYTES: usize = 12;
}

impl fmt::Display for Pseudonym {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A text is no pseudonym.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a pseudonym has 24 hex digits")]
pub struct InvalidPseudonym;

impl FromStr for Pseudonym {
    type Err = InvalidPseudonym;

    fn from_str(text: &str) -> Result<Self, InvalidPseudonym> {
        if text.len() != 2 * Self::BYTES || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(InvalidPseudonym);
        }

        let number = u128::from_str_radix(text, 16).map_err(|_| InvalidPseudonym)?;
        let mut bytes = [0; Self::BYTES];
        bytes.copy_from_slice(&number.to_be_bytes()[16 - Self::BYTES..]);
        Ok(Self(bytes))
    }
}

/// What a provider traces and bans. It stays the same when a custodian adopts the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Guest {
    pub origin: MemberId,
    /// `None` stands for all the work that the origin admitted under release 0.4.0 or earlier.
    pub pseudonym: Option<Pseudonym>,
}

impl Guest {
    /// In place of the pseudonym, in the name of a guest without one.
    pub const UNNAMED: &str = "unnamed";

    /// The one guest that an origin without pseudonyms counts as.
    pub fn unnamed(origin: MemberId) -> Self {
        Self { origin, pseudonym: None }
    }

    /// `PSEUDONYM@REGION`, where `region` is the name of its origin.
    pub fn name(self, region: &str) -> String {
        match self.pseudonym {
            Some(pseudonym) => format!("{pseudonym}@{region}"),
            None => format!("{}@{region}", Self::UNNAMED),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pseudonym_is_read_from_its_own_text_only() {
        let pseudonym = Pseudonym([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 0xab, 0xff]);
        assert_eq!(pseudonym.to_string(), "00010203040506070809abff");
        assert_eq!("00010203040506070809ABFF".parse(), Ok(pseudonym));

        for text in ["", "00010203040506070809abf", "+0010203040506070809abff", "00010203040506070809abfg"] {
            assert_eq!(text.parse::<Pseudonym>(), Err(InvalidPseudonym), "{text}");
        }
    }
}
