//! Golden output of the commands other than `task` and `pool`.

use super::{complete, golden, output};
use crate::output::{Format, items, text_at};
use crate::{Reply, registry};
use crate::{adapter, dict, doctor, id, member, resource};
use node_api::operations::OperationView;
use serde_json::json;

const CPI: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";

#[test]
fn identifiers() {
    let page = json!({ "items": [
        { "key": "7M2J8YFQ1T3K5N9P0R4S6V8W2X", "cpi": CPI, "state": "active", "revision": 2, "owner": "m1", "owner_region": "beijing",
          "index": 42, "committed_at": "2026-11-24T08:00:00Z", "successor": null, "pending": null },
        { "key": "0A1B2C3D4E5F6G7H8J9K0M1N2P", "cpi": CPI, "state": "retired", "revision": 3, "owner": "m2", "owner_region": "",
          "index": 57, "committed_at": "2026-11-22T08:00:00Z", "successor": "7M2J8YFQ1T3K5N9P0R4S6V8W2X" },
    ] });
    golden("id_search.txt", &output(Format::Table).list_text(&page, id::COLUMNS, "key").expect("text"));
    golden("id_search_wide.txt", &output(Format::Wide).list_text(&page, id::COLUMNS, "key").expect("text"));
    golden("id_get.txt", &output(Format::Table).one_text(&page["items"][1], id::COLUMNS, "key").expect("text"));
    let history = json!({ "items": [
        { "revision": 1, "change": "registered", "cpi": CPI, "index": 41, "committed_at": "2026-11-24T07:00:00Z", "owner": "m1" },
        { "revision": 2, "change": "revised", "cpi": CPI, "index": 42, "committed_at": "2026-11-24T08:00:00Z", "owner": "m1" },
    ] });
    golden("id_history.txt", &output(Format::Table).list_text(&history, id::HISTORY, "revision").expect("text"));
}

#[test]
fn an_empty_search_reports_the_total_and_where_fields_are_documented() {
    let plain = id::unmatched("class = IC", 12);
    assert!(
        plain.contains("none of 12") && plain.contains("docs/reference/filters.md") && !plain.contains("status"),
        "{plain}"
    );
    let status = id::unmatched("class = IC and free_chips > 1", 12);
    assert!(status.contains("status of pools") && status.contains("causeway pool list"), "{status}");
}

#[test]
fn members() {
    let page = json!({ "items": [
        { "id": "m1", "region": "beijing", "city": "G110100", "country": "CN", "state": "active", "role": "leader", "connection": "self",
          "version": "0.2.0+073a49f2c1d8",
          "rtt_ms": null, "last_seen": null, "enterprise_codes": ["C91110108MA00CP019A"], "addresses": ["/ip4/10.0.0.1/tcp/7490"] },
        { "id": "m5", "region": "frankfurt", "city": "UDEFRA", "country": "DE", "state": "suspended", "role": "follower",
          "connection": "away", "rtt_ms": 116.74, "last_seen": "2026-11-24T08:07:30Z", "enterprise_codes": [], "addresses": [] },
        { "id": "", "region": "shenzhen", "city": "G440300", "country": "CN", "state": "waiting", "connection": "away",
          "approvals": { "have": 1, "need": 2 }, "request": "6d3f" },
    ] });
    golden("member_list.txt", &output(Format::Table).list_text(&page, member::COLUMNS, "id").expect("text"));
    golden("member_list_wide.txt", &output(Format::Wide).list_text(&page, member::COLUMNS, "id").expect("text"));
}

#[test]
fn the_registry_and_the_dictionary() {
    let status = json!({
        "federation": "9f2c", "epoch": 1, "member": "m2", "role": "voter", "leader": "m1", "leader_region": "beijing", "term": 3,
        "last_log_index": 57, "commit_index": 57, "applied_index": 56, "snapshot_index": null, "as_of": "2026-11-24T08:09:59Z",
        "age_ms": 1000, "voters": ["m1", "m2", "m3"], "learners": [], "identifiers": 5, "pending": 0, "state_hash": null,
    });
    let text = output(Format::Table).one_text(&status, registry::STATUS, "applied_index");
    golden("registry_status.txt", &text.expect("text"));
    let releases = json!({ "items": [
        { "release": 2, "state": "active", "issued": "2026-11-01T00:00:00Z", "sha256": "ab12", "index": null },
        { "release": 1, "state": "superseded", "issued": "2026-01-01", "sha256": "cd34", "index": null },
    ] });
    golden("dict_releases.txt", &output(Format::Table).list_text(&releases, dict::RELEASES, "release").expect("text"));
}

#[test]
fn adapters_and_the_doctor() {
    let page = json!({ "items": [
        { "name": "local", "backend": "local", "version": "0.1.0", "origin": "built_in", "state": null, "ready": true,
          "firmness": "held", "pools": ["general"], "notes": [] },
        { "name": "slurm-east", "backend": "slurm", "version": "0.1.0", "origin": "configured", "state": "quarantined", "ready": false,
          "firmness": "estimate", "pools": ["east", "gpu"], "notes": ["slurmrestd answers 401", "asked again in 30 s, then more rarely"] },
    ] });
    golden("adapter_list.txt", &output(Format::Table).list_text(&page, adapter::COLUMNS, "name").expect("text"));
    let findings = json!([
        { "check": "config", "verdict": "ok", "facts": "/etc/causeway/node.toml", "mend": "" },
        { "check": "api.key", "verdict": "WRONG", "facts": "/var/lib/causeway/api.key mode 644", "mend": "chmod 600 /var/lib/causeway/api.key" },
        { "check": "peers", "verdict": "warn", "facts": "3 of 4 connected; away: jinhua", "mend": "check their addresses" },
    ]);
    golden("doctor.txt", &output(Format::Table).list_text(&findings, doctor::COLUMNS, "check").expect("text"));
    let long = "x".repeat(500);
    let findings = json!([findings[0], { "check": "images", "verdict": "warn", "facts": long, "mend": "install it" }]);
    let text = output(Format::Table).list_text(&findings, doctor::COLUMNS, "check").expect("text");
    assert!(text.lines().take(2).all(|line| line.len() < 80), "a long cell widens other rows:\n{text}");
    assert!(text.ends_with(&format!("images  warn  {long}  install it\n")), "{text}");
}

#[test]
fn the_machine_list_omits_released_and_lost_machines() {
    let seen = |resource: &str, verb: &str, state: &str| {
        let machine = json!({ "state": state });
        json!({ "resource": resource, "verb": verb, "state": "done", "adapter": "cloud", "machine": machine })
    };
    // newest first
    let operations = json!([
        { "resource": "A", "verb": "start", "state": "waiting", "machine": null },
        seen("A", "stop", "stopped"),
        { "resource": "B", "verb": "release", "state": "done", "machine": null },
        seen("C", "release", "released"),
        { "resource": "D", "verb": "start", "state": "failed", "machine": null, "reason": { "code": "run_lost" } },
        seen("E", "reserve", "ready"),
        seen("A", "provision", "ready"),
        seen("B", "provision", "ready"),
        seen("C", "provision", "ready"),
        seen("D", "provision", "ready"),
        seen("F", "provision", "ready"),
    ]);
    let operations: Vec<OperationView> = operations.as_array().into_iter().flatten().cloned().map(complete).collect();
    let operations = Reply::parse(json!({ "items": operations })).expect("a page");
    let text = output(Format::Table).list_text(&resource::machines(&operations), resource::MACHINES, "resource");
    let text = text.expect("text");
    let rows: Vec<Vec<&str>> = text.lines().skip(1).map(|line| line.split_whitespace().take(3).collect()).collect();
    assert_eq!(rows, [["A", "cloud", "stopped"], ["F", "cloud", "ready"]]);
}

#[test]
fn the_machine_list_follows_the_current_state() {
    let seen = |id: &str, project: &str| json!({ "resource": id, "project": project, "machine": { "state": "ready" } });
    let mut operations = ["A", "B", "C", "D", "E"].map(|id| seen(id, "default")).to_vec();
    // The machine of an elastic pool.
    operations.push(seen("F", "(region)"));
    let mut listed = json!({ "items": operations });

    let current = [("A", "ready"), ("B", "stopped"), ("C", "starting"), ("D", "lost")];
    let current = current.map(|(id, state)| (id.to_owned(), crate::machines::tests::machine(id, state)));
    resource::update_machines(&mut listed, &current.into());

    let row = |item| format!("{} {}", text_at(item, "resource"), text_at(item, "machine.state"));
    assert_eq!(items(&listed).iter().map(row).collect::<Vec<_>>(), ["A ready", "B stopped", "C pending", "F ready"]);
}
