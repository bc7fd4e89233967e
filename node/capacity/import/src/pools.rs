//! Gathers rows into pools. A pool has one price list, so rows with different prices become several pools.

use crate::columns::{Column, split_unit};
use crate::findings::Findings;
use crate::header::Header;
use crate::prices::{CHIP, CORE, KINDS, MEMORY, Price, Prices};
use crate::record::Record;
use crate::units::Currency;
use crate::values::{self, slug};
use crate::{Attributes, Pool, Settings, quote};
use cpi::resource::ServerClass;
use std::collections::{BTreeMap, BTreeSet};

/// The servers of one row.
pub(crate) struct Line {
    pub(crate) row: usize,
    pub(crate) class: ServerClass,
    /// The chip's code, or the file's name for a generic chip, in lower case. `cpu` without chips.
    pub(crate) model: String,
    pub(crate) prices: Prices,
}

/// The rows that name one pool.
#[derive(Default)]
pub(crate) struct PoolRows {
    pub(crate) row: usize,
    /// The name in the file, in lower case.
    pub(crate) written: String,
    /// Without prices.
    settings: Settings,
    pub(crate) attributes: Attributes,
    /// The currency that prices name, with the first such cell.
    currency: Option<(Currency, usize, Column)>,
    /// The first price that names no currency.
    bare_price: Option<(usize, Column)>,
    lines: Vec<Line>,
    /// The first line of each class.
    classes: BTreeMap<String, usize>,
    /// For each generated name, the number of each hardware that has it.
    variants: BTreeMap<String, BTreeMap<(String, [u64; 4]), usize>>,
}

fn merge<T: PartialEq>(
    record: &mut Record<'_, '_>,
    column: Column,
    kept: &mut Option<T>,
    parse: impl FnOnce(&str) -> Result<T, String>,
) {
    match record.value(column, parse) {
        Some(value) if kept.as_ref().is_some_and(|kept| *kept != value) => {
            let text = quote(record.text(column).unwrap_or_default());
            record.refuse(column, format!("{text} differs from the pool's earlier value: a pool has only one"));
        }
        Some(value) => *kept = Some(value),
        None => {}
    }
}

impl PoolRows {
    /// Adds what the row states about its pool. Rows may leave it blank, but must not disagree.
    pub(crate) fn add_settings(&mut self, record: &mut Record<'_, '_>, prices: &[Price]) {
        let settings = &mut self.settings;
        merge(record, Column::Backend, &mut settings.backend, |text| Ok(text.to_lowercase()));
        merge(record, Column::Partner, &mut settings.partner, values::name);
        merge(record, Column::ComputeClass, &mut settings.class, values::compute_class);
        merge(record, Column::Firmness, &mut settings.firmness, values::firmness);
        merge(record, Column::Currency, &mut settings.currency, values::currency);
        merge(record, Column::Carbon, &mut settings.carbon_g_per_kwh, values::count);

        // A bare number has the unit of its header, as in `external_bandwidth (Gbps)`.
        let header = record.header;
        let heading = header.index(Column::ExternalBandwidth).map_or("", |index| &header.cells[index]);
        let unit = split_unit(heading).1.trim_matches(|c: char| !c.is_ascii_alphabetic());
        let bandwidth = |text: &str| Ok(format!("{text}{}", if text.parse::<f64>().is_ok() { unit } else { "" }));

        let attributes = &mut self.attributes;
        merge(record, Column::ServiceTypes, &mut attributes.services, |text| Ok(text.to_owned()));
        merge(record, Column::ExternalBandwidth, &mut attributes.bandwidth, bandwidth);
        merge(record, Column::ComputingAddress, &mut attributes.address, |text| Ok(text.to_owned()));

        for Price { column, currency, .. } in prices {
            let Some(own) = *currency else {
                self.bare_price.get_or_insert((record.number, *column));
                continue;
            };
            let (known, ..) = self.currency.get_or_insert((own, record.number, *column));
            match known.with(own) {
                Some(both) => *known = both,
                None => {
                    record.refuse(*column, format!("is in {}, but the pool's earlier prices are in {}", own.0, known.0))
                }
            }
        }
    }

    /// Adds a row's servers. A class without a name gets one from its hardware.
    pub(crate) fn add_line(&mut self, record: &mut Record<'_, '_>, mut line: Line) {
        let (class, is_named) = (&mut line.class, record.text(Column::ServerClass).is_some());
        if !is_named {
            let each = class.per_server;
            let chips = class.chip.as_ref().map(|_| format!("{}x{}-", line.model, each.chip_milli / 1000));
            let name = format!("{}{}c-{}g", chips.unwrap_or_default(), each.cpu_milli / 1000, each.memory_bytes >> 30);
            let variants = self.variants.entry(name.clone()).or_default();
            let (next, amounts) =
                (variants.len() + 1, [each.cpu_milli, each.memory_bytes, each.storage_bytes, each.chip_milli]);
            let variant = *variants.entry((class.cpu_model.clone(), amounts)).or_insert(next);
            class.name = if variant == 1 { name } else { format!("{name}-{variant}") };
        }
        let first = *self.classes.entry(class.name.clone()).or_insert(self.lines.len());
        if let Some(Line { row, class: known, .. }) = self.lines.get(first) {
            let (name, has_host) = (quote(&class.name), record.text(Column::Host).is_some());
            if *known != (ServerClass { servers: known.servers, ..class.clone() }) {
                let message = format!("class {name} has other hardware in row {row}: give each its own `server_class`");
                record.refuse(Column::ServerClass, message);
            } else if !has_host && is_named {
                record.refuse(Column::ServerClass, format!("class {name} is also in row {row}: keep one row"));
            } else if !has_host {
                record
                    .findings
                    .note(String::new(), format!("added up the rows that have the same hardware as row {row}"));
            }
        }
        self.lines.push(line);
    }

    /// Decides the pool's currency. `default` is that of prices which name none.
    pub(crate) fn settle_currency(&mut self, header: &Header, default: Option<&str>, findings: &mut Findings) {
        let Some((named, row, column)) = self.currency else { return };
        let (place, stated) = (header.place(row, column), self.settings.currency.as_deref());
        let code = stated.or(default.filter(|_| named.is_sign())).unwrap_or(named.codes()[0]).to_owned();
        if !named.codes().contains(&code.as_str()) {
            let message = format!("is in {}, but the pool's currency is {code}: amounts are not exchanged", named.0);
            findings.refuse(Some(column), place, message);
        } else if stated.is_some() {
        } else if let Some(((row, column), default)) = self.bare_price.zip(default.filter(|default| *default != code)) {
            let message =
                format!("names no currency and so is in {}, but the pool has prices in {code}", quote(default));
            findings.refuse(Some(column), header.place(row, column), message);
        } else if default.is_none() && named.is_sign() {
            findings.note(place, format!("read {} as {code}; name another currency with --currency", named.0));
        } else if default.is_some_and(|default| default != code) {
            findings.note(place, format!("is in {code}, which takes precedence over --currency"));
        }
        self.settings.currency = Some(code);
    }

    /// Gives each row the prices that it leaves blank, if the pool has only one: for chips, one for their model.
    pub(crate) fn settle_prices(&mut self, header: &Header, findings: &mut Findings) {
        let has_chips = self.lines.iter().any(|line| line.class.chip.is_some());
        for (kind, (own_column, name)) in KINDS.into_iter().enumerate() {
            let column = if header.has(own_column) || !header.has(Column::Price) { own_column } else { Column::Price };
            let group = |line: &Line| if kind == CHIP { line.model.clone() } else { String::new() };
            let mut stated: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
            for line in &self.lines {
                if let Some(micro) = line.prices[kind] {
                    stated.entry(group(line)).or_default().insert(micro);
                }
            }
            for line in self.lines.iter_mut().filter(|_| !stated.is_empty()) {
                let mut refuse = |message| findings.refuse(Some(column), header.place(line.row, column), message);
                if kind == CHIP && line.class.chip.is_none() {
                    if has_chips {
                        line.prices[kind] = None;
                    } else if !header.is_form && line.prices[kind].is_some_and(|micro| micro > 0) {
                        let unknown = header.unknown_suffix();
                        refuse(format!("is a price per chip, but the pool has no chips and would be free{unknown}"));
                    }
                } else if line.prices[kind].is_none() {
                    match stated.get(&group(line)).filter(|known| known.len() == 1) {
                        Some(known) => line.prices[kind] = known.first().copied(),
                        None => refuse(format!(
                            "is blank, and the pool has no single price per {name} for this hardware: give it, or 0 \
                             if it is free"
                        )),
                    }
                }
            }
        }
    }

    /// The names that this pool or its parts can have, depending on its prices.
    pub(crate) fn possible_names(&self, name: &str) -> BTreeSet<String> {
        let parts = self.lines.iter().flat_map(|line| [line.model.clone(), slug(&line.class.name)]);
        parts.map(|part| format!("{name}-{part}")).chain([name.to_owned()]).collect()
    }

    /// One pool for each price list. The names of several depend on their hardware, so that they outlast a new price.
    pub(crate) fn into_pools(self, name: &str) -> Vec<Pool> {
        let mut groups: BTreeMap<Prices, Vec<Line>> = BTreeMap::new();
        self.lines.into_iter().for_each(|line| groups.entry(line.prices).or_default().push(line));
        // Servers without chips stay with the chips if nothing else divides the pool.
        if let [one @ [_, _, None], other] = groups.keys().take(3).copied().collect::<Vec<_>>()[..]
            && one[..CHIP] == other[..CHIP]
        {
            let lines = groups.remove(&one).unwrap_or_default();
            groups.entry(other).or_default().extend(lines);
        }
        let model = |lines: &[Line]| lines.iter().map(|line| line.model.clone()).min().unwrap_or_default();
        let mut uses: BTreeMap<String, usize> = BTreeMap::new();
        groups.values().for_each(|lines| *uses.entry(model(lines)).or_default() += 1);
        let (is_split, mut taken) = (groups.len() > 1, BTreeMap::<String, usize>::new());
        let pools = groups.into_iter().map(|(prices, lines)| {
            let class = lines.iter().map(|line| slug(&line.class.name)).filter(|slug| !slug.is_empty()).min();
            let part = class.filter(|_| uses[&model(&lines)] > 1).unwrap_or_else(|| model(&lines));
            let name = match *taken.entry(part.clone()).and_modify(|count| *count += 1).or_insert(1) {
                _ if !is_split => name.to_owned(),
                1 => format!("{name}-{part}"),
                count => format!("{name}-{part}-{count}"),
            };
            let row = lines.iter().map(|line| line.row).min().unwrap_or(self.row);
            let mut classes: BTreeMap<String, ServerClass> = BTreeMap::new();
            for Line { class, .. } in lines {
                let servers = class.servers;
                let known = classes.entry(class.name.clone()).or_insert(ServerClass { servers: 0, ..class });
                known.servers = known.servers.saturating_add(servers);
            }
            let settings = Settings {
                cpu_core_hour_micro: prices[CORE],
                memory_gib_hour_micro: prices[MEMORY],
                chip_hour_micro: prices[CHIP],
                ..self.settings.clone()
            };
            Pool { name, row, settings, classes: classes.into_values().collect() }
        });
        pools.collect()
    }
}
