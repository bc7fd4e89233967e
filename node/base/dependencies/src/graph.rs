//! Finds the direct and indirect dependants of objects, and describes them.

use crate::object::{Effect, Id, Kind, Object, Use};
use std::collections::{BTreeMap, BTreeSet};

/// The most dependants that a message names.
const NAMED_MAX: usize = 10;

/// An object, and the position of the source that declared it.
pub(crate) struct Entry {
    pub object: Object,
    pub source: usize,
}

/// An object that a removal affects.
#[derive(Debug, Clone)]
pub struct Dependant {
    /// The object.
    pub object: Object,
    /// What happens to it.
    pub effect: Effect,
    /// Those of the objects that it uses which are removed or relocated.
    pub causes: Vec<Id>,
    pub(crate) source: usize,
}

/// What the removal of `targets` affects, ordered by kind and name.
pub(crate) fn dependants(entries: &[Entry], targets: &[Id]) -> Vec<Dependant> {
    let existing: BTreeSet<&Id> = entries.iter().map(|entry| &entry.object.id).collect();
    let aliases = aliases(entries, &existing);
    let (named, others): (Vec<&Entry>, Vec<&Entry>) =
        entries.iter().partition(|entry| targets.iter().any(|target| entry.object.is_named(target)));
    let mut removed: BTreeSet<&Id> = named.iter().map(|entry| &entry.object.id).chain(targets).collect();
    removed.extend(named.iter().flat_map(|entry| &entry.object.parts));

    // What ends takes its parts and its own dependants with it.
    let mut relocated = BTreeSet::new();
    loop {
        let known = removed.len() + relocated.len();
        for (alias, bearers) in &aliases {
            if bearers.iter().all(|id| removed.contains(id)) {
                removed.insert(alias);
            }
        }

        for entry in &others {
            let effect = effect_on(&entry.object, &removed, &relocated, &existing);
            if effect == Some(Effect::Relocates) {
                relocated.insert(&entry.object.id);
            } else if effect.is_some_and(Effect::is_end) {
                removed.insert(&entry.object.id);
                removed.extend(&entry.object.parts);
            }
        }
        if removed.len() + relocated.len() == known {
            break;
        }
    }

    let mut found = Vec::new();
    for entry in others {
        let as_part = removed.contains(&entry.object.id).then_some(Effect::Vanishes);
        if let Some(effect) = effect_on(&entry.object, &removed, &relocated, &existing).or(as_part) {
            let used = entry.object.uses.iter().flat_map(|used| &used.any_of);
            let causes = used.filter(|id| removed.contains(id) || relocated.contains(id)).cloned().collect();
            found.push(Dependant { object: entry.object.clone(), effect, causes, source: entry.source });
        }
    }
    found.sort_by(|a, b| a.object.id.cmp(&b.object.id));
    found
}

/// The objects that have each alias. An alias goes with the last of them, as a dataset's name does with its last version.
fn aliases<'a>(entries: &'a [Entry], existing: &BTreeSet<&Id>) -> BTreeMap<Id, Vec<&'a Id>> {
    let mut aliases = BTreeMap::<Id, Vec<&Id>>::new();
    for Entry { object, .. } in entries {
        if let Some(name) = object.alias.clone() {
            aliases.entry(Id { name, ..object.id.clone() }).or_default().push(&object.id);
        }
    }

    aliases.retain(|alias, _| !existing.contains(alias));
    aliases
}

fn effect_on(
    object: &Object,
    removed: &BTreeSet<&Id>,
    relocated: &BTreeSet<&Id>,
    existing: &BTreeSet<&Id>,
) -> Option<Effect> {
    // A workspace finds its volumes by name when it next starts.
    let is_lost = |id: &Id| removed.contains(id) || (relocated.contains(id) && object.id.kind != Kind::Workspace);
    let is_broken = |used: &&Use| {
        used.any_of.iter().any(is_lost) && used.any_of.iter().all(|id| is_lost(id) || !existing.contains(id))
    };
    object.uses.iter().filter(is_broken).map(|used| used.effect).max()
}

/// The dependants that are relocated, and their users.
pub(crate) fn relocations(mut dependants: Vec<Dependant>) -> Vec<Dependant> {
    let relocated = dependants.iter().filter(|it| it.effect == Effect::Relocates);
    let relocated: BTreeSet<Id> = relocated.map(|it| it.object.id.clone()).collect();

    dependants.retain(|it| it.effect == Effect::Relocates || it.causes.iter().any(|id| relocated.contains(id)));
    dependants
}

/// Those of `remaining` that none of the others uses. A run thus saves its work before its volume or booking ends.
pub(crate) fn unused(remaining: &[Dependant]) -> Vec<&Dependant> {
    let uses = remaining.iter().flat_map(|dependant| &dependant.object.uses);
    let used: BTreeSet<&Id> = uses.flat_map(|used| &used.any_of).collect();
    remaining.iter().filter(|dependant| !used.contains(&dependant.object.id)).collect()
}

/// Lists dependants in a sentence. Of those that the reader may not see, it gives only the kind.
pub(crate) fn describe(dependants: &[Dependant], is_visible: &dyn Fn(&Id) -> bool) -> String {
    list(dependants, is_visible, |effect| Some(effect.name()))
}

/// Like [`describe`], with the word that `note` gives each effect.
pub(crate) fn list(
    dependants: &[Dependant],
    is_visible: &dyn Fn(&Id) -> bool,
    note: fn(Effect) -> Option<&'static str>,
) -> String {
    let mut parts = Vec::new();
    for Dependant { object, effect, .. } in dependants.iter().take(NAMED_MAX) {
        let name = match (&object.origin, &object.alias) {
            _ if !is_visible(&object.id) => format!("a {}", object.id.kind),
            (Some(origin), _) => format!("{} of {origin}", object.id),
            (None, Some(alias)) if object.id.kind == Kind::Task => format!("{} {alias:?}", object.id),
            (None, _) => object.id.to_string(),
        };
        parts.push(match note(*effect) {
            Some(note) => format!("{name} ({note})"),
            None => name,
        });
    }

    if dependants.len() > NAMED_MAX {
        parts.push(format!("and {} more", dependants.len() - NAMED_MAX));
    }
    parts.join(", ")
}
