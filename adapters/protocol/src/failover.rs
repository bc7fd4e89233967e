//! How plugins, workers and runners follow a takeover: which addresses they dial, and which generation they accept.

pub use crate::wire::proto::Announcement;
use adapter_contract::sync::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// Maximum number of announced addresses that are kept.
const ADDRESSES_MAX: usize = 8;
/// The head start of each address over the next, and the pause between two attempts at one address.
const PAUSE: Duration = Duration::from_millis(500);

/// A node announced a lower generation than another node of its region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node has generation {announced}, and was replaced by generation {seen}")]
pub struct OldGeneration {
    announced: u64,
    seen: u64,
}

/// What a client knows about the nodes of its region.
#[derive(Debug, Clone)]
pub struct KnownNodes {
    configured: Vec<String>,
    latest: Announcement,
    /// The address of the latest connection.
    used: Option<String>,
}

impl KnownNodes {
    /// Starts with the `configured` addresses, which are never forgotten.
    pub fn new(configured: Vec<String>) -> Self {
        Self { configured, latest: Announcement::default(), used: None }
    }

    /// The announcement that was accepted last.
    pub fn latest(&self) -> &Announcement {
        &self.latest
    }

    /// Takes over an announcement, and returns whether it differs from the previous one.
    ///
    /// Generation 0 is always accepted: it comes from a node that has no standby, as after a restore from a backup.
    pub fn accept(&mut self, mut announcement: Announcement) -> Result<bool, OldGeneration> {
        if (1..self.latest.generation).contains(&announcement.generation) {
            return Err(OldGeneration { announced: announcement.generation, seen: self.latest.generation });
        }
        announcement.addresses.truncate(ADDRESSES_MAX);
        let is_new = announcement != self.latest;
        self.latest = announcement;
        Ok(is_new)
    }

    /// Records a connection to `address`. Once that has ended, the other addresses are the better guess.
    pub fn connected(&mut self, address: &str) {
        self.used = Some(address.to_owned());
    }

    /// The addresses in the order in which to dial them.
    ///
    /// That of the latest connection is always among them. A node that has taken over announces none once its
    /// predecessor is removed, and only that predecessor may be configured.
    pub fn addresses(&self) -> Vec<String> {
        let mut addresses = Vec::new();
        for address in self.configured.iter().chain(&self.latest.addresses).chain(&self.used) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        if let Some(used) = addresses.iter().position(|address| Some(address) == self.used.as_ref()) {
            addresses.rotate_left(used + 1);
        }
        addresses
    }
}

/// Returns the first connection that `connect` makes to one of `addresses`, with its address.
///
/// A single address gets one attempt. Several are tried concurrently and repeatedly, so that a machine that is gone does
/// not delay the connection to the one that takes over.
///
/// # Errors
/// No connection was made `within` the time. The text has the latest failure at each address.
pub async fn connect_any<T, F: Future<Output = Result<T, String>>>(
    addresses: Vec<String>,
    within: Duration,
    connect: impl Fn(String) -> F,
) -> Result<(String, T), String> {
    let (failures, repeats) = (Mutex::new(BTreeMap::new()), addresses.len() > 1);
    let (mut attempts, mut delay) = (Vec::new(), Duration::ZERO);
    for address in addresses {
        lock(&failures).insert(address.clone(), "the connection timed out".to_owned());
        let (connect, failures) = (&connect, &failures);
        attempts.push(Box::pin(async move {
            tokio::time::sleep(delay).await;
            loop {
                let why = match connect(address.clone()).await {
                    Ok(connection) => return Some((address, connection)),
                    Err(why) => why,
                };
                lock(failures).insert(address.clone(), why);
                if !repeats {
                    return None;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }));
        delay += PAUSE;
    }
    if attempts.is_empty() {
        return Err("no address is known".to_owned());
    }
    let first = tokio::time::timeout(within, futures::future::select_all(attempts)).await;
    let connected = first.ok().and_then(|(connected, _, _)| connected);
    connected.ok_or_else(|| {
        let failures = lock(&failures);
        failures.iter().map(|(address, why)| format!("{address}: {why}")).collect::<Vec<_>>().join("; ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    fn texts(addresses: &[&str]) -> Vec<String> {
        addresses.iter().map(|address| (*address).to_owned()).collect()
    }

    fn announcement(generation: u64, addresses: &[&str]) -> Announcement {
        Announcement { generation, addresses: texts(addresses) }
    }

    #[test]
    fn an_old_generation_changes_nothing() {
        let mut nodes = KnownNodes::new(texts(&["a"]));
        assert_eq!(nodes.accept(announcement(2, &["a", "b"])), Ok(true));
        assert_eq!(nodes.accept(announcement(2, &["a", "b"])), Ok(false));
        assert_eq!(nodes.accept(announcement(1, &["c"])), Err(OldGeneration { announced: 1, seen: 2 }));
        assert_eq!(nodes.addresses(), ["a", "b"]);
    }

    #[test]
    fn a_restored_node_starts_the_generations_again() {
        let mut nodes = KnownNodes::new(texts(&["a"]));
        for generation in [5, 0, 1] {
            assert_eq!(nodes.accept(announcement(generation, &[])), Ok(true));
        }
    }

    #[test]
    fn the_address_of_a_lost_connection_is_dialled_last_and_a_removed_standby_is_forgotten() {
        let mut nodes = KnownNodes::new(texts(&["a"]));
        nodes.accept(announcement(1, &["a", "b"])).unwrap();
        nodes.connected("a");
        assert_eq!(nodes.addresses(), ["b", "a"]);
        nodes.connected("b");
        assert_eq!(nodes.addresses(), ["a", "b"]);
        nodes.connected("a");
        nodes.accept(announcement(1, &[])).unwrap();
        assert_eq!(nodes.addresses(), ["a"]);
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hold_up_one_that_opens_later() {
        let refusals = AtomicU32::new(0);
        let connect = |address: String| {
            let refusals = &refusals;
            async move {
                if address == "gone" {
                    std::future::pending::<()>().await;
                }
                if refusals.fetch_add(1, Ordering::Relaxed) == 0 { Err("refused".to_owned()) } else { Ok(()) }
            }
        };
        let connected = connect_any(texts(&["gone", "standby"]), Duration::from_secs(60), connect).await;
        assert_eq!(connected, Ok(("standby".to_owned(), ())));
    }

    #[tokio::test]
    async fn a_single_address_is_tried_once() {
        let refuse = |_: String| async { Err::<(), _>("refused".to_owned()) };
        assert_eq!(connect_any(texts(&["a"]), Duration::from_secs(3600), refuse).await, Err("a: refused".to_owned()));
    }
}
