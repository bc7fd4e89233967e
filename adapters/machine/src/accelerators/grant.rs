//! The devices that one run was given, as stored in its record and applied by its supervisor.

use super::cuda::{COMPAT, CudaDriver};
use super::visibility::{from_zero, is_among};
use cpi::ids::TaskId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A device node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its path on the machine, without symbolic links.
    pub source: PathBuf,
    /// Its path in the run.
    pub target: PathBuf,
    /// The group that the run's user needs in order to open it.
    pub group: Option<u32>,
}

/// What a run needs from the machine in order to use a chip.
#[derive(Debug, Clone, Default)]
pub(super) struct Passthrough {
    pub nodes: Vec<Node>,
    /// See [`Grant::readable`].
    pub readable: Vec<PathBuf>,
    /// See [`Grant::driver_files`].
    pub driver_files: BTreeMap<PathBuf, PathBuf>,
    /// `{ids}` and `{indices}` in a value stand for the run's chips.
    pub env: Vec<(String, String)>,
}

/// The default grants nothing and changes nothing, for a machine without accelerators.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grant {
    /// Thousandths of each assigned device, by device id.
    pub shares: BTreeMap<String, u64>,
    /// The assigned devices and the vendor's control nodes.
    pub nodes: Vec<Node>,
    /// Further paths that the driver's libraries read.
    pub readable: Vec<PathBuf>,
    /// The machine's driver files, by their path in an image.
    pub driver_files: BTreeMap<PathBuf, PathBuf>,
    /// Folders to append to search path variables in an image.
    pub search_paths: Vec<(String, String)>,
    /// The same, with or without an image.
    pub described_paths: Vec<(String, String)>,
    /// Variables that the task can only narrow; `None` unsets one.
    pub variables: BTreeMap<String, Option<String>>,
    /// The devices that the task may name in some of the unset `variables`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unset_lists: BTreeMap<String, String>,
    /// NVIDIA's driver, if the run has its devices.
    pub cuda: Option<CudaDriver>,
    /// The variables that carry the pool's `fabric`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fabric: Vec<(String, String)>,
}

impl Grant {
    /// Adds `more` for a run with the chips `ids`. Each path is mounted once, although slices of a chip share nodes.
    pub(super) fn add(&mut self, more: &Passthrough, ids: &[&str]) {
        for node in &more.nodes {
            if self.nodes.iter().all(|other| other.target != node.target) {
                self.nodes.push(node.clone());
            }
        }
        self.readable.extend(more.readable.iter().cloned());
        for (target, source) in &more.driver_files {
            // No mount point can be created in a mounted folder.
            if !target.ancestors().any(|above| self.driver_files.contains_key(above)) {
                self.driver_files.retain(|other, _| !other.starts_with(target));
                self.driver_files.insert(target.clone(), source.clone());
            }
        }
        for (name, value) in &more.env {
            let value = value.replace("{ids}", &ids.join(",")).replace("{indices}", &from_zero(ids.len()));
            if !matches!(name.as_str(), "PATH" | "LD_LIBRARY_PATH" | "PYTHONPATH") {
                self.variables.insert(name.clone(), Some(value));
            } else if !self.described_paths.contains(&(name.clone(), value.clone())) {
                self.described_paths.push((name.clone(), value));
            }
        }
    }

    /// Adds one of the machine's IMEX `channels`, without which NCCL does not start in an NVLink domain.
    ///
    /// Processes with the same channel can share memory across servers. The task's id selects it, so that all ranks get the
    /// same one and other tasks most likely another. A machine's only channel is kept for the runs that need it.
    pub(super) fn add_channel(&mut self, channels: &[Node], task: TaskId, has_several_ranks: bool) {
        match channels {
            [] => {}
            [_] if !has_several_ranks => {
                self.variables.insert("NCCL_MNNVL_ENABLE".to_owned(), Some("0".to_owned()));
            }
            _ => {
                let index = u128::from_be_bytes(task.0) % channels.len() as u128;
                self.nodes.push(channels[index as usize].clone());
            }
        }
    }

    /// Whether the machine has accelerators, which the run must be kept from unless they are its own.
    pub fn is_restricting(&self) -> bool {
        !self.variables.is_empty()
    }

    /// The image's folder with a newer driver that replaces the machine's libraries. Call this in the image.
    pub fn compat_folder(&self) -> Option<&'static str> {
        self.cuda.as_ref().filter(|driver| driver.is_superseded_by(Path::new(COMPAT))).map(|_| COMPAT)
    }

    /// The supplementary groups that open the nodes.
    pub fn groups(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().filter_map(|node| node.group)
    }

    /// Sets the visibility variables, and in an image the driver's search paths. `env` is the task's.
    pub fn set_variables(
        &self,
        environment: &mut BTreeMap<String, Vec<u8>>,
        env: &BTreeMap<String, String>,
        in_image: bool,
    ) {
        for (name, folder) in self.search_paths.iter().filter(|_| in_image).chain(&self.described_paths) {
            let value = environment.entry(name.clone()).or_default();
            if !value.is_empty() {
                value.push(b':');
            }
            value.extend(folder.bytes());
        }
        if let Some(folder) = in_image.then(|| self.compat_folder()).flatten() {
            let value = environment.entry("LD_LIBRARY_PATH".to_owned()).or_default();
            let separator = if value.is_empty() { "" } else { ":" };
            *value = [folder.as_bytes(), separator.as_bytes(), value.as_slice()].concat();
        }
        for (name, value) in &self.variables {
            let allowed = value.as_ref().or_else(|| self.unset_lists.get(name));
            let is_allowed =
                |wanted: &&String| allowed.is_some_and(|list| is_among(wanted.as_bytes(), list.as_bytes()));

            match env.get(name).filter(is_allowed).or(value.as_ref()) {
                Some(value) => environment.insert(name.clone(), value.clone().into_bytes()),
                None => environment.remove(name),
            };
        }
    }
}

/// Chooses devices for `need_milli`: whole ones that nobody uses, and for a fraction the fullest device with enough
/// left. `used` holds the thousandths in use of each device. Returns the share by index, or `None` if they do not fit.
pub(super) fn choose(used: &[u64], need_milli: u64) -> Option<BTreeMap<usize, u64>> {
    let whole = usize::try_from(need_milli / 1000).ok()?;
    let idle = (0..used.len()).filter(|index| used[*index] == 0);
    let mut shares: BTreeMap<usize, u64> = idle.take(whole).map(|index| (index, 1000)).collect();
    if shares.len() < whole {
        return None;
    }
    let fraction = need_milli % 1000;
    if fraction > 0 {
        let fitting = (0..used.len()).filter(|index| !shares.contains_key(index) && used[*index] + fraction <= 1000);
        let fullest = fitting.min_by_key(|index| std::cmp::Reverse(used[*index]))?;
        shares.insert(fullest, fraction);
    }
    Some(shares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_gets_one_channel_unless_it_would_share_it_needlessly() {
        let channel = |number: u8| {
            let path = PathBuf::from(format!("/dev/channel{number}"));
            Node { source: path.clone(), target: path, group: None }
        };
        let granted = |count: u8, task: u128, has_several_ranks| {
            let mut grant = Grant::default();
            let channels: Vec<Node> = (0..count).map(channel).collect();
            grant.add_channel(&channels, TaskId(task.to_be_bytes()), has_several_ranks);
            (grant.nodes, grant.variables.contains_key("NCCL_MNNVL_ENABLE"))
        };

        assert_eq!(granted(0, 5, true), (vec![], false));
        assert_eq!(granted(1, 5, false), (vec![], true));
        assert_eq!(granted(1, 5, true), (vec![channel(0)], false));
        assert_eq!([granted(4, 5, false).0, granted(4, 6, true).0], [[channel(1)], [channel(2)]]);
    }

    #[test]
    fn an_unset_list_is_set_only_if_the_task_narrows_it() {
        let name = || "HIP_VISIBLE_DEVICES".to_owned();
        let unset_lists = [(name(), "0,1".to_owned())].into();
        let grant = Grant { variables: [(name(), None)].into(), unset_lists, ..Grant::default() };

        for (wanted, expected) in [(None, None), (Some("1"), Some(b"1".to_vec())), (Some("2"), None)] {
            let env = wanted.map(|list| (name(), list.to_owned())).into_iter().collect();
            let mut environment = BTreeMap::new();
            grant.set_variables(&mut environment, &env, false);
            assert_eq!(environment.remove(&name()), expected);
        }
    }

    #[test]
    fn whole_devices_are_never_shared_and_fractions_are_packed() {
        assert_eq!(choose(&[1000, 0, 1, 0], 2000), Some([(1, 1000), (3, 1000)].into()));
        assert_eq!(choose(&[1000, 0, 1, 0], 3000), None);
        assert_eq!(choose(&[0, 250, 500, 750], 500), Some([(2, 500)].into()));
        assert_eq!(choose(&[0, 0], 1500), Some([(0, 1000), (1, 500)].into()));
        assert_eq!(choose(&[600, 600], 500), None);
    }
}
