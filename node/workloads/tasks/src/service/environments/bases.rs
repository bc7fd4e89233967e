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
/// How the dictionary's codes of NVIDIA's chips begin.
const NVIDIA_PREFIX: &str = "NV";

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
        let is_same = |base: &&mut Base| base.image == image && base.architecture == class.architecture;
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
            cuda,
            regions: [class.region.clone()].into(),
            has_room: class.rank.is_some(),
            only_chip: class.chip.clone().filter(|_| is_limited),
        });
    }
    Ok(bases)
}
