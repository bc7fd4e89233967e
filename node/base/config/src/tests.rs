//! Tests of precedence, error locations and the generated reference file.

mod every_key;
mod kept_defaults;

use super::*;
use std::io::Write as _;

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("writes");
    file
}

pub(crate) fn load_file(text: &str) -> Result<Loaded, ConfigError> {
    load(text, &[], &[])
}

pub(crate) fn load(text: &str, env: &[(&str, &str)], flags: &[&str]) -> Result<Loaded, ConfigError> {
    let file = file(text);
    load_from(&ConfigInput {
        file: Some(file.path().to_owned()),
        env: env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
    })
}

fn problems(text: &str, env: &[(&str, &str)], flags: &[&str]) -> Vec<ConfigProblem> {
    match load(text, env, flags) {
        Err(ConfigError::Refused { problems }) => problems,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

#[test]
fn flags_win_over_environment_over_file_over_defaults() {
    let text = "[http]\nlisten = \"127.0.0.1:1\"\nstreams_max = 7\n[negotiation]\nwave_size = 4\n";
    let env =
        [("CAUSEWAY_HTTP__LISTEN", "127.0.0.1:2"), ("CAUSEWAY_NEGOTIATION__WAVE_SIZE", "5"), ("CAUSEWAY_ADDR", "x")];
    let loaded = load(text, &env, &["http.listen=127.0.0.1:3"]).expect("loads");
    assert_eq!(loaded.config.http.listen, "127.0.0.1:3");
    assert_eq!(loaded.config.negotiation.wave_size, 5);
    assert_eq!(loaded.config.http.streams_max, 7);
    assert_eq!(loaded.config.http.concurrency_max, 4_096);
    assert_eq!(loaded.source_of("http.listen"), "--set http.listen");
    assert_eq!(loaded.source_of("negotiation.wave_size"), "CAUSEWAY_NEGOTIATION__WAVE_SIZE");
    assert!(loaded.source_of("http.streams_max").ends_with(".toml:3"), "{}", loaded.source_of("http.streams_max"));
    assert_eq!(loaded.source_of("log.level"), "default");
}

#[test]
fn an_unknown_key_names_its_line_and_the_nearest_key() {
    let found = problems("[http]\nlisten = \"127.0.0.1:0\"\nlissten = 3\n", &[], &[]);
    assert_eq!(found.len(), 1);
    assert!(found[0].place.ends_with(".toml:3"), "{}", found[0].place);
    assert_eq!(found[0].key, "http.lissten");
    assert_eq!(found[0].hint.as_deref(), Some("did you mean `http.listen`?"));
}

#[test]
fn unknown_keys_are_found_in_sections_pools_variables_and_flags() {
    let pool = "[[pools]]\nname = \"a\"\nbackend = \"local\"\nclass = \"GC\"\nfirmnes = \"held\"\nclasses = []\n";
    let found = problems(pool, &[], &[]);
    assert_eq!(found[0].hint.as_deref(), Some("did you mean `pools.firmness`?"));
    let found = problems("[negotiaton]\n", &[("CAUSEWAY_HTTP__LISTN", "x")], &["log.levle=info"]);
    let keys: Vec<&str> = found.iter().map(|problem| problem.key.as_str()).collect();
    assert_eq!(keys, ["negotiaton", "http.listn", "log.levle"]);
    assert_eq!(found[1].place, "CAUSEWAY_HTTP__LISTN");
}

#[test]
fn a_wrong_value_names_its_line_and_what_was_expected() {
    let found = problems("[http]\n\nstreams_max = \"many\"\n", &[], &[]);
    assert!(found[0].place.ends_with(".toml:3"), "{}", found[0].place);
    assert_eq!(found[0].key, "http.streams_max");
    assert!(found[0].message.contains("expected"), "{}", found[0].message);
    let found = problems("[negotiation]\nwave_size = 99\n", &[], &[]);
    assert!(found[0].message.contains("1 to 16"), "{}", found[0].message);
    assert!(found[0].place.ends_with(".toml:2"), "{}", found[0].place);
}

#[test]
fn broken_toml_names_its_line() {
    match load("[http]\nlisten = \n", &[], &[]) {
        Err(ConfigError::Syntax { line: 2, .. }) => {}
        other => panic!("expected line 2, got {other:?}"),
    }
}

#[test]
fn it_never_listens_beyond_loopback_without_tls() {
    for address in ["0.0.0.0:7480", "192.0.2.1:7480", "[::]:7480"] {
        let found = problems("", &[], &[&format!("http.listen={address}")]);
        assert_eq!(found[0].key, "http.listen");
        assert!(found[0].message.contains("TLS"), "{}", found[0].message);
    }
    load("", &[], &["http.listen=0.0.0.0:7480", "http.tls_cert=/a.pem", "http.tls_key=/b.pem"]).expect("TLS allows it");
    load("", &[], &["http.listen=[::1]:0"]).expect("loopback needs none");
}

#[test]
fn the_reference_file_equals_what_config_print_writes() {
    let defaults = load_from(&ConfigInput::default()).expect("the defaults are valid");
    let printed = print(&defaults, Detail::Documented);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../configs/node.toml");
    if std::env::var_os("CAUSEWAY_GOLDEN_WRITE").is_some() {
        std::fs::write(path, &printed).expect("writes the reference");
    }
    let file = std::fs::read_to_string(path).unwrap_or_default();
    assert_eq!(file, printed, "run `causeway config print > configs/node.toml`");
    let back = load(&printed, &[], &[]).expect("the printed reference loads");
    assert_eq!(back.config, Config::default());
}

/// The reference is the golden text of `config print --effective`, too: every section and key, with its unit in its name.
#[test]
fn effective_values_match_the_reference_without_comments() {
    let defaults = load_from(&ConfigInput::default()).expect("the defaults are valid");
    let reference = include_str!("../../../../configs/node.toml");
    let mut expected = String::new();
    for line in reference.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if line.starts_with('[') && !expected.is_empty() {
            expected.push('\n');
        }
        expected.push_str(line);
        expected.push('\n');
    }
    assert_eq!(print(&defaults, Detail::Plain), expected);
}

#[test]
fn effective_values_show_their_sources_but_no_secrets() {
    let folder = tempfile::tempdir().expect("a folder");
    let key = folder.path().join("node.key");
    std::fs::write(&key, "very secret").expect("written");
    let loaded = load_from(&ConfigInput {
        file: None,
        env: vec![("CAUSEWAY_HTTP__TLS_KEY".to_owned(), key.display().to_string())],
        flags: vec!["http.tls_cert=/a.pem".to_owned()],
    })
    .expect("loads");
    let printed = print(&loaded, Detail::Sources);
    let line = |name: &str| {
        let found = printed.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("{name}: {printed}"));
        found.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(line("tls_cert ="), "tls_cert = \"/a.pem\" # --set http.tls_cert");
    assert_eq!(line("tls_key ="), format!("tls_key = \"{}\" # CAUSEWAY_HTTP__TLS_KEY", key.display()));
    assert_eq!(line("concurrency_max ="), "concurrency_max = 4096 # default");
    assert!(!printed.contains("very secret"), "{printed}");
}

#[test]
fn the_example_pool_of_the_reference_is_valid() {
    let defaults = load_from(&ConfigInput::default()).expect("the defaults are valid");
    let printed = print(&defaults, Detail::Documented);
    let (_, pools) = printed.split_once("What this region shares").expect("the reference has a pools section");
    let text: String = pools
        .lines()
        .skip_while(|line| *line != "# [[pools]]")
        .map(|line| format!("{}\n", line.trim_start_matches('#').trim_start()))
        .filter(|line| !line.starts_with("chip ="))
        .collect();
    let loaded = load(&text, &[], &[]).expect("the example is valid");
    assert_eq!(loaded.config.pools.len(), 1);
    let processor = &loaded.config.pools[0].classes[0].cpu_model;
    assert!(
        cpi::dictionary::Dictionary::first().chips.get(processor).is_some(),
        "{processor} is not in the dictionary"
    );
    let again = load(&print(&loaded, Detail::Sources), &[], &[]).expect("effective values can be read back");
    assert_eq!(again.config, loaded.config);
}

#[test]
fn the_example_plugin_of_the_reference_has_every_key_and_is_valid() {
    let defaults = load_from(&ConfigInput::default()).expect("the defaults are valid");
    let printed = print(&defaults, Detail::Documented);
    let text: String = printed
        .lines()
        .skip_while(|line| *line != "# [[adapters.plugin]]")
        .take_while(|line| line.starts_with("# "))
        .map(|line| format!("{}\n", line.trim_start_matches("# ")))
        .collect();
    let loaded = load(&text, &[], &[]).expect("the example is valid");
    let plugin = serde_json::to_value(&loaded.config.adapters.plugin[0]).expect("plain");
    let keys = |value: &serde_json::Value| -> std::collections::BTreeSet<String> {
        value.as_object().expect("a table").keys().cloned().collect()
    };
    let known = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    // Only remote and image plugins have these keys.
    let mut all = keys(&plugin);
    all.extend(["remote", "image", "mounts"].map(str::to_owned));
    assert_eq!(all, known(crate::keys::PLUGIN_KEYS));
    assert_eq!(keys(&plugin["limits"]), known(crate::keys::LIMIT_KEYS));
    let example: toml::Table = toml::from_str(&text).expect("TOML");
    let entry = serde_json::to_value(&example["adapters"]["plugin"][0]).expect("plain");
    assert_eq!(keys(&entry), keys(&plugin), "the example shows every key");
    let again = load(&print(&loaded, Detail::Sources), &[], &[]).expect("effective values can be read back");
    assert_eq!(again.config, loaded.config);
}

#[test]
fn a_pool_currency_that_is_too_long_is_rejected() {
    let pool = "[[pools]]\nname = \"a\"\nbackend = \"local\"\nclass = \"GC\"\nfirmness = \"held\"\nclasses = []\n";
    let found = problems(&format!("{pool}price = {{ currency = \"compute credits\" }}\n"), &[], &[]);
    assert!(found.iter().any(|problem| problem.key == "pools.0.price.currency"), "{found:?}");
}

#[test]
fn policy_and_weights_are_configurable_and_validated() {
    let text =
        "[negotiation]\nserve_regions = [\"north\"]\nruntime_ms_max = 3600000\n[negotiation.weights]\nprice = 0\n";
    let loaded = load(text, &[("CAUSEWAY_NEGOTIATION__WEIGHTS__CARBON", "900")], &[]).expect("loads");
    let negotiation = &loaded.config.negotiation;
    assert_eq!(negotiation.serve_regions[0].as_str(), "north");
    assert_eq!((negotiation.weights.price, negotiation.weights.carbon, negotiation.weights.start), (0, 900, 250));
    assert!(loaded.source_of("negotiation.weights.price").ends_with(".toml:5"));
    let again = load(&print(&loaded, Detail::Sources), &[], &[]).expect("effective values can be read back");
    assert_eq!(again.config, loaded.config);

    let none = ["price", "start", "data", "latency", "carbon", "keep", "fragmentation", "affinity"];
    let none: String = none.iter().map(|key| format!("weights.{key} = 0\n")).collect();
    for (text, key, expected) in [
        ("weights.carbon = 1001", "negotiation.weights.carbon", "0 to 1000"),
        ("weights.carbn = 1", "negotiation.weights.carbn", "no such key"),
        (none.as_str(), "negotiation.weights", "one above 0"),
        ("refuse_regions = [\"local\"]", "negotiation.refuse_regions", "this region itself"),
        ("refuse_regions = [\"a\"]\nserve_regions = [\"a\"]", "negotiation.refuse_regions", "one of them"),
        ("refuse_regions = [\"East\"]", "negotiation.refuse_regions.0", "lower-case letters"),
        ("accept_countries = [\"cn\"]", "negotiation.accept_countries", "two capital letters"),
        ("runtime_ms_max = 10", "negotiation.runtime_ms_max", "1000 to"),
        ("credit_min = 1001", "negotiation.credit_min", "0 to 1000"),
        ("tie_permille = 1001", "negotiation.tie_permille", "0 to 1000"),
        ("scorer.url = \"http://example.org/\"", "negotiation.scorer.url", "expected https"),
        ("scorer.budget_ms = 0", "negotiation.scorer.budget_ms", "1 to 1000"),
    ] {
        let found = problems(&format!("[negotiation]\n{text}\n"), &[], &[]);
        assert_eq!(found[0].key, key, "{found:?}");
        assert!(found[0].message.contains(expected), "{found:?}");
    }
}

#[test]
fn plugins_are_checked_and_pools_may_name_them() {
    let plugin = |name: &str, more: &str| {
        let zeros = "0".repeat(64);
        format!("[[adapters.plugin]]\nname = \"{name}\"\npath = \"/p\"\nsha256 = \"sha256:{zeros}\"\n{more}\n")
    };
    let pool = "[[pools]]\nname = \"a\"\nbackend = \"east\"\nclass = \"GC\"\nfirmness = \"held\"\nclasses = []\n";
    load(&(plugin("east", "config = { url = \"x\", n = 3 }") + pool), &[], &[])
        .expect("a plugin's pool needs no declared classes");
    let engine = "[adapters.containers]\nsocket = \"/run/podman/podman.sock\"\n";
    let image = plugin("east", "mounts = [\"/srv:ro\"]").replace("path = \"/p\"", "image = \"slurm:1\"");
    load(&(engine.to_owned() + &image + pool), &[], &[]).expect("a plugin may be an image");
    let found = problems(pool, &[], &[]);
    assert!(found[0].message.contains("expected one of local, fake"), "{}", found[0].message);
    for (text, key) in [
        (plugin("local", ""), "adapters.plugin.0.name"),
        (plugin("East", ""), "adapters.plugin.0.name"),
        (plugin("a", "") + &plugin("a", ""), "adapters.plugin.1.name"),
        (plugin("a", "replicas = 9"), "adapters.plugin.0.replicas"),
        (plugin("a", "credentials = [\"a b\"]"), "adapters.plugin.0.credentials"),
        (plugin("a", "sha265 = 1"), "adapters.plugin.sha265"),
        (plugin("a", "").replace("\"/p\"", "\"p\""), "adapters.plugin.0.path"),
        (plugin("a", "").replace("path = \"/p\"", ""), "adapters.plugin.0.path"),
        (plugin("a", "").replace("sha256 = ", "args = [] #"), "adapters.plugin.0.sha256"),
        (plugin("a", "remote = true"), "adapters.plugin.0.remote"),
        (plugin("a", "mounts = [\"/srv\"]"), "adapters.plugin.0.mounts"),
        (plugin("a", "image = \"x\""), "adapters.plugin.0.image"),
        (plugin("a", "").replace("path = \"/p\"", "image = \"x\""), "adapters.plugin.0.image"),
        (engine.to_owned() + &image.replace("/srv:ro", "srv"), "adapters.plugin.0.mounts"),
        (engine.to_owned() + &image.replace("sha256 = ", "args = [] #"), "adapters.plugin.0.sha256"),
        ("[[adapters.plugin]]\nname = \"a\"\nremote = true\n".to_owned(), "adapters.plugin.0.remote"),
        ("[adapters.remote]\nlisten = \"127.0.0.1:0\"\n".to_owned(), "adapters.remote.listen"),
        ("[adapters.remote]\nlisten = \"127.0.0.1:1\"\nadvertise = \"x\"\n".to_owned(), "adapters.remote.advertise"),
    ] {
        assert_eq!(problems(&text, &[], &[])[0].key, key, "{text}");
    }
    let remote = "[adapters.remote]\nlisten = \"0.0.0.0:7491\"\n[[adapters.plugin]]\nname = \"east\"\nremote = true\n";
    let loaded = load(&(remote.to_owned() + pool), &[], &[]).expect("a plugin that dials in");
    assert_eq!(loaded.config.plugin_address().as_deref(), Some("0.0.0.0:7491"));
    let again = load(&print(&loaded, Detail::Sources), &[], &[]).expect("effective values can be read back");
    assert_eq!(again.config, loaded.config);
}

#[test]
fn a_mistyped_identifier_of_a_pool_is_refused() {
    let lab = include_str!("../../../../configs/lab/dalian.toml");
    load(lab, &[], &[]).expect("the lab's identifiers are valid");
    let found = problems(&lab.replacen("-NVH800S80_1024", "-NVH800S80_1025", 1), &[], &[]);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].key, "pools.0.identifiers.0");
    assert!(found[0].message.contains("pool \"h800\""), "{}", found[0].message);
}

#[test]
fn every_key_is_documented() {
    for (name, section) in crate::keys::SECTIONS {
        assert!(!section.doc.is_empty(), "{name}");
        for key in section.keys {
            assert!(!key.doc.is_empty(), "{name}.{}", key.name);
        }
    }
}
