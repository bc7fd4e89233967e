//! Loads a folder of rule files, reloads changed ones, and selects the best match for a backend, platform version and
//! pool.

use crate::convert::{FILE_BYTES_MAX, Rules};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::SystemTime;

/// A file that is not used, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleProblem {
    /// The file.
    pub path: PathBuf,
    /// The load error.
    pub why: String,
}

type Stamp = (Option<SystemTime>, u64);

/// The rules of a folder (`*.toml`).
pub struct RuleLibrary {
    folder: PathBuf,
    rules: RwLock<BTreeMap<PathBuf, Arc<Rules>>>,
    seen: Mutex<BTreeMap<PathBuf, Stamp>>,
    /// Current load errors, by file.
    wrong: Mutex<BTreeMap<PathBuf, String>>,
}

impl RuleLibrary {
    /// Loads all files. Unusable ones are skipped and returned as problems.
    pub fn open(folder: &Path) -> (Self, Vec<RuleProblem>) {
        let library = Self {
            folder: folder.to_owned(),
            rules: RwLock::default(),
            seen: Mutex::default(),
            wrong: Mutex::default(),
        };
        let problems = library.reload();
        (library, problems)
    }

    /// Reloads changed files and drops deleted ones. A file that became invalid is returned as a problem, and its last
    /// valid version stays active.
    pub fn reload(&self) -> Vec<RuleProblem> {
        let mut problems = Vec::new();
        let mut seen = self.seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let mut there = BTreeMap::new();
        let entries = match std::fs::read_dir(&self.folder) {
            Ok(entries) => entries,
            Err(error) => {
                let problem = RuleProblem { path: self.folder.clone(), why: error.to_string() };
                self.wrong().insert(problem.path.clone(), problem.why.clone());
                return vec![problem];
            }
        };
        for entry in entries.flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "toml")
                && let Ok(meta) = entry.metadata()
            {
                there.insert(path, (meta.modified().ok(), meta.len()));
            }
        }
        let mut rules = self.rules.read().unwrap_or_else(std::sync::PoisonError::into_inner).clone();
        rules.retain(|path, _| there.contains_key(path));
        let mut wrong = self.wrong().clone();
        wrong.retain(|path, _| there.contains_key(path));
        for (path, stamp) in &there {
            if seen.get(path) == Some(stamp) {
                continue;
            }
            let read = if stamp.1 > FILE_BYTES_MAX {
                Err("expected at most 1 MiB".to_owned())
            } else {
                std::fs::read_to_string(path)
                    .map_err(|error| error.to_string())
                    .and_then(|text| Rules::parse(&text).map_err(|error| error.to_string()))
            };
            match read {
                Ok(read) => {
                    tracing::info!(path = %path.display(), rules = read.name(), "loaded conversion rules");
                    rules.insert(path.clone(), Arc::new(read));
                    wrong.remove(path);
                }
                Err(why) => {
                    wrong.insert(path.clone(), why.clone());
                    problems.push(RuleProblem { path: path.clone(), why });
                }
            }
        }
        *seen = there;
        *self.wrong() = wrong;
        *self.rules.write().unwrap_or_else(std::sync::PoisonError::into_inner) = rules;
        problems
    }

    /// Returns all current problems, including those that `reload` already reported.
    pub fn problems(&self) -> Vec<RuleProblem> {
        self.wrong().iter().map(|(path, why)| RuleProblem { path: path.clone(), why: why.clone() }).collect()
    }

    fn wrong(&self) -> MutexGuard<'_, BTreeMap<PathBuf, String>> {
        self.wrong.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Selects the rules for a backend kind, platform version and pool. Pool-specific rules take precedence, then the
    /// longest matching version prefix.
    pub fn choose(&self, backend: &str, platform: &str, pool: &str) -> Option<Arc<Rules>> {
        let rules = self.rules.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        let fits = |rules: &&Arc<Rules>| {
            rules.backend == backend
                && platform.starts_with(&rules.platform)
                && (rules.pools.is_empty() || rules.pools.iter().any(|name| name == pool))
        };
        rules.values().filter(fits).max_by_key(|rules| (!rules.pools.is_empty(), rules.platform.len())).cloned()
    }

    /// Names and versions of all active rules.
    pub fn names(&self) -> Vec<String> {
        let rules = self.rules.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        rules.values().map(|rules| rules.name().to_owned()).collect()
    }
}
