//! Who may define which pool, and what makes a definition valid.

use crate::Intake;
use crate::service::conflict;
use crate::state::State;
use cpi::dictionary::Dictionary;
use cpi::resource::{ChipKind, GIB, PoolSpec, ServerClass};
use node_api::access::Permission;
use node_api::partners::PartnerState;
use node_api::pool_definitions::{PoolDefinition, PoolDefinitionView, PoolSource};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::caller::Caller;
use node_supply::plugins::PoolProblem;

/// Limits on all stored pools together. The negotiator keeps every server in memory.
const CLASSES_MAX: usize = 20_000;
const SERVERS_MAX: u64 = 1_000_000;
/// The highest price, in millionths.
const PRICE_MICRO_MAX: u64 = 1_000_000_000_000_000;

pub(super) fn is_stored(pool: &PoolDefinitionView) -> Result<(), ApiError> {
    let place = match pool.source {
        PoolSource::Config => "the configuration file",
        PoolSource::Plugin => "the registration of its plugin",
        _ => return Ok(()),
    };
    let hint = "Change it there, or use `causeway pool cordon` to stop new work.";
    Err(conflict(format!("pool {} is defined in {place}", pool.name)).hint(hint))
}

/// The partner that `caller` works for, unless it may manage all pools.
pub(super) fn own_partner(state: &State, caller: &Caller) -> Option<String> {
    state.employer(caller.user()).filter(|_| !caller.rights().region.has(Permission::Pools)).map(str::to_owned)
}

/// Checks that `caller` may change `pool`. If the change `offers` capacity, the backend must be allowed too.
pub(super) fn may_manage(state: &State, caller: &Caller, pool: &PoolDefinition, offers: bool) -> Result<(), ApiError> {
    let (held, user) = (caller.rights().region, caller.user());
    let denied = |detail| Err(ApiError::new(Code::Denied, detail));
    if offers && pool.backend == "local" && !held.has(Permission::Adapters) {
        return denied(
            "a `local` pool runs tasks on the node's own machine, so it needs the permission `adapters`".into(),
        );
    }
    if held.has(Permission::Pools) {
        return Ok(());
    }
    let Some(partner) = state.employer(user).filter(|name| pool.partner.as_deref() == Some(name)) else {
        return denied(format!("{user} lacks the permission `pools`, and is not on the staff of this pool's partner"));
    };
    if offers && !state.partners[partner].view.backends.contains(&pool.backend) {
        return denied(format!("partner {partner} may not use the backend {:?}: ask its sponsor", pool.backend));
    }
    Ok(())
}

/// Checks that `caller` may give the pool `name` this definition.
pub(super) fn may_define(
    state: &State,
    configured: &[PoolDefinitionView],
    caller: &Caller,
    name: &str,
    new: &PoolDefinition,
) -> Result<(), ApiError> {
    may_manage(state, caller, new, true)?;
    // A retired name stays with its owner, because receipts refer to pools by name.
    if state.pools.get(name).is_some_and(|old| may_manage(state, caller, &old.definition, false).is_err()) {
        return Err(conflict(format!("the pool name {name} is taken")).hint("Choose another name."));
    }
    configured.iter().filter(|pool| pool.name == name).try_for_each(is_stored)?;
    let Some(partner) = &new.partner else { return Ok(()) };
    let message = match state.partners.get(partner).map(|partner| partner.view.state) {
        Some(PartnerState::Approved | PartnerState::Suspended) => return Ok(()),
        Some(other) => format!(
            "partner {partner} has the state `{}`; approve it first, with `causeway partner approve`",
            crate::partners::word(other)
        ),
        None => format!("there is no partner {partner:?}"),
    };
    Err(ApiError::field(FieldError::new("partner", message)))
}

/// Gives scratch storage to each server class that states none, because a task needs some by default. A class keeps what
/// it had in `old`, and a new one gets as much as it has memory. A plugin reports its own.
pub(super) fn complete_storage(new: &mut PoolDefinition, old: Option<&PoolDefinition>) {
    if !matches!(new.backend.as_str(), "local" | "fake" | "manual") {
        return;
    }

    for class in new.classes.iter_mut().filter(|class| class.per_server.storage_bytes == 0) {
        let before = old.and_then(|old| old.classes.iter().find(|before| before.name == class.name));
        let usual = class.per_server.memory_bytes.max(GIB);
        class.per_server.storage_bytes = before.map_or(usual, |before| before.per_server.storage_bytes);
    }
}

pub(super) fn totals(state: &State) -> Result<(), ApiError> {
    let classes: usize = state.current_pools().map(|pool| pool.definition.classes.len().max(1)).sum();
    let all = state.current_pools().flat_map(|pool| &pool.definition.classes);
    let servers: u64 = all.map(|class| u64::from(class.servers)).sum();
    if classes <= CLASSES_MAX && servers <= SERVERS_MAX {
        return Ok(());
    }
    let detail = format!(
        "the pools would have {classes} server classes and {servers} servers; the limits are {CLASSES_MAX} and {SERVERS_MAX}"
    );
    Err(ApiError::new(Code::Refused, detail))
}

/// Fails if there are any problems.
pub(super) fn refuse(problems: Vec<FieldError>) -> Result<(), ApiError> {
    if problems.is_empty() { Ok(()) } else { Err(invalid(problems)) }
}

/// The error for a file or a form that cannot be read.
pub(super) fn unreadable(problems: Vec<node_import::Problem>) -> ApiError {
    invalid(problems.into_iter().map(|one| FieldError::new(one.place, one.message)).collect())
}

fn invalid(mut problems: Vec<FieldError>) -> ApiError {
    problems.truncate(node_import::PROBLEMS_MAX);
    let detail = match &problems[..] {
        [only] => format!("{}: {}", only.field, only.message),
        all if all.len() == node_import::PROBLEMS_MAX => format!("stopped after {} problems", all.len()),
        all => format!("found {} problems", all.len()),
    };
    let error = ApiError::new(Code::Invalid, detail).hint("Nothing was changed. Correct the input and try again.");
    ApiError { field_errors: problems, ..error }
}

fn model_problem(dictionary: &Dictionary, model: &str, kind: ChipKind) -> Option<String> {
    match dictionary.chips.get(model) {
        Some(chip) => {
            (chip.kind != kind).then(|| format!("{model} is of kind {}, not {}", chip.kind.code(), kind.code()))
        }
        None if Dictionary::latest().chips.get(model).is_some() => {
            Some(format!("{model} is not in the federation's dictionary yet: run `causeway dict upgrade`"))
        }
        None => Some(format!("{model:?} is not a code in `causeway dict get chips`")),
    }
}

impl Intake {
    /// Checks pools by the rules of the configuration file, and against the dictionary.
    pub(super) fn problems(&self, pools: &[PoolSpec]) -> Vec<PoolProblem> {
        let (mut problems, dictionary) = (self.parts.plugins.pool_problems(pools), self.parts.dictionary.current());
        for pool in pools {
            let mut refuse = |field: String, message: String| {
                problems.push(PoolProblem { pool: pool.name.clone(), field, message });
            };
            let price = &pool.price;
            let highest = price.cpu_core_hour_micro.max(price.memory_gib_hour_micro).max(price.chip_hour_micro);
            if highest > PRICE_MICRO_MAX {
                refuse("price".to_owned(), "a price is above one billion".to_owned());
            }
            let is_code = price.currency.len() == 3 && price.currency.bytes().all(|byte| byte.is_ascii_uppercase());
            if !is_code && (highest > 0 || !price.currency.is_empty()) {
                refuse("price.currency".to_owned(), "prices need a currency: expected a code such as CNY".to_owned());
            }
            for (index, class) in pool.classes.iter().enumerate() {
                if !(1..=64).contains(&class.name.len()) || class.name.contains(char::is_control) {
                    refuse(format!("classes.{index}.name"), "expected 1 to 64 bytes of text".to_owned());
                }
                let cpu = (!class.cpu_model.is_empty()).then_some(("cpu_model", &class.cpu_model, ChipKind::Cpu));
                let chip = class.chip.as_ref().map(|chip| ("chip", &chip.model, chip.kind));
                for (field, model, kind) in cpu.into_iter().chain(chip) {
                    if let Some(message) = model_problem(&dictionary, model, kind) {
                        refuse(format!("classes.{index}.{field}"), message);
                    }
                }
            }
        }
        problems
    }

    /// A note if a class can get no identifier with the active dictionary.
    pub(super) fn dictionary_note<'a>(&self, mut classes: impl Iterator<Item = &'a ServerClass>) -> Option<String> {
        let is_unstated = classes.any(|class| class.cpu_model.is_empty());
        let generic = cpi::dictionary::generic_model(ChipKind::Cpu);
        (is_unstated && self.parts.dictionary.current().chips.get(&generic).is_none())
            .then(|| "a server class without a CPU model gets its identifier after `causeway dict upgrade`".to_owned())
    }
}
