//! The `[adapters.local.devices]` table, which is kept in [`crate::AddedKeys`].

use crate::ConfigProblem;
use adapter_builtin::local::DeviceOptions;
use toml::{Table, Value};

pub(crate) const KEY: &str = "devices";

/// The part of the reference configuration.
pub(crate) const EXAMPLE: &str = r#"
[adapters.local.devices]               # see docs/accelerators.md
required = false                       # true: declared chips are offered only if this machine has devices of their model
rdma = true                            # runs with chips and network = "host" get the InfiniBand and RoCE devices
cdi_dirs = ["/etc/cdi", "/var/run/cdi"]  # directories of CDI specifications; a later one takes precedence
chips = []                             # chips that are not detected, as in [{ model = "MLU370", cdi = ["cambricon.com/mlu"] }]
"#;

fn local_table(file: &mut Table) -> Option<&mut Table> {
    file.get_mut("adapters")?.get_mut("local")?.as_table_mut()
}

/// Removes the table from a configuration file.
pub(crate) fn take(file: &mut Table) -> Option<Value> {
    local_table(file)?.remove(KEY)
}

/// Stores the table in `options`, or returns its problem.
pub(crate) fn apply(table: Option<Value>, options: &mut DeviceOptions) -> Option<ConfigProblem> {
    let checked = table?.try_into::<DeviceOptions>().map_err(|error| error.to_string()).and_then(|parsed| {
        *options = parsed;
        options.check()
    });
    let message = checked.err()?.trim().replace('\n', " ");
    Some(ConfigProblem { place: String::new(), key: format!("adapters.local.{KEY}"), message, hint: None })
}

/// The table as text to append to a configuration file. Empty if it has the defaults.
pub(crate) fn to_toml(options: &DeviceOptions) -> String {
    if *options == DeviceOptions::default() {
        return String::new();
    }
    let within = |key: &str, value: Value| Table::from_iter([(key.to_owned(), value)]);
    let devices = Value::try_from(options).expect("the table came from TOML");
    format!("\n{}", within("adapters", Value::Table(within("local", Value::Table(within(KEY, devices))))))
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::load_file as load;

    #[test]
    fn devices_are_checked_and_survive_printing_and_backups() {
        let text = "[adapters.local.devices]\nrequired = true\n[[adapters.local.devices.chips]]\nmodel = 'MLU370'\n\
            nodes = { 0 = ['/dev/a'] }\nenv = { A = '{ids}' }\n";
        let loaded = load(text).unwrap();
        assert!(loaded.added_keys().local_devices.required);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load(&text).unwrap().added_keys(), loaded.added_keys());
        }
        assert_eq!(load(super::EXAMPLE).unwrap().added_keys(), &crate::AddedKeys::default());
        for (from, to, cause) in [("nodes", "nods", "unknown field `nods`"), ("/dev/a", "a", "not an absolute path")] {
            let error = load(&text.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
