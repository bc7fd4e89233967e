//! Groups the server classes that suit a task by what an environment depends on.

use super::invalid;
use crate::service::TaskError;
use consensus_core::negotiation::SuitableClass;
use cpi::ids::RegionName;
use cpi::resource::ChipModel;
use cpi::task::TaskDocument;
use cpi::task::job::Architecture;
use std::collections::BTreeSet;

/// What an environment is built on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Base {
    /// The task's image, or its pools' default.
    pub image: Option<String>,
    pub architecture: Architecture,
    /// The maker of its chips, as the letters that begin their codes, if the task may get chips.
    pub vendor: Option<String>,
    /// The instruction set of its first model of AMD's chips, by which uv chooses builds for ROCm.
    pub amd_architecture: Option<&'static str>,
    /// The major version of CUDA that all its NVIDIA chips can run, if the task may get such chips.
    pub cuda: Option<u8>,
    /// The regions in which the task can run on it.
    pub regions: BTreeSet<RegionName>,
    /// Whether one of its classes can start the task now.
    pub has_room: bool,
    /// The model that the task is limited to, because its other models have other default images.
    pub only_chip: Option<ChipModel>,
}

/// Packages for this version also run on later drivers.
const ASSUMED_CUDA: u8 = 12;
/// How the dictionary's codes of these makers' chips begin.
pub(super) const NVIDIA_PREFIX: &str = "NV";
pub(super) const AMD_PREFIX: &str = "AM";
/// By the start of a model's code. The first match counts.
const AMD_ARCHITECTURES: [(&str, &str); 4] =
    [("AMMI1", "gfx908"), ("AMMI2", "gfx90a"), ("AMMI35", "gfx950"), ("AMMI3", "gfx942")];

fn amd_architecture_of(chip: &ChipModel) -> Option<&'static str> {
    let found = AMD_ARCHITECTURES.into_iter().find(|(start, _)| chip.model.starts_with(start));
    found.map(|(_, architecture)| architecture)
}

fn cuda_of(class: &SuitableClass) -> Option<u8> {
    let is_nvidia = class.chip.as_ref().is_some_and(|chip| chip.model.starts_with(NVIDIA_PREFIX));
    class.cuda.or(is_nvidia.then_some(ASSUMED_CUDA))
}

pub(super) fn has_chips(task: &TaskDocument) -> bool {
    task.all_resources().any(|resources| resources.chips.is_some() || resources.compute.is_some())
}

/// The bases of `classes`, in the same order.
pub(super) fn of(task: &TaskDocument, classes: Vec<SuitableClass>) -> Result<Vec<Base>, TaskError> {
    let image_of = |class: &SuitableClass| task.image.clone().or_else(|| class.default_image.clone());
    let has_chips = has_chips(task);
    let mut bases: Vec<Base> = Vec::new();

    for class in &classes {
        let image = image_of(class);
        let cuda = cuda_of(class).filter(|_| has_chips);
        let chip = class.chip.as_ref().filter(|_| has_chips);
        let vendor = chip.and_then(|chip| chip.model.get(..NVIDIA_PREFIX.len())).map(str::to_owned);

        let is_same =
            |base: &&mut Base| base.image == image && base.architecture == class.architecture && base.vendor == vendor;
        if let Some(base) = bases.iter_mut().find(is_same) {
            if base.only_chip.is_none() || base.only_chip == class.chip {
                base.regions.insert(class.region.clone());
                base.cuda = base.cuda.into_iter().chain(cuda).min();
            }
            continue;
        }

        // An image that was chosen for one model of chips may not drive another.
        let has_rival = classes.iter().any(|other| other.chip != class.chip && image_of(other) != image);
        let is_limited = has_chips && image.is_some() && has_rival;
        if is_limited && (task.resources.chips.is_none() || !task.variants.is_empty()) {
            let why = "the task's chips have different default images, and an environment is built for one: \
                       name an `image`, or one model of chips";
            return Err(invalid("environment", why));
        }

        bases.push(Base {
            image,
            architecture: class.architecture,
            vendor,
            amd_architecture: chip.and_then(amd_architecture_of),
            cuda,
            regions: [class.region.clone()].into(),
            has_room: class.rank.is_some(),
            only_chip: class.chip.clone().filter(|_| is_limited),
        });
    }
    Ok(bases)
}
