//! Amounts in integer millionths of a currency, with checked arithmetic.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::fmt;

const MICRO: u64 = 1_000_000;
/// The largest amount, in millionths. It fits the signed 64-bit integers of most JSON readers and databases.
pub const MICRO_MAX: u64 = i64::MAX as u64;

/// A currency, as an offer names it: normally an ISO 4217 code.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Currency(SmolStr);

impl Currency {
    /// A pool without prices names no currency. It gets `XXX`, the ISO 4217 code for none.
    pub fn new(code: &str) -> Self {
        Self(if code.is_empty() { "XXX" } else { code }.into())
    }

    /// Reads a code that a user has typed.
    pub fn parse(code: &str) -> Result<Self, &'static str> {
        if code.eq_ignore_ascii_case("RMB") {
            return Err("the ISO 4217 code of the renminbi is CNY");
        }
        let is_code = code.len() == 3 && code.bytes().all(|byte| byte.is_ascii_alphabetic());
        is_code
            .then(|| Self::new(&code.to_ascii_uppercase()))
            .ok_or("expected the three letters of an ISO 4217 code, such as CNY")
    }

    /// Whether it is that of a pool without prices.
    pub fn is_none(&self) -> bool {
        self.0 == "XXX"
    }

    /// The code.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why an amount is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoneyError {
    /// Below zero.
    #[error("the amount is negative")]
    Negative,
    /// Above [`MICRO_MAX`].
    #[error("the amount exceeds the maximum of {}", decimal(MICRO_MAX.into()))]
    Overflow,
    /// Two currencies in one calculation.
    #[error("expected an amount in {expected}, found {found}")]
    Currency {
        /// The currency of the first operand.
        expected: Currency,
        /// The other currency.
        found: Currency,
    },
    /// Not a decimal number.
    #[error("expected a decimal amount with at most six places, as in 12.50")]
    Syntax,
}

/// An amount from 0 to [`MICRO_MAX`] millionths. Decoding checks the range too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(u64, Currency)", into = "(u64, Currency)")]
pub struct Money {
    micro: u64,
    currency: Currency,
}

impl Money {
    /// An amount of `micro` millionths.
    pub fn new(micro: i128, currency: Currency) -> Result<Self, MoneyError> {
        Ok(Self { micro: in_range(micro)?, currency })
    }

    /// No money.
    pub fn zero(currency: Currency) -> Self {
        Self { micro: 0, currency }
    }

    /// The amount in millionths.
    pub fn micro(&self) -> u64 {
        self.micro
    }

    /// The currency.
    pub fn currency(&self) -> &Currency {
        &self.currency
    }

    /// The sum of two amounts in one currency.
    pub fn checked_add(&self, other: &Self) -> Result<Self, MoneyError> {
        Self::new(i128::from(self.micro) + self.operand(other)?, self.currency.clone())
    }

    /// The difference of two amounts in one currency.
    pub fn checked_sub(&self, other: &Self) -> Result<Self, MoneyError> {
        Self::new(i128::from(self.micro) - self.operand(other)?, self.currency.clone())
    }

    fn operand(&self, other: &Self) -> Result<i128, MoneyError> {
        if self.currency != other.currency {
            return Err(MoneyError::Currency { expected: self.currency.clone(), found: other.currency.clone() });
        }
        Ok(other.micro.into())
    }
}

impl TryFrom<(u64, Currency)> for Money {
    type Error = MoneyError;

    fn try_from((micro, currency): (u64, Currency)) -> Result<Self, MoneyError> {
        Self::new(micro.into(), currency)
    }
}

impl From<Money> for (u64, Currency) {
    fn from(money: Money) -> Self {
        (money.micro, money.currency)
    }
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", decimal(self.micro.into()), self.currency)
    }
}

fn in_range(micro: i128) -> Result<u64, MoneyError> {
    match u64::try_from(micro) {
        Ok(micro) if micro <= MICRO_MAX => Ok(micro),
        _ if micro < 0 => Err(MoneyError::Negative),
        _ => Err(MoneyError::Overflow),
    }
}

/// Writes millionths as a decimal number with six places.
pub fn decimal(micro: i128) -> String {
    let (sign, size) = (if micro < 0 { "-" } else { "" }, micro.unsigned_abs());
    format!("{sign}{}.{:06}", size / u128::from(MICRO), size % u128::from(MICRO))
}

/// Reads a decimal number such as `12.50` as millionths.
pub fn parse_micro(text: &str) -> Result<u64, MoneyError> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, "0"));
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) || fraction.len() > 6 {
        return Err(MoneyError::Syntax);
    }
    let micro: i128 = format!("{whole}{fraction:0<6}").parse().map_err(|_| MoneyError::Overflow)?;
    in_range(sign * micro)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::codec;

    #[test]
    fn arithmetic_refuses_negative_overflowing_and_mixed_amounts() {
        let cny = |micro| Money::new(micro, Currency::new("CNY")).unwrap();
        assert_eq!(cny(2).checked_add(&cny(3)), Ok(cny(5)));
        assert_eq!(cny(2).checked_sub(&cny(3)), Err(MoneyError::Negative));
        assert_eq!(cny(MICRO_MAX.into()).checked_add(&cny(1)), Err(MoneyError::Overflow));
        let mixed = cny(2).checked_add(&Money::zero(Currency::new("EUR"))).unwrap_err();
        assert_eq!(mixed.to_string(), "expected an amount in CNY, found EUR");
        let encoded = codec::encode(1, &(u64::MAX, "CNY")).unwrap();
        assert!(codec::decode::<Money>(1, &encoded, 64).is_err());
    }

    #[test]
    fn decimals_are_exact() {
        for micro in [0, 1, 999_999, 12_500_000, MICRO_MAX] {
            assert_eq!(parse_micro(&decimal(micro.into())), Ok(micro));
        }
        assert_eq!(
            (decimal(-1).as_str(), parse_micro("12.5"), parse_micro("3")),
            ("-0.000001", Ok(12_500_000), Ok(3_000_000))
        );
        assert_eq!(parse_micro("-1"), Err(MoneyError::Negative));
        assert_eq!(parse_micro(&"9".repeat(60)), Err(MoneyError::Overflow));
        for text in ["", "1.", ".5", "1e3", "+1", "0.0000001", "1,5"] {
            assert_eq!(parse_micro(text), Err(MoneyError::Syntax), "{text}");
        }
    }
}
