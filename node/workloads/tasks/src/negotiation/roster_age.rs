//! Notifies the negotiator when the member list is stale. A partitioned region would otherwise serve expelled members
//! indefinitely; instead it accepts only its own tasks until it reaches the registry again.

use super::NegotiationHandle;
use consensus_core::negotiation::Input;
use consensus_raft::RegistryHandle;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Polling interval; no event triggers this check.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Until `stop` is cancelled, restricts this region to its own tasks while the last registry contact is older than
/// `age_max`.
pub async fn watch(
    registry: RegistryHandle,
    negotiation: NegotiationHandle,
    age_max: Duration,
    stop: CancellationToken,
) {
    let negotiation = &negotiation;
    let notify = |own_only| async move { negotiation.feed(Input::OwnOnly(own_only)).await.is_ok() };
    stop.run_until_cancelled(follow(|| registry.freshness().age_ms, notify, age_max)).await;
}

/// Calls `notify` on each change between stale and fresh. `notify` returns whether the change was delivered.
async fn follow<F: Future<Output = bool>>(
    age_ms: impl Fn() -> Option<u64>,
    mut notify: impl FnMut(bool) -> F,
    age_max: Duration,
) {
    // Count from startup: until the first contact, the node uses the member list from its disk.
    let (mut contact, mut own_only) = (Instant::now(), false);
    let mut timer = tokio::time::interval(POLL_INTERVAL);
    loop {
        timer.tick().await;
        contact = last_contact(contact, Instant::now(), age_ms());
        let too_old = contact.elapsed() > age_max;
        // If the driver is busy, retry at the next poll.
        if too_old != own_only && notify(too_old).await {
            own_only = too_old;
            match own_only {
                true => tracing::warn!("no recent contact with the registry; refusing tasks from other regions"),
                false => tracing::info!("contact with the registry restored; accepting tasks from other regions"),
            }
        }
    }
}

/// Returns the time of the last registry contact. A leader that lost its quorum reports no age, so `before` is kept.
fn last_contact(before: Instant, now: Instant, age_ms: Option<u64>) -> Instant {
    let contact = age_ms.and_then(|age_ms| now.checked_sub(Duration::from_millis(age_ms)));
    contact.map_or(before, |contact| contact.max(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_region_accepts_only_its_own_tasks_while_the_member_list_is_stale() {
        let (start, mut changes) = (Instant::now(), Vec::new());
        let age_ms = || (!(35..200).contains(&start.elapsed().as_secs())).then_some(0);
        let notify = |own_only| {
            changes.push((start.elapsed().as_secs(), own_only));
            // busy the first time
            std::future::ready(changes.len() > 1)
        };
        let _ = tokio::time::timeout(Duration::from_secs(400), follow(age_ms, notify, Duration::from_secs(65))).await;
        assert_eq!(changes, [(100, true), (110, true), (200, false)]);
    }

    #[test]
    fn staleness_counts_from_the_last_contact_not_the_last_poll() {
        let start = Instant::now();
        let after = |s| start + Duration::from_secs(s);
        assert_eq!(last_contact(start, after(100), Some(1_000)), after(99));
        assert_eq!(last_contact(after(99), after(200), Some(101_000)), after(99), "there was no newer contact");
        assert_eq!(last_contact(after(99), after(200), None), after(99), "a leader without its quorum");
        assert_eq!(last_contact(start, after(10), Some(60_000)), start, "never earlier than it was known");
    }
}
