//! Loading: defaults, then the file, then the environment, then flags; each value remembers where it came from.

use crate::config::Config;
use crate::error::{ConfigError, ConfigProblem};
use crate::keys::{KeyTree, check_path};
use crate::paths::KEPT_DEFAULTS_FILE;
use crate::validate::validate;
use figment::error::{Actual, Kind};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The sources that a configuration is loaded from.
#[derive(Debug, Clone, Default)]
pub struct ConfigInput {
    /// The configuration file, if any.
    pub file: Option<PathBuf>,
    /// Environment variables. Names not of the form `CAUSEWAY_SECTION__KEY` are ignored.
    pub env: Vec<(String, String)>,
    /// `section.key=value` given as flags.
    pub flags: Vec<String>,
}

impl ConfigInput {
    /// `file`, the process's environment variables and `flags`.
    fn of_process(file: Option<&Path>, flags: &[String]) -> Self {
        let env = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        Self { file: file.map(Path::to_owned), env, flags: flags.to_vec() }
    }
}

/// A configuration with the source of each value.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The values.
    pub config: Config,
    /// The file it was read from.
    pub file: Option<PathBuf>,
    text: String,
    figment: Figment,
}

/// One layer of values with the name of its source.
struct Layer {
    source: String,
    values: Dict,
}

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.source.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}

/// Loads and validates `file`, the process's environment variables and `flags`. The error lists every problem.
pub fn load(file: Option<&Path>, flags: &[String]) -> Result<Loaded, ConfigError> {
    load_from(&ConfigInput::of_process(file, flags))
}

/// Like [`load`], from `input` only.
pub fn load_from(input: &ConfigInput) -> Result<Loaded, ConfigError> {
    let loaded = read(input)?;
    loaded.refuse(validate(&loaded.config))?;
    Ok(loaded)
}

/// Merges the sources. Checks keys and types, but not values.
pub(crate) fn read(input: &ConfigInput) -> Result<Loaded, ConfigError> {
    let tree = KeyTree::known();
    let mut problems = Vec::new();
    let mut text = String::new();
    let mut figment = Figment::from(figment::providers::Serialized::defaults(Config::default()));

    if let Some(path) = &input.file {
        text = std::fs::read(path)
            .and_then(|bytes| crate::decode_text(&bytes))
            .map_err(|source| ConfigError::Read { path: path.clone(), source })?;
        let table = DeTable::parse(&text).map_err(|error| ConfigError::Syntax {
            path: path.clone(),
            line: error.span().map_or(1, |span| line_at(&text, span.start)),
            message: error.message().to_owned(),
        })?;
        unknown_in_table(table.get_ref(), &tree, &mut Vec::new(), &text, path, &mut problems);
        let values: toml::Table = toml::from_str(&text).map_err(|error| ConfigError::Syntax {
            path: path.clone(),
            line: error.span().map_or(1, |span| line_at(&text, span.start)),
            message: error.message().to_owned(),
        })?;
        if let Ok(Value::Dict(_, values)) = Value::serialize(values) {
            figment = figment.merge(Layer { source: path.display().to_string(), values });
        }
    }

    for (name, value) in &input.env {
        let Some(rest) = name.strip_prefix("CAUSEWAY_").filter(|rest| rest.contains("__")) else { continue };
        let key = rest.split("__").map(str::to_ascii_lowercase).collect::<Vec<_>>().join(".");
        figment = set(figment, name.clone(), &key, value, &tree, &mut problems);
    }
    for flag in &input.flags {
        match flag.split_once('=') {
            Some((key, value)) => {
                figment = set(figment, format!("--set {key}"), key, value, &tree, &mut problems);
            }
            None => problems.push(ConfigProblem {
                place: format!("--set {flag}"),
                key: flag.clone(),
                message: "expected `section.key=value`".to_owned(),
                hint: None,
            }),
        }
    }
    if !problems.is_empty() {
        return Err(ConfigError::Refused { problems });
    }

    let mut loaded = Loaded { config: Config::default(), file: input.file.clone(), text, figment };
    loaded.config = loaded.extract()?;
    Ok(loaded)
}

/// Appends the values of `table` with their dotted keys, each in the form of a flag's value.
fn flatten(prefix: &str, table: &toml::Table, values: &mut Vec<(String, String)>) {
    for (name, value) in table {
        let key = format!("{prefix}{name}");
        match value {
            toml::Value::Table(below) => flatten(&format!("{key}."), below, values),
            toml::Value::String(text) => values.push((key, text.clone())),
            other => values.push((key, other.to_string())),
        }
    }
}

impl Loaded {
    /// The configuration that the node runs with: a key that no source sets has the value from
    /// [`Config::kept_defaults_file`], if that has one.
    ///
    /// A migration or the mirror of a pair creates that file, so a node calls this only when its data folder is final.
    pub fn with_kept_defaults(&self) -> Result<Self, ConfigError> {
        let path = self.config.kept_defaults_file();
        let mut loaded = self.clone();
        if !path.exists() {
            return Ok(loaded);
        }

        let text = std::fs::read(&path)
            .and_then(|bytes| crate::decode_text(&bytes))
            .map_err(|source| ConfigError::Read { path: path.clone(), source })?;
        let table: toml::Table = toml::from_str(&text).map_err(|error| ConfigError::Syntax {
            path: path.clone(),
            line: error.span().map_or(1, |span| line_at(&text, span.start)),
            message: error.message().to_owned(),
        })?;
        let mut values = Vec::new();
        flatten("", &table, &mut values);

        let tree = KeyTree::known();
        let mut problems = Vec::new();
        for (key, value) in values.iter().filter(|(key, _)| self.place_of(key).is_empty()) {
            loaded.figment = set(loaded.figment, path.display().to_string(), key, value, &tree, &mut problems);
        }
        if !problems.is_empty() {
            return Err(ConfigError::Refused { problems });
        }

        loaded.config = loaded.extract()?;
        loaded.config.source_file.clone_from(&self.config.source_file);
        loaded.refuse(validate(&loaded.config))?;
        Ok(loaded)
    }

    /// The merged values, with the country derived if no source sets it.
    fn extract(&self) -> Result<Config, ConfigError> {
        let mut config: Config = self.figment.extract().map_err(|error| ConfigError::Refused {
            problems: error.into_iter().map(|one| self.problem_of(&one)).collect(),
        })?;

        if self.place_of("region.country").is_empty()
            && let Some(country) = config.region.country_of_city()
        {
            config.region.country = country;
        }
        Ok(config)
    }

    /// Fails if there are `problems`, and adds the location of each.
    fn refuse(&self, mut problems: Vec<ConfigProblem>) -> Result<(), ConfigError> {
        for problem in &mut problems {
            problem.place = self.place_of(&problem.key);
        }
        if problems.is_empty() { Ok(()) } else { Err(ConfigError::Refused { problems }) }
    }

    /// Where a key's value came from: `default`, the file of kept defaults, `file:line`, a variable or a flag.
    pub fn source_of(&self, key: &str) -> String {
        let place = self.place_of(key);
        if place.is_empty() { "default".to_owned() } else { place }
    }

    pub(crate) fn place_of(&self, key: &str) -> String {
        let Some(metadata) = self.figment.find_metadata(key) else { return String::new() };
        let name = metadata.name.as_ref();
        match &self.file {
            Some(file) if file.display().to_string() == name => {
                line_of(&self.text, key).map_or_else(|| name.to_owned(), |line| format!("{name}:{line}"))
            }
            _ if name.starts_with("CAUSEWAY_") || name.starts_with("--set") || name.ends_with(KEPT_DEFAULTS_FILE) => {
                name.to_owned()
            }
            _ => String::new(),
        }
    }

    fn problem_of(&self, error: &figment::Error) -> ConfigProblem {
        let key = error.path.join(".");

        // TOML reads an unquoted name with a dot as a table.
        let is_dotted = key.contains(".chip_names.") && matches!(error.kind, Kind::InvalidType(Actual::Map, _));
        let hint = r#"quote names that contain dots, as in { "nvidia.com/gpu" = "H100 SXM" }"#;
        let hint = is_dotted.then(|| hint.to_owned());

        ConfigProblem { place: self.place_of(&key), key, message: error.kind.to_string(), hint }
    }
}

fn set(
    figment: Figment,
    source: String,
    key: &str,
    value: &str,
    tree: &KeyTree,
    problems: &mut Vec<ConfigProblem>,
) -> Figment {
    let path: Vec<&str> = key.split('.').collect();
    if let Err((unknown, nearest)) = check_path(tree, &path) {
        problems.push(unknown_key(source, unknown, nearest));
        return figment;
    }

    let mut nested: Value = value.parse().expect("figment parses any text, falling back to a string");
    // Text stays text even if it looks like a number, as a file name or a client id may.
    if matches!(nested, Value::Num(..) | Value::Bool(..)) && takes_text(key) {
        nested = Value::from(value);
    }

    for part in path.iter().rev() {
        nested = Value::from(Dict::from([((*part).to_owned(), nested)]));
    }
    match nested {
        Value::Dict(_, values) => figment.merge(Layer { source, values }),
        _ => figment,
    }
}

fn takes_text(key: &str) -> bool {
    static DEFAULTS: LazyLock<Value> =
        LazyLock::new(|| Value::serialize(Config::default()).expect("a configuration has only plain fields"));
    matches!(DEFAULTS.find_ref(key), Some(Value::String(..)))
}

fn unknown_key(place: String, key: String, nearest: Option<String>) -> ConfigProblem {
    ConfigProblem {
        place,
        key,
        message: "there is no such key".to_owned(),
        hint: Some(match nearest {
            Some(nearest) => format!("did you mean `{nearest}`?"),
            None => "`causeway config print` lists all keys".to_owned(),
        }),
    }
}

fn unknown_in_table(
    table: &DeTable<'_>,
    tree: &KeyTree,
    path: &mut Vec<String>,
    text: &str,
    file: &Path,
    problems: &mut Vec<ConfigProblem>,
) {
    let KeyTree::Table(keys) = tree else { return };
    for (key, value) in table {
        let name = key.get_ref().as_ref();
        let Some(below) = keys.get(name) else {
            let full = |last: &str| path.iter().map(String::as_str).chain([last]).collect::<Vec<_>>().join(".");
            let place = format!("{}:{}", file.display(), line_at(text, key.span().start));
            let nearest = KeyTree::nearest(name, keys.keys()).map(full);
            problems.push(unknown_key(place, full(name), nearest));
            continue;
        };
        path.push(name.to_owned());
        unknown_in_value(value, below, path, text, file, problems);
        path.pop();
    }
}

fn unknown_in_value(
    value: &Spanned<DeValue<'_>>,
    tree: &KeyTree,
    path: &mut Vec<String>,
    text: &str,
    file: &Path,
    problems: &mut Vec<ConfigProblem>,
) {
    match (value.get_ref(), tree) {
        (DeValue::Table(table), KeyTree::Table(_)) => unknown_in_table(table, tree, path, text, file, problems),
        (DeValue::Array(items), KeyTree::List(item)) => {
            for one in items {
                unknown_in_value(one, item, path, text, file, problems);
            }
        }
        _ => {}
    }
}

/// The line of a byte offset, from 1.
fn line_at(text: &str, offset: usize) -> usize {
    text.as_bytes().iter().take(offset).filter(|byte| **byte == b'\n').count() + 1
}

/// The line of a dotted key's value, or of its deepest ancestor that is in the file.
fn line_of(text: &str, key: &str) -> Option<usize> {
    let table = DeTable::parse(text).ok()?;
    let mut parts = key.split('.');
    let first = table.get_ref().get(parts.next()?)?;
    let mut at = first;
    for part in parts {
        let below = match at.get_ref() {
            DeValue::Table(table) => table.get(part),
            DeValue::Array(items) => part.parse::<usize>().ok().and_then(|index| items.get(index)),
            _ => None,
        };
        match below {
            Some(below) => at = below,
            None => break,
        }
    }
    Some(line_at(text, at.span().start))
}
