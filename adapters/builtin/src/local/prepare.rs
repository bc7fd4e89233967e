//! Validates a request and populates the run's folder before anything runs.

use super::folder::RunRecord;
use super::own_network::{Ports, RunNetwork};
use super::shared_inputs::SharedCopy;
use super::{clock, folder, inputs, shared};
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::RunOptions;
use adapter_files::folder::is_pattern;
use adapter_machine::Grant;
use cpi::reason::ReasonCode;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

pub(super) fn disk_error(what: &str, error: &io::Error) -> AdapterError {
    AdapterError::passing(ReasonCode::DiskFull, format!("{what}: {error}"))
}

/// The folders from which a run's own is filled.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    /// Has the run's checkpoint, if that is restored from chunks.
    pub staged: &'a Path,
    pub shared_dir: Option<&'a Path>,
    /// Its inputs, if they are unpacked already.
    pub inputs: Option<&'a SharedCopy>,
}

pub(super) fn fill(
    draft: &Path,
    sources: Sources<'_>,
    request: RunRequest,
    options: RunOptions,
    uid: Option<u32>,
    grant: Grant,
    network: RunNetwork,
) -> Result<(), AdapterError> {
    let disk = |what: &'static str| move |error: io::Error| disk_error(what, &error);
    let _ = remove_tree(draft);
    make_dir(draft, None).map_err(disk("the run's folder"))?;

    let staged = sources.staged;
    let shared_run = shared::link(draft, sources.shared_dir, &request).map_err(disk("the run's folder"))?;
    let mut work = draft.join(folder::WORK);
    if let Some(run) = shared_run.filter(|_| shared::is_first_rank(&request)) {
        work = run.create_work(&work, uid).map_err(|reason| AdapterError { retryable: false, reason })?;
        if staged.exists() {
            run.take_staged(staged).map_err(disk("copying the checkpoint to the shared file system"))?;
        }
    } else {
        make_dir(&work, uid).map_err(disk("the run's folder"))?;
    }

    for tmp in [folder::TMP, folder::VAR_TMP].map(|name| draft.join(name)) {
        let made = std::fs::create_dir(&tmp);
        made.and_then(|()| std::fs::set_permissions(&tmp, std::fs::Permissions::from_mode(0o1777)))
            .map_err(disk("the run's folder"))?;
    }

    let outputs =
        request.outputs.iter().map(|output| &output.path).chain(options.uploads.iter().map(|upload| &upload.path));
    let parents = outputs.filter_map(|path| Path::new(path).parent()?.to_str());
    let parents = parents.filter(|parent| !parent.is_empty() && !is_pattern(parent));
    let folders: Vec<&str> = parents.chain(request.volumes.iter().map(|volume| &*volume.path)).collect();

    let fits = |copy: &&SharedCopy| {
        let mount_points = options.mounts.iter().map(|mount| &*mount.path);
        folders.iter().copied().chain(mount_points).all(|path| copy.allows_folder(path))
    };
    let unpacked_bytes = match sources.inputs.filter(fits) {
        Some(copy) => {
            std::os::unix::fs::symlink(&copy.path, draft.join(folder::INPUTS)).map_err(disk("the run's folder"))?;
            copy.unpacked_bytes()
        }
        None => place_inputs(&work, Some(Restore { staged, run: draft }), &request, &options, uid)?,
    };

    for path in folders {
        inputs::make_folder(&work, path, uid)?;
    }
    for mount in &options.mounts {
        adapter_files::cache::mount_point(&work, &mount.path, uid).map_err(inputs::archive_failure)?;
    }
    shared::create_folder(&work, &request, uid)?;
    let has_secrets = options.secrets.values().next().is_some();
    let record = RunRecord {
        version: 1,
        request,
        uid,
        boot_id: clock::boot_id().to_owned(),
        submitted_ms: clock::boot_ms(),
        has_secrets,
        options,
        unpacked_bytes,
        grant,
        pool_network: Some(network.of_pool),
        has_closed_ports: network.ports == Ports::Closed,
    };
    if record.is_slow_to_start() {
        std::fs::write(draft.join(folder::PREPARING), "").map_err(disk("the run's folder"))?;
    }
    folder::write_json(draft, folder::REQUEST, &record).map_err(disk("the run's request"))
}

/// Where a checkpoint that was restored from chunks waits, and the folder of the run that gets it.
#[derive(Clone, Copy)]
pub(super) struct Restore<'a> {
    staged: &'a Path,
    run: &'a Path,
}

/// Puts a run's inputs into `work`. Returns the disk space that its unpacked archives take.
pub(super) fn place_inputs(
    work: &Path,
    restore: Option<Restore<'_>>,
    request: &RunRequest,
    options: &RunOptions,
    uid: Option<u32>,
) -> Result<u64, AdapterError> {
    for input in
        request.inputs.iter().filter(|input| options.archives.iter().all(|archive| archive.input != input.path))
    {
        inputs::place(work, input, uid, options)?;
    }

    let mut unpacked_bytes = 0;
    for archive in &options.archives {
        let Some(input) = request.inputs.iter().find(|input| input.path == archive.input) else { continue };
        adapter_files::checkpoint::clear_for_restore(work, archive).map_err(inputs::archive_failure)?;

        let is_in_chunks = adapter_files::checkpoint::restored_in_chunks(archive, &input.source).is_some();
        unpacked_bytes += match restore.filter(|_| is_in_chunks) {
            Some(Restore { staged, run }) => {
                let adopted = adapter_files::delivery::restore::adopt(staged, work, &archive.into, run, uid);
                adopted.map_err(|error| disk_error("the restored checkpoint", &error))?
            }
            None => inputs::unpack(work, input, &archive.into, uid, options)?,
        };
    }
    Ok(unpacked_bytes)
}

pub(super) fn make_dir(path: &Path, uid: Option<u32>) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().mode(0o700).create(path)?;
    if uid.is_some() {
        std::os::unix::fs::chown(path, uid, uid)?;
    }
    Ok(())
}

/// Removes a folder, even if the run made parts of it inaccessible to the owner.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    adapter_files::shared::remove_tree(path)
}

pub(super) fn check_options(request: &RunRequest, options: &RunOptions) -> Result<(), AdapterError> {
    let invalid = |detail: String| Err(AdapterError::fatal(ReasonCode::InvalidTask, detail));
    for archive in &options.archives {
        if request.inputs.iter().all(|input| input.path != archive.input) {
            return invalid(format!("the archive {:?} is not among the inputs", archive.input));
        }
    }
    if let Some(checkpoint) =
        options.checkpoint.as_ref().filter(|saved| saved.path != "." && !folder::is_inside(&saved.path))
    {
        return invalid(format!("checkpoint: {:?} leaves the run's folder", checkpoint.path));
    }
    for (name, value) in &options.secrets.env {
        if name.is_empty() || name.contains(['=', '\0']) || value.expose().contains(&0) {
            return invalid(format!("secret {name:?}: an environment variable cannot hold NUL, or `=` in its name"));
        }
    }
    Ok(())
}

pub(super) fn check(request: &RunRequest) -> Result<(), AdapterError> {
    let invalid = |detail: String| Err(AdapterError::fatal(ReasonCode::InvalidTask, detail));
    if request.command.first().map_or(request.image.is_none(), String::is_empty) {
        return invalid("command: expected a program".to_owned());
    }
    let texts = request.command.iter().chain(request.env.keys()).chain(request.env.values());
    if texts.into_iter().any(|text| text.contains('\0')) {
        return invalid("command, env: expected no NUL character".to_owned());
    }
    if let Some(name) = request.env.keys().find(|name| name.is_empty() || name.contains('=')) {
        return invalid(format!("env {name:?}: expected a name without `=`"));
    }
    let inputs = request.inputs.iter().map(|input| ("inputs", &input.path));
    let outputs = request.outputs.iter().map(|output| ("outputs", &output.path));
    let volumes = request.volumes.iter().map(|volume| ("volumes", &volume.path));
    for (field, path) in inputs.chain(outputs).chain(volumes) {
        if !folder::is_inside(path) {
            return invalid(format!("{field}: {path:?} leaves the run's folder"));
        }
    }
    Ok(())
}
