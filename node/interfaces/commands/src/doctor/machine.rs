//! Checks that the node is set up, and that its configuration fits this machine and the dictionary.

use super::Findings;
use crate::Context;
use crate::machine::{Machine, local_classes};
use cpi::resource::Quantity;
use node_api::pools::PoolView;
use node_config::{Config, Loaded};
use std::path::Path;

/// Reports a data folder that does not exist yet, which is normal before set-up. Returns whether it exists.
pub(super) fn check_set_up(findings: &mut Findings, data_dir: &Path) -> bool {
    let is_missing = data_dir.try_exists().is_ok_and(|exists| !exists);
    if is_missing {
        let facts = format!("{} does not exist yet", data_dir.display());
        findings.add("data folder", None, facts, "`causeway setup`, `init` or `member join` creates it");
    }
    !is_missing
}

/// Warns of what `config check` refuses although a node starts with it.
pub(super) async fn check_codes(findings: &mut Findings, loaded: &Loaded, context: &Context) {
    let problems = crate::config::dictionary_problems(loaded, context).await;
    for problem in problems.errors.into_iter().chain(problems.warnings) {
        let facts = format!("`{}`: {}", problem.key, problem.message);
        findings.add("dictionary", None, facts, problem.hint.as_deref().unwrap_or("correct the configuration"));
    }
}

/// Compares the `local` pools with this machine. Without a configuration, it reads them from the node.
pub(super) async fn check_capacity(
    findings: &mut Findings,
    data_dir: &Path,
    config: Option<&Config>,
    context: &Context,
) {
    let classes = match config {
        Some(config) => local_classes(config),
        // The check of the API reports a node that does not respond.
        None => classes_of_node(context).await.unwrap_or_default(),
    };
    if classes.is_empty() {
        return;
    }
    let advice = "lower `servers` and `per_server` of the `local` pools; otherwise runs compete for the machine";
    match Machine::detect(data_dir).map(|machine| machine.overcommitted(&classes)) {
        Ok(excesses) if excesses.is_empty() => {
            findings.add("capacity", Some(true), "the local pools fit this machine", "")
        }
        Ok(excesses) => {
            findings.add("capacity", None, format!("the local pools declare {}", excesses.join(", ")), advice)
        }
        Err(error) => findings.add("capacity", None, format!("not checked: {error:#}"), "mount /proc"),
    }
}

async fn classes_of_node(context: &Context) -> Option<Vec<(u32, Quantity)>> {
    let own = vec![("own", Some("true".to_owned()))];
    let pools = context.client().ok()?.list_as::<PoolView>("/v1/pools", own, true).await.ok()?;
    let local = pools.items.iter().filter(|pool| pool.backend.as_deref() == Some("local"));
    let classes = local.flat_map(|pool| &pool.classes).map(|class| {
        let each = &class.per_server;
        let (cpu_milli, memory_bytes, storage_bytes) = (each.cpu_milli, each.memory_bytes, each.storage_bytes);
        (class.servers, Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli: each.chip_milli })
    });
    Some(classes.collect())
}
