//! Example requests and success responses for the OpenAPI document.
//!
//! Requests are written out here, and tests send them to a node. Responses are generated from their schemas with values
//! from the lab federation, so a new field needs no change here.

use cpi::dictionary::Dictionary;
use cpi::identifier::{Cpi, CpiFields};
use serde_json::{Map, Value, json};

/// An identifier from the lab federation.
const CPI: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";
/// Ids and digests.
const ID: &str = "01KB3J8Z0000000000000000AB";
const DIGEST: &str = "sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
/// Limit on nested references, because schemas can be recursive.
const DEPTH_MAX: usize = 8;

/// Example strings by field name. Other fields use the first backticked text in their description.
const TEXTS: &[(&str, &str)] = &[
    ("actor", "origin:beijing"),
    ("backend", "local"),
    ("base64", "aGVsbG8K"),
    ("chip_model", "NVH800S80"),
    ("chip_kind", "GPU"),
    ("city", "G110100"),
    ("class", "h800-8"),
    ("country", "CN"),
    ("cpi", CPI),
    ("currency", "CNY"),
    ("custodians", "beijing"),
    ("detail", "0 of 8 chips are free"),
    ("digest", DIGEST),
    ("federation", "4bf92f3577b34da6a3ce929d0e0e47364bf92f3577b34da6a3ce929d0e0e4736"),
    ("fence", "1.m1.1"),
    ("holder", "beijing"),
    ("id", ID),
    ("issued", "2026-01-01"),
    ("key", "0A1B2C3D4E5F6G7H8J9K0M1N2P"),
    ("leader", "m1"),
    ("leader_region", "beijing"),
    ("member", "m2"),
    ("name", "hello"),
    ("next_step", "Wait, or ask for a smaller shape."),
    ("node", "beijing"),
    ("origin", "beijing"),
    ("owner", "m1"),
    ("owner_region", "beijing"),
    ("path", "greeting.txt"),
    ("pool", "h800"),
    ("principal", "operator"),
    ("project", "default"),
    ("province", "CN-BJ"),
    ("region", "dalian"),
    ("sentence", "All fitting servers are taken at the moment."),
    ("sha256", DIGEST),
    ("signing_keys", "d04ab232742bb4ab3a1368bd4615e4e6d0224ab71a016baf8520a332c9778737"),
    ("stated_by", "beijing"),
    ("statement", "AQtL+S81d7NNpqPOkp0ODkc="),
    ("summary", "It ran in dalian, pool h800: the best of 2 candidates, and its results are here."),
    ("task", ID),
    ("text", "fp16_pflops >= 1"),
    ("token", "cwi_…"),
    ("version", env!("CARGO_PKG_VERSION")),
];

/// Optional fields that examples include anyway.
const SHOWN: &[&str] = &["place", "usage", "carbon", "plugin", "resolved", "identifier"];

/// The example request body for an operation id (`tag_handler`).
pub fn request(operation: &str) -> Option<Value> {
    let task = json!({
        "name": "hello",
        "command": ["sh", "-c", "echo hello > greeting.txt"],
        "resources": { "cpu": 1, "memory": "512 MiB" },
        "outputs": [{ "path": "greeting.txt" }],
        "max_runtime": "5m",
    });
    let policy = json!({
        "weights": {
            "price": 300, "start": 250, "data": 100, "latency": 100, "carbon": 300, "keep": 150, "fragmentation": 100,
            "affinity": 200, "waiting": 0, "running": 0, "failure": 0, "external": 200, "credit": 500,
        },
        "credit_min": 0, "tie_permille": 20, "own_share_permille": 400,
        "serve_regions": [], "refuse_regions": ["harbin"], "accept_countries": [],
        "runtime_ms_max": 604_800_000, "input_bytes_max": 68_719_476_736_u64,
        "leases_max": 100_000, "leases_per_origin_max": 10_000, "holds_per_origin_max": 1_024,
    });
    Some(match operation {
        "identifiers_register" | "identifiers_revise" | "identifiers_resolve" | "identifiers_decode" => {
            json!({ "cpi": CPI })
        }
        "services_create_key" => json!({ "name": "web-app", "limits": { "requests_per_minute": 600 } }),
        "identifiers_register_many" => json!({ "cpis": [CPI] }),
        "identifiers_retire" => json!({}),
        "identifiers_encode" => json!(CpiFields::from(&Cpi::parse(CPI).expect("it is one of the vectors"))),
        "dictionary_change" => json!({
            "changes": [{ "table": "chips", "add": {
                "code": "MTS5000", "name": "MTT S5000", "vendor": "Moore Threads", "kind": "GPU",
                "memory_bytes": 85_899_345_920_u64, "peaks": { "fp16": 989_000 },
            }}],
            "dry_run": true,
        }),
        "members_invite" => json!({ "region": "dalian", "enterprises": ["C91210231MA00CP027A"], "ttl_s": 86_400 }),
        "members_approve" => json!({ "request": DIGEST.trim_start_matches("sha256:") }),
        "members_leave" => json!({ "region": "jinhua" }),
        "members_suspend" | "members_expel" => json!({ "reason": "its keys were published" }),
        "members_set_enterprises" => json!({ "enterprises": ["C91210231MA00CP027A"] }),
        "members_set_location" => json!({ "city": "G110100", "country": "CN" }),
        "members_revoke_token" => json!({ "token": "causeway-join-1-AQcL" }),
        "members_rotate_keys" => json!({ "signing_key": DIGEST.trim_start_matches("sha256:") }),
        "members_set_policy" => json!({ "admission_approvals": 1 }),
        "members_vote" => json!({ "vote": "for" }),
        "members_change_rules" => json!({ "admission_cap": 3, "notice_period_s": 1_209_600 }),
        "artifacts_missing" => json!({ "digests": [DIGEST] }),
        "services_put" => json!({
            "name": "qwen",
            "run": "vllm serve Qwen/Qwen3-8B --served-model-name qwen --host 127.0.0.1 --port $PORT",
            "service": { "model": "qwen", "ready": "/health", "replicas": "0..8", "concurrency": 16 },
        }),
        "services_parse" => json!({ "text": "name: web\nrun: python3 -m http.server $PORT\nservice: { ready: / }\n" }),
        "services_scale" => json!({ "min_replicas": 1, "max_replicas": 4 }),
        "services_restart" | "services_rollback" => json!({ "version": 1 }),
        "machines_create" => json!({ "name": "trainer", "gpus": "H800:8", "image": "ubuntu" }),
        "machines_start" | "machines_stop" | "machines_restart" | "machines_stop_hosted" => json!({}),
        "machines_resize" => json!({ "cpu_milli": 16_000 }),
        "machines_change_terms" => json!({ "guests": true, "images": { "ubuntu": "ubuntu-24.04-cuda" } }),
        "volumes_create" => json!({ "name": "pip-cache", "size_bytes": 21_474_836_480_u64 }),
        "volumes_resize" => json!({ "size_bytes": 53_687_091_200_u64 }),
        "volumes_set_project_quota" | "volumes_set_partner_quota" => json!({ "limit_bytes": 1_099_511_627_776_u64 }),
        "workspaces_create" => json!({ "name": "lab", "spec": { "gpus": "H800:1", "idle_after_s": 7200 } }),
        "workspaces_update" => json!({ "gpus": "H800:2", "idle_after_s": 7200 }),
        "workspaces_replace_document" => json!({ "resources": { "gpus": "H800:1" }, "inputs": ["data:corpus"] }),
        "workspaces_extend" => json!({ "by_s": 14_400 }),
        "workspaces_start" => json!({ "without_chips": true }),
        "pools_set_exec" => json!({ "allowed": true }),
        "artifacts_received" => json!({ "digests": [DIGEST] }),
        "secrets_set" => json!({ "value": "hf_example" }),
        "datasets_put" => json!({ "digest": DIGEST, "size_bytes": 1_048_576, "residency": ["CN"] }),
        "datasets_quote_upload" => json!({ "size_bytes": 1_048_576, "residency": ["CN"] }),
        "datasets_confirm_copies" => {
            json!({ "up_to": [{ "currency": "CNY", "total_micro": 0, "day_micro": 240_000 }] })
        }
        "datasets_accept" => json!({ "source": "dalian/vision/model@2" }),
        "datasets_set_cache" => json!({ "size_bytes": 2_199_023_255_552_u64 }),
        "quotas_change_project" | "quotas_change_partner" => json!({ "chip_milli": 16_000, "weight": 2 }),
        "bookings_create" => json!({
            "name": "pretrain", "region": "guizhou", "pool": "h800", "class": "h800x8", "servers": 8,
            "duration_s": 1_209_600, "price_hour_micro_max": 1_280_000_000, "currency": "CNY",
        }),
        "bookings_extend" => json!({ "until": "2027-03-22T00:00:00Z" }),
        "tariffs_set" => json!({
            "text": "name = 'standard'\npool = 'main'\ncurrency = 'CNY'\nfirst_day = 2027-01-01\n\
                [price]\ncpu_core_hour = 0.12\nmemory_gib_hour = 0.02\nchip_hour = 28\n",
        }),
        "billing_dispute_receipt" => json!({ "note": "two of the chips were faulty" }),
        "billing_credit_incident" => {
            json!({ "from": "2026-01-31T09:30:00+08:00", "until": "2026-01-31T14:00:00+08:00", "note": "storage outage" })
        }
        "approvals_set_threshold" => json!({ "above_micro": 900_000_000_000_u64 }),
        "estimates_task" | "quotes_quote_task" => task,
        "estimates_service" | "quotes_quote_service" => return request("services_put"),
        "estimates_workspace" | "quotes_quote_workspace" => return request("workspaces_create"),
        "estimates_volume" | "quotes_quote_volume" => return request("volumes_create"),
        "estimates_booking" | "quotes_quote_booking" => return request("bookings_create"),
        "quotes_quote_machine" => return request("machines_create"),
        "quotes_quote_machine_start" => return request("machines_start"),
        "quotes_quote_machine_resize" => return request("machines_resize"),
        "quotes_quote_volume_resize" => return request("volumes_resize"),
        "quotes_quote_booking_extension" => return request("bookings_extend"),
        "quotes_quote_service_scale" => return request("services_scale"),
        "quotes_quote_service_rollback" => return request("services_rollback"),
        "quotes_quote_service_restart" => return request("services_restart"),
        "quotes_quote_operation" => return request("operations_begin"),
        "quotes_quote_probe" => return request("credit_start_probe"),
        "quotes_quote_copy" => json!({ "region": "dalian" }),
        "quotes_quote_snapshot_settings" => json!({ "automatic": true }),
        "quotes_quote_workspace_start" => return request("workspaces_start"),
        "quotes_quote_workspace_extension" => return request("workspaces_extend"),
        "budgets_set" => json!({ "limit_micro": 5_000_000_000_u64, "hard": true }),
        "prepaid_limit" => {
            json!({ "project": "default", "currency": "CNY", "credit_limit_micro": 900_000_000_000_u64 })
        }
        "prepaid_top_up" => {
            json!({ "project": "default", "currency": "CNY", "amount_micro": 5_000_000_000_u64, "reference": "TX-1042" })
        }
        "prepaid_grant" => json!({
            "id": "LF-0042", "project": "default", "issuer": "Langfang", "amount_micro": 5_000_000_000_u64,
            "currency": "CNY", "expires": "2099-12-31",
        }),
        "hosts_exclude" => json!({ "reason": "its fan is being replaced" }),
        "hosts_put_back" | "pools_drain" | "pools_drain_region" | "workers_drain" => json!({}),
        "workers_invite" => json!({ "pool": "workers", "ttl_s": 900 }),
        "standby_invite" => json!({ "ttl_s": 900 }),
        "standby_promote" => json!({ "force": false }),
        "guests_ban" => json!({ "reason": "it scanned our network", "stop": true }),
        "pools_evict" => json!({ "reason": "the servers are needed for maintenance" }),
        "pools_set_booking_terms" => json!({ "share_percent": 50, "notice_s": 86_400, "fee_percent": 10 }),
        "chips_set_privacy" => json!({ "private": true }),
        "pools_set_spot" => json!({ "discount_permille": 600, "notice_ms": 120_000 }),
        "pools_set_elastic" => json!({ "source_pool": "cloud", "max": 8, "idle_s": 600 }),
        "pools_add_points" => {
            json!({ "points": [{ "time": "2027-01-31T09:00:00+08:00", "carbon_g_per_kwh": 320 }] })
        }
        "workers_set_network" => json!({ "domain": "rack-2", "rank_address": "10.8.0.7" }),
        "pools_signal" => json!({ "carbon_g_per_kwh": 320, "chip_hour_micro": 25_000_000 }),
        "pools_define" => json!({ "definition": {
            "backend": "local", "class": "GC", "firmness": "held",
            "classes": [{
                "name": "std-8", "cpu_model": "INX8480P", "servers": 1,
                "per_server": { "cpu_milli": 8000, "memory_bytes": 34_359_738_368_u64, "storage_bytes": 0, "chip_milli": 0 },
            }],
        }}),
        "pools_change_attributes" => json!({ "services": ["VM"], "bandwidth": "400G", "address": "NHALL3" }),
        "pools_change_software" => json!({ "default_image": "registry.example/causeway-base:cuda12" }),
        "pools_set_settings" => json!({ "require_chips": true }),
        "pools_activate" | "pools_deactivate" | "pools_retire" => json!({}),
        "pools_import" => json!("pool,backend,servers,cores,memory\nsmall,local,1,8,32G\n"),
        "pools_submit_form" => json!({
            "pool": "form", "backend": "local", "currency": "CNY", "core_price": "0.12",
            "classes": [{ "servers": "2", "cores": "2*4", "memory": "32G" }],
        }),
        "pools_submit" => {
            json!({ "pool": "reviewed", "definition": request("pools_define")?["definition"], "note": "a new rack" })
        }
        "pools_approve_submission" | "pools_withdraw_submission" => json!({}),
        "pools_reject_submission" => json!({ "reason": "the contract covers only two servers" }),
        "pools_set_precedence" => json!({ "sources": ["manual", "discovery"] }),
        "pools_forget" => json!({ "source": "import" }),
        "partners_apply" => json!({
            "name": "acme", "legal_name": "Acme Computing", "enterprise": "C91210231MA00CP027A",
            "contacts": [{ "name": "Sales", "email": "sales@example.com" }],
        }),
        "partners_change" => json!({ "revision": 1, "backends": ["slurm-east"] }),
        "partners_set_margin" => json!({ "percent_micro": 15_000_000 }),
        "partners_record_payout" => json!({ "amount_micro": 12_500_000, "currency": "CNY", "reference": "TX-2051" }),
        "partners_decide" => json!({ "action": "review" }),
        "orders_act" => json!({ "action": "claim", "revision": 1 }),
        "orders_comment" => json!({ "text": "The rack is being cabled." }),
        "orders_deliver" => json!({ "host": "gpu7.example.com", "user": "guest", "password": "a long password" }),
        "orders_set_template" => json!({ "lead_time_s": 7_200, "working_hours": "Mon-Fri 09:00-18:00" }),
        "mail_test" => json!({ "to": "operations@example.com" }),
        "adapters_register" => json!({ "name": "slurm-east", "sha256": DIGEST, "config": {}, "pools": [] }),
        "adapters_begin_addition" => json!({
            "kind": "slurm", "config": { "url": "https://slurm.example.com:6820", "user": "causeway" },
            "gateway": { "listen": "127.0.0.1:7490", "url": "https://node.example.com:7490" }, "job_timeout_s": 300,
        }),
        "adapters_swap" => json!({ "path": "slurm/slurm-2", "sha256": DIGEST }),
        "adapters_begin_test" => json!({ "starts_runs": true, "pool": "east" }),
        "operations_begin" => json!({
            "adapter": "openstack", "verb": "provision", "pool": "cloud", "class": "std-8",
            "need": { "cpu_milli": 2000, "memory_bytes": 4_294_967_296_u64, "storage_bytes": 0, "chip_milli": 0 },
        }),
        "credit_file_appeal" => json!({ "entry": 42, "holder": "dalian", "reason": "the maintenance was announced" }),
        "credit_decide_appeal" => json!({ "uphold": false, "reason": "the pool was not cordoned" }),
        "credit_start_probe" => json!({ "subject": "dalian", "pool": "h800" }),
        "billing_correct" => json!({ "amount_micro": 12_500_000, "currency": "CNY", "note": "the disks were slow" }),
        "billing_approve" => json!({ "amount_micro": 12_500_000, "currency": "CNY" }),
        "settlement_close" => json!({ "period": "2026-01" }),
        "settlement_approve" => json!({ "issued_at": "2026-02-03T16:00:00.120Z" }),
        "settlement_record_payment" => {
            json!({ "partner": "dalian", "direction": "sent", "amount_micro": 12_500_000, "reference": "TX-1042" })
        }
        "settlement_confirm_payment" | "settlement_reject_payment" => {
            json!({ "payer": "beijing", "reference": "TX-1042" })
        }
        "tasks_submit" | "tasks_plan" => task,
        "scheduling_set" => json!({ "revision": 0, "policy": policy }),
        "scheduling_preview" => json!({ "policy": policy }),
        "scheduling_reset" => json!({ "revision": 1 }),
        "tasks_extend" | "tasks_quote_extension" => json!({ "max_runtime_s": 172_800 }),
        "tasks_raise" => json!({ "to": { "currency": "CNY", "total_micro": 250_000_000 } }),
        "tasks_validate" => json!({ "text": "name: hello\ncommand: [echo, hello]\n" }),
        "sessions_create_link" => json!({ "ttl_s": 300 }),
        "sessions_redeem" => json!({ "code": "q1xT0c9kR2VhZ3M" }),
        "projects_create" => json!({ "name": "vision" }),
        "projects_set_policy" => json!({ "providers": null, "custodians": null, "areas": ["CN"] }),
        "tasks_declassify" | "datasets_declassify" | "volumes_declassify" => json!({ "reason": "anonymised" }),
        "projects_invite" => json!({ "project": "default", "role": "submitter", "note": "Li Wei" }),
        "projects_inspect_invitation" | "projects_accept_invitation" => json!({ "code": "q1xT0c9kR2VhZ3M" }),
        "projects_register" => json!({ "code": "q1xT0c9kR2VhZ3M", "user": "li.wei", "password": "a long password" }),
        "users_create" => json!({ "name": "trainer", "service": true }),
        "users_change" => json!({ "disabled": true }),
        "users_set_password" => json!({ "password": "a long new password", "current_password": "the old password" }),
        "groups_create" => json!({ "name": "research" }),
        "roles_create" => json!({ "name": "on-call", "permissions": ["view", "logs", "cancel"] }),
        "roles_change" => json!({ "permissions": ["view", "logs"] }),
        "grants_create" => json!({ "role": "submitter", "user": "trainer", "project": "vision" }),
        "tokens_revoke_by_text" => json!({ "token": "cwk_0123456789abcdef.c2VjcmV0" }),
        "tokens_create" => json!({ "user": "trainer", "name": "nightly build", "ttl_s": 86_400 }),
        "sso_poll_device" => json!({ "handle": "q1xT0c9kR2VhZ3M" }),
        "sessions_create" => json!({ "user": "researcher", "password": "a long password" }),
        _ => return None,
    })
}

/// Generates an example for the field `name` from its `schema`. `schemas` are the document's components.
pub fn answer(schemas: &Value, schema: &Value, name: &str) -> Value {
    invent(schemas, schema, name, 0).unwrap_or_default()
}

/// Returns `None` if the field is best omitted.
fn invent(schemas: &Value, schema: &Value, name: &str, depth: usize) -> Option<Value> {
    for given in [&schema["example"], &schema["examples"][0], &schema["const"], &schema["enum"][0]] {
        if !given.is_null() {
            return Some(given.clone());
        }
    }
    if let Some(reference) = schema["$ref"].as_str() {
        let title = reference.rsplit('/').next().unwrap_or_default();
        if title == "Description" {
            return cpi::resolve::resolve(CPI, &Dictionary::first()).ok().map(|found| json!(found));
        }
        return if depth < DEPTH_MAX { invent(schemas, &schemas[title], name, depth + 1) } else { None };
    }
    if let Some(parts) = schema["allOf"].as_array().filter(|parts| parts.len() > 1) {
        let parts = parts.iter().filter_map(|part| invent(schemas, part, name, depth)?.as_object().cloned());
        return Some(Value::Object(parts.flatten().collect()));
    }
    for choice in ["oneOf", "anyOf", "allOf"] {
        if let Some(all) = schema[choice].as_array() {
            let optional = all.iter().any(|one| one["type"] == "null");
            let first = all.iter().find(|one| one["type"] != "null")?;
            return if optional && !SHOWN.contains(&name) { None } else { invent(schemas, first, name, depth) };
        }
    }
    let kinds: Vec<&str> = match &schema["type"] {
        Value::Array(kinds) => kinds.iter().filter_map(Value::as_str).collect(),
        kind => kind.as_str().into_iter().collect(),
    };
    let optional = kinds.contains(&"null");
    match kinds.iter().find(|kind| **kind != "null").copied()? {
        "object" => Some(object(schemas, schema, depth)),
        "array" => Some(invent(schemas, &schema["items"], name, depth).map_or_else(|| json!([]), |one| json!([one]))),
        "boolean" => Some(json!(false)),
        "integer" | "number" => number(name, optional),
        _ => text(schema, name, optional),
    }
}

fn object(schemas: &Value, schema: &Value, depth: usize) -> Value {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let required = schema["required"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut out = Map::new();
    for (name, field) in fields {
        match invent(schemas, field, name, depth) {
            Some(value) => drop(out.insert(name.clone(), value)),
            None if required.iter().any(|one| one == name) => drop(out.insert(name.clone(), Value::Null)),
            None => {}
        }
    }
    Value::Object(out)
}

fn number(name: &str, optional: bool) -> Option<Value> {
    let value = match name {
        "exit_code" => 0,
        _ if name.ends_with("_micro") => 28_000_000,
        _ if name.ends_with("_milli") => 8_000,
        _ if name.ends_with("_bytes") => 1_073_741_824,
        _ if name.ends_with("_ms") => 12,
        _ if optional => return None,
        _ => 1,
    };
    Some(json!(value))
}

fn text(schema: &Value, name: &str, optional: bool) -> Option<Value> {
    let described = schema["description"].as_str().unwrap_or_default();
    if let Some((_, text)) = TEXTS.iter().find(|(known, _)| *known == name) {
        return Some(json!(text));
    }
    if name == "at" || name.ends_with("_at") || described.contains("RFC 3339") {
        return Some(json!("2026-11-24T08:00:00Z"));
    }
    if optional {
        return None;
    }
    Some(json!(described.split('`').nth(1).unwrap_or("…")))
}
