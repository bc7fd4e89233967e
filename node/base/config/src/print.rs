//! The configuration as commented TOML: the reference with every default, or the values in effect and their sources.

use crate::keys::SECTIONS;
use crate::load::Loaded;
use crate::pool::Pool;
use serde::Serialize;
use std::fmt::Write as _;
use toml::Value;

/// How much is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Every key with its documentation.
    Documented,
    /// Values only, each with its source.
    Sources,
    /// Values only.
    Plain,
}

const HEAD: &str = "\
# Configuration of a Causeway node. `causeway config print` writes this reference; the values shown are the defaults.
#
# Precedence: flags (`--set section.key=value`) > environment (CAUSEWAY_SECTION__KEY, for example CAUSEWAY_HTTP__LISTEN)
# > this file > `kept-defaults.toml` in the data folder, which an upgrade may leave > defaults.
# Unknown keys are errors. Check a file with `causeway config check FILE`.
# All keys are read at startup. A change needs a restart; running tasks survive it.
";

const PLUGIN_HEAD: &str = "\
# Plugins: one [[adapters.plugin]] for each backend that runs as a separate process. Pools refer to it in `backend`.
# The node keeps running while a plugin is down; the plugin's pools report `adapter_down` until it is back.
";

const PLUGIN_EXAMPLE: &str = r#"
[[adapters.plugin]]
name = "slurm-east"                    # the name that pools use: 1 to 32 of a-z, 0-9 and hyphens, not `local` or `fake`
path = "/usr/lib/causeway/causeway-adapter-slurm"  # the executable; if absent, the plugin of this name in adapters.host.plugins_dir. For a container (see [adapters.containers]) use `image = "slurm:1"` instead, and `mounts = ["/srv/models:ro"]` for host paths
args = []                              # arguments; no secrets, because every process on the machine can read them
sha256 = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"  # from `sha256sum FILE`; a file with another hash is not run. For a plugin that connects from another machine, set `remote = true` instead of path, args and sha256
credentials = ["slurm-east/token"]     # names of the vault secrets sent with each call; at most 8 KiB in total
replicas = 1                           # processes that share the calls, 1 to 8
limits = { memory_bytes = 268435456, cpu_milli = 2000, files = 1024 }  # per process; 0 for no limit
config = { }                           # plugin-specific configuration; `causeway adapter show` prints its schema
"#;

const POOL_HEAD: &str = "\
# What this region shares: one [[pools]] for each pool, with its classes of identical servers. If a pool has no scheduler
# of its own, the node assigns tasks to its servers. If no `local` pool declares chips, the first offers those detected.
# A plugin's pool may have `classes = []`; the plugin then reports the classes.
# Units: thousandths of a core or chip, bytes, and millionths of the currency's main unit per hour.
";

const POOL_EXAMPLE: &str = r#"
[[pools]]
name = "general"                       # unique in the region
backend = "local"                      # the adapter that drives it: `local`, `fake`, or the name of a plugin
class = "GC"                           # GC general, IC intelligent, SC supercomputing, EC edge, HC hybrid
identifiers = []                       # identifiers that describe it; filters and prefixes match them. If empty, `identifiers.automatic` derives them
firmness = "held"                      # held: exclusive use | reserved: set aside by its platform | estimate: shared with others
cordoned = false                       # true: accepts no new work
network = "host"                       # what runs can reach. host: the machine's network | none | outbound: other machines, but not this one (needs slirp4netns and nft). Only `local` supports the last two. If absent, see `adapters.local.prefer_outbound`
chip_names = { }                       # the model of each accelerator that is not recognised by its name on the platform, as in { gpu = "H100 SXM" }
require_chips = false                  # true: servers with accelerators take only tasks that ask for some
allow_root = false                     # true: a task with an image may have `user: root`, in a user namespace. Only for `local`
default_image = ""                     # the image of tasks that name none; if empty, they use the machine's programs
architecture = "x86_64"                # x86_64 | aarch64; only needed if `cpu_model` does not show it
no_builds = false                      # true: runs reach no package index, so environments are built in other pools
carbon_g_per_kwh = 550                 # grams of CO2 per kWh, if known
price = { currency = "CNY", cpu_core_hour_micro = 120000, memory_gib_hour_micro = 20000, chip_hour_micro = 0 }

[[pools.classes]]
name = "std-8"                         # unique in the pool
cpu_model = "INX8480P"                 # dictionary code of the processor, or GENCPU for any other
servers = 1                            # number of identical servers; `local` has only this machine
per_server = { cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 214748364800, chip_milli = 0 }
# chip = { model = "NVH800S80", kind = "GPU" }   # set with per_server.chip_milli if the servers have accelerators
"#;

/// Prints the values of `loaded`.
pub fn print(loaded: &Loaded, detail: Detail) -> String {
    let mut out = String::new();
    if detail == Detail::Documented {
        out.push_str(HEAD);
    }
    let values = Value::try_from(&loaded.config).expect("a configuration has only plain fields");
    for (name, section) in SECTIONS {
        let table = name.split('.').fold(&values, |at, part| &at[part]);
        if !out.is_empty() {
            out.push('\n');
        }
        if detail == Detail::Documented {
            comment(&mut out, section.doc);
        }
        let _ = writeln!(out, "[{name}]");
        for key in section.keys {
            // A section may leave out a list that is empty.
            let value = table.get(key.name).map_or_else(|| "[]".to_owned(), Value::to_string);
            let line = format!("{} = {value}", key.name);
            match detail {
                Detail::Documented => {
                    comment(&mut out, key.doc);
                    let _ = writeln!(out, "{line}");
                }
                Detail::Plain => {
                    let _ = writeln!(out, "{line}");
                }
                Detail::Sources => {
                    let source = loaded.source_of(&format!("{name}.{}", key.name));
                    let _ = writeln!(out, "{line:<60} # {source}");
                }
            }
        }
    }
    plugins(&mut out, loaded, detail);
    pools(&mut out, loaded, detail);
    out
}

/// Appends `text` with every line commented out.
fn example(out: &mut String, text: &str) {
    for line in text.lines() {
        let _ = writeln!(out, "{}", if line.is_empty() { "#".to_owned() } else { format!("# {line}") });
    }
}

fn plugins(out: &mut String, loaded: &Loaded, detail: Detail) {
    #[derive(Serialize)]
    struct Adapters<'a> {
        plugin: &'a [crate::PluginSection],
    }
    #[derive(Serialize)]
    struct Plugins<'a> {
        adapters: Adapters<'a>,
    }
    let plugin = &loaded.config.adapters.plugin;
    if plugin.is_empty() && detail != Detail::Documented {
        return;
    }
    out.push('\n');
    if detail == Detail::Documented {
        out.push_str(PLUGIN_HEAD);
    }
    if plugin.is_empty() {
        return example(out, PLUGIN_EXAMPLE);
    }
    if detail == Detail::Sources {
        let _ = writeln!(out, "# adapters.plugin: {}", loaded.source_of("adapters.plugin"));
    }
    let text = toml::to_string(&Plugins { adapters: Adapters { plugin } });
    out.push_str(&text.expect("a plugin's entry came from TOML"));
}

fn pools(out: &mut String, loaded: &Loaded, detail: Detail) {
    #[derive(Serialize)]
    struct Pools<'a> {
        pools: &'a [Pool],
    }
    let pools = &loaded.config.pools;
    if pools.is_empty() && detail != Detail::Documented {
        return;
    }
    out.push('\n');
    if detail == Detail::Documented {
        out.push_str(POOL_HEAD);
    }
    if pools.is_empty() {
        return example(out, POOL_EXAMPLE);
    }
    if detail == Detail::Sources {
        let _ = writeln!(out, "# pools: {}", loaded.source_of("pools"));
    }
    out.push_str(&toml::to_string(&Pools { pools }).expect("a pool has only plain fields"));
}

fn comment(out: &mut String, lines: &[&str]) {
    for line in lines {
        let _ = writeln!(out, "#{line}");
    }
}
