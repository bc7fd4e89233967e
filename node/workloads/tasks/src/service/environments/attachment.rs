//! What a build changes in the document of a task that uses it. [`detach`] undoes all of it.

use super::bases::{AMD_PREFIX, Base, NVIDIA_PREFIX, has_chips};
use super::builds::{Build, BuildResult};
use super::invalid;
use crate::service::TaskError;
use consensus_core::negotiation::{ChipNeed, Need};
use cpi::dictionary::Dictionary;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::{DatasetInput, Environment, EnvironmentStage, ResolvedEnvironment, WrittenFields};

/// Keeps the task on servers that have `base`.
pub(super) fn narrow(spec: &mut TaskDocument, base: &Base) {
    let mut written = WrittenFields {
        image: spec.image.clone(),
        chips: spec.resources.chips.clone(),
        regions: spec.placement.regions.clone(),
        ..WrittenFields::default()
    };
    if let Some(environment) = &mut spec.job.environment {
        // The build has applied these, so only the document as it was written keeps them.
        written.file = environment.file.take_if(|file| file.ends_with("poetry.lock") || file.ends_with("setup.py"));
        written.extras = std::mem::take(&mut environment.extras);
        written.groups = std::mem::take(&mut environment.groups);

        environment.resolved = Some(ResolvedEnvironment {
            architecture: base.architecture,
            vendor: base.vendor.clone(),
            written,
            ..ResolvedEnvironment::default()
        });
    }

    spec.image.clone_from(&base.image);
    if let (Some(chips), Some(only)) = (&mut spec.resources.chips, &base.only_chip) {
        chips.model = Some(only.model.clone());
    }
}

/// Narrows the task, and makes it wait for `build`.
pub(super) fn await_build(spec: &mut TaskDocument, base: &Base, build: &Build) {
    narrow(spec, base);

    if let Some(resolved) = spec.job.environment.as_mut().and_then(|environment| environment.resolved.as_mut()) {
        resolved.dataset.clone_from(&build.dataset);
        resolved.build = Some(build.task);
        resolved.lineage.clone_from(&build.lineage);
    }
    spec.job.after.push(build.task.to_string());
}

/// Gives a task that waits for a build its result.
pub(super) fn attach(spec: &mut TaskDocument, result: &BuildResult, dataset: DatasetInput) -> Result<(), TaskError> {
    if has_chips(spec) {
        follow_packages(spec, result)?;
    }

    let TaskDocument { spec, job } = spec;
    let resolved = job.environment.as_mut().and_then(|environment| environment.resolved.as_mut());
    let resolved = resolved.ok_or_else(|| invalid("environment", "no build was chosen for it"))?;

    resolved.stage = EnvironmentStage::Ready;
    resolved.region.clone_from(&result.region);
    resolved.variables.clone_from(&result.variables);

    if let Some(build) = resolved.build {
        job.after.retain(|task| *task != build.to_string());
    }
    job.datasets.push(dataset);

    if let Some(region) = &result.region {
        spec.placement.regions = vec![region.clone()];
    }
    if let Some(pinned) = &result.image {
        // A variant may repeat the task's image.
        for variant in spec.variants.iter_mut().filter(|variant| variant.image.is_some()) {
            variant.image = Some(pinned.clone());
        }
        spec.image = Some(pinned.clone());
    }
    Ok(())
}

/// Keeps the task on the chips that the built packages can use. These may be others than those of its base: PyPI's
/// PyTorch brings CUDA, whatever it is installed for.
fn follow_packages(spec: &mut TaskDocument, result: &BuildResult) -> Result<(), TaskError> {
    let resolved = spec.job.environment.as_mut().and_then(|environment| environment.resolved.as_mut());
    let Some(resolved) = resolved else { return Ok(()) };

    let is_for_amd = resolved.vendor.as_deref() == Some(AMD_PREFIX);
    let (vendor, runtime) = if result.has_rocm && (is_for_amd || result.cuda.is_none()) {
        (AMD_PREFIX, "AMD's ROCm")
    } else if result.cuda.is_some() {
        resolved.cuda = result.cuda;
        (NVIDIA_PREFIX, "NVIDIA's CUDA")
    } else {
        return Ok(());
    };
    resolved.vendor = Some(vendor.to_owned());

    let need = Need::of_document(spec, &Dictionary::latest());
    if need.variants.iter().all(|variant| variant.chips == ChipNeed::AnyOf(Vec::new())) {
        let why = format!(
            "the environment's packages are built for {runtime}, and cannot use the task's chips; ask for that \
             maker's chips, or install the builds for these, as with UV_TORCH_BACKEND=auto or an `image` that has them"
        );
        return Err(TaskError::Refused(Reason::new(ReasonCode::InvalidTask, why)));
    }
    Ok(())
}

/// Gives a stored document the form in which it was submitted.
pub(crate) fn detach(spec: &mut TaskDocument) {
    let TaskDocument { spec, job } = spec;
    let Some(resolved) = job.environment.as_mut().and_then(|environment| environment.resolved.take()) else { return };
    if resolved.stage == EnvironmentStage::Building {
        job.environment = None;
        return;
    }

    if let Some(build) = resolved.build {
        job.after.retain(|task| *task != build.to_string());
    }
    job.datasets.retain(|input| input.path != Environment::FOLDER);

    let WrittenFields { image, chips, regions, file, extras, groups } = resolved.written;
    if let Some(environment) = &mut job.environment {
        environment.file = file.or(environment.file.take());
        environment.extras = extras;
        environment.groups = groups;
    }

    for variant in spec.variants.iter_mut().filter(|variant| variant.image.is_some()) {
        variant.image.clone_from(&image);
    }
    spec.image = image;
    spec.resources.chips = chips;
    spec.placement.regions = regions;
}
