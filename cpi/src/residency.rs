//! Data residency: the areas that a task must stay in, and whether a region is in one. Origins, providers and
//! custodians all use these checks.
//!
//! An area is a country (`CN`) or a province (`CN-LN`). Between nodes an entry may be narrowed to one member
//! (`CN-LN@m7`, or `@m7` for any location); this is how a classification is transmitted. An entry that a node does not
//! understand admits nobody, so a release that only compares countries never accepts a task that it should not.

use crate::ids::MemberId;

/// The provinces, each with the prefix of its city codes. A UN/LOCODE does not identify a province.
///
/// Source: ISO 3166-2:CN and GB/T 2260.
pub const PROVINCES: [(&str, &str); 31] = [
    ("CN-BJ", "G11"),
    ("CN-TJ", "G12"),
    ("CN-HE", "G13"),
    ("CN-SX", "G14"),
    ("CN-NM", "G15"),
    ("CN-LN", "G21"),
    ("CN-JL", "G22"),
    ("CN-HL", "G23"),
    ("CN-SH", "G31"),
    ("CN-JS", "G32"),
    ("CN-ZJ", "G33"),
    ("CN-AH", "G34"),
    ("CN-FJ", "G35"),
    ("CN-JX", "G36"),
    ("CN-SD", "G37"),
    ("CN-HA", "G41"),
    ("CN-HB", "G42"),
    ("CN-HN", "G43"),
    ("CN-GD", "G44"),
    ("CN-GX", "G45"),
    ("CN-HI", "G46"),
    ("CN-CQ", "G50"),
    ("CN-SC", "G51"),
    ("CN-GZ", "G52"),
    ("CN-YN", "G53"),
    ("CN-XZ", "G54"),
    ("CN-SN", "G61"),
    ("CN-GS", "G62"),
    ("CN-QH", "G63"),
    ("CN-NX", "G64"),
    ("CN-XJ", "G65"),
];

/// The province of a city, for example `CN-LN`, if the city code identifies one.
pub fn province(country: &str, city: &str) -> Option<&'static str> {
    PROVINCES.iter().find(|(_, cities)| country == "CN" && city.starts_with(cities)).map(|(province, _)| *province)
}

/// Whether a task document may name `text` as an area.
pub fn is_area(text: &str) -> bool {
    let is_country = text.len() == 2 && text.bytes().all(|octet| octet.is_ascii_uppercase());
    is_country || PROVINCES.iter().any(|(province, _)| *province == text)
}

/// What [`is_classification`] expects, for messages.
pub const CLASSIFICATION_SHAPE: &str = "1 to 32 lower-case letters, digits and hyphens";

/// Whether `text` is a valid classification name.
pub fn is_classification(text: &str) -> bool {
    (1..=32).contains(&text.len()) && text.bytes().all(|octet| matches!(octet, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// Whether `member`, located in `city` of `country`, may receive a task with this `residency`. An empty list admits
/// every member.
#[inline]
pub fn admits(residency: &[String], member: MemberId, country: &str, city: &str) -> bool {
    residency.is_empty() || residency.iter().any(|entry| entry_admits(entry, member, country, city))
}

/// Builds an entry that admits only `member`, and only while it is in `areas` (anywhere, if `areas` is empty). Returns
/// `None` if the member is currently outside `areas`.
pub fn narrowed(areas: &[String], member: MemberId, country: &str, city: &str) -> Option<String> {
    let area = if areas.is_empty() { "" } else { areas.iter().find(|area| lies_in(area, country, city))?.as_str() };
    Some(format!("{area}@{member}"))
}

/// The areas that lie in both lists, where an empty list stands for anywhere. `None` if there is no such area.
pub fn common_areas(one: &[String], other: &[String]) -> Option<Vec<String>> {
    if one.is_empty() || other.is_empty() {
        return Some([one, other].concat());
    }
    let is_in = |area: &str, list: &[String]| {
        list.iter().any(|outer| outer == area || area.split('-').next() == Some(outer.as_str()))
    };
    let both = one.iter().chain(other).filter(|area| is_in(area, one) && is_in(area, other));
    let both: std::collections::BTreeSet<String> = both.cloned().collect();
    (!both.is_empty()).then(|| both.into_iter().collect())
}

/// The members that a residency is narrowed to; none for a task without a classification.
pub fn cleared(residency: &[String]) -> impl Iterator<Item = MemberId> {
    residency.iter().filter_map(|entry| entry.split_once('@')?.1.parse().ok())
}

fn entry_admits(entry: &str, member: MemberId, country: &str, city: &str) -> bool {
    match entry.split_once('@') {
        Some((area, only)) => only.parse().ok() == Some(member) && (area.is_empty() || lies_in(area, country, city)),
        None => lies_in(entry, country, city),
    }
}

fn lies_in(area: &str, country: &str, city: &str) -> bool {
    if area.len() == 2 { area == country } else { province(country, city) == Some(area) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dictionary::Dictionary;

    #[test]
    fn entries_admit_matching_members_and_unknown_entries_admit_none() {
        let dalian = |entry: &str| admits(&[entry.to_owned()], MemberId(7), "CN", "G210200");
        for entry in ["CN", "CN-LN", "@m7", "CN@m7", "CN-LN@m7"] {
            assert!(dalian(entry), "{entry}");
        }
        for entry in ["", "@", "DE", "CN-BJ", "CN-", "@m70", "CN@", "DE@m7", "CN-LN@m8", "CN+later"] {
            assert!(!dalian(entry), "{entry}");
        }
        assert_eq!((province("DE", "G210200"), province("CN", "UCNDAL")), (None, None));
    }

    #[test]
    fn common_areas_are_the_narrower_ones() {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (one, other, both) in [
            ("", "", Some("")),
            ("", "CN", Some("CN")),
            ("CN DE", "CN-LN FR DE", Some("CN-LN DE")),
            ("CN-BJ", "CN-LN DE", None),
        ] {
            assert_eq!(common_areas(&list(one), &list(other)), both.map(list), "{one} and {other}");
        }
    }

    #[test]
    fn every_numbered_city_of_the_dictionary_has_a_province() {
        let dictionary = Dictionary::first();
        for city in dictionary.cities.iter().filter(|city| city.country == "CN" && city.code.code.starts_with('G')) {
            assert!(province(&city.country, &city.code.code).is_some_and(is_area), "{}", city.code.code);
        }
    }
}
