//! The units that an xlsx number format adds to a number: `0"元/月"`, `[$USD] #,##0.00`.

use crate::grid::NO_UNIT;
use std::borrow::Cow;

#[derive(Debug, Default)]
pub(crate) struct Format {
    prefix: String,
    suffix: String,
    /// Whether the unit of the stored number is unknown.
    is_unclear: bool,
}

impl Format {
    /// Reads the section for positive numbers.
    pub(crate) fn parse(code: &str) -> Self {
        let code: String = code.chars().take(255).collect();
        let code = code.replace("General", "0").replace("GENERAL", "0").replace("G/通用格式", "0");
        let (mut format, mut chars) = (Self::default(), code.chars());
        // Whether the format moves the decimal point, as `0,"K"` and `0\.0000"万"` do.
        let (mut has_digits, mut is_shifted, mut ends_with_comma, mut has_condition) = (false, false, false, false);
        while let Some(c) = chars.next() {
            let literal: String = match c {
                ';' => break,
                '"' => chars.by_ref().take_while(|c| *c != '"').collect(),
                '\\' | '!' => chars.next().into_iter().collect(),
                '_' | '*' => chars.next().map(|_| String::new()).unwrap_or_default(),
                '[' => {
                    let inner: String = chars.by_ref().take_while(|c| *c != ']').collect();
                    has_condition |= inner.starts_with(['<', '>', '=']);
                    inner.strip_prefix('$').and_then(|rest| rest.split('-').next()).unwrap_or_default().to_owned()
                }
                '0' | '#' | '?' | '@' => {
                    is_shifted |= format.suffix.contains('.');
                    (has_digits, ends_with_comma) = (true, false);
                    format.suffix.clear();
                    continue;
                }
                ',' | '.' => {
                    ends_with_comma |= c == ',';
                    continue;
                }
                'E' if has_digits && chars.as_str().starts_with(['+', '-']) => continue,
                c => c.to_string(),
            };
            if has_digits { &mut format.suffix } else { &mut format.prefix }.push_str(&literal);
        }
        if is_shifted || ends_with_comma {
            // The scale word belongs to the number that is shown, not to the one that is stored.
            match format.suffix.trim_start().strip_prefix(['万', '千', 'k', 'K']) {
                Some(rest) => format.suffix = rest.to_owned(),
                None => format.is_unclear = !format.suffix.trim().is_empty(),
            }
        }
        format.is_unclear |= has_condition && code.contains(['"', '\\']);
        format
    }

    /// The stored number in full, with the format's words around it.
    pub(crate) fn number(&self, number: f64) -> String {
        // Nine decimals hide binary rounding. Three could be taken for a group of thousands.
        let digits = format!("{number:.9}");
        let digits = digits.trim_end_matches('0').trim_end_matches('.');
        let has_three = digits.split_once('.').is_some_and(|(_, decimals)| decimals.len() == 3);
        self.around(&format!("{digits}{}", if has_three { "0" } else { "" }))
    }

    /// A number that is stored as text has the format's unit too.
    pub(crate) fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let is_number = text.contains(|c: char| c.is_ascii_digit()) && text.trim().parse::<f64>().is_ok();
        if is_number { self.around(text.trim()).into() } else { text.into() }
    }

    fn around(&self, digits: &str) -> String {
        if self.is_unclear { NO_UNIT.to_owned() } else { format!("{}{digits}{}", self.prefix, self.suffix) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_keeps_its_value_and_gains_the_words_of_its_format() {
        for (code, expected) in [
            ("General", "9000.1250"),
            ("#,##0.00_);[Red](#,##0.00)", "9000.1250"),
            ("0\"元/月\"", "9000.1250元/月"),
            ("[$USD] #,##0.00", "USD 9000.1250"),
            ("[$$-409]#,##0", "$9000.1250"),
            ("_ \"¥\"* #,##0.00_ ;_ \"¥\"* \\-#,##0.00_ ", "¥9000.1250"),
            ("#,##0.00\\ €", "9000.1250 €"),
            ("0.0\"万元\"", "9000.1250万元"),
            ("0\\.0,\"万元\"", "9000.1250元"),
            ("0!.0000\"万元\"", "9000.1250元"),
            ("0,\"GB\"", NO_UNIT),
            ("[>=1000]0,\"T\";0\"G\"", NO_UNIT),
        ] {
            assert_eq!(Format::parse(code).number(9000.125), expected, "{code}");
        }
    }
}
