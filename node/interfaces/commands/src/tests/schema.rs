//! Uses the API's OpenAPI schemas to check the column paths of tables and to complete test fixtures.

use crate::output::Column;
use crate::{Reply, adapter, dict, id, machines, member, pool, registry, resource, task};
use node_api::machines::{MachineTerms, RentedMachine};
use node_api::{adapters, codec, identifiers, members, operations, platforms, pools, tasks};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The schema of one type, and the schemas that it refers to.
struct Schema {
    root: Value,
    components: BTreeMap<String, Value>,
}

impl Schema {
    fn of<T: ToSchema>() -> Self {
        let mut components = Vec::new();
        T::schemas(&mut components);
        let components = components.into_iter().map(|(name, schema)| (name, json!(schema))).collect();
        Self { root: json!(T::schema()), components }
    }

    /// Follows references, and unwraps an optional value to its non-null variant.
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.resolve(&self.components[reference.trim_start_matches("#/components/schemas/")]);
        }
        let variants = ["oneOf", "anyOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array());
        variants.flatten().find(|variant| variant["type"] != "null").map_or(schema, |variant| self.resolve(variant))
    }

    fn has(&self, path: &str) -> bool {
        path.split('.').try_fold(&self.root, |schema, name| self.property(schema, name)).is_some()
    }

    /// Finds a field of an object, or of any of the parts that are flattened into it.
    fn property<'a>(&'a self, schema: &'a Value, name: &str) -> Option<&'a Value> {
        let mut parts = schema["allOf"].as_array().into_iter().flatten();
        parts.find_map(|part| self.property(part, name)).or_else(|| self.resolve(schema)["properties"].get(name))
    }

    /// Adds an empty or zero value for each required field that `value` lacks, recursively.
    fn fill(&self, schema: &Value, value: &mut Value) {
        let schema = self.resolve(schema);
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.fill(&schema["items"], item)),
            Value::Object(fields) => {
                for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                    fields.entry(name).or_insert(match self.resolve(&schema["properties"][name])["type"].as_str() {
                        Some("string") => json!(""),
                        Some("integer" | "number") => json!(0),
                        Some("boolean") => json!(false),
                        Some("array") => json!([]),
                        _ => json!({}),
                    });
                }
                fields.iter_mut().for_each(|(name, field)| self.fill(&schema["properties"][name], field));
            }
            _ => {}
        }
    }
}

/// Builds a complete response from the fields that a test cares about. Other required fields are empty or zero.
pub(crate) fn reply<T: ToSchema + DeserializeOwned>(mut fields: Value) -> Reply<T> {
    let schema = Schema::of::<T>();
    schema.fill(&schema.root, &mut fields);
    Reply::parse(fields).expect("the fixture matches its type")
}

/// Like `reply`, but returns only the typed value.
pub(crate) fn complete<T: ToSchema + DeserializeOwned + Clone>(fields: Value) -> T {
    (*reply::<T>(fields)).clone()
}

/// Asserts that the column paths that `T` lacks are exactly `derived`, the fields that the CLI adds to each row.
#[track_caller]
fn check<T: ToSchema>(columns: &[Column], derived: &[&str]) {
    let schema = Schema::of::<T>();
    let paths = columns.iter().flat_map(|column| column.path.split('|'));
    assert_eq!(paths.filter(|path| !schema.has(path)).collect::<Vec<_>>(), derived, "paths not in {}", T::name());
}

/// The API data in a row of `pool::by_class`.
#[derive(ToSchema)]
#[allow(dead_code, reason = "only the schema is used")]
struct PoolRow {
    pool: pools::PoolView,
    class: pools::ClassView,
}

#[test]
fn every_column_path_exists_in_the_api_schema() {
    check::<adapters::AdapterView>(adapter::COLUMNS, &[]);
    check::<adapters::AdapterDetail>(adapter::PLUGIN, &[]);
    check::<adapters::PluginProcess>(adapter::PROCESSES, &[]);
    check::<adapters::CaseView>(adapter::CASES, &[]);
    check::<node_api::additions::DiscoveredClass>(adapter::add::CLASSES, &[]);
    check::<node_api::access::ProjectInvitation>(crate::access::invitation::COLUMNS, &[]);
    check::<node_api::alerts::AlertView>(crate::alert::COLUMNS, &[]);
    check::<node_api::gateway::ServiceKeyView>(crate::service_key::KEY_COLUMNS, &[]);
    check::<node_api::gateway::ServiceUsage>(crate::service_key::USAGE_COLUMNS, &[]);
    check::<node_api::scheduling::ChangedDecision>(crate::scheduling::CHANGED, &[]);
    check::<node_api::scheduling::RefusedGuest>(crate::scheduling::REFUSED, &[]);
    check::<node_api::workers::WorkerView>(crate::worker::COLUMNS, &[]);
    check::<platforms::ServerView>(adapter::SERVERS, &[]);
    check::<platforms::VolumeView>(adapter::VOLUMES, &[]);
    check::<node_api::credit::CreditScore>(crate::credit::SCORES, &[]);
    check::<node_api::credit::CreditEntry>(crate::credit::ENTRIES, &["records"]);
    check::<node_api::credit::CreditFormula>(crate::credit::FORMULA, &[]);
    check::<node_api::credit::AppealView>(crate::credit::APPEALS, &[]);
    check::<node_api::credit::ProbeView>(crate::credit::PROBES, &[]);
    check::<identifiers::ReleaseView>(dict::RELEASES, &[]);
    check::<node_api::dictionary_changes::ReleaseDetail>(dict::HISTORY, &["entries"]);
    check::<node_api::proposals::ChangeView>(dict::CHANGES, &[]);
    check::<identifiers::IdentifierView>(id::COLUMNS, &[]);
    check::<identifiers::RevisionView>(id::HISTORY, &[]);
    check::<identifiers::StatisticsRow>(id::STATISTICS, &["capacity"]);
    check::<identifiers::requests::RegisterResult>(id::REGISTERED, &["cpi"]);
    check::<codec::Encoded>(id::ENCODED, &[]);
    check::<identifiers::RegistryStatusView>(registry::STATUS, &[]);
    check::<members::MemberView>(member::COLUMNS, &[]);
    check::<members::PolicyView>(member::POLICY, &[]);
    check::<node_api::proposals::ProposalView>(crate::proposal::COLUMNS, &["votes", "expires_in"]);
    check::<node_api::proposals::ChangeView>(crate::proposal::CHANGES, &[]);
    check::<PoolRow>(
        pool::COLUMNS,
        &["servers", "price", "core_price", "memory_price", "storage_price", "egress_price", "spot", "condition"],
    );
    check::<pools::RunView>(pool::RUNS, &[]);
    check::<node_api::elastic::ElasticPool>(
        crate::pool_elastic::COLUMNS,
        &["source", "count", "idle", "lead_time", "join_timeout", "notes"],
    );
    check::<node_api::elastic::ElasticMachine>(crate::pool_elastic::MACHINES, &[]);
    check::<node_api::pool_definitions::PoolDefinitionView>(crate::pool_definition::COLUMNS, &[]);
    check::<node_api::collection::SubmissionView>(crate::pool_collection::SUBMISSIONS, &[]);
    check::<node_api::collection::ClassValue>(crate::pool_collection::VALUES, &[]);
    check::<node_api::disputes::IdentifierDispute>(id::DISPUTES, &[]);
    check::<node_api::disputes::IdentifierDisputeEvent>(id::DISPUTE_EVENTS, &[]);
    check::<node_api::orders::OrderView>(crate::order::COLUMNS, &[]);
    check::<node_api::orders::OrderView>(crate::order::DETAILS, &[]);
    check::<node_api::partners::PartnerView>(crate::partner::COLUMNS, &[]);
    check::<node_api::partners::PartnerDocument>(crate::partner::DOCUMENTS, &[]);
    check::<operations::OperationView>(resource::COLUMNS, &[]);
    check::<operations::OperationView>(resource::MACHINES, &[]);
    check::<RentedMachine>(machines::show::COLUMNS, &["chips", "day_price", "notes"]);
    check::<RentedMachine>(machines::show::HOSTED, &["chips", "day_price", "notes"]);
    check::<RentedMachine>(machines::show::STATUS, &["notes", "size_text", "price"]);
    check::<RentedMachine>(machines::show::QUOTE, &["size_text", "price", "lead_time"]);
    check::<MachineTerms>(machines::terms::COLUMNS, &[]);
    check::<tasks::TaskView>(task::COLUMNS, &[]);
    check::<tasks::TaskView>(
        task::STATUS,
        &["cost.summary", "quote_text", "metrics_text", "commit_text", "expiry_text"],
    );
    check::<tasks::checkpoint::TaskCheckpointView>(task::checkpoint::COLUMNS, &[]);
    check::<node_api::secrets::SecretView>(crate::project_secret::COLUMNS, &[]);
    check::<node_api::services::ServiceView>(crate::service::COLUMNS, &[]);
    check::<node_api::services::ServiceView>(crate::service::STATUS, &[]);
    check::<node_api::services::ServiceReplica>(crate::service::REPLICAS, &[]);
    check::<node_api::services::ServiceVersion>(crate::service::VERSIONS, &[]);
    check::<tasks::ArtifactView>(task::files::ARTIFACTS, &[]);
    check::<tasks::EventView>(task::follow::EVENTS, &[]);
    check::<tasks::places::TaskPlace>(task::places::COLUMNS, &["task", "as"]);
    check::<tasks::OfferView>(task::show::OFFERS, &["mark", "price", "cost_max"]);
    check::<tasks::RefusalView>(task::show::REFUSALS, &[]);
    check::<tasks::CandidateView>(task::show::CANDIDATES, &["price"]);
}

#[test]
fn a_residency_record_from_an_earlier_release_parses_though_the_schema_requires_more() {
    let mut record = reply::<tasks::places::ResidencyRecord>(json!({})).json;
    for field in ["member", "cleared", "data"] {
        record.as_object_mut().and_then(|fields| fields.remove(field)).expect("the schema requires the field");
    }
    assert!(Reply::<tasks::places::ResidencyRecord>::parse(record).expect("parses").member.is_empty());
}
