//! What each key and user has used of a service, by UTC day.

use crate::call::{Outcome, Report};
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use jiff::Timestamp;
use node_api::gateway::{ServiceUsage, UsageCounts};
use node_api::time::timestamp;
use node_storage::{Table, tables};
use node_telemetry::background::Ticks;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// By service, day since 1970, and caller.
const USAGE: Table<AccountKey, UsageCounts> = Table::versioned::<1>(tables::SERVICE_USAGE);
/// A crash loses the counts of at most this time.
const STORE_EVERY: Duration = Duration::from_secs(2);
const DAY_S: i64 = 24 * 3600;

fn today() -> u32 {
    (timestamp().as_second() / DAY_S) as u32
}

pub(crate) fn seconds_to_midnight() -> u64 {
    (DAY_S - timestamp().as_second() % DAY_S).unsigned_abs()
}

/// One caller's counts at one service, of the day on which its requests began.
pub(crate) struct Account {
    counts: UsageCounts,
    is_stored: bool,
}

impl Account {
    pub fn tokens(&self) -> u64 {
        self.counts.prompt_tokens + self.counts.completion_tokens
    }

    pub fn count(&mut self, report: &Report) {
        let counts = &mut self.counts;
        counts.requests += 1;
        counts.abandoned += u64::from(report.outcome == Outcome::Abandoned);
        counts.failed += u64::from(report.outcome == Outcome::Failed);
        counts.refused += u64::from(report.outcome == Outcome::Refused);
        counts.estimated += u64::from(report.tokens.is_estimate);
        counts.prompt_tokens += report.tokens.prompt;
        counts.completion_tokens += report.tokens.completion;
        self.is_stored = false;
    }
}

type AccountKey = (String, (u32, String));

pub(crate) struct Accounts {
    records: Records,
    open: Mutex<BTreeMap<AccountKey, Arc<Mutex<Account>>>>,
}

impl Accounts {
    pub fn new(records: Records) -> Self {
        Self { records, open: Mutex::default() }
    }

    /// Today's account of a key or user.
    pub fn of(&self, service: &str, caller: &str) -> Result<Arc<Mutex<Account>>, StoreError> {
        let key = (service.to_owned(), (today(), caller.to_owned()));
        let mut open = lock(&self.open);
        if let Some(account) = open.get(&key) {
            return Ok(Arc::clone(account));
        }
        let counts = USAGE.get(&self.records, &key)?.unwrap_or_default();
        Ok(Arc::clone(open.entry(key).or_insert(Arc::new(Mutex::new(Account { counts, is_stored: true })))))
    }

    /// Writes the changed accounts, and forgets those of past days that no request holds.
    async fn store(&self) -> Result<(), StoreError> {
        let written = {
            let (mut open, mut batch, today) = (lock(&self.open), RecordBatch::default(), today());
            open.retain(|key, shared| {
                let is_held = Arc::strong_count(shared) > 1;
                let mut account = lock(shared);
                if !std::mem::replace(&mut account.is_stored, true) {
                    USAGE.put(&mut batch, key, &account.counts);
                }
                is_held || key.1.0 >= today
            });
            // Under the lock, so that older counts never overwrite newer ones.
            self.records.commit(batch)
        };
        written.await
    }

    pub async fn keep_stored(&self, stop: CancellationToken) -> Result<(), StoreError> {
        let mut ticks = Ticks::delayed(STORE_EVERY, &stop);
        while ticks.next().await {
            self.store().await?;
        }
        self.store().await
    }

    /// The last `days` days, by day and caller.
    pub fn report(&self, service: &str, days: u32) -> Result<Vec<ServiceUsage>, StoreError> {
        let first: AccountKey = (service.to_owned(), ((today() + 1).saturating_sub(days), String::new()));
        let stored = USAGE.rows(&self.records).within(service).from(&first);
        let mut rows = stored.collect::<Result<BTreeMap<AccountKey, UsageCounts>, StoreError>>()?;
        for (key, account) in lock(&self.open).range(first..).take_while(|(key, _)| key.0 == service) {
            rows.insert(key.clone(), lock(account).counts.clone());
        }
        let view = |((_, (day, caller)), counts): (AccountKey, UsageCounts)| {
            let day = Timestamp::from_second(i64::from(day) * DAY_S).unwrap_or_default();
            ServiceUsage::new(day.strftime("%F").to_string(), caller, counts)
        };
        Ok(rows.into_iter().map(view).collect())
    }
}

node_storage::stored_tables!(json: USAGE);
