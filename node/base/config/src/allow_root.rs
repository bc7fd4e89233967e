//! The `allow_root` key of `[[pools]]`.

use crate::pool_keys::Setting;
use crate::{ConfigProblem, NodeConfig};
use std::collections::BTreeSet;

pub(crate) const KEY: &str = "allow_root";

/// Adds the pools that allow root to `pools`, and returns a problem for each invalid value.
pub(crate) fn apply(settings: Vec<Setting>, config: &NodeConfig, pools: &mut BTreeSet<String>) -> Vec<ConfigProblem> {
    let mut problems = Vec::new();
    for Setting { index, pool, value } in settings {
        let is_local = config.pools.iter().any(|spec| spec.name == pool && spec.backend == "local");
        let message = match value.as_bool() {
            Some(true) if !is_local => "only a `local` pool has this key; a worker has it under [local]".to_owned(),
            Some(is_allowed) => {
                pools.extend(is_allowed.then_some(pool));
                continue;
            }
            None => format!("expected true or false, found {value}"),
        };
        problems.push(ConfigProblem { place: String::new(), key: format!("pools.{index}.{KEY}"), message, hint: None });
    }
    problems
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::load_file as load;

    #[test]
    fn allow_root_is_checked_and_survives_printing_and_backups() {
        let pool = "[[pools]]\nallow_root = true\nname = 'a'\nbackend = 'local'\nclass = 'GC'\nfirmness = 'held'\n\
            [[pools.classes]]\nname = 'a'\ncpu_model = 'INX8480P'\nservers = 1\n\
            per_server = { cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 }\n";
        let loaded = load(pool).unwrap();
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load(&text).unwrap().added_keys().allow_root, ["a".to_owned()].into());
        }
        assert!(load(&pool.replace("true", "false")).unwrap().added_keys().allow_root.is_empty());
        assert!(load(&pool.replace("true", "'yes'")).unwrap_err().to_string().contains("expected true or false"));
        assert!(load(&pool.replace("'local'", "'fake'")).unwrap_err().to_string().contains("only a `local` pool"));
    }
}
