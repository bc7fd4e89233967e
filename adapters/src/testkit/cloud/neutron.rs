//! Neutron's security groups, without their default rules for egress.

use super::{PROJECT, State, filtered, not_found};
use serde_json::{Value, json};

impl State {
    pub(super) fn security_group(&mut self, method: &str, parts: &[&str], query: &str, body: &Value) -> (u16, Value) {
        match (method, parts) {
            ("GET", ["security-groups"]) => {
                (200, json!({ "security_groups": filtered(&self.security_groups, &["name", "tenant_id"], query) }))
            }
            ("POST", ["security-groups"]) => {
                let id = format!("g{}", self.security_groups.len() + 1);
                let name = &body["security_group"]["name"];
                let group = json!({ "id": id, "name": name, "tenant_id": PROJECT, "security_group_rules": [] });
                self.security_groups.push(group.clone());
                (201, json!({ "security_group": group }))
            }
            ("POST", ["security-group-rules"]) => {
                let mut rule = body["security_group_rule"].clone();
                let group = self.security_groups.iter_mut().find(|group| group["id"] == rule["security_group_id"]);
                let Some(rules) = group.and_then(|group| group["security_group_rules"].as_array_mut()) else {
                    return not_found("Security group does not exist");
                };
                let is_equal = |other: &Value| {
                    ["ethertype", "remote_ip_prefix", "remote_group_id"].iter().all(|field| other[field] == rule[field])
                };
                if rules.iter().any(is_equal) {
                    return (409, json!({ "NeutronError": { "message": "Security group rule already exists." } }));
                }

                self.rules_created += 1;
                rule["id"] = format!("r{}", self.rules_created).into();
                rules.push(rule.clone());
                (201, json!({ "security_group_rule": rule }))
            }
            ("DELETE", ["security-group-rules", id]) => {
                let groups = self.security_groups.iter_mut();
                for rules in groups.filter_map(|group| group["security_group_rules"].as_array_mut()) {
                    rules.retain(|rule| rule["id"] != *id);
                }
                (204, Value::Null)
            }
            _ => not_found("the request is not simulated"),
        }
    }
}
