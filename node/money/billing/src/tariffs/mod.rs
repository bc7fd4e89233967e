//! The tariff service: stores this region's tariffs, and passes them to the negotiator for offers and to the billing
//! driver for rebates.

pub mod alerts;
pub(crate) mod routes;

use crate::inbox::{Inbox, Input, now};
use crate::rows;
use crate::store::failed;
use consensus_base::time::Timestamp;
use consensus_billing::store::ReadError;
use consensus_billing::tariff::{Tariff, TariffError, Tariffs};
use consensus_core::negotiation::{self, PriceSchedule, QuoteRequest};
use consensus_store::Records;
use cpi::resource::PriceList;
use jiff::tz::TimeZone;
use node_api::billing::tariffs::TariffView;
use node_api::problem::{ApiError, Code};
use node_config::Config;
use node_http::precondition::Precondition;
use node_membership::known::KnownMembers;
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Each tariff's file and its time zone, which a new `billing.time_zone` leaves as it is.
const TARIFFS: Table<String, (String, String)> = Table::bincode::<1>(tables::TARIFFS_AND_BUDGETS).under(b"tariff/");
/// When each pool's last tariff was deleted, until it gets another.
const WITHDRAWN: Table<String, Timestamp> = Table::versioned::<1>(tables::WITHDRAWN_TARIFFS);

/// The tariffs on disk. They are read before placement starts, so that no offer is made without them.
pub struct StoredTariffs {
    tariffs: Tariffs,
    texts: BTreeMap<String, String>,
    /// The keys of [`WITHDRAWN`] when the node started.
    withdrawn: BTreeSet<String>,
    records: Records,
}

/// The schedule of a pool whose tariffs were all deleted. It has no rate, so the pool needs a price of its own.
#[derive(Debug)]
struct Withdrawn;

impl PriceSchedule for Withdrawn {
    fn currency(&self) -> &str {
        ""
    }

    fn rate_at(&self, _: Timestamp) -> (Option<&PriceList>, Timestamp) {
        (None, Timestamp(u64::MAX))
    }

    fn quote(&self, request: &QuoteRequest<'_>) -> u64 {
        let mut price = request.declared.clone();
        request.signal.apply_to_price(&mut price);
        price.hour_micro(request.quantity)
    }
}

/// The schedule of a pool that has or had tariffs.
fn schedule_input(tariffs: &Tariffs, pool: &str) -> negotiation::Input {
    let schedule = tariffs.schedule(pool).map(|schedule| Arc::new(schedule) as Arc<dyn PriceSchedule>);
    negotiation::Input::PriceSchedule(pool.to_owned(), Some(schedule.unwrap_or_else(|| Arc::new(Withdrawn))))
}

fn zone_name(tariff: &Tariff) -> &str {
    tariff.zone.iana_name().unwrap_or("UTC")
}

impl StoredTariffs {
    /// Reads the tariffs, and queues them for the billing driver.
    pub fn load(records: &Records, inbox: &Inbox) -> Result<Self, ReadError> {
        let (mut tariffs, mut texts) = (Tariffs::default(), BTreeMap::new());
        for row in TARIFFS.rows(records).values() {
            let (text, zone) = row.map_err(failed)?;
            let zone = TimeZone::get(&zone).map_err(failed)?;
            let tariff = Tariff::parse(&text, &zone).map_err(failed)?;
            texts.insert(tariff.name.clone(), text);
            tariffs.set(tariff).map_err(failed)?;
        }
        // If the write fails, the next start repeats it.
        drop(records.commit(crate::discounts::record(records, &tariffs).map_err(failed)?));
        inbox.append(|push| push(Input::Tariffs(tariffs.clone())));
        let withdrawn = WITHDRAWN.rows(records).keys().collect::<Result<_, _>>().map_err(failed)?;
        Ok(Self { tariffs, texts, withdrawn, records: records.clone() })
    }

    /// The negotiator's initial settings.
    pub fn settings(&self) -> Vec<negotiation::Input> {
        let pools = self.tariffs.pools().into_iter().chain(self.withdrawn.iter().map(String::as_str));
        pools.map(|pool| schedule_input(&self.tariffs, pool)).collect()
    }
}

/// The service behind the tariff routes. Cheap to clone.
#[derive(Clone)]
pub struct TariffService {
    /// Locked during a change, so that the disk and the negotiator see changes in the same order.
    stored: Arc<Mutex<StoredTariffs>>,
    zone: TimeZone,
    negotiation: NegotiationHandle,
    members: KnownMembers,
    inbox: Arc<Inbox>,
}

fn refused(error: TariffError) -> ApiError {
    let code = if matches!(error, TariffError::Overlap { .. }) { Code::Conflict } else { Code::Invalid };
    ApiError::new(code, error.to_string()).hint("Correct the file; `causeway tariff list` shows the other tariffs.")
}

fn absent(name: &str) -> ApiError {
    ApiError::not_found(format!("tariff {}", rows::quoted(name))).hint("`causeway tariff list` shows the names.")
}

impl TariffService {
    /// Creates the service. The negotiator must have started with the settings of `stored`.
    pub fn new(
        stored: StoredTariffs,
        config: &Config,
        negotiation: &NegotiationHandle,
        members: &KnownMembers,
        inbox: &Arc<Inbox>,
    ) -> Self {
        let (negotiation, members, inbox) = (negotiation.clone(), members.clone(), Arc::clone(inbox));
        Self { stored: Arc::new(Mutex::new(stored)), zone: config.time_zone(), negotiation, members, inbox }
    }

    /// Each pool's declared currency; empty if it has no price.
    async fn currencies(&self) -> Result<BTreeMap<String, String>, ApiError> {
        let read = self.negotiation.inspect(|machine| {
            let declared = machine.provider().declared_prices().iter();
            declared.map(|(pool, price)| (pool.clone(), price.currency.clone())).collect()
        });
        Ok(read.await?)
    }

    /// All tariffs, by name.
    async fn list(&self) -> Result<Vec<TariffView>, ApiError> {
        let (pools, stored, now) = (self.currencies().await?, self.stored.lock().await, now());
        let view = |tariff: &Tariff| {
            let state = match pools.get(&tariff.pool).map(String::as_str) {
                _ if tariff.span.end <= now => "ended",
                declared if declared != Some("") && declared != Some(tariff.currency.as_str()) => "inactive",
                _ if now < tariff.span.start => "future",
                _ => "current",
            };
            let price = &tariff.rates[0].price;
            let others = tariff.standard_price("");
            let classes = tariff.classes().into_iter();
            TariffView {
                name: tariff.name.clone(),
                pool: tariff.pool.clone(),
                state: state.to_owned(),
                first_day: tariff.first_day.to_string(),
                last_day: tariff.last_day.map(|day| day.to_string()),
                time_zone: zone_name(tariff).to_owned(),
                currency: tariff.currency.to_string(),
                cpu_core_hour_micro: price.cpu_core_hour_micro,
                memory_gib_hour_micro: price.memory_gib_hour_micro,
                chip_hour_micro: price.chip_hour_micro,
                rates: tariff.rates[1..].iter().map(|rate| rate.name.clone()).collect(),
                text: stored.texts.get(&tariff.name).cloned().unwrap_or_default(),
                server_hour_micro: others.server_hour_micro,
                storage_tib_hour_micro: others.storage_tib_hour_micro,
                egress_gib_micro: tariff.egress_gib_micro(),
                spot: tariff.spot().map(Into::into),
                class_prices: classes.map(|class| (class.to_owned(), tariff.standard_price(class).into())).collect(),
            }
        };
        Ok(stored.tariffs.iter().map(view).collect())
    }

    async fn get(&self, name: &str) -> Result<TariffView, ApiError> {
        self.list().await?.into_iter().find(|view| view.name == name).ok_or_else(|| absent(name))
    }

    /// Checks what the file alone cannot show: its pool, its currency, its server classes and its partners.
    async fn check(&self, tariff: &Tariff) -> Result<(), ApiError> {
        let unknown = |what: String, list: &str| {
            Err(ApiError::new(Code::Invalid, what).hint(format!("`causeway {list} list` shows the names.")))
        };
        let (pool, found) = (tariff.pool.clone(), tariff.currency.to_string());
        match self.currencies().await?.remove(&pool) {
            None => return unknown(format!("this region has no pool {}", rows::quoted(&pool)), "pool"),
            Some(expected) if !expected.is_empty() && expected != found => {
                return Err(refused(TariffError::Currency { pool, expected, found }));
            }
            Some(_) => {}
        }
        let classes = self.negotiation.inspect(move |machine| {
            let classes =
                machine.provider().capacity().specs().filter(|spec| spec.name == pool).flat_map(|spec| &spec.classes);
            classes.map(|class| class.name.clone()).collect::<BTreeSet<_>>()
        });
        // A pool whose platform has not reported yet has no classes to check against.
        let classes = classes.await?;
        if let Some(class) = tariff.classes().into_iter().find(|class| !classes.is_empty() && !classes.contains(*class))
        {
            return unknown(format!("pool {} has no server class {}", tariff.pool, rows::quoted(class)), "pool");
        }
        let members = self.members.load();
        let is_member = |region: &str| members.values().any(|known| known.place.region.as_str() == region);
        match tariff.discounts.keys().find(|region| !is_member(region)) {
            Some(region) => {
                unknown(format!("`discount_percent`: no member is named {}", rows::quoted(region)), "member")
            }
            None => Ok(()),
        }
    }

    /// Stores a tariff. New offers use it when this returns.
    async fn set(&self, name: &str, text: String, precondition: Precondition) -> Result<(), ApiError> {
        // A file without a first day applies at once. If it replaces a tariff, the earlier days keep their rebates.
        let replaced_start = self.stored.lock().await.tariffs.get(name).map(|old| old.span.start);
        let start = replaced_start.map_or_else(now, |start| start.min(now()));

        let (tariff, text) = Tariff::complete(&text, &self.zone, start).map_err(refused)?;
        if tariff.name != name {
            return Err(ApiError::parameter("tariff", format!("the file names the tariff {}", tariff.name)));
        }
        self.check(&tariff).await?;
        rows::detached(self.clone().replace(tariff.name.clone(), Some((tariff, text)), precondition)).await
    }

    async fn delete(&self, name: String) -> Result<(), ApiError> {
        rows::detached(self.clone().replace(name, None, Precondition::default())).await
    }

    async fn replace(
        self,
        name: String,
        new: Option<(Tariff, String)>,
        precondition: Precondition,
    ) -> Result<(), ApiError> {
        let mut stored = self.stored.lock().await;
        precondition.check(stored.tariffs.get(&name).is_some(), || format!("tariff {name}"))?;

        let mut tariffs = stored.tariffs.clone();
        let mut pools: Vec<String> = tariffs.get(&name).map(|old| old.pool.clone()).into_iter().collect();
        let row = match new {
            Some((tariff, text)) => {
                let row = (text, zone_name(&tariff).to_owned());
                // Most likely the file was copied for another pool, and its name left unchanged.
                if let Some(old) = pools.first().filter(|old| **old != tariff.pool) {
                    let detail = format!("the tariff {name} belongs to pool {}", rows::quoted(old));
                    return Err(ApiError::new(Code::Conflict, detail).hint("Choose another name, or delete it first."));
                }
                pools = vec![tariff.pool.clone()];
                tariffs.set(tariff).map_err(refused)?;
                Some(row)
            }
            None if pools.is_empty() => return Err(absent(&name)),
            None => {
                tariffs.remove(&name);
                None
            }
        };
        let mut batch = crate::discounts::record(&stored.records, &tariffs).map_err(crate::service::internal)?;
        TARIFFS.set(&mut batch, &name, row.as_ref());
        for pool in &pools {
            WITHDRAWN.set(&mut batch, pool, tariffs.schedule(pool).is_none().then(now).as_ref());
        }
        stored.records.commit(batch).await.map_err(rows::unstored)?;
        match row {
            Some((text, _)) => stored.texts.insert(name, text),
            None => stored.texts.remove(&name),
        };
        self.inbox.append(|push| push(Input::Tariffs(tariffs.clone())));
        stored.tariffs = tariffs;
        for pool in pools {
            rows::feed(&self.negotiation, schedule_input(&stored.tariffs, &pool)).await?;
        }
        Ok(())
    }
}

node_storage::stored_tables!(binary: TARIFFS; json: WITHDRAWN);
