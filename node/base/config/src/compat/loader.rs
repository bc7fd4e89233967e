//! The released interface of the loader.

use super::{AddedKeys, NodeConfig};
use crate::load::{self, Loaded};
use crate::{ConfigError, ConfigInput, ConfigProblem, Detail};
use cpi::dictionary::Dictionary;
use std::path::{Path, PathBuf};

/// Loads and validates configurations.
#[derive(Debug)]
pub struct ConfigLoader;

impl ConfigLoader {
    /// Loads from `file`, the process's environment variables and `flags`. The error lists every problem.
    pub fn load(file: Option<&Path>, flags: &[String]) -> Result<LoadedConfig, ConfigError> {
        load::load(file, flags).map(LoadedConfig::new)
    }

    /// Loads from `input` only, ignoring the process's environment.
    pub fn load_from(input: &ConfigInput) -> Result<LoadedConfig, ConfigError> {
        load::load_from(input).map(LoadedConfig::new)
    }
}

/// A validated configuration that records the source of each value.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    /// The values.
    pub config: NodeConfig,
    /// The file it was read from.
    pub file: Option<PathBuf>,
    added: AddedKeys,
    loaded: Box<Loaded>,
}

impl LoadedConfig {
    fn new(loaded: Loaded) -> Self {
        Self {
            config: loaded.config.released(),
            file: loaded.file.clone(),
            added: loaded.config.added_keys(),
            loaded: Box::new(loaded),
        }
    }

    /// What was loaded, with the caller's changes to `config`.
    fn current(&self) -> Loaded {
        let mut loaded = Loaded::clone(&self.loaded);
        loaded.config = loaded.config.with_released(&self.config);
        loaded
    }

    /// The values that `config` has no field for.
    pub fn added_keys(&self) -> &AddedKeys {
        &self.added
    }

    /// Where a key's value came from: `default`, `file:line`, a variable or a flag.
    pub fn source_of(&self, key: &str) -> String {
        self.loaded.source_of(key)
    }

    /// Returns a problem if `region.country` is not the country of `region.city`.
    pub fn country_problem(&self) -> Option<ConfigProblem> {
        self.current().country_problem()
    }

    /// Returns a problem for each model of the pools that `dictionary` lacks or lists as another kind of chip.
    pub fn model_problems(&self, dictionary: &Dictionary) -> Vec<ConfigProblem> {
        self.current().model_problems(dictionary)
    }
}

/// Prints the values of `loaded`.
pub fn print(loaded: &LoadedConfig, detail: Detail) -> String {
    crate::print::print(&loaded.current(), detail)
}
