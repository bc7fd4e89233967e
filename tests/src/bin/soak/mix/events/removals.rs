//! Removals of what other things depend on. Whatever one leaves behind is for the checks to find.

use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{self, Kind};
use crate::mix::text;
use crate::mix::world::World;
use anyhow::ensure;

/// Removes something as its operator would: previews it, tries it, and cascades if that is refused.
fn remove(world: &World, at: usize, verb: &str, arguments: &str) -> anyhow::Result<()> {
    let region = &world.regions[at];
    let can_cascade = world.shell.can_cascade(verb);
    if can_cascade {
        world.shell.note(&region.operate(&format!("{verb} {arguments} --dry-run"))?);
    }

    match region.operate(&format!("{verb} {arguments} --yes")) {
        Err(_) if can_cascade => region.operate(&format!("{verb} {arguments} --yes --cascade")).map(drop),
        result => result.map(drop),
    }
}

/// Deletes what running tasks use, before those tasks.
pub fn delete_dependencies(world: &mut World, findings: &mut Findings) {
    for used in world.objects.clone() {
        if !world.objects.iter().any(|object| object.uses.as_ref() == Some(&used.name)) {
            continue;
        }

        let verb = objects::deletion(used.kind);
        let arguments = format!("{} --project {}", used.id, world.regions[used.home].project);
        let removed = remove(world, used.home, verb, &arguments);
        if world.shell.can_cascade(verb) {
            findings.record(Check::Action, &used.name, removed);
        }
        objects::delete(world, &used.name, findings);
    }
}

/// Everything belongs to the project and stays, except the user's service keys.
pub fn remove_user(world: &mut World, at: usize) -> anyhow::Result<()> {
    let user = world.regions[at].user.clone();
    world.regions[at].add_user()?;

    let region = &world.regions[at];
    for service in world.objects.iter().filter(|object| object.home == at && object.kind == Kind::Service) {
        region.act(&format!("service key create {0} {1} >{0}.key", service.name, region.user))?;
    }
    remove(world, at, "user remove", &user)
}

pub fn remove_project(world: &mut World, at: usize, findings: &mut Findings) -> anyhow::Result<()> {
    let project = world.regions[at].project.clone();

    if let Err(error) = remove(world, at, "project remove", &project) {
        findings.add(Check::Action, &project, &error);

        // So that the run can go on, the owner deletes what the manual says is in the way.
        let kinds = [Kind::Volume, Kind::Workspace, Kind::Service, Kind::Dataset, Kind::Output];
        for object in world.objects.clone().iter().filter(|object| object.home == at && kinds.contains(&object.kind)) {
            objects::delete(world, &object.name, findings);
        }
        world.shell.eventually(|| remove(world, at, "project remove", &project))?;
    }

    // Tasks may outlive their project, and the operator still sees them.
    let region = &world.regions[at];
    for task in region.list(None, "tasks", &[("state", "open")])?.iter().filter(|task| task["project"] == project) {
        world.shell.eventually(|| objects::end_task(region, text(task, "id")))?;
    }

    world.objects.retain(|object| object.home != at);
    world.rentals.note_removal(&project);
    world.regions[at].add_project()
}

/// Drains and retires the rack, scraps its workers, and adds another.
pub fn retire_pool(world: &mut World, at: usize) -> anyhow::Result<()> {
    let region = &world.regions[at];
    let rack = region.rack.clone();
    region.operate(&format!("pool cordon {rack}"))?;
    for worker in region.workers.iter().filter(|worker| worker.pool == rack) {
        region.operate(&format!("worker drain {} --deadline now", worker.name))?;
    }

    // Tasks and replicas can move to the new rack.
    let size = world.rack_size(at);
    world.regions[at].add_rack(size)?;
    world.shell.eventually(|| remove(world, at, "pool retire", &rack))?;

    let region = &mut world.regions[at];
    let scrapped: Vec<_> = region.workers.extract_if(.., |worker| worker.pool == rack).collect();
    for worker in scrapped {
        if region.find(None, &format!("workers/{}", worker.name))?.is_some() {
            region.operate(&format!("worker remove {} --force --yes", worker.name))?;
        }
    }

    for object in world.objects.iter_mut().filter(|object| object.provider == at) {
        let ends = object.kind == Kind::Booking;
        object.allowed.loss |= ends;
        object.allowed.absence |= ends;
    }
    Ok(())
}

pub fn leave(world: &mut World, at: usize) -> anyhow::Result<()> {
    remove(world, at, "member leave", "")?;
    replace_member(world, at, true)
}

pub fn expel(world: &mut World, at: usize) -> anyhow::Result<()> {
    let name = &world.regions[at].name;
    for voter in world.regions.iter().filter(|region| region.name != *name) {
        voter.operate(&format!("member expel {name} --reason mix --yes"))?;
    }
    replace_member(world, at, false)
}

/// Destroys a region once the others know that it has left, and lets a new one join. One that leaves in order has
/// returned its guests' datasets and volumes.
fn replace_member(world: &mut World, at: usize, is_orderly: bool) -> anyhow::Result<()> {
    let former = world.regions.remove(at);
    for region in &world.regions {
        world.shell.eventually(|| {
            let members = region.list(None, "members", &[])?;
            let is_member = members.iter().any(|view| view["region"] == former.name && view["state"] == "active");
            ensure!(!is_member, "{} is still a member at {}", former.name, region.name);
            Ok(())
        })?;
    }
    world.departed.extend([former.name.clone(), former.member.clone()]);
    drop(former);

    world.objects.retain(|object| object.home != at);
    for object in world.objects.iter_mut().filter(|object| object.provider == at) {
        if is_orderly && matches!(object.kind, Kind::Volume | Kind::Workspace) {
            object.provider = object.home;
            continue;
        }

        let is_returned = object.kind.has_results() || (object.kind == Kind::Output && is_orderly);
        let is_at_home = matches!(object.kind, Kind::Secret | Kind::Dataset) || (object.is_written && is_returned);
        object.allowed.loss |= !is_at_home;
        object.allowed.waiting |= !is_at_home;
    }
    world.add_region(at)
}
