//! Which source stated each value of a pool's server classes, and which statement wins. Also the pool's past owners.

use cpi::resource::ServerClass;
use node_api::collection::{ClassField, SourcedValue};
use node_api::pool_definitions::PoolSource;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Where a definition comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) source: PoolSource,
    pub(crate) author: String,
    /// In RFC 3339.
    pub(crate) at: String,
    pub(crate) file: Option<String>,
    pub(crate) approved_by: Option<String>,
}

/// Some values of a server class, as one source stated them at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Statement {
    pub(crate) origin: Origin,
    /// Only `fields` of it count.
    pub(crate) class: ServerClass,
    fields: BTreeSet<ClassField>,
}

impl Statement {
    pub(crate) fn view(&self, field: ClassField) -> SourcedValue {
        let Origin { source, author, at, approved_by, .. } = self.origin.clone();
        SourcedValue { value: field.text(&self.class), source, author: Some(author), at: Some(at), approved_by }
    }
}

/// The rank of `source`; the lowest wins.
pub(crate) fn rank(precedence: &[PoolSource], source: PoolSource) -> usize {
    let unlisted = precedence.len() + usize::from(source == PoolSource::Discovery);
    precedence.iter().position(|listed| *listed == source).unwrap_or(unlisted)
}

/// Whether a declared value equals the default for an omitted field. Such a value neither overrules nor contradicts a
/// discovered one.
pub(crate) fn is_unstated(field: ClassField, class: &ServerClass) -> bool {
    match field {
        ClassField::CpuModel => class.cpu_model.is_empty(),
        ClassField::Storage => class.per_server.storage_bytes == 0,
        _ => false,
    }
}

/// The history behind one stored pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Provenance {
    /// By server class, oldest first. A source states each value at most once.
    statements: BTreeMap<String, Vec<Statement>>,
    /// Each change of the owning partner, with its Unix time in milliseconds.
    owners: Vec<(u64, Option<String>)>,
}

impl Provenance {
    /// The statements of one value, the winner first.
    pub(crate) fn ranked(&self, class: &str, field: ClassField, precedence: &[PoolSource]) -> Vec<&Statement> {
        let all = self.statements.get(class).into_iter().flatten().rev();
        let mut ranked: Vec<&Statement> = all.filter(|one| one.fields.contains(&field)).collect();
        ranked.sort_by_key(|one| rank(precedence, one.origin.source));
        ranked
    }

    /// Records the values that `origin` reports for a class. Repeating a report changes nothing.
    pub(crate) fn state(&mut self, origin: &Origin, class: &ServerClass, precedence: &[PoolSource]) {
        let is_news = |field: &ClassField| {
            let ranked = self.ranked(&class.name, *field, precedence);
            let Some(winner) = ranked.first() else { return true };
            let contradicts = field.differs(&winner.class, class);
            match ranked.iter().find(|one| one.origin.source == origin.source) {
                Some(own) if field.differs(&own.class, class) => true,
                Some(_) => contradicts && rank(precedence, origin.source) == rank(precedence, winner.origin.source),
                // An API client sends back the whole definition, and is not the author of what it left unchanged.
                None => contradicts || origin.source != PoolSource::Api,
            }
        };
        let fields: BTreeSet<ClassField> = ClassField::ALL.into_iter().filter(is_news).collect();
        let statements = self.statements.entry(class.name.clone()).or_default();
        for earlier in statements.iter_mut().filter(|one| one.origin.source == origin.source) {
            earlier.fields = &earlier.fields - &fields;
        }
        statements.push(Statement { origin: origin.clone(), class: class.clone(), fields });
        statements.retain(|one| !one.fields.is_empty());
    }

    /// Gives each of `classes` its winning values.
    pub(crate) fn settle(&self, classes: &mut [ServerClass], precedence: &[PoolSource]) {
        for class in classes {
            for field in ClassField::ALL {
                if let Some(winner) = self.ranked(&class.name, field, precedence).first() {
                    field.copy(&winner.class, class);
                }
            }
        }
    }

    /// Drops the statements about all classes but these.
    pub(crate) fn retain(&mut self, classes: &[ServerClass]) {
        let names: BTreeSet<&String> = classes.iter().map(|class| &class.name).collect();
        self.statements.retain(|name, _| names.contains(name));
    }

    /// Drops the values of `source` that another source states too.
    pub(crate) fn forget(&mut self, source: PoolSource) {
        for statements in self.statements.values_mut() {
            let others = statements.iter().filter(|one| one.origin.source != source);
            let covered: BTreeSet<ClassField> = others.flat_map(|one| one.fields.iter().copied()).collect();
            for own in statements.iter_mut().filter(|one| one.origin.source == source) {
                own.fields = &own.fields - &covered;
            }
            statements.retain(|one| !one.fields.is_empty());
        }
    }

    /// Whether the declared value takes precedence over a discovered one.
    pub(crate) fn prevails(&self, class: &str, field: ClassField, precedence: &[PoolSource]) -> bool {
        self.ranked(class, field, precedence).first().is_some_and(|winner| {
            let is_stronger = rank(precedence, winner.origin.source) < rank(precedence, PoolSource::Discovery);
            is_stronger && !is_unstated(field, &winner.class)
        })
    }

    pub(crate) fn owner_at(&self, at_ms: u64) -> Option<&str> {
        self.owners.iter().rfind(|(since_ms, _)| *since_ms <= at_ms)?.1.as_deref()
    }

    pub(crate) fn set_owner(&mut self, now_ms: u64, owner: Option<&str>) {
        self.owners.push((now_ms, owner.map(str::to_owned)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PoolSource::{Api, Discovery, Form, Import, Manual};
    use cpi::resource::Quantity;

    fn class(servers: u32, cores: u64) -> ServerClass {
        let per_server = Quantity { cpu_milli: cores * 1000, ..Quantity::default() };
        ServerClass { name: "c".to_owned(), cpu_model: String::new(), chip: None, per_server, servers }
    }

    /// States `sent`, and returns the class that results.
    fn send(known: &mut Provenance, source: PoolSource, sent: ServerClass, precedence: &[PoolSource]) -> ServerClass {
        let origin = Origin { source, author: "ann".to_owned(), at: String::new(), file: None, approved_by: None };
        known.state(&origin, &sent, precedence);
        let once = known.clone();
        known.state(&Origin { at: "later".to_owned(), ..origin }, &sent, precedence);
        assert_eq!(*known, once, "a repetition changes nothing");
        let mut classes = [sent];
        known.settle(&mut classes, precedence);
        classes[0].clone()
    }

    #[test]
    fn the_latest_value_wins_among_equals_and_an_api_client_states_only_what_it_changed() {
        let (mut known, precedence) = (Provenance::default(), [Discovery]);
        send(&mut known, Import, class(4, 8), &precedence);
        assert_eq!(send(&mut known, Api, class(6, 8), &precedence), class(6, 8));
        let source = |field| known.ranked("c", field, &precedence)[0].origin.source;
        assert_eq!([source(ClassField::Servers), source(ClassField::Cores)], [Api, Import]);
        assert_eq!(send(&mut known, Import, class(4, 8), &precedence), class(4, 8));
        assert!(!known.prevails("c", ClassField::Servers, &precedence));
    }

    #[test]
    fn a_stronger_source_wins_until_it_is_forgotten() {
        let (mut known, precedence) = (Provenance::default(), [Manual, Discovery]);
        send(&mut known, Manual, class(4, 8), &precedence);
        assert_eq!(send(&mut known, Form, class(6, 16), &precedence), class(4, 8));
        assert!(known.prevails("c", ClassField::Servers, &precedence));
        assert!(!known.prevails("c", ClassField::CpuModel, &precedence), "it is unstated");
        known.forget(Manual);
        known.forget(Form);
        let mut classes = [class(0, 0)];
        known.settle(&mut classes, &precedence);
        assert_eq!(classes, [class(6, 16)], "the last source of a value stays");
    }

    #[test]
    fn the_owner_is_known_for_any_time() {
        let mut known = Provenance::default();
        [(10, Some("a")), (20, None), (30, Some("b"))].into_iter().for_each(|(at, owner)| known.set_owner(at, owner));
        assert_eq!([9, 10, 25, 99].map(|at| known.owner_at(at)), [None, Some("a"), None, Some("b")]);
    }
}
