//! The difference between two releases: the entries that were added or changed.
//!
//! The registry applies differences and decides which of them need a vote, so everything here except
//! [`Dictionary::claim_of`] is part of ring version 8, and may change only with a later one.

use super::{Chip, ChipName, Dictionary, LoadDictionaryError, ReleaseDocument};
use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A table of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableName {
    /// Resource types, such as GC and IC.
    ResourceTypes,
    /// Service types, such as VM and BM.
    ServiceTypes,
    /// Server types, such as RS and GP.
    ServerTypes,
    /// The chip types of an identifier's path, such as GPU.
    ChipTypes,
    /// Cities and their countries.
    Cities,
    /// Industries.
    Industries,
    /// Models of processors and accelerators.
    Chips,
    /// Extended resource names of Kubernetes.
    KubernetesResources,
}

impl TableName {
    /// All tables, in the order of a release.
    pub const ALL: [Self; 8] = [
        Self::ResourceTypes,
        Self::ServiceTypes,
        Self::ServerTypes,
        Self::ChipTypes,
        Self::Cities,
        Self::Industries,
        Self::Chips,
        Self::KubernetesResources,
    ];

    /// The table's field in a release document.
    pub fn name(self) -> &'static str {
        match self {
            Self::ResourceTypes => "resource_types",
            Self::ServiceTypes => "service_types",
            Self::ServerTypes => "server_types",
            Self::ChipTypes => "chip_types",
            Self::Cities => "cities",
            Self::Industries => "industries",
            Self::Chips => "chips",
            Self::KubernetesResources => "kubernetes_resources",
        }
    }

    /// The field that identifies an entry.
    pub fn key_field(self) -> &'static str {
        if self == Self::KubernetesResources { "name" } else { "code" }
    }

    fn key_of(self, entry: &Value) -> &str {
        entry[self.key_field()].as_str().unwrap_or_default()
    }
}

/// One entry before and after a change, each as a release document has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryChange {
    /// The entry's table.
    pub table: TableName,
    /// `None` for an addition.
    pub before: Option<Value>,
    /// `None` for a removal, which only Kubernetes resources allow.
    pub after: Option<Value>,
}

impl EntryChange {
    /// The entry's code, or the name of a Kubernetes resource.
    pub fn key(&self) -> &str {
        self.after.as_ref().or(self.before.as_ref()).map_or("", |entry| self.table.key_of(entry))
    }
}

/// Changes that are applied together, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference(pub Vec<EntryChange>);

/// Why a difference cannot be applied to a release.
#[derive(Debug, thiserror::Error)]
pub enum DifferenceError {
    /// It has no changes.
    #[error("nothing would change")]
    Empty,
    /// An entry is not what the change expects.
    #[error("the entry {key} of {} has been added or changed meanwhile", table.name())]
    Outdated {
        /// The entry's table.
        table: TableName,
        /// Its code or name.
        key: String,
    },
    /// The result is not a valid release.
    #[error(transparent)]
    Invalid(#[from] LoadDictionaryError),
}

/// A name or device id of an existing entry, which an addition uses too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The code of the existing entry.
    pub code: String,
    /// The name or id.
    pub name: String,
}

/// The entries of a release as JSON.
struct Entries(BTreeMap<TableName, Vec<Value>>);

impl Entries {
    fn of(dictionary: &Dictionary) -> Self {
        let mut document = serde_json::to_value(dictionary.to_document()).expect("a release has only plain fields");
        let mut take = |table: TableName| match document[table.name()].take() {
            Value::Array(entries) => (table, entries),
            _ => (table, Vec::new()),
        };
        Self(TableName::ALL.map(&mut take).into())
    }

    fn apply(&mut self, change: &EntryChange) -> Result<(), DifferenceError> {
        let entries = self.0.entry(change.table).or_default();
        let position = entries.iter().position(|entry| change.table.key_of(entry) == change.key());
        if position.map(|position| &entries[position]) != change.before.as_ref() {
            return Err(DifferenceError::Outdated { table: change.table, key: change.key().to_owned() });
        }

        match (position, change.after.clone()) {
            (Some(position), Some(after)) => entries[position] = after,
            (Some(position), None) => drop(entries.remove(position)),
            (None, after) => entries.extend(after),
        }
        Ok(())
    }
}

impl Difference {
    /// What `after` adds to `before`, and changes in it.
    pub fn between(before: &Dictionary, after: &Dictionary) -> Self {
        let old = Entries::of(before);
        let new = Entries::of(after);

        let mut changes = Vec::new();
        for table in TableName::ALL {
            // Of several entries with one key, the first counts.
            let known: BTreeMap<&str, &Value> = old.0[&table].iter().rev().map(|it| (table.key_of(it), it)).collect();
            for entry in &new.0[&table] {
                let before = known.get(table.key_of(entry)).copied();
                if before != Some(entry) {
                    changes.push(EntryChange { table, before: before.cloned(), after: Some(entry.clone()) });
                }
            }

            let kept: BTreeSet<&str> = new.0[&table].iter().map(|entry| table.key_of(entry)).collect();
            for (_, entry) in known.into_iter().filter(|(key, _)| !kept.contains(key)) {
                changes.push(EntryChange { table, before: Some(entry.clone()), after: None });
            }
        }
        Self(changes)
    }

    /// The release after `base` that has these changes, issued on `day` or with `base` if that is later.
    pub fn apply(&self, base: &Dictionary, day: Date) -> Result<Dictionary, DifferenceError> {
        if self.0.is_empty() {
            return Err(DifferenceError::Empty);
        }

        let mut entries = Entries::of(base);
        for change in &self.0 {
            entries.apply(change)?;
        }

        let mut document = serde_json::json!({
            "release": base.release().saturating_add(1),
            "issued": day.max(base.issued()),
        });
        for (table, entries) in entries.0 {
            document[table.name()] = Value::Array(entries);
        }

        let document: ReleaseDocument = serde_json::from_value(document).map_err(LoadDictionaryError::Malformed)?;
        let next = Dictionary::from_document(document)?;
        next.follows(base)?;
        Ok(next)
    }

    /// Whether it changes an entry of `base`, or adds one that uses the name or device id of another.
    pub fn needs_vote(&self, base: &Dictionary) -> bool {
        let names = Names::of(base);
        self.0.iter().any(|change| change.before.is_some() || names.claim_of(change).is_some())
    }

    /// Separates the plain additions from the changes that need a vote, which are the second of the pair. Unlike
    /// [`Self::needs_vote`], it also knows the other spellings of chips that this program recognises.
    pub fn split(self, base: &Dictionary) -> (Self, Self) {
        let names = Names::of(base);
        let (plain, contested) = self.0.into_iter().partition(|change| {
            change.before.is_none() && names.claim_of(change).or_else(|| base.recognised_claim(change)).is_none()
        });
        (Self(plain), Self(contested))
    }

    /// Encodes the difference as JSON.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("JSON values can be encoded")
    }

    /// The inverse of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }
}

/// The code of the entry that has each name, by table and normalised name.
struct Names(BTreeMap<(TableName, String), String>);

impl Names {
    fn of(dictionary: &Dictionary) -> Self {
        let mut names = BTreeMap::new();
        for (table, entries) in Entries::of(dictionary).0 {
            for entry in &entries {
                for name in names_of(table, entry) {
                    names.entry((table, normalise(name))).or_insert_with(|| table.key_of(entry).to_owned());
                }
            }
        }
        Self(names)
    }

    fn claim_of(&self, change: &EntryChange) -> Option<Claim> {
        let entry = change.after.as_ref().filter(|_| change.before.is_none())?;
        names_of(change.table, entry).into_iter().find_map(|name| {
            let code = self.0.get(&(change.table, normalise(name)))?;
            Some(Claim { code: code.clone(), name: name.to_owned() })
        })
    }
}

/// The texts that identify an entry. Kubernetes resources and OpenStack classes are not among a chip's: models share them.
fn names_of(table: TableName, entry: &Value) -> Vec<&str> {
    let pointers: &[&str] = match table {
        TableName::KubernetesResources => &[],
        TableName::Cities => &["/code", "/name", "/name_zh", "/same_as"],
        TableName::Chips => {
            &["/code", "/name", "/name_zh", "/pci_id", "/platforms/slurm_gres", "/platforms/openstack_trait"]
        }
        _ => &["/code", "/name", "/name_zh"],
    };
    let mut names: Vec<&str> = pointers.iter().filter_map(|pointer| entry.pointer(pointer)?.as_str()).collect();

    if table == TableName::Chips {
        let words = entry["name"].as_str().unwrap_or_default().split([' ', '-', '_']);
        names.extend(words.filter(|word| is_model_number(word)));
    }
    names.retain(|name| !normalise(name).is_empty());
    names
}

/// `H800` and `8480+` are model numbers. `80GB`, `SXM5` and the `3` of `Gaudi 3` are not.
fn is_model_number(word: &str) -> bool {
    let word = normalise(word);
    let is_size = word.trim_start_matches(|c: char| c.is_ascii_digit()) == "GB";
    let is_interface = ["SXM", "HBM", "PCIE", "GDDR"].iter().any(|prefix| word.starts_with(prefix));
    word.len() >= 3 && word.contains(|c: char| c.is_ascii_digit()) && !is_size && !is_interface
}

/// Uses no Unicode tables, which differ between compilers.
fn normalise(name: &str) -> String {
    name.chars().filter(|c| !c.is_ascii() || c.is_ascii_alphanumeric()).map(|c| c.to_ascii_uppercase()).collect()
}

impl Dictionary {
    /// The name or device id of an existing entry that the addition `change` uses, if any.
    pub fn claim_of(&self, change: &EntryChange) -> Option<Claim> {
        Names::of(self).claim_of(change).or_else(|| self.recognised_claim(change))
    }

    fn recognised_claim(&self, change: &EntryChange) -> Option<Claim> {
        let entry = change.after.as_ref().filter(|_| change.before.is_none() && change.table == TableName::Chips)?;
        let added = Chip::deserialize(entry).ok()?;

        let mut names = [added.code.code.as_str(), added.code.name.as_str()].into_iter().chain(added.pci_id.as_deref());
        names.find_map(|name| {
            let normalised = ChipName::new(name);
            let known = self.chips.iter().find(|chip| normalised.matches(chip))?;
            Some(Claim { code: known.code.code.clone(), name: name.to_owned() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const DAY: Date = jiff::civil::date(2027, 1, 1);

    fn addition(table: TableName, fields: &Value) -> Difference {
        let mut entry = json!({
            "code": "ZZQ1", "name": "Quasar Q7100 80GB SXM5", "valid_from": "2027-01-01", "vendor": "Zenith",
            "kind": "GPU", "peaks": {}, "source": "datasheet", "confidence": "low", "country": "DE",
        });
        entry.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        Difference(vec![EntryChange { table, before: None, after: Some(entry) }])
    }

    #[test]
    fn applying_the_difference_between_two_releases_gives_the_second() {
        let first = Dictionary::first();
        let mut document = Dictionary::latest().to_document();
        document.cities[0].country = "DE".to_owned();
        document.kubernetes_resources.remove(1);
        let second = Dictionary::from_document(document).unwrap();

        let difference = Difference::from_bytes(&Difference::between(&first, &second).to_bytes()).unwrap();
        assert_eq!(difference.apply(&first, second.issued()).unwrap(), second);
        assert!(matches!(difference.apply(&second, DAY), Err(DifferenceError::Outdated { .. })));
        assert_eq!(Difference::between(&second, &second), Difference::default());
    }

    #[test]
    fn an_addition_needs_a_vote_only_if_it_uses_the_name_or_id_of_another_entry() {
        let base = Dictionary::latest();
        for (table, fields, needs_vote) in [
            (TableName::Chips, json!({}), false),
            (TableName::Chips, json!({ "code": "MTS5000", "name": "MTT S5000", "vendor": "Moore Threads" }), false),
            (TableName::Chips, json!({ "platforms": { "kubernetes": ["nvidia.com/gpu"] } }), false),
            (TableName::Chips, json!({ "code": "H800" }), true),
            (TableName::Chips, json!({ "name": "Better h800" }), true),
            (TableName::Chips, json!({ "pci_id": "10DE:2324" }), true),
            (TableName::Chips, json!({ "platforms": { "slurm_gres": "gpu:h800" } }), true),
            (TableName::Cities, json!({ "code": "UDEZZZ" }), false),
            (TableName::Cities, json!({ "code": "UDEZZZ", "name": "beijing" }), true),
            (TableName::Cities, json!({ "code": "UDEZZZ", "same_as": "G110100" }), true),
        ] {
            let difference = addition(table, &fields);
            assert_eq!(difference.needs_vote(&base), needs_vote, "{fields}");
            assert_eq!(difference.clone().split(&base).0.0.is_empty(), needs_vote, "{fields}");
            difference.apply(&base, DAY).unwrap();
        }
    }

    #[test]
    fn a_device_id_that_only_the_program_knows_is_claimed_too() {
        let base = Dictionary::latest();
        let difference = addition(TableName::Chips, &json!({ "pci_id": "10de:2235" }));
        assert_eq!(base.claim_of(&difference.0[0]).unwrap().code, "NVA40");
        assert!(difference.split(&base).0.0.is_empty());
    }

    #[test]
    fn a_code_cannot_be_removed() {
        let base = Dictionary::first();
        let before = Some(serde_json::to_value(base.chips.at(0).unwrap()).unwrap());
        let removal = Difference(vec![EntryChange { table: TableName::Chips, before, after: None }]);
        assert!(matches!(removal.apply(&base, DAY), Err(DifferenceError::Invalid(_))));
    }
}
