//! Members' signed ratings of each other, and their median.
//!
//! Each member periodically sends its whole list to every other. A newer list replaces an older one, so loss,
//! duplication and reordering are harmless and nothing is acknowledged.

use crate::formula::{DAY_MS, NEWCOMER, SCORE_MAX};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How often a member sends its ratings, in ms.
pub const PUBLISH_EVERY_MS: u64 = 3_600_000;
/// Age at which ratings stop counting, in ms.
pub const AGE_MS_MAX: u64 = 3 * DAY_MS;
/// How far a rater's clock may be ahead, in ms.
pub const SKEW_MS_MAX: u64 = 3_600_000;
/// The most members in one list.
pub const RATINGS_MAX: usize = 4096;
/// The largest encoded list, in bytes.
pub const BYTES_MAX: usize = 64 << 10;

const VERSION: u8 = 1;
/// Domain separator: distinguishes these signatures from other uses of the same key.
const DOMAIN: &[u8] = b"causeway/ratings/1\0";

/// One member's scores of the others, from its own evidence only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ratings {
    /// The author.
    pub rater: MemberId,
    /// When they were computed, by the rater's clock.
    pub issued: Timestamp,
    /// The scores, 0 to [`SCORE_MAX`].
    pub scores: BTreeMap<MemberId, u16>,
}

/// The wire form of [`Ratings`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRatings {
    #[serde(with = "codec::bytes")]
    body: Vec<u8>,
    key: [u8; 32],
    #[serde(with = "codec::bytes")]
    signature: Vec<u8>,
}

/// Why ratings were rejected.
#[derive(Debug, thiserror::Error)]
pub enum RatingError {
    /// The bytes are too long or are not ratings.
    #[error("the ratings cannot be decoded")]
    Codec(#[from] CodecError),
    /// The signature is invalid, is for another federation, or was not made with the rater's key.
    #[error("the ratings are not signed by their rater")]
    Signature,
    /// The list is longer than [`RATINGS_MAX`].
    #[error("the list has more than {RATINGS_MAX} ratings")]
    TooMany,
    /// A score exceeds [`SCORE_MAX`].
    #[error("a rating is above {SCORE_MAX}")]
    OutOfRange,
    /// The rater is in its own list.
    #[error("a member cannot rate itself")]
    SelfRating,
    /// The ratings are older than [`AGE_MS_MAX`].
    #[error("the ratings have expired")]
    Expired,
    /// The ratings are dated more than [`SKEW_MS_MAX`] ahead.
    #[error("the ratings are dated in the future; check both clocks")]
    Future,
}

fn signed_bytes(federation: &[u8; 32], body: &[u8]) -> Vec<u8> {
    [DOMAIN, federation.as_slice(), body].concat()
}

impl Ratings {
    /// Signs the ratings for the federation with this id.
    pub fn sign(&self, federation: &[u8; 32], key: &SigningKey) -> SignedRatings {
        let body = codec::encode(VERSION, self).expect("ratings have only plain fields");
        let signature = key.sign(&signed_bytes(federation, &body)).to_bytes().to_vec();
        SignedRatings { body, key: key.verifying_key().to_bytes(), signature }
    }
}

impl SignedRatings {
    /// Decodes the ratings and verifies their signature. `owns` returns whether a key is an active member's.
    pub fn open(
        &self,
        federation: &[u8; 32],
        owns: impl FnOnce(MemberId, &[u8; 32]) -> bool,
    ) -> Result<Ratings, RatingError> {
        let ratings: Ratings = codec::decode(VERSION, &self.body, BYTES_MAX)?;
        if !owns(ratings.rater, &self.key) {
            return Err(RatingError::Signature);
        }
        let key = VerifyingKey::from_bytes(&self.key).map_err(|_| RatingError::Signature)?;
        let signature = Signature::from_slice(&self.signature).map_err(|_| RatingError::Signature)?;
        key.verify_strict(&signed_bytes(federation, &self.body), &signature).map_err(|_| RatingError::Signature)?;
        Ok(ratings)
    }
}

/// The latest ratings of each other member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RatingTable {
    latest: BTreeMap<MemberId, Ratings>,
}

impl RatingTable {
    /// Keeps verified ratings. Returns false for a replay: a list that is not newer than the rater's latest.
    pub fn accept(&mut self, now: Timestamp, ratings: Ratings) -> Result<bool, RatingError> {
        if ratings.scores.len() > RATINGS_MAX {
            return Err(RatingError::TooMany);
        }
        if ratings.scores.values().any(|score| *score > SCORE_MAX) {
            return Err(RatingError::OutOfRange);
        }
        if ratings.scores.contains_key(&ratings.rater) {
            return Err(RatingError::SelfRating);
        }
        if is_expired(now, &ratings) {
            return Err(RatingError::Expired);
        }
        if ratings.issued.0.saturating_sub(now.0) > SKEW_MS_MAX {
            return Err(RatingError::Future);
        }
        self.latest.retain(|_, kept| !is_expired(now, kept));
        let is_newer = self.latest.get(&ratings.rater).is_none_or(|kept| kept.issued < ratings.issued);
        if is_newer {
            self.latest.insert(ratings.rater, ratings);
        }
        Ok(is_newer)
    }

    /// The current rating of `subject` by `rater`, if there is one.
    pub fn rating(&self, now: Timestamp, rater: MemberId, subject: MemberId) -> Option<u16> {
        self.latest.get(&rater).filter(|ratings| !is_expired(now, ratings))?.scores.get(&subject).copied()
    }

    /// One vote on `subject` from each other active member; that of `me` is `own`. A member without a current rating
    /// votes [`NEWCOMER`], so that a minority cannot become the majority by being the only ones to rate.
    pub fn votes(
        &self,
        now: Timestamp,
        me: MemberId,
        own: u16,
        subject: MemberId,
        members: &BTreeSet<MemberId>,
    ) -> Vec<u16> {
        let raters = members.iter().filter(|rater| **rater != subject && **rater != me);
        raters.map(|rater| self.rating(now, *rater, subject).unwrap_or(NEWCOMER)).chain([own]).collect()
    }
}

fn is_expired(now: Timestamp, ratings: &Ratings) -> bool {
    now.0.saturating_sub(ratings.issued.0) > AGE_MS_MAX
}

/// The median of the votes. Of an even number, it is the value between the middle two that is closest to [`NEWCOMER`].
pub fn median(mut votes: Vec<u16>) -> u16 {
    votes.sort_unstable();
    match votes.len() {
        0 => NEWCOMER,
        count => NEWCOMER.clamp(votes[(count - 1) / 2], votes[count / 2]),
    }
}
