//! The week in which members still run 0.5.0, and this node exchanges no message about a task with them.
//!
//! To 0.5.0 an upgraded node is silent, so it would freeze that node's runs or place them again. This node therefore keeps
//! announcing a planned stop to it, in the bytes of 0.5.0. That extends its leases and renews its wait for this node's
//! runs. The negotiator waits in the same way for the members that [`Boundary::late_members`] names.
//!
//! No request of 0.5.0 is served here. Each gets the error in [`RETIRED`], which its CLI and its log show. Only two
//! things are read from its frames:
//!
//! - Who holds a run in this region, and whether the run is still wanted. An unwanted one would go on, unbilled, until
//!   the holder's upgrade. This node asks the holder to renew its runs, and the response lists those that it has given
//!   up. The request also keeps a cancelled task open there, so that its log and last checkpoint are collected later.
//! - Its incarnation, because it may be unable to resume its tasks after a restart.

#[cfg(test)]
mod tests;

use crate::last_migration;
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::release::Release;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Adopt, LateRuns, Message};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{Epoch, MemberId};
use cpi::run::RunId;
use node_mesh::{MeshError, MeshHandle, Retired, StreamClass};
use node_storage::{Table, tables};
use std::collections::BTreeSet;

/// How long after its migration a node waits. Then a provider of 0.5.0 discards the results of an ended run anyway.
const WAIT_MS: u64 = 7 * 86_400_000;
const FORMAT_OF_0_5: u32 = 5;
const NEGOTIATION: &str = "/causeway/negotiation/1.0.0";

/// What this node announces to 0.5.0. Without the capability `extensions`, it prefers other custodians for new tasks.
pub const RETIRED: Retired = Retired {
    capabilities: &["catalogue", "charging", "folder-manifests", "monthly-egress", "planned-stops"],
    protocols: &[
        (NEGOTIATION, StreamClass::Negotiation),
        ("/causeway/custody/1.0.0", StreamClass::Custody),
        ("/causeway/run_events/1.0.0", StreamClass::RunEvents),
        ("/causeway/logs/1.0.0", StreamClass::Logs),
        ("/causeway/bulk/1.0.0", StreamClass::Bulk),
    ],
    refusal: "that region runs Causeway 0.6, and this one an earlier release; its runs continue, and this region's \
              operator must upgrade within a week",
};

/// The members that have been connected with a later release than 0.5.0.
const UPGRADED: Table<MemberId, ()> = Table::versioned::<1>(tables::MIGRATION).under(b"member/");

node_storage::stored_tables!(json: UPGRADED);

/// This node's side of the wait.
#[derive(Clone)]
pub struct Boundary {
    records: Records,
    mesh: MeshHandle,
    /// From then on, a late member counts as lost.
    pub deadline: Timestamp,
}

impl Boundary {
    /// `None` if the records are not from 0.5.0 or earlier, so that they have no run in common with such a member.
    pub fn open(records: &Records, mesh: &MeshHandle) -> Result<Option<Self>, StoreError> {
        let migration = last_migration(records)?.filter(|migration| migration.from_format <= FORMAT_OF_0_5);
        let deadline = migration.map(|migration| Timestamp(migration.at.0 + WAIT_MS));
        Ok(deadline.map(|deadline| Self { records: records.clone(), mesh: mesh.clone(), deadline }))
    }

    /// Those of `members` that ran 0.5.0 when they were last connected, or have not been connected since the migration.
    pub async fn late_members(&self, members: Vec<MemberId>) -> Result<BTreeSet<MemberId>, StoreError> {
        let connected = self.mesh.watch_greeted().borrow().clone();
        let mut late = BTreeSet::new();
        let mut batch = RecordBatch::default();

        for member in members.into_iter().filter(|member| *member != self.mesh.me()) {
            let was_upgraded = UPGRADED.contains(&self.records, &member)?;
            let is_upgraded = connected.get(&member).map_or(was_upgraded, |release| *release >= Release::BASELINE);
            match (was_upgraded, is_upgraded) {
                (false, true) => UPGRADED.put(&mut batch, &member, &()),
                // It has been restored from an earlier backup.
                (true, false) => UPGRADED.delete(&mut batch, &member),
                _ => {}
            }
            if !is_upgraded {
                late.insert(member);
            }
        }

        if !batch.is_empty() {
            self.records.commit(batch).await?;
        }
        Ok(late)
    }

    /// Makes a late member wait for this node for 12 hours more, and reminds it of `runs`.
    pub async fn notify(&self, member: MemberId, runs: &LateRuns) -> Result<(), MeshError> {
        self.mesh.send_retired(member, NEGOTIATION, &frames(runs)).await
    }
}

/// A negotiation frame of 0.5.0 is this version, a list of encoded messages, an optional signature, and then its tags,
/// if it has any. A message is this version, the number of its variant, and its fields.
const FRAME_VERSION: u8 = 3;
const FRAME_BYTES_MAX: usize = 256 << 10;
const RUNS_PER_FRAME: usize = 512;
const UNSIGNED: Option<Bytes> = None;
const ADOPT_VARIANT: u32 = 7;
const CANCEL_VARIANT: u32 = 8;
const RENEW_VARIANT: u32 = 13;
const RENEWED_VARIANT: u32 = 14;

/// The same for a custody frame, which is only a list of messages.
const CUSTODY_VERSION: u8 = 2;
const BEAT_VARIANT: u32 = 0;

/// No incarnation has this number, so this node's first renewal after the member's upgrade ends the stop.
const INCARNATION: u64 = u64::MAX;

/// The notice is last, because it applies only to the leases and the runs that the member has for this node by then.
fn frames(runs: &LateRuns) -> Vec<Bytes> {
    let adoptions = runs.adoptions.chunks(RUNS_PER_FRAME).map(adoptions);
    let renewals = runs.leased.chunks(RUNS_PER_FRAME).map(renewal);
    adoptions.chain(renewals).chain([stop_notice()]).collect()
}

fn stop_notice() -> Bytes {
    const STOPPING_TAG: u16 = 32;
    const IS_CRITICAL: bool = false;
    const STOP_MS: u64 = 12 * 3_600_000;

    let stop = codec::encode_unversioned(&(INCARNATION, STOP_MS)).expect("plain fields");
    let tags = (1_u8, STOPPING_TAG, IS_CRITICAL, stop);
    encoded(&(Vec::<Bytes>::new(), UNSIGNED, tags))
}

fn adoptions(adoptions: &[Adopt]) -> Bytes {
    let message = |adopt: &Adopt| encoded(&(ADOPT_VARIANT, adopt.attempt, adopt.epoch, &adopt.custodians, adopt.stop));
    let messages: Vec<Bytes> = adoptions.iter().map(message).collect();
    encoded(&(messages, UNSIGNED))
}

fn renewal(runs: &[RunId]) -> Bytes {
    const ROUND: u64 = 0;
    const IS_COMPLETE: bool = false;

    let message = encoded(&(RENEW_VARIANT, ROUND, INCARNATION, runs, IS_COMPLETE));
    encoded(&(vec![message], UNSIGNED))
}

/// The adoptions and cancellations in a negotiation frame of 0.5.0. A superseded run counts as cancelled.
pub fn orders(frame: &[u8]) -> Vec<Message> {
    let messages: Vec<Bytes> = head(FRAME_VERSION, frame).unwrap_or_default();
    messages.iter().filter_map(|message| orders_in(message)).flatten().filter(Message::is_bounded).collect()
}

fn orders_in(message: &[u8]) -> Option<Vec<Message>> {
    match head::<u32>(FRAME_VERSION, message)? {
        ADOPT_VARIANT => {
            let (_, attempt, epoch, custodians, stop) =
                head::<(u32, RunId, Epoch, Vec<MemberId>, bool)>(FRAME_VERSION, message)?;
            Some(vec![Message::Adopt(Adopt { attempt, epoch, custodians, stop, cancelled_ms_ago: 0 })])
        }
        CANCEL_VARIANT => {
            let (_, run) = head::<(u32, RunId)>(FRAME_VERSION, message)?;
            Some(vec![Message::Cancel(run)])
        }
        RENEWED_VARIANT => {
            let (_, _round, superseded) = head::<(u32, u64, Vec<RunId>)>(FRAME_VERSION, message)?;
            Some(superseded.into_iter().map(Message::Cancel).collect())
        }
        _ => None,
    }
}

/// The sender's incarnation, if a custody frame of 0.5.0 has a heartbeat.
pub fn incarnation(frame: &[u8]) -> Option<u64> {
    let messages: Vec<Bytes> = head(CUSTODY_VERSION, frame)?;
    let mut heads = messages.iter().filter_map(|message| head::<(u32, u64)>(CUSTODY_VERSION, message));
    heads.find_map(|(variant, incarnation)| (variant == BEAT_VARIANT).then_some(incarnation))
}

/// Decodes the first fields of `bytes`.
fn head<T: serde::de::DeserializeOwned>(version: u8, bytes: &[u8]) -> Option<T> {
    codec::decode_head(version, bytes, FRAME_BYTES_MAX).ok().map(|(fields, _)| fields)
}

fn encoded(value: &impl serde::Serialize) -> Bytes {
    codec::encode(FRAME_VERSION, value).expect("plain fields").into()
}
