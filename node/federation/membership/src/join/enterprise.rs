//! Enterprise codes for regions that bring none. Without a code, a region's pools get no identifiers.

use cpi::ids::ContentDigest;

/// `codes`, or if there are none, one that the federation issues (`P`).
///
/// That is a hash of the region's name, which is unique in the federation, so a region that joins again gets its code
/// back. It is random if the name is not known.
pub fn codes_or_issued(codes: &[String], region: Option<&str>) -> Vec<String> {
    if !codes.is_empty() {
        return codes.to_vec();
    }

    let bytes: [u8; 32] = region.map_or_else(rand::random, |name| ContentDigest::of(name.as_bytes()).0);
    vec![format!("P{}", data_encoding::BASE32_NOPAD.encode(&bytes[..5]))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::identifier::check_enterprise;

    #[test]
    fn a_valid_code_is_issued_only_if_none_is_given() {
        let given = ["C91210231MA00CP027A".to_owned()];
        assert_eq!(codes_or_issued(&given, Some("dalian")), given);

        let named = codes_or_issued(&[], Some("dalian"));
        assert_eq!(named, codes_or_issued(&[], Some("dalian")));

        let unnamed = codes_or_issued(&[], None);
        assert_ne!(unnamed, codes_or_issued(&[], None));
        assert!([named, unnamed].iter().all(|codes| check_enterprise(&codes[0]).is_ok()));
    }
}
