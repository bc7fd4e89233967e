//! Imports a spreadsheet: each pool in it gets exactly the file's server classes, and other pools stay as they are.

use super::proposal::{Handling, Proposal};
use super::provenance::Origin;
use super::{attributes, check, import_review, visibility};
use crate::Intake;
use bytes::Bytes;
use cpi::resource::ServerClass;
use cpi::units::ByteSize;
use node_api::pool_definitions::{ImportResult, PoolDefinition, PoolSource};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::caller::Caller;
use node_import::{Import, ImportTotals, Options, Pool, Reading};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The options of an import.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImportQuery {
    /// Only check the file and return the changes.
    #[serde(default)]
    dry_run: bool,
    /// Hold the changes for a review, even if that is not required.
    #[serde(default)]
    review: bool,
    /// The backend of pools for which the file names none.
    backend: Option<String>,
    /// The partner of pools for which the file names none. Default for staff: their own.
    partner: Option<String>,
    /// The currency of pools for which the file names none.
    currency: Option<String>,
    /// The sheet of a workbook.
    sheet: Option<String>,
    /// The file's name, which is stored with the definitions.
    file_name: Option<String>,
    /// What headers and values mean, one a line: `HEADER=COLUMN`, `HEADER=COLUMN(UNIT)`, `HEADER=ignore`, or `OLD=NEW`
    /// for a model or a pool's name.
    map: Option<String>,
    /// Values for rows that lack them, one a line: `COLUMN=VALUE`, or `TEXT:COLUMN=VALUE` for rows with a cell `TEXT`.
    set: Option<String>,
    /// The rows to take, one condition a line: `HEADER=VALUE`.
    only: Option<String>,
    /// Accept what the import would question, such as implausible servers.
    #[serde(default)]
    confirm: bool,
}

impl ImportQuery {
    fn options(&self) -> Options {
        let lines = |text: &Option<String>| {
            text.iter()
                .flat_map(|text| text.lines())
                .filter(|line| !line.trim().is_empty())
                .map(str::to_owned)
                .collect()
        };
        let mut options = Options::default();
        (options.sheet, options.currency, options.confirm) = (self.sheet.clone(), self.currency.clone(), self.confirm);
        (options.map, options.set, options.only) = (lines(&self.map), lines(&self.set), lines(&self.only));
        options
    }
}

/// The result of an import, with the sums of the file's pools.
#[derive(Debug, serde::Serialize, utoipa::ToSchema)]
pub(crate) struct ImportReport {
    /// The changes.
    #[serde(flatten)]
    pub(crate) result: ImportResult,
    /// What the file's pools add up to.
    totals: ImportTotals,
    /// The headers that were ignored because they are unknown.
    unknown_headers: Vec<String>,
}

/// The settings of pools for which a file or a form names none.
#[derive(Default)]
pub(super) struct Defaults {
    pub(super) backend: Option<String>,
    pub(super) partner: Option<String>,
    pub(super) currency: Option<String>,
}

impl Intake {
    pub(crate) async fn import(
        &self,
        caller: &Caller,
        query: ImportQuery,
        file: Bytes,
    ) -> Result<ImportReport, ApiError> {
        if query.file_name.as_ref().is_some_and(|name| name.len() > 255 || name.contains(char::is_control)) {
            return Err(ApiError::parameter("file_name", "expected at most 255 bytes of text"));
        }
        let Reading { import, other_names, unknown_headers, attributes: stated, .. } =
            self.read_file(file, query.options()).await?;
        let Import { pools, rows, mut notes } = import;
        let mut draft = self.draft().await;
        let configured = self.configured_pools();
        let before = self.state();
        let partner = query.partner.or_else(|| check::own_partner(&before, caller));
        let defaults = Defaults { backend: query.backend, partner, currency: query.currency };
        let first_rows: BTreeMap<String, usize> = pools.iter().map(|pool| (pool.name.clone(), pool.row)).collect();
        let place = |pool: &str| format!("row {}, pool {pool}", first_rows[pool]);
        let (mut specs, mut definitions, mut problems) = (Vec::new(), BTreeMap::new(), Vec::new());
        let mut attribute_changes = BTreeMap::new();
        let is_visible = visibility(&before, caller);
        for pool in pools {
            let name = pool.name.clone();
            let old = before.current_pool(&name).map(|old| &old.definition).filter(|old| is_visible(old));
            let relabelled = old.and_then(|old| import_review::relabelled(&pool.settings, old, &defaults));
            problems.extend(relabelled.map(|message| FieldError::new(place(&name), message)));
            let Some(mut new) = definition(pool, old, &defaults) else {
                problems
                    .push(FieldError::new(place(&name), "has no backend: add the column `backend`, or use --backend"));
                continue;
            };
            check::complete_storage(&mut new, old);
            let checked = check::may_define(&before, &configured, caller, &name, &new).and_then(|()| {
                self.collect_attributes(&mut draft.state, caller, &name, &new, &stated[&name], query.review)
            });
            match checked {
                Ok(changes) => {
                    specs.push(new.to_spec(&name));
                    attribute_changes.insert(name.clone(), changes);
                }
                Err(error) if error.code == Code::Denied => {
                    return Err(ApiError { detail: format!("{}: {}", place(&name), error.detail), ..error });
                }
                Err(error) => problems.push(FieldError::new(place(&name), error.detail)),
            }
            definitions.insert(name, new);
        }
        let invalid = self.problems(&specs).into_iter();
        problems.extend(invalid.map(|one| FieldError::new(place(&one.pool), one.message)));
        let others = other_names.iter().filter_map(|name| before.current_pool(name));
        for message in import_review::repeated(others.filter(|old| is_visible(&old.definition)), &definitions) {
            match query.confirm {
                true => notes.push(message),
                false => problems.push(FieldError::new("file", format!("{message}: retire it, or use --confirm"))),
            }
        }
        check::refuse(import_review::condensed(problems))?;
        let prices: Vec<_> = definitions.values().map(|pool| pool.price.list()).collect();
        let totals = ImportTotals::of(definitions.values().map(|pool| &pool.classes[..]).zip(&prices));
        let origin = Origin { file: query.file_name, ..Origin::new(PoolSource::Import, caller) };
        let handling = Handling { dry_run: query.dry_run, review: query.review, note: None };
        let mut result = self.propose(draft, caller, Proposal { origin, pools: definitions }, handling).await?;
        attributes::list_changes(&mut result, attribute_changes);
        Ok(ImportReport {
            result: ImportResult { rows, notes: [notes, result.notes].concat(), ..result },
            totals,
            unknown_headers,
        })
    }

    async fn read_file(&self, file: Bytes, options: Options) -> Result<Reading, ApiError> {
        let (reading, dictionary) = (Arc::clone(&self.reading).lock_owned().await, self.parts.dictionary.current());
        let read = spawn_blocking(move || {
            let _reading = reading;
            node_import::read_with(&file, &options, &dictionary)
        });
        // The workbook library may panic on a damaged file.
        let read = read.await.map_err(|_| ApiError::field(FieldError::new("file", "is damaged: save it as CSV")))?;
        read.map_err(check::unreadable)
    }
}

/// Takes each setting from the file, or else from `defaults`, or else from the `old` definition. `None` if none of them
/// names a backend.
pub(super) fn definition(pool: Pool, old: Option<&PoolDefinition>, defaults: &Defaults) -> Option<PoolDefinition> {
    let Pool { settings, classes, .. } = pool;
    let backend = settings.backend.or(defaults.backend.clone()).or(old.map(|old| old.backend.clone()))?;
    let mut new = match old {
        Some(old) => PoolDefinition { backend, classes, ..old.clone() },
        None => PoolDefinition::new(backend, classes),
    };
    new.partner = settings.partner.or(defaults.partner.clone()).or(new.partner);
    new.class = settings.class.unwrap_or(new.class);
    new.firmness = settings.firmness.unwrap_or(new.firmness);
    new.carbon_g_per_kwh = settings.carbon_g_per_kwh.or(new.carbon_g_per_kwh);
    let price = &mut new.price;
    if let Some(currency) = settings.currency.or(defaults.currency.clone()) {
        price.currency = currency;
    }
    price.cpu_core_hour_micro = settings.cpu_core_hour_micro.or(price.cpu_core_hour_micro);
    price.memory_gib_hour_micro = settings.memory_gib_hour_micro.or(price.memory_gib_hour_micro);
    price.chip_hour_micro = settings.chip_hour_micro.or(price.chip_hour_micro);
    Some(new)
}

/// The settings and classes of a pool in words, by label.
fn describe(pool: &PoolDefinition) -> BTreeMap<String, String> {
    let price = &pool.price;
    let amount = |micro: Option<u64>| Some(format!("{} {}", micro? as f64 / 1e6, price.currency).trim_end().to_owned());
    let settings = [
        ("backend", Some(pool.backend.clone())),
        ("partner", pool.partner.clone()),
        ("compute class", Some(pool.class.code().to_owned())),
        ("firmness", Some(format!("{:?}", pool.firmness).to_lowercase())),
        ("price per core-hour", amount(price.cpu_core_hour_micro)),
        ("price per GiB-hour", amount(price.memory_gib_hour_micro)),
        ("price per chip-hour", amount(price.chip_hour_micro)),
        ("carbon", pool.carbon_g_per_kwh.map(|grams| format!("{grams} g/kWh"))),
    ];
    let settings = settings.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?)));
    settings.chain(pool.classes.iter().map(|class| (format!("server class {}", class.name), hardware(class)))).collect()
}

fn hardware(class: &ServerClass) -> String {
    let (each, units) = (&class.per_server, |milli: u64| milli as f64 / 1000.0);
    let parts = [
        Some(format!("{} cores {}", units(each.cpu_milli), class.cpu_model).trim_end().to_owned()),
        Some(format!("{} memory", ByteSize(each.memory_bytes))),
        (each.storage_bytes > 0).then(|| format!("{} storage", ByteSize(each.storage_bytes))),
        class.chip.as_ref().map(|chip| format!("{} {}", units(each.chip_milli), chip.model)),
    ];
    format!("{} x ({})", class.servers, parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

pub(super) fn differences(old: Option<&PoolDefinition>, new: &PoolDefinition) -> Vec<String> {
    let mut old = old.map(describe).unwrap_or_default();
    let changed = describe(new).into_iter().filter_map(|(label, new)| match old.remove(&label) {
        None => Some(format!("{label}: {new}")),
        Some(old) => (old != new).then(|| format!("{label}: {old} -> {new}")),
    });
    let mut changes: Vec<String> = changed.collect();
    changes.extend(old.into_iter().map(|(label, old)| format!("{label}: {old} -> removed")));
    changes
}
