//! Validates a report's parameters, and groups the rollups that they select.

use crate::calendar::Calendar;
use crate::rollup::{Figure, Labels, Rollups, Series, Sums};
use node_api::access::Permission;
use node_api::billing::ReceiptSide;
use node_api::page::{Page, PageRequest};
use node_api::pools::AccessMode;
use node_api::problem::{ApiError, Code};
use node_api::reports::{Group, Interval, PeriodView, ReportQuery};
use node_http::caller::Caller;
use smol_str::SmolStr;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Maximum number of rows of a report, over all its pages.
const ROWS_MAX: usize = 100_000;

type Label = fn(&Labels) -> &SmolStr;

/// By period and the values of the dimensions. In the report of cost, the currency follows those.
type Groups = BTreeMap<(u64, Vec<SmolStr>), Sums>;

const DIMENSIONS: [(&str, Label); 11] = [
    ("region", |labels| &labels.region),
    ("city", |labels| &labels.city),
    ("enterprise", |labels| &labels.enterprise),
    ("pool", |labels| &labels.pool),
    ("class", |labels| &labels.class),
    ("chip", |labels| &labels.chip),
    ("access_mode", |labels| &labels.access_mode),
    ("partner", |labels| &labels.partner),
    ("project", |labels| &labels.project),
    ("buyer", |labels| &labels.buyer),
    ("user", |labels| &labels.user),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Report {
    Capacity,
    Tasks,
    Usage,
    Cost,
}

/// One period of one group.
pub(crate) struct Row {
    pub period: PeriodView,
    pub group: Group,
    /// Empty except in the report of cost.
    pub currency: String,
    pub sums: Sums,
}

/// A valid request.
pub(crate) struct Selection {
    report: Report,
    series: Series,
    interval: Interval,
    periods: RangeInclusive<u64>,
    is_total: bool,
    by: Vec<(&'static str, Label)>,
    filters: Vec<(Label, String)>,
    excluded: Option<(Label, String)>,
    top: Option<usize>,
    /// Set if the caller may see only the projects in which it has this permission.
    limited_to: Option<(Caller, Permission)>,
    page: PageRequest,
}

pub(crate) fn internal(error: impl ToString) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

impl Selection {
    pub fn new(
        report: Report,
        query: ReportQuery,
        caller: Caller,
        rollups: &Rollups,
        now_s: u64,
    ) -> Result<Self, ApiError> {
        let (series, permission, own_dimensions): (_, _, &[&str]) = match (report, query.side) {
            // A partner's staff must not learn how busy its rivals' pools are.
            (Report::Capacity, None) if caller.rights().is_supplier_only() => {
                (Series::Capacity, Some(Permission::Inspect), &[])
            }
            (Report::Capacity, None) => (Series::Capacity, None, &[]),
            (Report::Tasks, None) => (Series::Tasks, Some(Permission::View), &["project"]),
            (Report::Capacity | Report::Tasks, Some(_)) => {
                return Err(ApiError::parameter("side", "only the reports of usage and cost have sides"));
            }
            (_, None | Some(ReceiptSide::Buyer)) => (Series::Bought, Some(Permission::Cost), &["project", "user"]),
            (_, Some(ReceiptSide::Provider)) => {
                caller.require(Permission::Cost, None)?;
                (Series::Sold, None, &["buyer", "partner"])
            }
        };
        let dimension = |parameter: &str, name: &str| {
            let offered = || {
                DIMENSIONS.into_iter().filter(|(name, _)| {
                    own_dimensions.contains(name) || !["project", "buyer", "partner", "user"].contains(name)
                })
            };
            offered().find(|(offered, _)| *offered == name).ok_or_else(|| {
                let names = offered().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
                let side =
                    if name == "partner" { "; partners are on the provider's side of usage and cost" } else { "" };
                ApiError::parameter(parameter, format!("this report has no dimension {name:?}: expected {names}{side}"))
            })
        };
        let mut by: Vec<(&str, Label)> = Vec::new();
        for name in query.by.iter().flat_map(|names| names.split(',')).map(str::trim).filter(|name| !name.is_empty()) {
            let name = if name == "access-mode" { "access_mode" } else { name };
            if by.iter().all(|(chosen, _)| *chosen != name) {
                by.push(dimension("by", name)?);
            }
        }
        let ReportQuery { region, city, enterprise, pool, class, chip, access_mode, partner, project, .. } = &query;
        let mut filters = Vec::new();
        for ((name, _), value) in
            DIMENSIONS.into_iter().zip([region, city, enterprise, pool, class, chip, access_mode, partner, project])
        {
            if let Some(value) = value {
                filters.push((dimension(name, name)?.1, value.clone()));
            }
        }
        if class.as_ref().is_some_and(|class| !["GC", "IC", "SC", "EC", "HC"].contains(&class.as_str())) {
            return Err(ApiError::parameter("class", "expected GC, IC, SC, EC or HC"));
        }
        if access_mode.as_ref().is_some_and(|name| AccessMode::ALL.iter().all(|mode| mode.name() != name)) {
            return Err(ApiError::parameter("access_mode", "expected deep_integration, cloud_native or static_flow"));
        }
        if let (Some(permission), Some(project)) = (permission, project) {
            caller.require(permission, Some(project))?;
        }
        if query.top.is_some() && report != Report::Cost {
            return Err(ApiError::parameter("top", "only the report of cost ranks its groups"));
        }

        let other_party = if query.side == Some(ReceiptSide::Provider) { "buyer" } else { "region" };
        let (_, other_party) = dimension("except_region", other_party)?;
        let excluded = query.except_region.clone().map(|region| (other_party, region));

        let interval = query.interval.unwrap_or_default();
        let list = format!("{report:?} {:?}", ReportQuery { limit: None, page_token: None, ..query.clone() });
        Ok(Self {
            report,
            series,
            interval,
            periods: periods(&query, interval, rollups, now_s)?,
            is_total: query.total.unwrap_or_default(),
            by,
            filters,
            excluded,
            top: query.top,
            limited_to: permission.filter(|needed| !caller.rights().region.has(*needed)).map(|needed| (caller, needed)),
            page: PageRequest::new(query.limit, query.page_token.as_deref(), &list)?,
        })
    }

    /// Reads one page, sorted by period and then by group. Blocking.
    pub fn read(&self, rollups: &Rollups) -> Result<Page<Row>, ApiError> {
        let merged = |period| if self.is_total { 0 } else { period };
        let mut groups = Groups::new();
        let group = |period, labels: Labels, sums: Sums| {
            if self.filters.iter().all(|(label, value)| label(&labels) == value)
                && self.excluded.as_ref().is_none_or(|(label, value)| label(&labels) != value)
                && self.limited_to.as_ref().is_none_or(|(caller, needed)| caller.may(*needed, &labels.project))
            {
                let currency = (self.report == Report::Cost).then(|| labels.currency.clone());
                let values = self.by.iter().map(|(_, label)| label(&labels).clone()).chain(currency).collect();
                groups.entry((merged(period), values)).or_default().merge(&sums);
            }
            groups.len() <= ROWS_MAX
        };
        let read = match self.by.iter().any(|(name, _)| *name == "user") {
            true => rollups.each_by_user(self.interval, &self.periods, group),
            false => rollups.each(self.series, self.interval, &self.periods, group),
        };
        read.map_err(internal)?;
        if groups.len() > ROWS_MAX {
            let message = format!("the report has more than {ROWS_MAX} rows; choose fewer periods or dimensions");
            return Err(ApiError::parameter("by", message));
        }
        if let Some(top) = self.top {
            groups = keep_largest(groups, top);
        }

        let mut sampled: BTreeMap<u64, i128> = BTreeMap::new();
        if self.report == Report::Capacity {
            let add = |period, _, sums: Sums| {
                *sampled.entry(merged(period)).or_default() += sums.get(Figure::SampledMs);
                true
            };
            rollups.each(Series::Sampled, self.interval, &self.periods, add).map_err(internal)?;
        }
        let Page { items, next_page_token, total } = self
            .page
            .cut(groups.into_iter().collect(), |((period, values), _)| format!("{period:020}{}", values.join("\0")));
        let row = |((period, mut values), mut sums): ((u64, Vec<SmolStr>), Sums)| {
            sums.add(Figure::SampledMs, sampled.get(&period).copied().unwrap_or_default());
            let period = if self.is_total {
                let range = rollups.calendar.view(self.interval, *self.periods.start(), *self.periods.end());
                PeriodView { name: "total".to_owned(), ..range }
            } else {
                rollups.calendar.view(self.interval, period, period)
            };
            let currency = values.pop_if(|_| self.report == Report::Cost).map(String::from).unwrap_or_default();
            let values = values.into_iter().map(String::from);
            let group = self.by.iter().map(|(name, _)| (*name).to_owned()).zip(values).collect();
            Row { period, group, currency, sums }
        };
        Ok(Page { items: items.into_iter().map(row).collect(), next_page_token, total })
    }
}

/// Merges all but the `top` groups of each currency into one that has only the currency.
fn keep_largest(groups: Groups, top: usize) -> Groups {
    let mut totals = BTreeMap::<&[SmolStr], i128>::new();
    for ((_, values), sums) in &groups {
        let total = totals.entry(values.as_slice()).or_default();
        *total = total.saturating_add(sums.get(Figure::Amount));
    }

    let mut ranked: Vec<_> = totals.into_iter().collect();
    ranked.sort_by_key(|&(values, total)| (values.last(), Reverse(total)));
    let currencies = ranked.chunk_by(|a, b| a.0.last() == b.0.last());
    let kept: BTreeSet<&[SmolStr]> = currencies.flat_map(|ranked| ranked.iter().take(top)).map(|it| it.0).collect();

    let mut merged = Groups::new();
    for ((period, values), sums) in &groups {
        let is_kept = kept.contains(values.as_slice());
        let values = if is_kept { values.clone() } else { values.last().cloned().into_iter().collect() };
        merged.entry((*period, values)).or_default().merge(sums);
    }
    merged
}

/// The first and the last period of a report.
pub(crate) fn periods(
    query: &ReportQuery,
    interval: Interval,
    rollups: &Rollups,
    now_s: u64,
) -> Result<RangeInclusive<u64>, ApiError> {
    let calendar = &rollups.calendar;
    let parse = |name: &str, text: &Option<String>| {
        let message = "expected a month, date or time, as in 2026-03, 2026-03-01 or 2026-03-01T08:00";
        let parse = |text| calendar.parse(text).ok_or_else(|| ApiError::parameter(name, message));
        text.as_deref().map(parse).transpose()
    };
    let (from, to) = (parse("from", &query.from)?, parse("to", &query.to)?);
    let last = calendar.period(interval, to.map_or(now_s, |(_, last_s)| last_s));
    let shown = match interval {
        Interval::Hour => 24,
        Interval::Day => 31,
        Interval::Month => 12,
    };
    let first =
        from.map_or_else(|| Calendar::shift(interval, last, 1 - shown), |(at_s, _)| calendar.period(interval, at_s));
    if first > last {
        return Err(ApiError::parameter("from", "the report would start after its end"));
    }
    // A sum over periods that are no longer kept would be too low.
    let kept = rollups.first_kept(interval, now_s);
    if first < kept {
        let name = calendar.view(interval, kept, kept).name;
        return Err(ApiError::parameter(
            "from",
            format!("these periods are kept from {name}; choose a longer interval"),
        ));
    }
    Ok(first..=last)
}
