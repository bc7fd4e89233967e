//! The terms on which each pool rents machines.

use crate::failed;
use consensus_store::{RecordBatch, Records};
use cpi::reason::{Reason, ReasonCode};
use ipnet::IpNet;
use node_api::machines::{MachineTerms, MachineTermsChange};
use node_api::problem::{ApiError, FieldError};
use node_storage::{Table, tables};
use std::net::IpAddr;

/// A pool without a row has the default terms.
const TERMS: Table<String, MachineTerms> = Table::versioned::<1>(tables::POOL_MACHINE_TERMS).under(b"pool/");
/// Present once a node that rents machines has run on this data folder.
const INTRODUCED: Table<(), bool> = Table::versioned::<1>(tables::POOL_MACHINE_TERMS).under(b"introduced");

const IMAGES_MAX: usize = 100;
const NETWORKS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;
/// How many images a refusal names.
const NAMED_MAX: usize = 12;

pub(crate) fn of(records: &Records, pool: &str) -> Result<MachineTerms, Reason> {
    Ok(TERMS.get(records, pool).map_err(failed)?.unwrap_or_default())
}

pub(crate) fn is_introduced(records: &Records) -> Result<bool, Reason> {
    INTRODUCED.contains(records, &()).map_err(failed)
}

/// Closes the `earlier_pools` to guests, because their operator has never agreed to rent their machines.
pub(crate) async fn introduce(records: &Records, earlier_pools: &[String]) -> Result<(), Reason> {
    let mut batch = RecordBatch::default();
    for pool in earlier_pools {
        TERMS.put(&mut batch, pool, &MachineTerms { guests: false, ..MachineTerms::default() });
    }

    INTRODUCED.put(&mut batch, &(), &true);
    records.commit(batch).await.map_err(failed)
}

pub(crate) async fn change(
    records: &Records,
    pool: &str,
    change: MachineTermsChange,
) -> Result<MachineTerms, ApiError> {
    let terms = changed(of(records, pool)?, change).map_err(ApiError::field)?;
    TERMS.store(records, pool, &terms).await.map_err(failed)?;
    Ok(terms)
}

fn changed(mut terms: MachineTerms, change: MachineTermsChange) -> Result<MachineTerms, FieldError> {
    terms.guests = change.guests.unwrap_or(terms.guests);
    terms.charge_stopped = change.charge_stopped.unwrap_or(terms.charge_stopped);

    for (name, image) in change.images {
        let Some(image) = image else {
            terms.images.remove(&name).ok_or_else(|| FieldError::new("images", format!("{name:.64} is not listed")))?;
            continue;
        };
        check_image_name("images", &name)?;
        check_image_name("images", &image)?;
        terms.images.insert(name, image);
    }
    if terms.images.len() > IMAGES_MAX {
        return Err(FieldError::new("images", format!("expected at most {IMAGES_MAX}")));
    }

    if let Some(name) = change.default_image {
        terms.default_image = Some(name).filter(|name| !name.is_empty());
    }
    if let Some(name) = terms.default_image.as_ref().filter(|name| !terms.images.contains_key(*name)) {
        return Err(FieldError::new("default_image", format!("{name:.64} must be one of the listed images")));
    }

    if let Some(login) = change.login {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
        if login.len() > 32 || !login.starts_with(|c: char| c.is_ascii_lowercase()) || !login.bytes().all(is_plain) {
            return Err(FieldError::new("login", "expected 1 to 32 of a-z, 0-9, _ and -, beginning with a letter"));
        }
        terms.login = login;
    }

    if let Some(networks) = change.networks {
        if networks.len() > NETWORKS_MAX {
            return Err(FieldError::new("networks", format!("expected at most {NETWORKS_MAX}")));
        }
        terms.networks = networks.iter().map(|text| Ok(network(text)?.to_string())).collect::<Result<_, _>>()?;
    }
    Ok(terms)
}

pub(crate) fn check_image_name(field: &str, name: &str) -> Result<(), FieldError> {
    if name.trim().is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(FieldError::new(field, format!("expected a name of 1 to {NAME_BYTES_MAX} bytes, on one line")));
    }
    Ok(())
}

/// Parses a network, or a single address.
pub(crate) fn network(text: &str) -> Result<IpNet, FieldError> {
    let text = text.trim();
    let parsed = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    let invalid = || FieldError::new("networks", format!("{text:.64} is no network: expected one like 10.20.0.0/16"));
    parsed.map(|network| network.trunc()).ok_or_else(invalid)
}

/// The image that a machine boots.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Image {
    /// What users call it. `None` for the adapter's default.
    pub name: Option<String>,
    pub on_platform: Option<String>,
    pub is_unlisted: bool,
}

/// Finds the image that a user asks for. A guest gets only a listed one or the default.
pub(crate) fn image(terms: &MachineTerms, pool: &str, asked: Option<&str>, is_guest: bool) -> Result<Image, Reason> {
    let Some(asked) = asked.or(terms.default_image.as_deref()) else { return Ok(Image::default()) };

    let similar = || terms.images.iter().find(|(name, _)| name.eq_ignore_ascii_case(asked));
    if let Some((name, image)) = terms.images.get_key_value(asked).or_else(similar) {
        return Ok(Image { name: Some(name.clone()), on_platform: Some(image.clone()), is_unlisted: false });
    }
    if !is_guest {
        return Ok(Image { name: Some(asked.to_owned()), on_platform: Some(asked.to_owned()), is_unlisted: true });
    }

    let listed: Vec<&str> = terms.images.keys().take(NAMED_MAX).map(String::as_str).collect();
    let detail = match listed.is_empty() {
        true => format!(
            "pool {pool} lists no images: name none to get its default, or ask its operator for \
            `causeway pool machines {pool} --image NAME`"
        ),
        false => format!("pool {pool} has no image {asked:.64}, only {}", listed.join(", ")),
    };
    Err(Reason::new(ReasonCode::PolicyRefused, detail))
}

node_storage::stored_tables!(json: TERMS, INTRODUCED);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn apply(terms: &MachineTerms, change: serde_json::Value) -> Result<MachineTerms, FieldError> {
        changed(terms.clone(), serde_json::from_value(change).unwrap())
    }

    #[test]
    fn a_guest_boots_only_the_default_or_a_listed_image() {
        let none = MachineTerms::default();
        let terms = apply(&none, json!({ "images": { "ubuntu": "jammy-7" }, "default_image": "ubuntu" })).unwrap();
        let on_platform = |asked, is_guest| image(&terms, "gpu", asked, is_guest).map(|image| image.on_platform);

        assert_eq!(image(&none, "gpu", None, true), Ok(Image::default()));
        assert_eq!(on_platform(None, true), Ok(Some("jammy-7".to_owned())));
        assert_eq!(on_platform(Some("Ubuntu"), true), Ok(Some("jammy-7".to_owned())));
        assert!(on_platform(Some("payroll-snapshot"), true).unwrap_err().detail.ends_with("only ubuntu"));
        assert_eq!(on_platform(Some("payroll-snapshot"), false), Ok(Some("payroll-snapshot".to_owned())));
    }

    #[test]
    fn a_wrong_change_names_its_field() {
        let listed = json!({ "images": { "ubuntu": "u" }, "default_image": "ubuntu", "networks": [" 10.1.2.3/8"] });
        let terms = apply(&MachineTerms::default(), listed).unwrap();
        assert_eq!(terms.networks, ["10.0.0.0/8"]);

        for (change, field) in [
            (json!({ "images": { "ubuntu": null } }), "default_image"),
            (json!({ "images": { "debian": null } }), "images"),
            (json!({ "images": { "a\nb": "c" } }), "images"),
            (json!({ "login": "-oProxyCommand=x" }), "login"),
            (json!({ "networks": ["10.0.0.0/33"] }), "networks"),
        ] {
            assert_eq!(apply(&terms, change).unwrap_err().field, field);
        }
    }
}
