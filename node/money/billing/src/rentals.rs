//! Passes the periods of lasting volumes and rented machines to billing.

use crate::inbox::Decision;
use crate::service::Accounts;
use consensus_billing::rental::{Rental, RentalPeriod};
use cpi::ids::TaskId;
use node_api::problem::{ApiError, Code};

impl Accounts {
    /// Reports the periods of a volume, and returns once they are on disk. Call it again after a failure.
    pub async fn rent(&self, volume: TaskId, rental: Rental, periods: Vec<RentalPeriod>) -> Result<(), ApiError> {
        self.decide(Decision::Rent(volume, rental, periods)).await
    }

    /// Stores the name of a volume and the user who created it, for its receipts.
    pub async fn label_volume(&self, volume: TaskId, name: &str, user: &str) -> Result<(), ApiError> {
        let stored = crate::labels::note_volume(&self.store.records, volume, name, user).await;
        stored.map_err(|error| ApiError::new(Code::Internal, format!("failed to store the volume's name: {error}")))
    }

    /// Stores that a volume has moved and got the id `successor`, whose total then includes its rent so far.
    pub async fn label_move(&self, volume: TaskId, successor: TaskId) -> Result<(), ApiError> {
        let stored = crate::labels::note_move(&self.store.records, volume, successor).await;
        stored.map_err(|error| ApiError::new(Code::Internal, format!("failed to store the volume's move: {error}")))
    }
}
