//! Keeps log filters that name the modules of release 0.1.0 working.
//!
//! A log target is the path of the module that logs, so it changes when the module moves to another crate.

/// The modules that log and have moved: their path in 0.1.0, and their path now. Submodules moved with their parent unless they
/// have a row of their own.
const MOVED: &[(&str, &str)] = &[
    ("adapters::host", "adapter_host"),
    ("adapters::host::desk_runs", "adapter_host::gateway_runs"),
    ("adapters::host::door", "adapter_host::listener"),
    ("adapters::host::keeper", "adapter_host::supervisor"),
    ("adapters::kubernetes", "adapter_kubernetes"),
    ("adapters::kubernetes::patience", "adapter_kubernetes::timeouts"),
    ("adapters::local", "adapter_builtin::local"),
    ("adapters::openstack", "adapter_platforms::openstack"),
    ("adapters::rest", "adapter_platforms::rest"),
    ("adapters::rules", "adapter_rules"),
    ("adapters::rules::book", "adapter_rules::library"),
    ("adapters::runner", "adapter_runner"),
    ("adapters::runner::desk", "adapter_runner::gateway"),
    ("adapters::southbound", "adapter_platforms::southbound"),
    ("adapters::vault", "adapter_contract::vault"),
    ("adapters::vmware", "adapter_platforms::vmware"),
    ("consensus::raft", "consensus_raft"),
    ("consensus::raft::beacon", "consensus_core::freshness::beacon"),
    ("consensus::store", "consensus_store"),
    ("node::app::ballast", "node_storage::ballast"),
    ("node::cli::daemon", "node::cli::daemon"),
    ("node::drivers::backends", "node_supply::plugins"),
    ("node::drivers::backends::plugins", "node_supply::plugins::manager"),
    ("node::drivers::backends::seen", "node_supply::plugins::inventory_state"),
    ("node::drivers::custody", "node_tasks::records"),
    ("node::drivers::custody_copies", "node_tasks::negotiation::copies"),
    ("node::drivers::custody_frames", "node_tasks::negotiation::custody_frames"),
    ("node::drivers::digests", "node_supply::digests"),
    ("node::drivers::motions", "node_membership::proposals"),
    ("node::drivers::motions::desk", "node_membership::proposals::driver"),
    ("node::drivers::negotiation", "node_tasks::negotiation"),
    ("node::drivers::negotiation::board", "node_tasks::negotiation::read_model"),
    ("node::drivers::operations", "node_supply::operations"),
    ("node::drivers::pending", "node_registry::pending"),
    ("node::drivers::pending::desk", "node_registry::pending::driver"),
    ("node::drivers::placement", "node::app::placement"),
    ("node::drivers::recovery", "node_membership::epochs"),
    ("node::drivers::recovery::news", "node_membership::epochs::announcements"),
    ("node::drivers::refused", "node_registry::refused"),
    ("node::drivers::registry", "node_registry::client"),
    ("node::drivers::ring_version", "node_registry::ring_version"),
    ("node::drivers::roster", "node_membership::roster"),
    ("node::drivers::roster_age", "node_tasks::negotiation::roster_age"),
    ("node::drivers::runs", "node_runs"),
    ("node::drivers::runs::care", "node_runs::housekeeping"),
    ("node::http::certificate", "node_http::certificate"),
    ("node::http::front", "node_http::middleware"),
    ("node::http::node_file", "node_api::node_file"),
    ("node::http::repeat", "node_http::idempotency"),
    ("node::http::task_glue", "node_tasks::port"),
    ("node::join", "node_membership::join"),
    ("node::mesh", "node_mesh"),
    ("node::services::artifacts", "node_artifacts"),
    ("node::services::audit", "node_http::audit"),
    ("node::services::logs", "node_runs::logs"),
    ("node::services::task_carbon", "node_tasks::service::carbon"),
    ("node::services::task_metrics", "node_tasks::metrics"),
    ("node::services::task_retention", "node_tasks::service::retention"),
    ("node::services::tasks", "node_tasks::service"),
];

/// One comma-separated part of a filter: `target[span]=level`, where each part is optional.
#[derive(Clone, Copy)]
struct Directive<'a> {
    target: &'a str,
    /// Everything after the target.
    rest: &'a str,
}

impl<'a> Directive<'a> {
    fn parse(text: &'a str) -> Self {
        let is_level = text.parse::<tracing::level_filters::LevelFilter>().is_ok();
        let (target, rest) = text.split_at(if is_level { 0 } else { text.find(['[', '=']).unwrap_or(text.len()) });
        Self { target, rest }
    }

    /// This directive for another target.
    fn with_target(self, target: &str) -> String {
        let separator = if self.target.is_empty() && !self.rest.starts_with('[') { "=" } else { "" };
        format!("{target}{separator}{}", self.rest)
    }
}

/// Extends `filter` so that each moved module logs at the level that its old path selects. A filter without old paths is
/// returned unchanged, and a directive that names a module's new path takes precedence.
pub(super) fn translate(filter: &str) -> String {
    let directives: Vec<Directive> = filter.split(',').filter(|text| !text.is_empty()).map(Directive::parse).collect();
    let levels = || directives.iter().filter(|directive| !directive.rest.starts_with('['));
    // The filter applies the directive whose target is the longest prefix of the module's path.
    let selected = |path: &str| levels().filter(|d| path.starts_with(d.target)).max_by_key(|d| d.target.len()).copied();
    let is_old = |target: &str| MOVED.iter().any(|(old, _)| old.starts_with(target));
    let mut moved = MOVED.to_vec();
    moved.sort_by_key(|(_, new)| *new);

    let mut out = vec![filter.to_owned()];
    let mut overridden: Vec<&str> = Vec::new();
    for (old, new) in moved {
        let by_new_path = selected(new);
        let wanted = by_new_path.filter(|directive| !is_old(directive.target)).or_else(|| selected(old));
        // A directive that was added for a parent module must not spill over to this one.
        let inherits = overridden.iter().any(|parent| new.starts_with(parent));
        if inherits || wanted.map(|d| d.rest) != by_new_path.map(|d| d.rest) {
            out.push(wanted.map_or_else(|| format!("{new}=off"), |directive| directive.with_target(new)));
            overridden.push(new);
        }
    }
    for directive in directives.iter().filter(|directive| !directive.target.is_empty()) {
        if directive.rest.starts_with('[') {
            let below = MOVED.iter().filter(|(old, _)| old.starts_with(directive.target));
            out.extend(below.map(|(_, new)| directive.with_target(new)));
        }
        let parents = MOVED.iter().filter_map(|(old, new)| Some((new, directive.target.strip_prefix(old)?)));
        let nearest =
            parents.filter(|(_, tail)| tail.is_empty() || tail.starts_with("::")).min_by_key(|(_, tail)| tail.len());
        if let Some((new, tail)) = nearest.filter(|(_, tail)| !tail.is_empty()) {
            out.push(directive.with_target(&format!("{new}{tail}")));
        }
    }
    out.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn enabled(filter: &str, target: &str, level: Level) -> bool {
        filter.parse::<Targets>().expect("a valid filter").would_enable(target, &level)
    }

    #[test]
    fn old_filters_select_the_same_modules_at_the_same_levels() {
        let mut filters =
            ["warn,node::drivers=debug,node::drivers::runs=error", "node::drivers", "adapters=debug,error"]
                .map(str::to_owned)
                .to_vec();
        for (old, _) in MOVED {
            let prefixes = old.match_indices("::").map(|(at, _)| &old[..at]).chain([*old]);
            filters.extend(prefixes.flat_map(|prefix| {
                [format!("info,{prefix}=debug"), format!("{prefix}=warn"), format!("{prefix}::child=trace")]
            }));
        }
        for filter in &filters {
            let translated = translate(filter);
            for (old, new) in MOVED {
                for child in ["", "::child"] {
                    for level in [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG, Level::TRACE] {
                        let before = enabled(filter, &format!("{old}{child}"), level);
                        let now = enabled(&translated, &format!("{new}{child}"), level);
                        assert_eq!(before, now, "{filter} became {translated}: {new}{child} at {level}");
                    }
                }
            }
        }
    }

    #[test]
    fn filters_without_old_paths_are_unchanged() {
        for filter in ["", "info", "warn,node_mesh=debug,openraft=off", "node_tasks::negotiation=trace"] {
            assert_eq!(translate(filter), filter);
        }
    }

    #[test]
    fn a_new_path_takes_precedence_and_span_filters_are_kept() {
        let translated = translate("node::drivers=debug,node_runs=warn");
        assert!(!enabled(&translated, "node_runs::executor", Level::INFO));
        assert!(enabled(&translated, "node_tasks::negotiation", Level::DEBUG));
        assert_eq!(translate("node::mesh[dial]=debug"), "node::mesh[dial]=debug,node_mesh[dial]=debug");
    }
}
