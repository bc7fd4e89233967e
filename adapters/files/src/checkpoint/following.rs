//! What a rank records of the outputs in its parts, so that the node knows when a gang's checkpoint has all of them.

use super::outputs::{Moment, Poll, Stamp};
use super::tree::{Listing, Writers};
use super::{Checkpoints, State, read_state};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Exists while a rank follows and has outputs. It holds [`adapter_contract::gang::RankCheckpoint::outputs_until_ms`].
const OUTPUTS_UNTIL: &str = "checkpoint.outputs-until";

/// The outputs in a part.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PackedOutputs {
    pub stamp: Stamp,
    /// The parts, up to this one, that were packed for outputs alone.
    pub extra_parts: u64,
    /// Which outputs it lacks.
    pub warning: Option<String>,
}

impl PackedOutputs {
    pub fn next(&self, moment: Option<&Moment>, is_extra: bool) -> Self {
        let stamp = moment.map(|moment| moment.stamp).unwrap_or_default();
        Self { stamp, extra_parts: self.extra_parts + u64::from(is_extra), warning: None }
    }
}

pub(super) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

pub(super) fn outputs_until_ms(store: &Path) -> Option<u64> {
    std::fs::read_to_string(store.join(OUTPUTS_UNTIL)).ok()?.parse().ok()
}

impl Checkpoints {
    /// On a rank that follows: the time of the first change of its outputs that a part lacks.
    pub(super) fn first_unsaved_output(&self, packed: &PackedOutputs, listing: &Listing) -> Option<SystemTime> {
        self.outputs.as_ref().filter(|outputs| outputs.follows(listing))?.first_unsaved(packed.stamp)
    }

    /// Whether the rank needs a new part although it has not saved. Such a part is no checkpoint by itself.
    pub(super) fn lacks_only_outputs(&self, state: &State, listing: &Listing) -> bool {
        self.first_unsaved_output(&state.outputs, listing).is_some() && state.contents == Some(listing.contents())
    }

    pub(super) fn poll_outputs(&self, listing: &Listing, writers: &Writers) -> io::Result<Poll> {
        let Some(outputs) = &self.outputs else { return Ok(Poll::default()) };
        let state = read_state(&self.store)?;
        let packed = state.draft.as_ref().map_or(&state.outputs, |draft| &draft.outputs);
        let poll = outputs.poll(listing, writers, packed.stamp);

        // A draft that is published next may lack changes that the last poll did not know.
        self.note_unsaved_outputs(listing)?;
        Ok(poll)
    }

    /// Records for [`super::of_rank`] how much of the outputs the latest part has.
    pub(super) fn note_unsaved_outputs(&self, listing: &Listing) -> io::Result<()> {
        let Some(outputs) = self.outputs.as_ref().filter(|_| self.rank.is_some()) else { return Ok(()) };
        let first_unsaved = self.first_unsaved_output(&read_state(&self.store)?.outputs, listing);
        let until_ms = (outputs.follows(listing) && outputs.exist()).then(|| first_unsaved.map_or(u64::MAX, unix_ms));
        if until_ms == outputs_until_ms(&self.store) {
            return Ok(());
        }

        let marker = self.store.join(OUTPUTS_UNTIL);
        let Some(until_ms) = until_ms else { return std::fs::remove_file(marker) };
        let draft = marker.with_extension("outputs-draft");
        std::fs::write(&draft, until_ms.to_string())?;
        std::fs::rename(draft, marker)
    }
}
