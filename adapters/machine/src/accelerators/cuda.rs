//! Matches NVIDIA's driver with what an image requires of it, by the rules of NVIDIA's container toolkit.
//!
//! Each `NVIDIA_REQUIRE_*` variable lists alternatives, separated by spaces. An alternative lists conditions such as
//! `cuda>=12.4`, separated by commas.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::Path;

/// Where an image keeps a newer user-mode driver that works with an older kernel module.
pub(super) const COMPAT: &str = "/usr/local/cuda/compat";
const REQUIRE: &str = "NVIDIA_REQUIRE_";
const DISABLE: &str = "NVIDIA_DISABLE_REQUIRE";
/// The most files of [`COMPAT`] that are examined.
const COMPAT_FILES_MAX: usize = 256;

/// The machine's driver. A field that `nvidia-smi` does not show is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CudaDriver {
    /// Such as `535.216.01`.
    version: String,
    /// The newest CUDA that it supports.
    cuda: String,
    /// The first GPU's brand, as conditions spell it.
    brand: String,
}

impl CudaDriver {
    /// Parses `nvidia-smi -q`.
    pub(super) fn parse(text: &str) -> Self {
        let field = |name: &str| {
            let mut fields = text.lines().filter_map(|line| line.split_once(" : "));
            fields.find(|(key, _)| key.trim() == name).map_or("", |(_, value)| value.trim()).to_owned()
        };
        let brand = field("Product Brand").replace(' ', "").to_ascii_lowercase();
        let brand = match brand.as_str() {
            "nvidiavirtualcomputeserver" => "vcs",
            "nvidiavirtualapplications" => "vapps",
            "nvidiavirtualpc" => "vpc",
            "nvidiartxvirtualworkstation" => "vws",
            "nvidiacloudgaming" => "cloudgaming",
            brand => brand,
        };
        Self { version: field("Driver Version"), cuda: field("CUDA Version"), brand: brand.to_owned() }
    }

    /// Returns why an image with the variables `image` cannot run on this driver. The `task`'s variables take precedence.
    pub fn admit(&self, image: &BTreeMap<String, String>, task: &BTreeMap<String, String>) -> Result<(), String> {
        let env: BTreeMap<&str, &str> = image.iter().chain(task).map(|(k, v)| (k.as_str(), v.as_str())).collect();
        if env.get(DISABLE).is_some_and(|value| matches!(value.to_ascii_lowercase().as_str(), "1" | "t" | "true")) {
            return Ok(());
        }
        for (name, value) in env.into_iter().filter(|(name, _)| name.starts_with(REQUIRE)) {
            let Some(first) = value.split_whitespace().next() else { continue };
            if !value.split_whitespace().any(|conditions| conditions.split(',').all(|one| self.meets(one))) {
                let (Self { version, cuda, .. }, first) = (self, first.chars().take(60).collect::<String>());
                return Err(format!(
                    "the image needs {first} ({name}), but the driver is {version} with CUDA {cuda}; use an image for \
                    an earlier CUDA, or set {DISABLE}=1 in `env`"
                ));
            }
        }
        Ok(())
    }

    /// A condition that cannot be decided holds, so that no run is refused that might work.
    fn meets(&self, condition: &str) -> bool {
        let is_operator = |c: char| matches!(c, '<' | '>' | '=' | '!');
        let Some((key, rest)) = condition.find(is_operator).map(|at| condition.split_at(at)) else { return true };
        let (operator, wanted) = rest.split_at(rest.find(|c| !is_operator(c)).unwrap_or(rest.len()));
        let order = match key.to_ascii_lowercase().as_str() {
            "cuda" => compare(&self.cuda, wanted),
            "driver" => compare(&self.version, wanted),
            "brand" if !self.brand.is_empty() => Some(self.brand.cmp(&wanted.to_ascii_lowercase())),
            _ => None,
        };
        order.is_none_or(|order| match operator {
            "=" => order.is_eq(),
            "!=" => order.is_ne(),
            "<" => order.is_lt(),
            "<=" => order.is_le(),
            ">" => order.is_gt(),
            ">=" => order.is_ge(),
            _ => true,
        })
    }

    /// Whether the folder `compat` has a driver of a later branch that these GPUs can use. Consumer cards cannot.
    pub fn is_superseded_by(&self, compat: &Path) -> bool {
        let branch = |version: &str| version.split_once('.')?.0.parse::<u32>().ok();
        let is_consumer = self.brand.starts_with("geforce") || self.brand.starts_with("titan");
        let Some(own) = branch(&self.version).filter(|_| !is_consumer) else { return false };
        let files = compat.read_dir().into_iter().flatten().flatten().take(COMPAT_FILES_MAX);
        files.filter_map(|file| branch(file.file_name().to_str()?.strip_prefix("libcuda.so.")?)).any(|it| it > own)
    }
}

/// Compares versions by their numbers. Zeros at the end do not count.
fn compare(one: &str, other: &str) -> Option<Ordering> {
    let numbers = |text: &str| {
        let mut numbers = text.split('.').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()?;
        while numbers.last() == Some(&0) {
            numbers.pop();
        }
        Some(numbers)
    };
    Some(numbers(one)?.cmp(&numbers(other)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver(version: &str, cuda: &str, brand: &str) -> CudaDriver {
        CudaDriver::parse(&format!(
            "Driver Version : {version}\nCUDA Version : {cuda}\nGPU 0\n  Product Brand : {brand}"
        ))
    }

    #[test]
    fn one_alternative_must_hold_with_all_its_conditions() {
        let wanted = "cuda>=12.4 brand=tesla,driver>=470,driver<471 brand=nvidiartx,driver>=535,driver<536";
        let image = BTreeMap::from([("NVIDIA_REQUIRE_CUDA".to_owned(), wanted.to_owned())]);
        for (version, cuda, brand, is_admitted) in [
            ("550.90.12", "12.4", "GeForce", true),
            ("575.57.08", "12.10", "NVIDIA", true),
            ("535.216.01", "12.2", "NVIDIA RTX", true),
            ("535.216.01", "12.2", "Tesla", false),
            ("530.30.02", "12.1", "NVIDIA RTX", false),
            ("", "N/A", "", true),
        ] {
            assert_eq!(driver(version, cuda, brand).admit(&image, &BTreeMap::new()).is_ok(), is_admitted, "{version}");
        }
        let disabled = BTreeMap::from([(DISABLE.to_owned(), "1".to_owned())]);
        assert_eq!(driver("418.1", "10.1", "Tesla").admit(&image, &disabled), Ok(()));
    }

    #[test]
    fn an_images_driver_is_used_only_if_it_is_newer_and_the_gpu_supports_it() {
        let compat = tempfile::tempdir().unwrap();
        for name in ["libcuda.so.1", "libcuda.so.550.54.15"] {
            std::fs::write(compat.path().join(name), "").unwrap();
        }
        let is_used = |version, brand| driver(version, "12.2", brand).is_superseded_by(compat.path());
        assert!(is_used("535.216.01", "NVIDIA"));
        assert!(!is_used("550.1", "NVIDIA") && !is_used("560.35.03", "NVIDIA") && !is_used("535.216.01", "GeForce"));
    }
}
