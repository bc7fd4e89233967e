//! Checks of a member's location. Residency decisions use the location in the registry, not the one in the member's
//! configuration.

use crate::roster::Members;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use node_api::members::LocationView;
use tokio_util::sync::CancellationToken;

/// Whether `city` has the form of a GB/T 2260 code or a UN/LOCODE.
pub(crate) fn is_city(city: &str) -> bool {
    match city.as_bytes() {
        [b'G', code @ ..] => code.len() == 6 && code.iter().all(u8::is_ascii_digit),
        [b'U', code @ ..] => {
            code.len() == 5 && code.iter().all(|octet| octet.is_ascii_uppercase() || octet.is_ascii_digit())
        }
        _ => false,
    }
}

/// The country that the city code implies, if that is not `country`.
pub(crate) fn contradicting_country<'a>(city: &'a str, country: &str) -> Option<&'a str> {
    let implied = match (city.get(..3)?, country) {
        // These areas have GB/T 2260 codes and also their own ISO 3166 codes.
        ("G71", "TW") | ("G81", "HK") | ("G82", "MO") => return None,
        (start, _) if start.starts_with('G') => "CN",
        (start, _) => start.strip_prefix('U')?,
    };
    (implied != country).then_some(implied)
}

/// The configured location, if it differs from the registered one.
pub(crate) fn differing(configured: &RegionPlace, registered: &RegionPlace) -> Option<LocationView> {
    let differs = configured.city != registered.city || configured.country != registered.country;
    differs.then(|| LocationView { city: configured.city.clone(), country: configured.country.clone() })
}

/// Logs an error whenever the registry's location for member `me` changes to one other than `configured`, and at start.
pub async fn report_mismatch(me: MemberId, configured: RegionPlace, mut members: Members, stop: CancellationToken) {
    let mut reported = None;
    loop {
        let own = members.borrow_and_update().iter().find(|record| record.member == me).map(|own| own.place.clone());
        if let Some(registered) = own.as_ref().filter(|_| own != reported)
            && let Some(LocationView { city, country }) = differing(&configured, registered)
        {
            let region = &registered.region;
            tracing::error!(
                registered_city = registered.city,
                registered_country = registered.country,
                configured_city = city,
                configured_country = country,
                correction = format!("causeway member relocate {region} --city {city} --country {country}"),
                "the configured location differs from the registry's, which residency checks use: correct [region] in the \
                 configuration, or have the other members vote for the correction"
            );
        }
        reported = own;
        tokio::select! {
            () = stop.cancelled() => return,
            changed = members.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_city_code_implies_its_country() {
        for (city, country, implied) in [
            ("UDEFRA", "CN", Some("DE")),
            ("UDEFRA", "DE", None),
            ("G110100", "DE", Some("CN")),
            ("G110100", "CN", None),
            ("G810000", "HK", None),
            ("", "CN", None),
        ] {
            assert_eq!(contradicting_country(city, country), implied, "{city} {country}");
        }
    }
}
