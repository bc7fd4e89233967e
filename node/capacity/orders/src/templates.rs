//! Templates. Each sets some fields for one pool or all, and for one kind of order or all; the most specific one counts.

use crate::lead_time::WorkingHours;
use node_api::orders::{ANY, OrderKind, OrderTemplate, TemplateLayer, TemplateSettings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const LEAD_TIME_S: u64 = 4 * 3_600;

#[derive(Debug, Clone, Default)]
pub(crate) struct Templates {
    /// The stored templates, by [`name`].
    pub(crate) stored: BTreeMap<String, Template>,
    /// The region's zone, which applies unless a template names one.
    pub(crate) time_zone: String,
}

/// A template that was reset keeps its row, so that its revision never repeats.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Template {
    pub(crate) revision: u64,
    pub(crate) settings: TemplateSettings,
}

pub(crate) fn name(pool: &str, kind: Option<OrderKind>) -> String {
    format!("{pool}/{}", kind.map_or(ANY, OrderKind::name))
}

/// The built-in instructions and checklist.
fn built_in(kind: Option<OrderKind>) -> (&'static str, &'static [&'static str]) {
    match kind {
        Some(OrderKind::Task) => (
            "Prepare a machine with the resources of this order, and run the order's command on it. The command fetches \
             the task's inputs, runs it and returns its results. Keep the machine running until the order is done.",
            &[
                "Reserve a machine with the requested resources",
                "Check that it reaches this region's runner gateway",
                "Run the command as an unprivileged user",
            ],
        ),
        Some(OrderKind::Machine) => (
            "Prepare a machine with the resources of this order, and enter its access details. Only the requester can read \
             them. Never put a password into a comment or an attachment.",
            &[
                "Install a machine with the requested resources and image",
                "Create an account with a new password or key",
                "Check that the login works",
            ],
        ),
        Some(OrderKind::TearDown) => (
            "The machine is no longer needed. Take it back, and complete the order.",
            &[
                "Stop what still runs, and remove the account and its keys",
                "Erase the requester's data",
                "Return the machine to the pool",
            ],
        ),
        None => ("", &[]),
    }
}

impl Templates {
    /// Combines the templates of the pool and kind, the pool, the kind, and all orders, in that order of precedence.
    pub(crate) fn effective(&self, pool: &str, kind: Option<OrderKind>) -> OrderTemplate {
        let names = [name(pool, kind), name(pool, None), name(ANY, kind), name(ANY, None)];
        let layers: Vec<_> = names.iter().filter_map(|name| self.stored.get(name)).map(|one| &one.settings).collect();
        macro_rules! first {
            ($field:ident) => {
                layers.iter().find_map(|layer| layer.$field.as_ref()).cloned()
            };
        }
        let (instructions, checklist) = built_in(kind);
        let lead_time_s = first!(lead_time_s).unwrap_or(LEAD_TIME_S);
        OrderTemplate {
            instructions: first!(instructions).unwrap_or_else(|| instructions.to_owned()),
            checklist: first!(checklist).unwrap_or_else(|| checklist.iter().map(|item| (*item).to_owned()).collect()),
            needs_approval: first!(needs_approval).unwrap_or(false),
            assignee: first!(assignee).filter(|user| !user.is_empty()),
            lead_time_s,
            deadline_s: first!(deadline_s).unwrap_or(3 * lead_time_s),
            reminders_s: first!(reminders_s).unwrap_or_else(|| vec![lead_time_s.div_ceil(2)]),
            escalation_s: first!(escalation_s).unwrap_or(lead_time_s),
            notify: first!(notify).unwrap_or_default(),
            supervisors: first!(supervisors).unwrap_or_default(),
            working_hours: first!(working_hours).unwrap_or_else(|| "24x7".to_owned()),
            time_zone: first!(time_zone).unwrap_or_else(|| self.time_zone.clone()),
            holidays: first!(holidays).unwrap_or_default(),
        }
    }

    pub(crate) fn layer(&self, pool: &str, kind: Option<OrderKind>) -> TemplateLayer {
        let Template { revision, settings } = self.stored.get(&name(pool, kind)).cloned().unwrap_or_default();
        let effective = self.effective(pool, kind);
        let kind = kind.map_or(ANY, OrderKind::name).to_owned();
        TemplateLayer { pool: pool.to_owned(), kind, revision, settings, effective }
    }
}

/// The template's working hours. Each of their parts was validated when it was stored.
pub(crate) fn working_hours(template: &OrderTemplate) -> WorkingHours {
    WorkingHours::parse(&template.working_hours, &template.time_zone, &template.holidays).unwrap_or_else(|error| {
        tracing::warn!(%error, "a template's working hours are no longer valid; using 24x7");
        WorkingHours::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_comes_from_the_most_specific_template() {
        let mut templates = Templates::default();
        let mut set = |pool, kind, json: &str| {
            templates
                .stored
                .insert(name(pool, kind), Template { revision: 1, settings: serde_json::from_str(json).unwrap() });
        };
        set(ANY, None, r#"{"lead_time_s": 10, "needs_approval": true, "assignee": "ann"}"#);
        set(ANY, Some(OrderKind::Task), r#"{"lead_time_s": 20}"#);
        set("rack", None, r#"{"lead_time_s": 30, "assignee": ""}"#);
        set("rack", Some(OrderKind::Machine), r#"{"lead_time_s": 40, "deadline_s": 50}"#);
        let get = |pool, kind| {
            let template = templates.effective(pool, Some(kind));
            assert!(template.needs_approval && template.checklist.len() == 3);
            (template.lead_time_s, template.deadline_s, template.assignee.is_some())
        };
        assert_eq!(get("other", OrderKind::Machine), (10, 30, true));
        assert_eq!(get("other", OrderKind::Task), (20, 60, true));
        assert_eq!(get("rack", OrderKind::Task), (30, 90, false));
        assert_eq!(get("rack", OrderKind::Machine), (40, 50, false));
    }
}
