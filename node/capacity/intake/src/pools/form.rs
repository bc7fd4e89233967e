//! The form for one pool: its JSON Schema, and its submission.

use super::import::{Defaults, definition};
use super::proposal::{Handling, Proposal};
use super::provenance::Origin;
use super::{attributes, check, visibility};
use crate::Intake;
use cpi::resource::ChipKind;
use node_api::access::Permission;
use node_api::collection::{ClassForm, PoolForm};
use node_api::pool_definitions::{ImportResult, PoolDefinition, PoolSource};
use node_api::problem::{ApiError, FieldError};
use node_http::caller::Caller;
use node_import::form::{CLASS_FIELDS, CLASSES_MAX, POOL_FIELDS};
use serde_json::{Map, Value, json};

/// How to handle a form.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct FormQuery {
    /// Only check the form and return the changes.
    #[serde(default)]
    dry_run: bool,
    /// Hold the changes for a review, even if that is not required.
    #[serde(default)]
    review: bool,
    /// The service types of the pool's identifiers, separated by commas. Default: unchanged, like the next two.
    services: Option<String>,
    /// The pool's external bandwidth, such as `400G`.
    bandwidth: Option<String>,
    /// The pool's computing address: an IP address, or `N` and a node id.
    address: Option<String>,
}

/// Each field's English and Chinese title, its unit, and an example.
#[rustfmt::skip]
const FIELDS: [(&str, &str, &str, &str, &str); 18] = [
    ("pool", "Pool", "资源池", "", "a100"),
    ("backend", "Backend", "后端", "", "manual"),
    ("partner", "Partner", "合作伙伴", "", "acme"),
    ("compute_class", "Compute class", "算力类型", "", "IC"),
    ("firmness", "Firmness", "保障方式", "", "held"),
    ("currency", "Currency", "币种", "", "CNY"),
    ("core_price", "Core price", "核时单价", "per core-hour", "0.12"),
    ("memory_price", "Memory price", "内存单价", "per GiB-hour", "0.02"),
    ("chip_price", "Accelerator price", "卡时单价", "per chip-hour", "12.5"),
    ("carbon", "Carbon intensity", "碳排放强度", "g/kWh", "550"),
    ("server_class", "Server class", "服务器规格", "", "a100-8"),
    ("servers", "Servers", "服务器数量", "servers", "4"),
    ("cpu_model", "CPU model", "CPU型号", "", "Xeon 8480+"),
    ("cores", "Cores per server", "单机核数", "cores", "2*32"),
    ("memory", "Memory per server", "单机内存", "GiB", "512G"),
    ("storage", "Storage per server", "单机存储", "GB", "3.84T"),
    ("chip", "Accelerator model", "加速卡型号", "", "A100-80G"),
    ("chips", "Accelerators per server", "单机卡数", "chips", "8"),
];

#[rustfmt::skip]
const COMPUTE_CLASSES: [(&str, &str, &str); 5] = [
    ("GC", "General", "通用算力"), ("IC", "Intelligent", "智能算力"), ("SC", "Supercomputing", "超算算力"),
    ("EC", "Edge", "边缘算力"), ("HC", "Hybrid", "混合算力"),
];
const FIRMNESS: [(&str, &str, &str); 3] =
    [("held", "Held", "独占"), ("reserved", "Reserved", "预留"), ("estimate", "Estimate", "共享")];

fn choice((value, title, title_zh): (&str, &str, &str)) -> Value {
    json!({ "value": value, "title": title, "title_zh": title_zh })
}

fn text(value: Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// The form's name for a field of a definition. Classes are sorted there, so a class's problem names the list.
fn form_field(field: &str) -> &str {
    match field.split('.').next().unwrap_or_default() {
        "name" => "pool",
        "class" => "compute_class",
        "price" if field == "price.currency" => "currency",
        "carbon_g_per_kwh" => "carbon",
        other => other,
    }
}

impl Intake {
    /// The JSON Schema of [`PoolForm`], with the choices that `caller` has.
    pub(crate) fn form_schema(&self, caller: &Caller) -> Value {
        let (state, dictionary) = (self.state(), self.parts.dictionary.current());
        let models = |is_cpu: bool| -> Vec<Value> {
            let chips = dictionary.chips.iter().filter(|chip| (chip.kind == ChipKind::Cpu) == is_cpu);
            let codes = chips.map(|chip| &chip.code).filter(|code| code.valid_to.is_none());
            codes.map(|code| choice((&code.code, &code.name, code.name_zh.as_ref().unwrap_or(&code.name)))).collect()
        };
        let own = check::own_partner(&state, caller);
        let mut backends = self.parts.plugins.plugin_names();
        backends.extend(["local", "manual"].map(str::to_owned));
        backends.extend(own.iter().flat_map(|partner| state.partners[partner].view.backends.clone()));
        backends.retain(|backend| {
            let pool = PoolDefinition { partner: own.clone(), ..PoolDefinition::new(backend.clone(), Vec::new()) };
            check::may_manage(&state, caller, &pool, true).is_ok()
        });
        let sees_all = caller.rights().region.has(Permission::Pools);
        let partners = state.partners.iter().filter(|(name, _)| sees_all || own.as_ref() == Some(*name));
        let partners =
            partners.map(|(name, partner)| choice((name, &partner.view.legal_name, &partner.view.legal_name)));
        let choices = |name: &str| -> Option<Vec<Value>> {
            Some(match name {
                "backend" => backends.iter().map(|name| choice((name, name, name))).collect(),
                "partner" => partners.clone().collect(),
                "compute_class" => COMPUTE_CLASSES.map(choice).into(),
                "firmness" => FIRMNESS.map(choice).into(),
                "cpu_model" => models(true),
                "chip" => models(false),
                _ => return None,
            })
        };
        let properties = |names: &[&str]| -> Map<String, Value> {
            let fields = FIELDS.iter().filter(|field| names.contains(&field.0));
            let fields = fields.map(|(name, title, title_zh, unit, example)| {
                let mut field =
                    json!({ "type": "string", "title": title, "x-title-zh": title_zh, "examples": [example] });
                if !unit.is_empty() {
                    (field["type"], field["x-unit"]) = (json!(["string", "number"]), json!(unit));
                }
                if let Some(choices) = choices(name) {
                    field["x-choices"] = choices.into();
                }
                ((*name).to_owned(), field)
            });
            fields.collect()
        };
        let mut pool = properties(&POOL_FIELDS);
        let class = json!({
            "type": "object", "title": "Server class", "x-title-zh": "服务器规格", "additionalProperties": false,
            "required": ["servers", "cores", "memory"], "x-order": CLASS_FIELDS, "properties": properties(&CLASS_FIELDS),
        });
        let classes = json!({
            "type": "array", "title": "Server classes", "x-title-zh": "服务器规格", "minItems": 1, "maxItems": CLASSES_MAX,
            "items": class,
        });
        let revision = json!({ "type": "integer", "minimum": 1, "title": "Revision", "x-title-zh": "版本" });
        pool.extend([("classes".to_owned(), classes), ("revision".to_owned(), revision)]);
        let order = [&POOL_FIELDS[..], &["classes"]].concat();
        json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object", "title": "Pool", "x-title-zh": "资源池", "additionalProperties": false,
            "required": ["pool", "classes"], "x-order": order, "properties": pool,
        })
    }

    pub(crate) async fn submit_form(
        &self,
        caller: &Caller,
        FormQuery { dry_run, review, services, bandwidth, address }: FormQuery,
        form: PoolForm,
    ) -> Result<ImportResult, ApiError> {
        let PoolForm { pool, backend, partner, compute_class, firmness, currency, classes, revision, .. } = form;
        let (core, memory, chip, carbon) = (form.core_price, form.memory_price, form.chip_price, form.carbon);
        let settings =
            [pool, backend, partner, compute_class, firmness, currency, core, memory, chip, carbon].map(text);
        let cells = |ClassForm { server_class, servers, cpu_model, cores, memory, storage, chip, chips }| {
            [server_class, servers, cpu_model, cores, memory, storage, chip, chips].map(text)
        };
        let classes: Vec<_> = classes.into_iter().map(cells).collect();
        let read = node_import::form::read(&settings, &classes, &self.parts.dictionary.current());
        let node_import::Import { mut pools, rows, notes } = read.map_err(check::unreadable)?;
        let pool = pools.pop().unwrap_or_default();
        let mut draft = self.draft().await;
        let name = pool.name.clone();
        let state = self.state();
        let old = state.current_pool(&name).map(|old| &old.definition).filter(|old| visibility(&state, caller)(old));
        let defaults = Defaults { partner: check::own_partner(&state, caller), ..Defaults::default() };
        let mut new = definition(pool, old, &defaults)
            .ok_or_else(|| ApiError::field(FieldError::new("backend", "is empty: a new pool needs one")))?;
        self.check_definition(&state, caller, &name, &mut new, revision).map_err(|mut error| {
            error.field_errors.iter_mut().for_each(|one| one.field = form_field(&one.field).to_owned());
            error
        })?;

        let stated = node_import::Attributes { services, bandwidth, address };
        let changes = self.collect_attributes(&mut draft.state, caller, &name, &new, &stated, review)?;

        let proposal = Proposal { origin: Origin::new(PoolSource::Form, caller), pools: [(name.clone(), new)].into() };
        let mut result = self.propose(draft, caller, proposal, Handling { dry_run, review, note: None }).await?;
        attributes::list_changes(&mut result, [(name, changes)].into());
        Ok(ImportResult { rows, notes: [notes, result.notes].concat(), ..result })
    }
}
