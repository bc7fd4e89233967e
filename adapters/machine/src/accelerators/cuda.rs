//! Matches NVIDIA's driver with what an image requires of it, by the rules of NVIDIA's container toolkit.
//!
//! Each `NVIDIA_REQUIRE_*` variable lists alternatives, separated by spaces. An alternative lists conditions such as
//! `cuda>=12.4`, separated by commas.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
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

        // Driver 610 has new names for both versions, and appends a deprecation note to the old ones.
        let version = |names: [&str; 2]| {
            names
                .into_iter()
                .find_map(|name| field(name).split_whitespace().next().map(str::to_owned))
                .unwrap_or_default()
        };
        Self {
            version: version(["KMD Version", "Driver Version"]),
            cuda: version(["CUDA UMD Version", "CUDA Version"]),
            brand: brand.to_owned(),
        }
    }

    /// The major version of the newest CUDA that it supports.
    pub(super) fn cuda_major(&self) -> Option<u8> {
        self.cuda.split('.').next()?.parse().ok()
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
        let mut files = compat.read_dir().into_iter().flatten().flatten().take(COMPAT_FILES_MAX);
        files.any(|file| {
            let name = file.file_name();
            let theirs = name.to_str().and_then(|name| branch(name.strip_prefix("libcuda.so.")?));
            theirs > Some(own) && supported_branches(&file.path()).is_none_or(|branches| branches.contains(&own))
        })
    }
}

/// The branches of the kernel module with which a forward-compatible `libcuda` works. Newer ones list them as JSON in
/// an ELF note.
fn supported_branches(library: &Path) -> Option<Vec<u32>> {
    #[derive(Deserialize)]
    struct Note {
        #[serde(rename = "Driver")]
        branches: Vec<u32>,
    }
    const SHT_NOTE: u64 = 7;
    const SECTION_HEADER_BYTES: usize = 64;
    const NOTE_BYTES_MAX: u64 = 4096;

    let file = std::fs::File::open(library).ok()?;
    let read = |offset: u64, length: usize| {
        let mut bytes = vec![0; length];
        file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
    };
    let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |sum, byte| (sum << 8) | u64::from(*byte));

    // The offsets are those of little-endian ELF64: `e_shoff` and `e_shnum`; `sh_type`, `sh_offset` and `sh_size`.
    let header = read(0, 64).filter(|header| header.starts_with(b"\x7fELF\x02\x01"))?;
    let sections = read(number(&header[40..48]), number(&header[60..62]) as usize * SECTION_HEADER_BYTES)?;
    sections.chunks(SECTION_HEADER_BYTES).filter(|section| number(&section[4..8]) == SHT_NOTE).find_map(|section| {
        let note = read(number(&section[24..32]), number(&section[32..40]).min(NOTE_BYTES_MAX) as usize)?;
        let json = std::str::from_utf8(note.get(12..)?.strip_prefix(b"NVIDIA Corporation")?).ok()?;
        Some(serde_json::from_str::<Note>(json.trim_matches('\0')).ok()?.branches)
    })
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
    fn versions_are_read_under_their_new_names_and_without_notes() {
        let expected = driver("610.47", "13.3", "");
        assert_eq!(driver("610.47 [Deprecated]", "13.3 [Deprecated; will be removed in CUDA 14.0]", ""), expected);
        assert_eq!(CudaDriver::parse("KMD Version : 610.47\nCUDA UMD Version : 13.3"), expected);
    }

    #[test]
    fn an_images_driver_is_not_used_with_a_branch_that_it_does_not_list() {
        let note = b"NVIDIA Corporation\0\0{\"Format\":1,\"Driver\":[535,570]}\0";
        let mut library = vec![0; 140];
        library[..6].copy_from_slice(b"\x7fELF\x02\x01");
        for (offset, value) in [(40, 64), (60, 1), (64 + 4, 7), (64 + 24, 128), (64 + 32, 12 + note.len() as u8)] {
            library[offset] = value;
        }
        library.extend(note);
        let compat = tempfile::tempdir().unwrap();
        std::fs::write(compat.path().join("libcuda.so.580.65.06"), library).unwrap();

        let is_used = |version| driver(version, "12.2", "NVIDIA").is_superseded_by(compat.path());
        assert_eq!(["535.216.01", "545.23.08"].map(is_used), [true, false]);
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
