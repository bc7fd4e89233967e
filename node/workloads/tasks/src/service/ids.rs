//! Task ids: 6 bytes of time, 4 bytes of the origin's member id, and 6 random bytes.

use super::now_ms;
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};

pub(crate) fn new_id(me: MemberId) -> [u8; 16] {
    let mut id: [u8; 16] = rand::random();
    id[..6].copy_from_slice(&now_ms().to_be_bytes()[2..]);
    id[6..10].copy_from_slice(&(me.0 as u32).to_be_bytes());
    // The first bit stays 0, as in the id's text form.
    id
}

/// When [`new_id`] generated an id.
pub(crate) fn time_of_id(id: TaskId) -> Timestamp {
    Timestamp((u128::from_be_bytes(id.0) >> 80) as u64)
}

/// Extracts the origin from a task id. Only a hint: ids from earlier releases have random bytes there.
pub fn origin_of_id(id: TaskId) -> MemberId {
    let [.., a, b, c, d, _, _, _, _, _, _] = id.0;
    MemberId(u64::from(u32::from_be_bytes([a, b, c, d])))
}
