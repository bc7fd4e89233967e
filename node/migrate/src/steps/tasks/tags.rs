//! The numbered fields that releases 0.3.0 to 0.5.0 stored beside a row.

use bytes::Bytes;
use consensus_base::codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub const FAILED_REGIONS: u16 = 3;
pub const EVICTIONS: u16 = 4;
pub const PIN: u16 = 5;
pub const CANCELLER: u16 = 8;
pub const PROVIDER_STOP: u16 = 34;
pub const SUBMISSION_MAC: u16 = 80;
pub const LEASE_PLACEMENT: u16 = 81;
pub const CHARGED_RUNS: u16 = 97;
pub const BOOKING: u16 = 255;
pub const SPOT_HISTORY: u16 = 271;
pub const STALLED_RUN: u16 = 412;
pub const RUN_HISTORY: u16 = 421;
pub const IMAGE_PINS: u16 = 440;
pub const ENDED_CAUSE: u16 = 450;
pub const CHECKPOINT_EGRESS_RUN: u16 = 477;
pub const RESUME_BYTES: u16 = 485;
pub const INHERITED_RESTRICTIONS: u16 = 660;
pub const CUSTODY_RESIDENCY: u16 = 661;
pub const RUN_LIMIT: u16 = 740;
pub const ADMISSION: u16 = 760;
pub const RUN_PROFILE: u16 = 761;
pub const CEILING: u16 = 780;
pub const FALLBACK: u16 = 820;
pub const FALLBACK_AFTER_RUNS: u16 = 821;

pub const CAUSE: u16 = 2;
pub const CHARGING: u16 = 96;
pub const STOP_DELAY: u16 = 99;
pub const LENT: u16 = 220;
pub const RUN_START: u16 = 253;
pub const SPOT: u16 = 270;
pub const SPOT_BEGAN: u16 = 272;
pub const FROZEN_LOCALLY: u16 = 400;
pub const CHECKPOINT_BASE: u16 = 413;
pub const BAD_HOST: u16 = 420;
pub const CHECKPOINT_EGRESS: u16 = 476;
pub const THAWED_AT: u16 = 511;
pub const LEASE_LIMIT: u16 = 741;
pub const LEASE_HOSTS: u16 = 841;

pub const PROMISED_START_MS: u16 = 7;
pub const PLATFORM_WAIT: u16 = 10;
pub const PREEMPTED: u16 = 340;
pub const WAITING_GANG: u16 = 510;

pub const OF_TASK: &[u16] = &[
    FAILED_REGIONS,
    EVICTIONS,
    PIN,
    CANCELLER,
    PROVIDER_STOP,
    SUBMISSION_MAC,
    LEASE_PLACEMENT,
    CHARGED_RUNS,
    BOOKING,
    SPOT_HISTORY,
    STALLED_RUN,
    RUN_HISTORY,
    IMAGE_PINS,
    ENDED_CAUSE,
    CHECKPOINT_EGRESS_RUN,
    RESUME_BYTES,
    INHERITED_RESTRICTIONS,
    CUSTODY_RESIDENCY,
    RUN_LIMIT,
    ADMISSION,
    RUN_PROFILE,
    CEILING,
    FALLBACK,
    FALLBACK_AFTER_RUNS,
];
pub const OF_LEASE: &[u16] = &[
    CAUSE,
    CHARGING,
    STOP_DELAY,
    LENT,
    RUN_START,
    SPOT,
    SPOT_BEGAN,
    FROZEN_LOCALLY,
    CHECKPOINT_BASE,
    BAD_HOST,
    CHECKPOINT_EGRESS,
    THAWED_AT,
    LEASE_LIMIT,
    LEASE_HOSTS,
    BOOKING,
    RUN_PROFILE,
];
pub const OF_EVENT: &[u16] = &[PROMISED_START_MS, PLATFORM_WAIT, PREEMPTED, STALLED_RUN];

/// Each of these repeats a field of the task's document, to keep the task from custodians that could not read that
/// field. Every release since 0.5.0 reads them all, so they need no `min_release` above the baseline.
pub const DOCUMENT_MARKS: &[u16] = &[136, 230, 240, 254, 273, 410, 465, 475, 670, 810, 830];

/// Each tag's number, whether it is critical, and the bincode of its value. A row of `ROW_EXTENSIONS` begins with a count
/// of one byte, which for the 77 tags that existed equals the length of a list.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tags(pub Vec<(u16, bool, Bytes)>);

#[derive(Debug, thiserror::Error)]
pub enum UnconvertibleTag {
    #[error("it has the tag {0}, which no release stored on such a row")]
    Unknown(u16),
    #[error("the value of its tag {0} cannot be decoded")]
    Undecodable(u16),
}

impl Tags {
    pub fn get<T: DeserializeOwned>(&self, number: u16) -> Result<Option<T>, UnconvertibleTag> {
        let Some((.., value)) = self.0.iter().find(|tag| tag.0 == number) else { return Ok(None) };
        match codec::decode_unversioned(value) {
            Ok((value, _)) => Ok(Some(value)),
            Err(_) => Err(UnconvertibleTag::Undecodable(number)),
        }
    }

    pub fn get_or_default<T: DeserializeOwned + Default>(&self, number: u16) -> Result<T, UnconvertibleTag> {
        Ok(self.get(number)?.unwrap_or_default())
    }

    /// Fails if there is a tag that a conversion of `known` would drop.
    pub fn expect_only(&self, known: &[u16]) -> Result<(), UnconvertibleTag> {
        match self.0.iter().find(|tag| !known.contains(&tag.0)) {
            Some((number, ..)) => Err(UnconvertibleTag::Unknown(*number)),
            None => Ok(()),
        }
    }
}
