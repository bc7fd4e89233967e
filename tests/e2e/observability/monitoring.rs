//! The alert rules and the dashboard of configs/monitoring.

use super::{in_repository, stdout_of, tool};
use serde_json::{Value, json};

fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap()
}

/// The queries of the dashboard's panels, with Grafana's variables filled in.
fn queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read("configs/monitoring/dashboard.json")).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let fill = |query: &str| query.replace("$__rate_interval", "5m").replace("$instance", ".*");
    targets.map(|target| fill(target["expr"].as_str().unwrap())).collect()
}

#[test]
fn rules_and_dashboard_use_only_documented_metrics() {
    let page = read("docs/reference/metrics.md");
    let documented: Vec<_> =
        page.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next()).collect();
    for text in [read("configs/monitoring/alerts.yml"), queries().join("\n")] {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: Vec<_> = words.filter(|word| word.starts_with("causeway_")).collect();
        assert!(used.len() > 10, "{text}");
        for metric in used {
            assert!(
                documented.contains(&metric.trim_end_matches("_bucket")),
                "{metric} is not in docs/reference/metrics.md"
            );
        }
    }
}

#[test]
fn promtool_accepts_the_rules_and_the_dashboards_queries() {
    let rules: Vec<_> = queries().iter().map(|query| json!({ "record": "panel", "expr": query })).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json!({ "groups": [{ "name": "dashboard", "rules": rules }] }).to_string()).unwrap();
    let alerts = in_repository("configs/monitoring/alerts.yml");
    stdout_of(tool("promtool").args(["check", "rules", "--lint=none"]).arg(file.path()).arg(alerts));
}

#[test]
fn every_alert_passes_its_rule_test() {
    let path = "tests/e2e/observability/alerts.test.yml";
    let tests = read(path);
    for alert in read("configs/monitoring/alerts.yml").lines().filter_map(|line| line.trim().strip_prefix("- alert: "))
    {
        assert!(tests.contains(&format!("alertname=\"{alert}\"")), "{alert} has no test");
    }
    stdout_of(tool("promtool").args(["test", "rules"]).arg(in_repository(path)));
}
