//! The binary encoding of a [`Reason`], and the marker of executable outputs. Outcomes are signed and hashed with
//! both, so neither can change.
//!
//! Binary formats have only the codes of release 0.1.0. A later one is written as the closest of those,
//! with the actual one in front of the detail, as in `[image_missing] manifest unknown`. Decoding reverses this.

use crate::reason::{Fault, Reason, ReasonCode};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const EXECUTABLE: &str = "executable:";
/// The last code of release 0.1.0.
const LAST_RELEASED: ReasonCode = ReasonCode::Queued;

#[derive(Serialize, Deserialize)]
#[serde(rename = "Reason")]
struct Encoded<Text> {
    code: ReasonCode,
    detail: Text,
}

/// The code of release 0.1.0 with the same fault.
fn stand_in(code: ReasonCode) -> ReasonCode {
    match code.fault() {
        Fault::Submitter => ReasonCode::StartFailed,
        Fault::Provider => ReasonCode::Internal,
        Fault::Federation => ReasonCode::NoCandidates,
        Fault::Network => ReasonCode::PeerUnreachable,
        Fault::None => ReasonCode::Queued,
    }
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.code <= LAST_RELEASED || serializer.is_human_readable() {
            return Encoded { code: self.code, detail: &self.detail }.serialize(serializer);
        }
        let Self { code, detail } = Self::new(stand_in(self.code), format!("[{}] {}", self.code, self.detail));
        Encoded { code, detail }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Reason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let is_binary = !deserializer.is_human_readable();
        let Encoded::<String> { code, detail } = Encoded::deserialize(deserializer)?;
        let marked = detail.strip_prefix('[').filter(|_| is_binary).and_then(|rest| rest.split_once("] "));
        let actual = marked.and_then(|(name, rest)| {
            let mut newer = ReasonCode::ALL.iter().copied().filter(|newer| *newer > LAST_RELEASED);
            let actual = newer.find(|newer| newer.code() == name && stand_in(*newer) == code)?;
            Some(Self { code: actual, detail: rest.to_owned() })
        });
        Ok(actual.unwrap_or(Self { code, detail }))
    }
}

/// The name of an extra entry among a result's logs that says which of its outputs are executable: a `1` or `0` for each,
/// in order. `None` if no output is executable.
pub fn executable_marker(is_executable: &[bool]) -> Option<String> {
    let flags = is_executable.iter().map(|is| if *is { '1' } else { '0' });
    is_executable.contains(&true).then(|| EXECUTABLE.chars().chain(flags).collect())
}

/// The indices of the outputs that a log's name marks as executable. Empty unless it is an [`executable_marker`].
pub fn executable_outputs(log_name: &str) -> Vec<usize> {
    log_name.strip_prefix(EXECUTABLE).unwrap_or_default().match_indices('1').map(|(index, _)| index).collect()
}
