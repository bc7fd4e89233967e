//! States the zone of work orders' working hours and holidays. Up to 0.5.0, those without one were in UTC.

use super::{Fields, convert_each};
use consensus_store::{Records, StoreError};
use node_storage::{Table, tables};
use serde_json::json;

const TEMPLATES: Table<String, Fields> = Table::json(tables::ORDERS).under(b"t");
/// The template for all pools and kinds. Every other one takes precedence.
const GENERAL: &str = "*/*";

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, TEMPLATES, |batch, _, template| {
        let is_set = |field: &str| template.get("settings").is_some_and(|settings| !settings[field].is_null());
        if is_set("time_zone") || !(is_set("working_hours") || is_set("holidays")) {
            return Ok(());
        }

        let name = GENERAL.to_owned();
        let mut general = TEMPLATES.get(records, &name)?.unwrap_or_default();
        general.entry("revision").or_insert_with(|| json!(1));

        let settings = general.entry("settings").or_insert_with(|| json!({}));
        if settings.is_object() && settings["time_zone"].is_null() {
            settings["time_zone"] = json!("UTC");
            TEMPLATES.put(batch, &name, &general);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{fields, open, put};
    use serde_json::Value;

    /// The general template's zone after a conversion of `templates`.
    fn general_zone(templates: &[(&str, Value)]) -> Option<Value> {
        let (_folder, records) = open();
        for (name, settings) in templates {
            put(&records, TEMPLATES, &(*name).to_owned(), &fields(json!({ "revision": 1, "settings": settings })));
        }

        run(&records).unwrap();

        let general = TEMPLATES.get(&records, &GENERAL.to_owned()).unwrap();
        general.map(|general| general["settings"]["time_zone"].clone())
    }

    #[test]
    fn hours_without_a_zone_stay_in_utc() {
        let hours = ("rack/*", json!({ "working_hours": "Mon-Fri 09:00-18:00" }));
        let zoned = (GENERAL, json!({ "time_zone": "+08:00" }));

        assert_eq!(general_zone(&[zoned, hours.clone()]), Some(json!("+08:00")));
        assert_eq!(general_zone(&[hours]), Some(json!("UTC")));
        assert_eq!(general_zone(&[("rack/*", json!({ "lead_time_s": 60 }))]), None);
    }
}
