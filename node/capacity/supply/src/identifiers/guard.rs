//! Refuses the changes to an identifier that the driver would undo, and names the command that makes them last.

use super::derive::{is_derived, is_of_stored_pool};
use crate::plugins::Plugins;
use consensus_registry::IdentifierRecord;
use cpi::identifier::{Cpi, CpiFields};
use cpi::ids::StableKey;
use cpi::resource::PoolSpec;
use node_api::problem::{ApiError, Code};
use node_registry::identifiers::RequestedChange;
use node_registry::identifiers::derived::PRIMARY_SERVICE;
use std::sync::Arc;

/// Checks users' changes to this member's identifiers.
pub struct IdentifierGuard {
    /// `identifiers.automatic`.
    automatic: bool,
    plugins: Arc<Plugins>,
}

impl IdentifierGuard {
    /// A guard for the identifiers of the pools of `plugins`.
    pub fn new(automatic: bool, plugins: Arc<Plugins>) -> Self {
        Self { automatic, plugins }
    }

    /// Fails if the driver would undo `change`.
    pub fn check(&self, change: RequestedChange<'_>) -> Result<(), ApiError> {
        match change {
            RequestedChange::Register(cpi) => self.check_registration(cpi),
            RequestedChange::Revise(record, text) => self.check_change(record, Some(text)),
            RequestedChange::Retire(record) => self.check_change(record, None),
        }
    }

    /// Whether the driver retires `cpi` if no pool needs it.
    fn is_managed(&self, cpi: &Cpi) -> bool {
        is_of_stored_pool(cpi) || self.automatic && is_derived(cpi)
    }

    fn pools(&self) -> Vec<PoolSpec> {
        self.plugins.own_pools().into_iter().map(|own| own.spec).collect()
    }

    fn check_registration(&self, cpi: &Cpi) -> Result<(), ApiError> {
        if !self.is_managed(cpi) || listing(&self.pools(), cpi.stable_key()).is_some() {
            return Ok(());
        }

        let detail = "the identifier has the partition of a derived one, so the node would retire it: for a further \
                      service type, run `causeway pool change POOL --service TYPES`";
        Err(ApiError::new(Code::Conflict, detail).hint("For a separate resource, choose another extension `PN`."))
    }

    /// Checks a revision of `record` to `text`, or without a text its retirement.
    fn check_change(&self, record: &IdentifierRecord, text: Option<&str>) -> Result<(), ApiError> {
        let key = record.key;
        let Ok(current) = Cpi::parse(&record.text) else { return Ok(()) };
        // The registry reports what is wrong with an invalid text.
        let Ok(wanted) = text.map(Cpi::parse).transpose() else { return Ok(()) };
        if wanted.as_ref() == Some(&current) {
            return Ok(());
        }

        let configured = self.plugins.configured_pools();
        if let Some((pool, listed)) = listing(&configured, key) {
            // The node restores the listed text, but cannot undo a retirement.
            if !self.automatic || wanted.is_none_or(|wanted| wanted == listed) {
                return Ok(());
            }
            let detail = format!("pool {pool} lists identifier {key}, so the node would restore the listed text");
            let hint = "Change it in the pool's `identifiers`, in the configuration file or its plugin's registration.";
            return Err(ApiError::new(Code::Conflict, detail).hint(hint));
        }

        if !self.is_managed(&current) {
            return Ok(());
        }

        let pools = self.pools();
        let pool = listing(&pools, key).map(|(pool, _)| pool);
        let is_configured = configured.iter().any(|one| Some(one.name.as_str()) == pool);
        let advice = match (&wanted, pool) {
            // It is obsolete, so the driver would retire it too.
            (None, None) => return Ok(()),
            (None, Some(pool)) => retirement_advice(pool, &current, is_configured),
            (Some(wanted), pool) => revision_advice(pool.unwrap_or("POOL"), &current, wanted, is_configured),
        };

        let owner = pool.map_or_else(|| "a pool".to_owned(), |pool| format!("pool {pool}"));
        let detail = format!("the node derives identifier {key} from {owner}, and would undo this change: {advice}");
        Err(ApiError::new(Code::Conflict, detail).hint("Change the pool; its identifiers follow."))
    }
}

/// The pool that has the identifier `key`, and that identifier.
fn listing(pools: &[PoolSpec], key: StableKey) -> Option<(&str, Cpi)> {
    pools.iter().find_map(|pool| {
        let mut identifiers = pool.identifiers.iter().filter_map(|text| Cpi::parse(text).ok());
        Some((pool.name.as_str(), identifiers.find(|cpi| cpi.stable_key() == key)?))
    })
}

fn retirement_advice(pool: &str, current: &Cpi, is_configured: bool) -> String {
    let service = current.service_type();
    if service != PRIMARY_SERVICE {
        format!("run `causeway pool change {pool} --service TYPES` without {service}; `--service JB` leaves only jobs")
    } else if is_configured {
        "remove the pool from the configuration file or its plugin's registration".to_owned()
    } else {
        format!("run `causeway pool retire {pool}`, with `--server-class` for one class")
    }
}

fn revision_advice(pool: &str, current: &Cpi, wanted: &Cpi, is_configured: bool) -> String {
    let old = CpiFields::from(current);
    let new = CpiFields::from(wanted);
    let address = |cpi: &Cpi| cpi.path().map_or("''", |path| path.address).to_owned();

    let mut options = Vec::new();
    if new.service_type != old.service_type {
        options.push(format!("--service {}", new.service_type));
    }
    if new.bandwidth != old.bandwidth {
        options.push(format!("--bandwidth {}", new.bandwidth));
    }
    if address(wanted) != address(current) {
        options.push(format!("--address {}", address(wanted)));
    }
    if !is_configured && new.servers != old.servers {
        options.push(format!("--servers {}", new.servers));
    }

    if !options.is_empty() {
        format!("run `causeway pool change {pool} {}`", options.join(" "))
    } else if wanted.registration() != current.registration() {
        "the enterprise, industry and zone come from `[identifiers]` in the configuration file".to_owned()
    } else if is_configured {
        "change the pool's servers in the configuration file or its plugin's registration".to_owned()
    } else {
        format!("change its servers with `causeway pool change {pool}`; their capacity comes from the dictionary")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_has_an_option_for_each_changed_field() {
        let cpi = |rest: &str| Cpi::seal(&format!("cpi:1:PTEST0001-GI6450-G210200-A01.GC-JB-U-U-{rest}")).unwrap();
        let current = cpi("U-0.RS-INX8480P-8-8G-U-1");
        let wanted = cpi("400G-0.RS-INX8480P-8-8G-U-1/NHALL3/ANY/ANY/ANY");

        let advice = revision_advice("gpu", &current, &wanted, false);
        assert_eq!(advice, "run `causeway pool change gpu --bandwidth 400G --address NHALL3`");
    }
}
