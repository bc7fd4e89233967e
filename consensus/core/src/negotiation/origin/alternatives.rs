//! Finds whether a run that waits in a platform's queue here could start elsewhere. If not, cancelling it would only lose
//! its place. The task may be another region's, so this ranks the lease's document by this node's own directory.

use super::Origin;
use crate::negotiation::Scores;
use crate::negotiation::document::read_document;
use crate::negotiation::need::{Need, Preferences};
use crate::negotiation::ranking::rank::rank_with;
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::record::LeaseRecord;
use crate::negotiation::volumes::pin_of;
use consensus_base::time::Now;

impl Origin {
    /// Whether a pool other than the lease's suits its task and has free capacity.
    pub(in crate::negotiation) fn sees_other_pool(&self, now: Now, lease: &LeaseRecord) -> bool {
        let Ok(task) = read_document(&lease.document) else { return false };
        let Ok(wishes) = Preferences::of(&task) else { return false };
        let need = Need::of_document(&task, self.directory.dictionary());
        let scores = pin_of(&task).unwrap_or(Scores::NotAsked);

        let request = RankingRequest {
            need: &need,
            wishes: &wishes,
            weights: &self.config.weights,
            scores: &scores,
            is_booked: false,
            dictionary: self.directory.dictionary(),
            me: self.me,
            now: now.mono,
            digest_age_ms_max: self.config.digest_age_ms_max,
            egress_gib_micro: self.config.egress_gib_micro,
            verbose: false,
        };
        let ranking = rank_with(&request, task.features(), self.directory.iter());

        ranking.candidates.iter().any(|candidate| {
            candidate.member != self.me || candidate.targets.iter().any(|target| target.pool != lease.target.pool)
        })
    }
}
