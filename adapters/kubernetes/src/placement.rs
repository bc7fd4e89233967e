//! Keeps a pod on the nodes of its pool and class, using the labels that those nodes have.

use crate::devices;
use crate::facts::NodeFacts;
use crate::overlay::push;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const POOL_LABEL: &str = "causeway.network/pool";
pub(super) const CLASS_LABEL: &str = "causeway.network/class";
pub(super) const ARCH_LABEL: &str = "kubernetes.io/arch";

/// Constraints on the node of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Placement {
    /// Label, operator and values, as in a node affinity.
    requirements: Vec<(&'static str, &'static str, Vec<String>)>,
    /// Names of nodes to stay off.
    pub avoided: Vec<String>,
    /// Names of nodes to use only if the scheduler finds no other.
    pub suspects: Vec<String>,
}

/// The values that the cluster's nodes have for each label that separates classes.
#[derive(Debug, Default)]
pub(super) struct LabelValues(BTreeMap<&'static str, BTreeSet<String>>);

impl LabelValues {
    pub fn of<'a>(nodes: impl Iterator<Item = &'a NodeFacts> + Clone) -> Self {
        let labels = [POOL_LABEL, CLASS_LABEL, ARCH_LABEL].into_iter().chain(devices::model_labels());
        let values = |label: &str| nodes.clone().filter_map(|node| node.labels.get(label).cloned()).collect();
        Self(labels.map(|label| (label, values(label))).collect())
    }

    /// The constraints that admit `members`, and exclude the nodes that differ from them in one of the labels.
    pub fn placement(&self, members: &[&NodeFacts]) -> Placement {
        let mut placement = Placement::default();
        for (label, all) in self.0.iter().filter(|(_, all)| !all.is_empty()) {
            let own: BTreeSet<String> = members.iter().filter_map(|node| node.labels.get(*label).cloned()).collect();
            let others: Vec<String> = all.difference(&own).cloned().collect();
            if members.iter().all(|node| node.labels.contains_key(*label)) {
                placement.requirements.push((label, "In", own.into_iter().collect()));
            } else if own.is_empty() {
                placement.requirements.push((label, "DoesNotExist", Vec::new()));
            } else if !others.is_empty() {
                placement.requirements.push((label, "NotIn", others));
            }
        }
        placement
    }

    /// The constraints for a class without nodes: stay out of other pools and classes, and off chips.
    pub fn without_members(&self, pool: &str, class: &str) -> Placement {
        let mut placement = Placement::default();
        for (label, all) in self.0.iter().filter(|(label, _)| **label != ARCH_LABEL) {
            let own = if *label == POOL_LABEL { pool } else { class };
            let others: Vec<String> = all.iter().filter(|value| *value != own).cloned().collect();
            if !others.is_empty() {
                placement.requirements.push((label, "NotIn", others));
            }
        }
        placement
    }
}

impl Placement {
    /// Selects the nodes that have the class label, such as those that an autoscaler will add.
    pub fn by_class_label(class: &str) -> Self {
        Self { requirements: vec![(CLASS_LABEL, "In", vec![class.to_owned()])], ..Self::default() }
    }

    /// Adds the constraints to a pod spec, on top of any node affinity that it has.
    pub fn apply(&self, spec: &mut Value) {
        let is_not = |node: &String| json!({ "key": "metadata.name", "operator": "NotIn", "values": [node] });
        if !self.suspects.is_empty() {
            let term = json!({ "matchFields": self.suspects.iter().map(is_not).collect::<Vec<_>>() });
            let preferred = &mut spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
            push(preferred, json!({ "weight": 100, "preference": term }));
        }

        let mut extra = Vec::new();
        for (key, operator, values) in &self.requirements {
            match (*operator, values.as_slice()) {
                // Kueue and autoscalers handle a node selector more reliably than an affinity.
                ("In", [value]) => spec["nodeSelector"][*key] = json!(value),
                _ => extra.push(("matchExpressions", json!({ "key": key, "operator": operator, "values": values }))),
            }
        }
        for node in &self.avoided {
            extra.push(("matchFields", is_not(node)));
        }
        if extra.is_empty() {
            return;
        }
        let required = &mut spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let mut terms = required["nodeSelectorTerms"].as_array().cloned().unwrap_or_else(|| vec![json!({})]);
        // Terms are alternatives, so each must have the constraints.
        for term in &mut terms {
            for (list, requirement) in &extra {
                push(&mut term[*list], requirement.clone());
            }
        }
        *required = json!({ "nodeSelectorTerms": terms });
    }
}
