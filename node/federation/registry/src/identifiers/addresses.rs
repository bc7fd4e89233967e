//! Lets the filter of a search name an IP address in its usual notation: `address = 192.0.2.1` for `IC0000201`.

use cpi::filter::{Filter, FilterError};
use std::net::IpAddr;

/// Parses a filter, with each IP address that is a value of `address` in the notation of identifiers.
pub(super) fn parse_filter(text: &str) -> Result<Filter, FilterError> {
    // Parsed first, so that an error points into the user's text.
    let filter = Filter::parse(text)?;

    let converted = convert(text);
    if converted == text { Ok(filter) } else { Filter::parse(&converted) }
}

/// `text` must be a valid filter.
fn convert(text: &str) -> String {
    let mut converted = String::new();
    let mut field = None;
    let mut rest = text;

    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest));
        rest = after;

        // A clause's field is its first word that is not a keyword.
        let is_keyword = |keyword: &str| token.eq_ignore_ascii_case(keyword);
        if is_keyword("and") || is_keyword("or") {
            field = None;
        } else if field.is_none() && token.starts_with(is_wordy) && !is_keyword("not") && !is_keyword("has") {
            field = Some(token);
        }

        match token.trim_matches('"').parse().ok().filter(|_| field == Some("address")) {
            Some(IpAddr::V4(address)) => converted.push_str(&format!("I{:08X}", address.to_bits())),
            Some(IpAddr::V6(address)) => converted.push_str(&format!("V{:032X}", address.to_bits())),
            None => converted.push_str(token),
        }

        // A keyword may follow a closing quote directly.
        if token.starts_with('"') && rest.starts_with(is_wordy) {
            converted.push(' ');
        }
    }
    converted
}

fn is_wordy(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_.:/~-".contains(character)
}

/// The length of the quoted string, word or single character with which `text` begins.
fn token_length(text: &str) -> usize {
    if text.starts_with(is_wordy) {
        return text.find(|character| !is_wordy(character)).unwrap_or(text.len());
    }
    if !text.starts_with('"') {
        return text.chars().next().map_or(0, char::len_utf8);
    }

    let mut is_escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return at + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> String {
        parse_filter(text).unwrap().as_str().to_owned()
    }

    #[test]
    fn an_ordinary_address_becomes_that_of_identifiers() {
        assert_eq!(parsed("address = 192.0.2.1"), "address = IC0000201");
        assert_eq!(parsed("not (address != \"10.0.0.1\")"), "not (address != I0A000001)");
        assert_eq!(
            parsed("class = IC and address in (NHALL3, 2001:db8::1)"),
            "class = IC and address in (NHALL3, V20010DB8000000000000000000000001)"
        );
    }

    #[test]
    fn other_fields_keep_their_values() {
        for text in ["address = IC0000201 or pool in (address, 192.0.2.1)", r#"pool = "池\" or address = 192.0.2.1""#]
        {
            assert_eq!(parsed(text), text);
        }
    }
}
