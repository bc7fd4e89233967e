//! A pool's attributes: the fields of its identifiers that no backend observes, and its network.
//!
//! They lie outside its definition, so an import keeps those that it does not state, and the pools of plugins and of
//! the configuration file can have them too.

use super::{check, proposal};
use crate::Intake;
use crate::service::conflict;
use crate::state::State;
use cpi::dictionary::Dictionary;
use cpi::identifier::{Cpi, CpiFields};
use node_api::pool_definitions::{
    ImportResult, PoolAttributesChange, PoolAttributesView, PoolDefinition, PoolDefinitionView, PoolLifeCycle,
};
use node_api::problem::{ApiError, Code, FieldError};
use node_config::Network;
use node_http::caller::Caller;
use node_import::Attributes;
use node_registry::identifiers::derived::PRIMARY_SERVICE;
use node_supply::plugins::PoolAttributes;
use std::collections::BTreeMap;

/// A value is checked and normalised by writing it into this identifier.
const SAMPLE: &str = "cpi:1:PSAMPLE01-GI6450-G110100-A01.GC-JB-U-U-U-0.RS-GENCPU-1-U-U-1";

fn wrong(field: &str, message: String) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

/// The fields of the sample after `change`, in their canonical form. `None` if the result is no identifier.
fn normalised(change: impl FnOnce(&mut CpiFields)) -> Option<CpiFields> {
    let mut fields = CpiFields::from(&Cpi::seal(SAMPLE).expect("the sample is a valid identifier"));
    change(&mut fields);
    fields.build().ok().as_ref().map(CpiFields::from)
}

fn parse_bandwidth(text: &str) -> Result<Option<String>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }

    let Some(fields) = normalised(|fields| text.clone_into(&mut fields.bandwidth)) else {
        let message = format!("{text:?} is not a bandwidth: expected bits per second, such as 400G, 2.5Gbps or 100M");
        return Err(wrong("bandwidth", message));
    };
    Ok(Some(fields.bandwidth).filter(|bandwidth| bandwidth != "U"))
}

fn parse_address(text: &str) -> Result<Option<String>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }

    let is_plain = text.parse::<std::net::IpAddr>().is_ok() || text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let stated = PoolAttributes { address: Some(text.to_owned()), ..PoolAttributes::default() };
    let path = normalised(|fields| fields.path = stated.path()).and_then(|fields| fields.path);

    let Some(path) = path.filter(|_| is_plain) else {
        let expected = "an IP address, or N and a node id of up to 32 letters and digits, such as NHALL3";
        return Err(wrong("address", format!("{text:?} is not an address: expected {expected}")));
    };
    Ok(Some(path.address))
}

/// The code of a service type that is given by its code or name.
fn parse_service(text: &str, dictionary: &Dictionary) -> Result<String, ApiError> {
    let today = crate::state::today();
    let valid = || dictionary.service_types.iter().filter(|entry| entry.is_valid_on(today));
    let found = valid().find(|entry| entry.code.eq_ignore_ascii_case(text) || entry.name.eq_ignore_ascii_case(text));

    found.map(|entry| entry.code.clone()).ok_or_else(|| {
        let codes: Vec<&str> = valid().map(|entry| entry.code.as_str()).collect();
        wrong("services", format!("{text:?} is not a service type: expected {}", codes.join(", ")))
    })
}

fn parse_network(text: &str) -> Result<Network, ApiError> {
    let known = [Network::Host, Network::Outbound, Network::None].into_iter().find(|one| one.as_str() == text);
    known.ok_or_else(|| wrong("network", format!("{text:?} is not a network: expected host, outbound or none")))
}

/// The change that a file or a form asks for. An empty value is not stated.
fn change_of(stated: &Attributes) -> PoolAttributesChange {
    let filled = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
    let list = |text: String| {
        let items = text.split([',', ';', '/', '、']).map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };

    PoolAttributesChange {
        services: filled(&stated.services).map(list),
        bandwidth: filled(&stated.bandwidth),
        address: filled(&stated.address),
        network: None,
    }
}

/// The changes in words, as a preview lists them.
fn differences(old: &PoolAttributes, new: &PoolAttributes) -> Vec<String> {
    let services = |of: &PoolAttributes| of.services.iter().cloned().reduce(|list, code| format!("{list}, {code}"));
    let values = [
        ("service types", services(old), services(new)),
        ("external bandwidth", old.bandwidth.clone(), new.bandwidth.clone()),
        ("computing address", old.address.clone(), new.address.clone()),
    ];

    let changed = values.into_iter().filter(|(_, old, new)| old != new).map(|(label, old, new)| {
        let old = old.map(|old| format!("{old} -> ")).unwrap_or_default();
        format!("{label}: {old}{}", new.as_deref().unwrap_or("removed"))
    });
    changed.collect()
}

/// Adds the changes of attributes, by pool, to those of the definitions.
pub(super) fn list_changes(result: &mut ImportResult, mut changes: BTreeMap<String, Vec<String>>) {
    for pool in &mut result.pools {
        let own = changes.remove(&pool.pool).unwrap_or_default();
        if !own.is_empty() && pool.action == "none" {
            "change".clone_into(&mut pool.action);
        }
        pool.changes.extend(own);
    }
}

/// Fails if a pool has a network that its backend cannot enforce.
pub(crate) fn check_networks(state: &State) -> Result<(), ApiError> {
    for (name, attributes) in &state.attributes {
        let Some(network) = attributes.network.filter(|network| *network != Network::Host) else { continue };
        let Some(pool) = state.current_pool(name).filter(|pool| pool.definition.backend != "local") else { continue };

        let backend = &pool.definition.backend;
        let network = network.as_str();
        let message = format!("the `{backend}` backend of pool {name} cannot enforce \"{network}\"");
        let hint = "Only `local` pools can. Use `--network host`, and restrict the network on the platform.";
        return Err(wrong("network", message).hint(hint));
    }
    Ok(())
}

impl Intake {
    pub(crate) fn attributes(&self, caller: &Caller, name: &str) -> Result<PoolAttributesView, ApiError> {
        let pool = self.pool(caller, name)?;
        let plugins = &self.parts.plugins;
        let stated = self.state().attributes.get(name).cloned().unwrap_or_default();

        let mut services = vec![PRIMARY_SERVICE.to_owned()];
        services.extend(plugins.further_services(&pool.definition.backend, &stated).unwrap_or_default());

        Ok(PoolAttributesView {
            services,
            stated_services: stated.services.into_iter().collect(),
            bandwidth: stated.bandwidth,
            address: stated.address,
            network: plugins.network_of(name).map(|network| network.as_str().to_owned()),
        })
    }

    pub(crate) async fn change_attributes(
        &self,
        caller: &Caller,
        name: &str,
        change: PoolAttributesChange,
    ) -> Result<PoolDefinitionView, ApiError> {
        let mut draft = self.draft().await;
        let pool = self.pool(caller, name)?;
        if pool.state == PoolLifeCycle::Retired {
            return Err(conflict(format!("pool {name} is retired")));
        }

        self.state_attributes(&mut draft.state, caller, name, &pool.definition, change)?;
        self.commit(draft).await?;
        self.pool(caller, name).map(|pool| self.with_values(pool))
    }

    /// Checks `change` and applies it to `state`. The pool `name` has, or is about to get, `definition`.
    pub(super) fn state_attributes(
        &self,
        state: &mut State,
        caller: &Caller,
        name: &str,
        definition: &PoolDefinition,
        change: PoolAttributesChange,
    ) -> Result<(), ApiError> {
        // A network opens or closes the node's own machine, so it needs the same permissions as a new `local` pool.
        check::may_manage(state, caller, definition, change.network.is_some())?;
        if proposal::needs_review(state, caller) {
            let detail = "your changes need a review, and a pool's attributes cannot wait for one; ask the sponsor";
            return Err(ApiError::new(Code::Denied, detail));
        }
        self.check_effective(name, &change)?;

        let attributes = state.attributes.entry(name.to_owned()).or_default();
        if let Some(services) = change.services {
            let dictionary = self.parts.dictionary.current();
            let codes = services.iter().map(|text| parse_service(text.trim(), &dictionary));
            attributes.services = codes.collect::<Result<_, _>>()?;
        }
        if let Some(text) = change.bandwidth {
            attributes.bandwidth = parse_bandwidth(text.trim())?;
        }
        if let Some(text) = change.address {
            attributes.address = parse_address(text.trim())?;
        }
        if let Some(text) = change.network {
            attributes.network = Some(parse_network(&text)?);
        }
        Ok(())
    }

    /// Like [`Self::state_attributes`], for a file or a form. Returns the changes in words. `review` is whether the
    /// caller asks for one.
    pub(super) fn collect_attributes(
        &self,
        state: &mut State,
        caller: &Caller,
        name: &str,
        definition: &PoolDefinition,
        stated: &Attributes,
        review: bool,
    ) -> Result<Vec<String>, ApiError> {
        if state.current_pool(name).is_none() {
            // A removed plugin or an earlier configuration may have had a pool of this name.
            state.attributes.remove(name);
        }

        let change = change_of(stated);
        if change == PoolAttributesChange::default() {
            return Ok(Vec::new());
        }
        if review {
            let detail = "service types, a bandwidth and an address cannot wait for a review";
            return Err(conflict(detail.to_owned()).hint("Leave them out, and set them with `causeway pool change`."));
        }

        let old = state.attributes.get(name).cloned().unwrap_or_default();
        self.state_attributes(state, caller, name, definition, change)?;
        Ok(differences(&old, &state.attributes[name]))
    }

    /// Refuses a change that would have no effect on a pool that is not defined at run time.
    fn check_effective(&self, name: &str, change: &PoolAttributesChange) -> Result<(), ApiError> {
        let plugins = &self.parts.plugins;
        let Some(pool) = plugins.configured_pools().into_iter().find(|pool| pool.name == name) else { return Ok(()) };

        if change.network.is_some() {
            let hint = "Set `network` in its `[[pools]]`. Only `local` pools can restrict it.";
            return Err(conflict(format!("pool {name} is not defined at run time")).hint(hint));
        }
        if !pool.identifiers.is_empty() {
            let hint = "Change them in the pool's `identifiers`, or remove them to have them derived.";
            return Err(conflict(format!("pool {name} lists its own identifiers")).hint(hint));
        }
        if !plugins.has_automatic_identifiers() {
            let hint = "Set `identifiers.automatic = true` in the configuration file.";
            return Err(conflict(format!("the node derives no identifiers for pool {name}")).hint(hint));
        }
        Ok(())
    }

    /// What the operator has stated about a pool, in words.
    pub(super) fn attribute_notes(&self, name: &str) -> Vec<String> {
        let Some(stated) = self.state().attributes.get(name).cloned() else { return Vec::new() };
        let mut notes = Vec::new();

        if !stated.services.is_empty() {
            let mut services = stated.services;
            services.insert(PRIMARY_SERVICE.to_owned());
            notes.push(format!("its service types are {}", Vec::from_iter(services).join(", ")));
        }
        notes.extend(stated.bandwidth.map(|bandwidth| format!("its bandwidth is {bandwidth}")));
        notes.extend(stated.address.map(|address| format!("its address in identifiers and filters is {address}")));

        if let Some(network) = self.parts.plugins.network_of(name) {
            notes.push(format!("its runs have the network `{}`", network.as_str()));
            notes.extend(network.check(name).map(|warning| warning.to_string()));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_stored_as_identifiers_write_them() {
        assert_eq!(parse_bandwidth("2.5 Gbps").unwrap().unwrap(), "2500M");
        assert_eq!(parse_bandwidth("U").unwrap(), None);
        assert_eq!(parse_address("192.0.2.1").unwrap().unwrap(), "IC0000201");
        assert_eq!(parse_address("nhall3").unwrap().unwrap(), "NHALL3");
        assert_eq!(parse_service("bare metal", &Dictionary::first()).unwrap(), "BM");
    }

    #[test]
    fn a_file_or_a_form_changes_only_what_it_states() {
        let stated =
            Attributes { services: Some("VM; bare metal".to_owned()), bandwidth: Some(String::new()), address: None };
        let services = Some(vec!["VM".to_owned(), "bare metal".to_owned()]);
        assert_eq!(change_of(&stated), PoolAttributesChange { services, ..PoolAttributesChange::default() });

        let new = PoolAttributes { bandwidth: Some("400G".to_owned()), ..PoolAttributes::default() };
        assert_eq!(differences(&PoolAttributes::default(), &new), ["external bandwidth: 400G"]);
    }

    #[test]
    fn invalid_values_are_refused() {
        for text in ["400", "fast", "400GB", "-1G"] {
            assert!(parse_bandwidth(text).is_err(), "{text}");
        }
        for text in ["hall3", "192.0.2", "N1/GPU/ANY/ANY~XA"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
        assert!(parse_service("XX", &Dictionary::first()).is_err());
    }
}
