//! `membership.json`: this node's member id and federation. Written atomically on joining, and rewritten by a recovery
//! and when the roster changes; the registry has all other membership data.

use super::MembershipError;
use consensus_base::codec;
use consensus_base::envelope::Federation;
use consensus_registry::Genesis;
use cpi::ids::{MemberId, RegionName};
use serde::{Deserialize, Serialize};
use std::io::Write as _;
use std::path::{Path, PathBuf};

const FILE: &str = "membership.json";
const FILE_BYTES_MAX: u64 = 8 << 20;
const GENESIS_VERSION: u8 = 1;
const GENESIS_BYTES_MAX: usize = 256 << 10;

pub use node_mesh::RosterEntry as RosterSeed;

/// Which member of which federation this node is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// Its member id.
    pub member: MemberId,
    /// Its initial Raft id. The registry assigns a new one if the log is lost.
    pub raft_id: u64,
    /// The federation and its epoch when it was admitted.
    pub federation: Federation,
    /// The federation's genesis record.
    pub genesis: Genesis,
    /// The last known members, used until the replica has applied its own admission.
    pub roster: Vec<RosterSeed>,
}

/// The human-readable file format.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MembershipFile {
    version: u32,
    member: MemberId,
    raft_id: u64,
    federation_name: String,
    federation_id: String,
    federation_epoch: u64,
    genesis: String,
    roster: Vec<SeedEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SeedEntry {
    member: MemberId,
    region: RegionName,
    transport_keys: Vec<String>,
    addresses: Vec<String>,
}

impl Membership {
    /// Whether this node founded the federation.
    pub fn is_founder(&self) -> bool {
        self.member == MemberId(1)
    }

    /// Path of the membership file in `data_dir`.
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(FILE)
    }

    /// Reads and validates the membership file.
    ///
    /// # Errors
    /// [`MembershipError`]; `Missing` before `init` or `member join`.
    pub fn load(data_dir: &Path) -> Result<Self, MembershipError> {
        use std::io::Read as _;
        let path = Self::path(data_dir);
        let io = |source| MembershipError::Io { path: path.clone(), source };
        let file = match std::fs::File::open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(MembershipError::Missing { path });
            }
            opened => opened.map_err(io)?,
        };
        let mut text = String::new();
        file.take(FILE_BYTES_MAX).read_to_string(&mut text).map_err(io)?;
        Self::parse(&text).map_err(|reason| MembershipError::Damaged { path: path.clone(), reason })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let written: MembershipFile = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if written.version != 1 {
            return Err(format!("unsupported version {}", written.version));
        }
        let bytes = data_encoding::BASE64.decode(written.genesis.as_bytes()).map_err(|error| error.to_string())?;
        let genesis: Genesis =
            codec::decode(GENESIS_VERSION, &bytes, GENESIS_BYTES_MAX).map_err(|error| error.to_string())?;
        let id = genesis.federation_id();
        if data_encoding::HEXLOWER.encode(&id) != written.federation_id {
            return Err("the federation's id is not the hash of its genesis".to_owned());
        }
        let roster = written.roster.into_iter().map(|seed| {
            let keys = seed.transport_keys.iter().map(|key| key_from_hex(key)).collect::<Option<Vec<_>>>()?;
            Some(RosterSeed {
                member: seed.member,
                region: seed.region,
                transport_keys: keys,
                addresses: seed.addresses,
            })
        });
        Ok(Self {
            member: written.member,
            raft_id: written.raft_id,
            federation: Federation { id, epoch: written.federation_epoch },
            genesis,
            roster: roster.collect::<Option<_>>().ok_or("a transport key is not 64 hexadecimal digits")?,
        })
    }

    /// Writes the membership file atomically. Durable on return.
    pub fn store(&self, data_dir: &Path) -> Result<(), MembershipError> {
        let path = Self::path(data_dir);
        let hex = |key: &[u8; 32]| data_encoding::HEXLOWER.encode(key);
        let genesis = codec::encode(GENESIS_VERSION, &self.genesis).expect("a genesis has only plain fields");
        let written = MembershipFile {
            version: 1,
            member: self.member,
            raft_id: self.raft_id,
            federation_name: self.genesis.name.clone(),
            federation_id: hex(&self.federation.id),
            federation_epoch: self.federation.epoch,
            genesis: data_encoding::BASE64.encode(&genesis),
            roster: self
                .roster
                .iter()
                .map(|seed| SeedEntry {
                    member: seed.member,
                    region: seed.region.clone(),
                    transport_keys: seed.transport_keys.iter().map(hex).collect(),
                    addresses: seed.addresses.clone(),
                })
                .collect(),
        };
        let text = serde_json::to_vec_pretty(&written).expect("only plain fields");
        let write = || {
            let mut file = tempfile::Builder::new().prefix(".membership").tempfile_in(data_dir)?;
            file.write_all(&text)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            std::fs::File::open(data_dir)?.sync_all()
        };
        write().map_err(|source| MembershipError::Io { path: path.clone(), source })
    }
}

fn key_from_hex(text: &str) -> Option<[u8; 32]> {
    data_encoding::HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}
