//! Durable operations on machines: the driver for the sans-IO state machine, its storage and its notifications.
//!
//! `driver` persists records, then calls and polls backends. `rows` stores the records and queues their webhook
//! requests, `callback` receives hints from platforms, and `ended` orders records for eviction.

mod callback;
mod driver;
mod ended;
mod rows;
pub mod service;

pub use callback::TOKEN_BYTES_MIN;
pub use driver::{BeginError, OperationHandle, OperationParts, start};
pub use node_webhook::{Notify, SIGNATURE_HEADER, TIMESTAMP_HEADER, sign};
pub use rows::{OperationRows, OperationRowsError};

use adapter_contract::contract::RunKey;
use adapter_contract::resources::{Resource, ResourceState};
use consensus_core::operation::{Observation, ObservedState};
use cpi::ids::{Epoch, Fence, MemberId, TaskId};

/// Maximum stored length of a machine's handle or of one address.
const TEXT_CHARS_MAX: usize = 1_024;
/// Maximum addresses stored per machine.
const ADDRESSES_MAX: usize = 64;

/// Returns the key that identifies an operation's reservation on the platform. No task has this id.
pub fn reservation_key(resource: TaskId) -> RunKey {
    RunKey { task: resource, fence: Fence { epoch: Epoch { counter: 1, member: MemberId(0) }, attempt: 1 } }
}

/// Converts a backend's resource report to the state machine's observation.
///
/// Truncates it to fit in a row, because a row too long to decode would prevent the node from starting.
pub fn sight(resource: Resource) -> Observation {
    let addresses = resource.addresses.into_iter().filter(|address| address.len() <= TEXT_CHARS_MAX);
    Observation {
        state: match resource.state {
            ResourceState::Pending => ObservedState::Pending,
            ResourceState::Ready => ObservedState::Ready,
            ResourceState::Stopped => ObservedState::Stopped,
            ResourceState::Released => ObservedState::Released,
            ResourceState::Failed(reason) => ObservedState::Failed(reason),
        },
        has: resource.has,
        handle: resource.handle.chars().take(TEXT_CHARS_MAX).collect(),
        addresses: addresses.take(ADDRESSES_MAX).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::resources::ResourceTag;
    use cpi::resource::Quantity;

    #[test]
    fn a_machine_with_oversized_addresses_fits_in_a_row() {
        let seen = sight(Resource {
            tag: ResourceTag(TaskId([1; 16])),
            state: ResourceState::Ready,
            handle: "h".repeat(60_000),
            has: Quantity::default(),
            addresses: [vec!["x".repeat(60_000), "10.0.0.1".to_owned()], vec!["a".repeat(1_000); 4_000]].concat(),
        });
        assert_eq!((seen.handle.len(), seen.addresses.len(), seen.addresses[0].as_str()), (1_024, 64, "10.0.0.1"));
    }
}
