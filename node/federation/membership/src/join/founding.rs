//! `causeway init`: creates a new federation's genesis record and first member.

use super::{InitError, Membership, RosterSeed};
use consensus_base::envelope::Federation;
use consensus_base::time::Timestamp;
use consensus_registry::Genesis;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use node_identity::Identity;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// Parameters for founding a federation.
#[derive(Debug, Clone)]
pub struct Founding {
    /// The federation's name.
    pub name: String,
    /// The founder's region and location.
    pub place: RegionPlace,
    /// Where the founder listens, as multiaddrs.
    pub addresses: Vec<String>,
    /// Enterprise codes that it may register under.
    pub enterprises: Vec<String>,
    /// The founding time.
    pub now: Timestamp,
}

/// Founds a federation in `data_dir`: creates the keys, the genesis record and the membership file. The node appends
/// the genesis record to its Raft log on first start.
///
/// The membership file is written last, so founding can be retried after a crash.
///
/// # Errors
/// [`InitError::Exists`] if the node is already a member of a federation or has registry data.
pub fn found(data_dir: &Path, founding: Founding) -> Result<Membership, InitError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(data_dir)
        .map_err(|source| InitError::Folder { path: data_dir.to_owned(), source })?;
    for path in [Membership::path(data_dir), data_dir.join("registry"), data_dir.join("records")] {
        if path.exists() {
            return Err(InitError::Exists { path });
        }
    }
    let identity = Identity::load_or_create(&data_dir.join("keys"))?;
    let genesis = Genesis {
        name: founding.name,
        founded_at: founding.now,
        nonce: rand::random(),
        place: founding.place,
        transport_key: identity.transport_key(),
        signing_key: identity.signing_public(),
        addresses: founding.addresses,
        enterprises: founding.enterprises,
    };
    let member = MemberId(1);
    let membership = Membership {
        member,
        raft_id: 1,
        federation: Federation { id: genesis.federation_id(), epoch: 0 },
        roster: vec![RosterSeed {
            member,
            region: genesis.place.region.clone(),
            transport_keys: vec![genesis.transport_key],
            addresses: genesis.addresses.clone(),
        }],
        genesis,
    };
    crate::first_start::permit(data_dir).map_err(|source| InitError::Folder { path: data_dir.to_owned(), source })?;
    membership.store(data_dir)?;
    Ok(membership)
}
