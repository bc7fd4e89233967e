//! The week in which members still run 0.5.0, and this node exchanges no message about a task with them.
//!
//! To 0.5.0 an upgraded node is silent, so it would freeze that node's runs or place them again. This node therefore keeps
//! announcing a planned stop to it, in the bytes of 0.5.0. That extends its leases and renews its wait for this node's
//! runs. The negotiator waits in the same way for the members that [`Boundary::late_members`] names.
//!
//! No request of 0.5.0 is served here. Each gets the error in [`RETIRED`], which its CLI and its log show. Of its
//! messages only cancellations are read, because the run would otherwise go on, unbilled, until the origin's upgrade.

use crate::last_migration;
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::release::Release;
use consensus_base::time::Timestamp;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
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

    /// Makes a late member wait for this node for 12 hours more, and stop the `cancelled` runs.
    pub async fn notify(&self, member: MemberId, cancelled: &[RunId]) -> Result<(), MeshError> {
        let frames: Vec<Bytes> = [stop_notice()].into_iter().chain(cancelled.chunks(512).map(cancellations)).collect();
        self.mesh.send_retired(member, NEGOTIATION, &frames).await
    }
}

/// A frame of 0.5.0 is this version, a list of encoded messages, an optional signature, and then its tags, if it has any.
const FRAME_VERSION: u8 = 3;
const FRAME_BYTES_MAX: usize = 256 << 10;
const UNSIGNED: Option<Bytes> = None;
const CANCEL_VARIANT: u32 = 8;

fn stop_notice() -> Bytes {
    const STOPPING_TAG: u16 = 32;
    const IS_CRITICAL: bool = false;
    // No incarnation has this number, so this node's first renewal after the member's upgrade ends the stop.
    const INCARNATION: u64 = u64::MAX;
    const STOP_MS: u64 = 12 * 3_600_000;

    let stop = codec::encode_unversioned(&(INCARNATION, STOP_MS)).expect("plain fields");
    let tags = (1_u8, STOPPING_TAG, IS_CRITICAL, stop);
    encoded(&(Vec::<Bytes>::new(), UNSIGNED, tags))
}

fn cancellations(runs: &[RunId]) -> Bytes {
    let messages: Vec<Bytes> = runs.iter().map(|run| encoded(&(CANCEL_VARIANT, run))).collect();
    encoded(&(messages, UNSIGNED))
}

/// The runs that a negotiation frame of 0.5.0 cancels.
pub fn cancelled_runs(frame: &[u8]) -> Vec<RunId> {
    let messages: Vec<Bytes> = first_field(frame).unwrap_or_default();
    let heads = messages.iter().filter_map(|message| first_field::<(u32, RunId)>(message));
    heads.filter_map(|(variant, run)| (variant == CANCEL_VARIANT).then_some(run)).collect()
}

fn first_field<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode_head(FRAME_VERSION, bytes, FRAME_BYTES_MAX).ok().map(|(field, _)| field)
}

fn encoded(value: &impl serde::Serialize) -> Bytes {
    codec::encode(FRAME_VERSION, value).expect("plain fields").into()
}
