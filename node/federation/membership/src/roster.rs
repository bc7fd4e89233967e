//! Propagates the registry's member list to the mesh's roster and to subscribers. A suspension or expulsion with enough
//! votes applies immediately, even before the registry commits it.
//!
//! A new replica replays the federation's history, whose early member lists lack today's leader. So the roster in
//! `membership.json` stays in effect until the replica has applied its own admission. That file then follows the
//! registry, so that a node that loses its replica still knows whom to contact.

use crate::join::{Membership, MembershipError};
use crate::proposals::MemberStatuses;
use consensus_base::time::Timestamp;
use consensus_raft::RegistryHandle;
use consensus_registry::{MemberRecord, Standing};
use cpi::ids::MemberId;
use node_mesh::{MeshHandle, RosterEntry};
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Interval for checking key expiry if nothing else changes.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Watch on all members, including expelled ones, with voted statuses applied. Updates whenever a member changes.
pub type Members = watch::Receiver<Arc<Vec<MemberRecord>>>;

/// Starts following the registry. Any state already applied is in effect when this returns. If the replica has not
/// applied its own admission, the caller must have given `mesh` the saved roster.
pub fn follow(
    registry: RegistryHandle,
    mesh: MeshHandle,
    mut statuses: MemberStatuses,
    stop: CancellationToken,
) -> (Members, tokio::task::JoinHandle<()>) {
    let (sender, members) = watch::channel(Arc::new(Vec::new()));
    let mut applied = registry.watch_applied();
    let mut seen = None;
    applied.mark_unchanged();
    refresh(&registry, &mesh, &mut statuses, &sender, &mut seen);
    let task = background::spawn("roster", async move {
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = applied.changed() => if changed.is_err() { return },
                changed = statuses.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(EXPIRY_CHECK_INTERVAL) => {}
            }
            refresh(&registry, &mesh, &mut statuses, &sender, &mut seen);
        }
    });
    (members, task)
}

/// Saves the mesh's roster in `membership.json` whenever `members` changes, until `stop` is cancelled.
pub async fn save(data_dir: PathBuf, mesh: MeshHandle, mut members: Members, stop: CancellationToken) {
    loop {
        members.mark_unchanged();
        let (data_dir, roster) = (data_dir.clone(), mesh.roster());
        let saved = spawn_blocking(move || -> Result<(), MembershipError> {
            let saved = Membership::load(&data_dir)?;
            if saved.roster == roster { Ok(()) } else { Membership { roster, ..saved }.store(&data_dir) }
        });
        if let Ok(Err(error)) = saved.await {
            tracing::warn!(%error, "failed to save the roster");
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = members.changed() => if changed.is_err() { return },
        }
    }
}

/// Inputs of the current roster: the members' revision, the statuses set by votes, the next key expiry, and
/// whether the replica has applied its admission.
type RosterInputs = (u64, Arc<BTreeMap<MemberId, Standing>>, Option<Timestamp>, bool);

fn refresh(
    registry: &RegistryHandle,
    mesh: &MeshHandle,
    statuses: &mut MemberStatuses,
    sender: &watch::Sender<Arc<Vec<MemberRecord>>>,
    seen: &mut Option<RosterInputs>,
) {
    // Checked first: the state that is read afterwards is at least as new.
    let is_admitted = registry.has_applied_admission();
    let reader = registry.reader();
    let Some(summary) = reader.summary() else { return };
    let by_votes = Arc::clone(&statuses.borrow_and_update());
    // Registry time advances only on writes, so also consult the wall clock.
    let now = summary.time.max(node_api::time::now());
    if let Some((revision, votes, expiry, was_admitted)) = &*seen
        && *was_admitted == is_admitted
        && *revision == summary.members_revision
        && *votes == by_votes
        && expiry.is_none_or(|at| now < at)
    {
        return;
    }
    let mut members = reader.members();
    for record in &mut members {
        if let Some(status) = by_votes.get(&record.member) {
            record.standing = record.standing.max(*status);
        }
    }
    let (mut roster, expelled) = split(&members, now);
    if !is_admitted {
        // An expulsion is final, so even an old state is right about it.
        roster = mesh.roster();
        roster.retain(|entry| !entry.transport_keys.iter().any(|key| expelled.contains(key)));
    }
    let ends = members.iter().flat_map(|record| &record.transport_keys).filter_map(|span| span.until);
    let expiry = ends.filter(|until| now < *until).min();
    tracing::info!(members = roster.len(), expelled = expelled.len(), "roster updated");
    mesh.set_roster_and_expelled(roster, expelled);
    sender.send_replace(Arc::new(members));
    *seen = Some((summary.members_revision, by_votes, expiry, is_admitted));
}

/// Returns the roster with the transport keys valid at `now`, and all keys of expelled members.
fn split(members: &[MemberRecord], now: Timestamp) -> (Vec<RosterEntry>, Vec<[u8; 32]>) {
    let (mut roster, mut expelled) = (Vec::new(), Vec::new());
    for record in members {
        let spans = record.transport_keys.iter();
        if record.standing == Standing::Expelled {
            expelled.extend(spans.map(|span| span.key));
        } else {
            let good = spans.filter(|span| span.until.is_none_or(|until| now < until));
            roster.push(RosterEntry {
                member: record.member,
                region: record.place.region.clone(),
                transport_keys: good.map(|span| span.key).collect(),
                addresses: record.addresses.clone(),
            });
        }
    }
    (roster, expelled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_registry::KeySpan;
    use cpi::resource::RegionPlace;

    #[test]
    fn a_replaced_key_leaves_the_roster_when_it_expires() {
        let place = RegionPlace { region: "r1".parse().unwrap(), city: "G110100".to_owned(), country: "CN".to_owned() };
        let replaced = KeySpan { key: [1; 32], until: Some(Timestamp(1_000)) };
        let mut member = MemberRecord {
            member: MemberId(1),
            revision: 2,
            place,
            transport_keys: vec![KeySpan { key: [2; 32], until: None }, replaced],
            signing_keys: Vec::new(),
            addresses: Vec::new(),
            enterprises: Vec::new(),
            standing: Standing::Active,
            standing_reason: String::new(),
            standing_changes: 0,
            raft_id: 1,
            admitted_at: Timestamp(1),
            admitted_by: MemberId(1),
        };
        let keys = |member: &MemberRecord, now| {
            split(std::slice::from_ref(member), Timestamp(now)).0[0].transport_keys.clone()
        };
        assert_eq!(keys(&member, 999), [[2; 32], [1; 32]]);
        assert_eq!(keys(&member, 1_000), [[2; 32]]);
        member.standing = Standing::Expelled;
        assert_eq!(split(&[member], Timestamp(1_000)).1, [[2; 32], [1; 32]], "an expelled member's keys stay refused");
    }
}
