//! The stored quotas of projects and partner regions.

use super::{TaskRecords, TaskRecordsError};
use consensus_core::negotiation::{Input, Quota};
use consensus_store::StoreError;
use cpi::ids::MemberId;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const QUOTAS: Table<String, (Subject, Quota)> = Table::bincode::<3>(tables::QUOTAS);

/// Whom a quota applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Subject {
    Project(String),
    Partner(MemberId),
}

impl Subject {
    /// The negotiator's input that sets its quota.
    pub fn input(self, quota: Quota) -> Input {
        match self {
            Self::Project(name) => Input::ProjectQuota(name, quota),
            Self::Partner(member) => Input::PartnerQuota(member, quota),
        }
    }
}

impl TaskRecords {
    /// Reads all quotas. Blocking.
    pub(crate) fn quotas(&self) -> Result<BTreeMap<Subject, Quota>, TaskRecordsError> {
        QUOTAS.rows(&self.records).map(|row| Ok(row?.1)).collect()
    }

    /// Stores a quota, or deletes it if it sets nothing. Durable on return.
    pub(crate) async fn put_quota(&self, subject: &Subject, quota: Quota) -> Result<(), StoreError> {
        let key = match subject {
            Subject::Project(name) => format!("project/{name}"),
            Subject::Partner(member) => format!("partner/{}", member.0),
        };
        QUOTAS.write(&self.records, &key, (quota != Quota::default()).then_some(&(subject.clone(), quota))).await
    }
}

node_storage::stored_tables!(binary: QUOTAS);
