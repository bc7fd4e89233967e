//! Limits on the total size of a project's volumes, and of those that a partner region keeps here.

use crate::failed;
use consensus_store::Records;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::units::ByteSize;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

/// By kind, and by a project's name or a member's id.
const VOLUME_QUOTAS: Table<(String, String), Limit> = Table::versioned::<1>(tables::VOLUME_QUOTAS);
/// The limit of a partner region for which none is set.
const PARTNER_BYTES: u64 = 100 << 30;
/// The most volumes of one project or partner.
const COUNT_MAX: usize = 4096;

#[derive(Serialize, Deserialize)]
struct Limit {
    bytes: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    Project(String),
    Partner(MemberId),
}

impl Holder {
    pub fn kind(&self) -> &'static str {
        if matches!(self, Self::Project(_)) { "project" } else { "partner" }
    }

    fn key(&self) -> (String, String) {
        match self {
            Self::Project(name) => (self.kind().to_owned(), name.clone()),
            Self::Partner(member) => (self.kind().to_owned(), member.to_string()),
        }
    }

    /// Those that have a limit set.
    pub fn all(records: &Records) -> Result<Vec<Self>, Reason> {
        let keys: Vec<(String, String)> =
            VOLUME_QUOTAS.rows(records).keys().collect::<Result<_, _>>().map_err(failed)?;
        let holder = |(kind, name): (String, String)| match kind.as_str() {
            "project" => Some(Self::Project(name)),
            _ => name.parse().ok().map(Self::Partner),
        };
        Ok(keys.into_iter().filter_map(holder).collect())
    }

    pub fn limit(&self, records: &Records) -> Result<Option<u64>, Reason> {
        let default = matches!(self, Self::Partner(_)).then_some(PARTNER_BYTES);
        Ok(VOLUME_QUOTAS.get(records, &self.key()).map_err(failed)?.map_or(default, |limit| limit.bytes))
    }

    pub async fn set_limit(&self, records: &Records, bytes: Option<u64>) -> Result<(), Reason> {
        VOLUME_QUOTAS.store(records, &self.key(), &Limit { bytes }).await.map_err(failed)
    }

    /// Checks that `more` bytes fit besides volumes of `sizes`. `name` is the holder's, and `region` this one's.
    pub fn check(
        &self,
        records: &Records,
        sizes: &[u64],
        more: u64,
        (name, region): (&str, &str),
    ) -> Result<(), Reason> {
        let (kind, used) = (self.kind(), sizes.iter().copied().fold(0, u64::saturating_add));
        let detail = match self.limit(records)? {
            _ if sizes.len() >= COUNT_MAX => {
                format!("{kind} {name} already has {COUNT_MAX} volumes, which is the limit")
            }
            Some(limit) if used.saturating_add(more) > limit => format!(
                "{kind} {name} has {} of volumes and may have {}, so {} more do not fit; the operator of {region} can \
                 raise that with `causeway volume quota SIZE --{kind} {name}`",
                ByteSize(used),
                ByteSize(limit),
                ByteSize(more)
            ),
            _ => return Ok(()),
        };
        Err(Reason::new(ReasonCode::QuotaExceeded, detail))
    }
}

node_storage::stored_tables!(json: VOLUME_QUOTAS);
