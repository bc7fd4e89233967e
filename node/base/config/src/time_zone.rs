//! A region's local time zone.
//!
//! The city comes before the machine, because servers usually run on UTC and a region's two nodes must agree.

use crate::{Config, RegionConfig};
use jiff::tz::TimeZone;

impl Config {
    /// The zone of the region's months, days and hours. It always has an IANA name.
    pub fn time_zone(&self) -> TimeZone {
        let stated = Some(self.billing.time_zone.as_str()).filter(|name| !name.is_empty());
        let name = stated.or_else(|| zone_of(&self.region));

        name.and_then(|name| TimeZone::get(name).ok()).unwrap_or_else(machine_time_zone)
    }
}

/// This machine's zone, or UTC if that has no IANA name.
fn machine_time_zone() -> TimeZone {
    let system = TimeZone::system();
    system.iana_name().and_then(|name| TimeZone::get(name).ok()).unwrap_or(TimeZone::UTC)
}

fn zone_of(region: &RegionConfig) -> Option<&'static str> {
    let is_here = |place: &str| place == region.city || place == region.country;
    ZONES.iter().find(|(_, places)| places.split(' ').any(is_here)).map(|(zone, _)| *zone)
}

/// The zones of the dictionary's cities. Each lists a country, or cities where a country has several times.
const ZONES: &[(&str, &str)] = &[
    ("Africa/Abidjan", "CI"),
    ("Africa/Accra", "GH"),
    ("Africa/Addis_Ababa", "ET"),
    ("Africa/Algiers", "DZ"),
    ("Africa/Cairo", "EG"),
    ("Africa/Casablanca", "MA"),
    ("Africa/Dakar", "SN"),
    ("Africa/Johannesburg", "ZA"),
    ("Africa/Kigali", "RW"),
    ("Africa/Lagos", "NG"),
    ("Africa/Luanda", "AO"),
    ("Africa/Nairobi", "KE"),
    ("Africa/Tunis", "TN"),
    ("America/Argentina/Buenos_Aires", "AR"),
    ("America/Asuncion", "PY"),
    ("America/Bogota", "CO"),
    ("America/Chicago", "UUSCHI UUSDAL UUSHOU UUSDSM UUSCBF UUSMSP UUSTUL UUSSAT UUSOMA UUSOKC"),
    ("America/Costa_Rica", "CR"),
    ("America/Denver", "UUSDEN UUSSLC UUSCOS"),
    ("America/Edmonton", "UCACAL"),
    ("America/Fortaleza", "UBRFOR"),
    ("America/Lima", "PE"),
    ("America/Los_Angeles", "UUSDLS UUSLAX UUSSJC UUSSFO UUSSEA UUSLAS UUSPDX UUSRNO UUSQCY"),
    ("America/Mexico_City", "UMXQRO UMXMEX UMXGDL"),
    ("America/Monterrey", "UMXMTY"),
    ("America/Montevideo", "UY"),
    ("America/New_York", "UUSQAS UUSNYC UUSATL UUSMIA UUSBOS UUSCMH UUSEWR UUSIAD UUSCLT UUSLUI UUSRIC UUSBUF"),
    ("America/Panama", "PA"),
    ("America/Phoenix", "UUSPHX"),
    ("America/Santiago", "UCLSCL"),
    ("America/Sao_Paulo", "UBRSAO UBRRIO UBRCPQ UBRPOA UBRBSB"),
    ("America/Toronto", "UCATOR UCAMTR UCAQUE UCAOTT"),
    ("America/Vancouver", "UCAVAN"),
    ("Asia/Almaty", "KZ"),
    ("Asia/Amman", "JO"),
    ("Asia/Baghdad", "IQ"),
    ("Asia/Bahrain", "BH"),
    ("Asia/Bangkok", "TH"),
    ("Asia/Colombo", "LK"),
    ("Asia/Dhaka", "BD"),
    ("Asia/Dubai", "AE"),
    ("Asia/Ho_Chi_Minh", "VN"),
    ("Asia/Hong_Kong", "HK"),
    ("Asia/Jakarta", "UIDJKT UIDSUB"),
    ("Asia/Jerusalem", "IL"),
    ("Asia/Karachi", "PK"),
    ("Asia/Kathmandu", "NP"),
    ("Asia/Kolkata", "IN"),
    ("Asia/Kuala_Lumpur", "MY"),
    ("Asia/Kuwait", "KW"),
    ("Asia/Macau", "MO"),
    ("Asia/Manila", "PH"),
    ("Asia/Muscat", "OM"),
    ("Asia/Novosibirsk", "URUOVB"),
    ("Asia/Phnom_Penh", "KH"),
    ("Asia/Qatar", "QA"),
    ("Asia/Riyadh", "SA"),
    ("Asia/Seoul", "KR"),
    ("Asia/Shanghai", "CN"),
    ("Asia/Singapore", "SG"),
    ("Asia/Taipei", "TW"),
    ("Asia/Tashkent", "UZ"),
    ("Asia/Tokyo", "JP"),
    ("Asia/Ulaanbaatar", "UMNULN"),
    ("Asia/Vientiane", "LA"),
    ("Asia/Yangon", "MM"),
    ("Atlantic/Reykjavik", "IS"),
    ("Australia/Adelaide", "UAUADL"),
    ("Australia/Brisbane", "UAUBNE"),
    ("Australia/Melbourne", "UAUMEL"),
    ("Australia/Perth", "UAUPER"),
    ("Australia/Sydney", "UAUSYD UAUCBR"),
    ("Europe/Amsterdam", "NL"),
    ("Europe/Athens", "GR"),
    ("Europe/Belgrade", "RS"),
    ("Europe/Berlin", "DE"),
    ("Europe/Bratislava", "SK"),
    ("Europe/Brussels", "BE"),
    ("Europe/Bucharest", "RO"),
    ("Europe/Budapest", "HU"),
    ("Europe/Copenhagen", "DK"),
    ("Europe/Dublin", "IE"),
    ("Europe/Helsinki", "FI"),
    ("Europe/Istanbul", "TR"),
    ("Europe/Kyiv", "UA"),
    ("Europe/Lisbon", "UPTLIS UPTOPO UPTSIE"),
    ("Europe/Ljubljana", "SI"),
    ("Europe/London", "GB"),
    ("Europe/Luxembourg", "LU"),
    ("Europe/Madrid", "UESMAD UESBCN"),
    ("Europe/Moscow", "URUMOW URULED"),
    ("Europe/Oslo", "NO"),
    ("Europe/Paris", "FR"),
    ("Europe/Prague", "CZ"),
    ("Europe/Riga", "LV"),
    ("Europe/Rome", "IT"),
    ("Europe/Sofia", "BG"),
    ("Europe/Stockholm", "SE"),
    ("Europe/Tallinn", "EE"),
    ("Europe/Vienna", "AT"),
    ("Europe/Vilnius", "LT"),
    ("Europe/Warsaw", "PL"),
    ("Europe/Zagreb", "HR"),
    ("Europe/Zurich", "CH"),
    ("Indian/Mauritius", "MU"),
    ("Pacific/Auckland", "NZ"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::load_file as load;
    use cpi::dictionary::Dictionary;

    #[test]
    fn the_zone_is_the_stated_one_or_the_citys_or_the_machines() {
        let zone = |text: &str| load(text).unwrap().config.time_zone();

        assert_eq!(zone("region.city = 'G650100'").iana_name(), Some("Asia/Shanghai"));
        assert_eq!(zone("region.city = 'UUSSEA'").iana_name(), Some("America/Los_Angeles"));
        assert_eq!(zone("billing.time_zone = 'Europe/Berlin'").iana_name(), Some("Europe/Berlin"));
        assert_eq!(zone("region.city = 'UUSXYZ'").iana_name(), machine_time_zone().iana_name());
    }

    #[test]
    fn every_city_of_the_dictionary_has_a_zone() {
        for city in Dictionary::latest().cities.iter() {
            let region =
                RegionConfig { city: city.code.code.clone(), country: city.country.clone(), ..RegionConfig::default() };
            assert!(zone_of(&region).is_some_and(|name| TimeZone::get(name).is_ok()), "{}", region.city);
        }
    }
}
