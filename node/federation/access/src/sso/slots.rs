//! Limits the logins that wait for the provider at once, so that a slow provider or one client cannot tie up the node.

use node_api::problem::{ApiError, Code};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};

const PER_CLIENT_MAX: usize = 16;
const TOTAL_MAX: usize = 512;

/// The client of each request in flight.
#[derive(Default)]
pub(super) struct Slots(Mutex<Vec<Option<IpAddr>>>);

/// Counts a request until dropped.
pub(super) struct Slot<'a>(&'a Slots, Option<IpAddr>);

impl Slots {
    pub fn take(&self, address: Option<IpAddr>) -> Result<Slot<'_>, ApiError> {
        // One IPv6 host can use a whole /64.
        let client = address.map(|address| match address {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        });
        let mut taken = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if taken.len() >= TOTAL_MAX || taken.iter().filter(|other| **other == client).count() >= PER_CLIENT_MAX {
            return Err(ApiError::new(Code::Busy, "too many logins are waiting for the identity provider"));
        }
        taken.push(client);
        Ok(Slot(self, client))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut taken = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = taken.iter().position(|client| *client == self.1) {
            taken.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_network_cannot_take_the_slots_of_another() {
        let slots = Slots::default();
        let take = |address: &str| slots.take(Some(address.parse().unwrap()));
        let held: Vec<_> = (0..PER_CLIENT_MAX).map(|host| take(&format!("2001:db8::{host}")).unwrap()).collect();
        assert!(take("2001:db8::ffff").is_err());
        assert!(take("2001:db8:0:1::1").is_ok());
        drop(held);
        assert!(take("2001:db8::ffff").is_ok());
    }
}
