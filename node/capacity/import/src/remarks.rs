//! Finds units in free text: titles, footnotes, a sheet's name and a row's remark.

use crate::quote;
use crate::units::{HOUR, Thing, Unit};
use crate::values::normalize;

/// Longer remarks are read up to here.
const CHARS_MAX: usize = 500;

/// What free text states about the numbers of a sheet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Remarks {
    /// The unit of prices, and the text that states it, quoted.
    pub(crate) price: Option<(Unit, String)>,
    /// Text that may change what a price means but is not understood, quoted, with as much of its unit as is.
    pub(crate) unclear: Option<(Unit, String)>,
    /// What a plain count counts: `单位：卡`.
    pub(crate) counted: Option<Thing>,
}

impl Remarks {
    pub(crate) fn read(&mut self, text: &str) {
        let text = normalize(&text.chars().take(CHARS_MAX).collect::<String>());
        let mut follows_label = false;
        for phrase in text.split(['(', ')', '[', ']', '【', '】', ',', ';', ':', '。', '、', '|']) {
            let (unit, unknown) = Unit::scan(phrase);
            let is_date = phrase.contains(char::is_numeric);
            let has_period = unit.period.is_some() && (unit.is_rate || (unit.is_money || follows_label) && !is_date);
            let is_stated = unit.currency.is_some() || has_period || unit.is_money && unit.per.is_some();
            if unknown.is_none() && (is_stated || unit.scale.is_some() && unit.basis().is_none() || unit.has_tax) {
                self.state(unit, phrase);
            } else if unknown.is_none() && follows_label {
                self.counted = self.counted.or(unit.of.filter(|of| *of == Thing::Chip));
            } else if is_stated {
                // `元` is part of many names, and so is `万`.
                let currency = unit.currency.filter(|currency| currency.codes()[0] != "CNY");
                let scale = unit.scale.filter(|_| ["万元", "千元"].iter().any(|word| phrase.contains(word)));
                let period = unit.period.filter(|period| has_period && *period != HOUR);
                let per = unit.per.filter(|per| *per == Thing::Server);
                self.doubt(Unit { currency, scale, period, per, ..Unit::default() }, phrase);
            }
            follows_label = ["单位", "unit", "units"].iter().any(|label| phrase.trim().to_lowercase().ends_with(label));
        }
    }

    fn state(&mut self, unit: Unit, phrase: &str) {
        let (known, text) = self.price.take().unwrap_or_else(|| (Unit::default(), quote(phrase.trim())));
        let both = known.and(unit).or_else(|_| unit.and(known));
        if both.is_err() {
            self.doubt(unit.or(known), phrase);
        }
        self.price = Some((both.unwrap_or(known), text));
    }

    fn doubt(&mut self, unit: Unit, phrase: &str) {
        if unit != Unit::default() {
            let (known, text) = self.unclear.take().unwrap_or_else(|| (unit, quote(phrase.trim())));
            self.unclear = Some((known.or(unit), text));
        }
    }
}
