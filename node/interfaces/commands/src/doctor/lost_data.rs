//! Names the data of which no region has a copy. An acknowledged alert counts until the data is repaired or deleted.

use super::Findings;
use crate::Client;
use node_api::alerts::AlertDetails;

const KINDS: [&str; 4] = ["dataset_lost", "results_lost", "checkpoint_lost", "inputs_lost"];
/// The most tasks that a row names.
const TASKS_SHOWN: usize = 5;

pub(super) async fn check(findings: &mut Findings, client: &Client) {
    for kind in KINDS {
        let query = vec![("kind", Some(kind.to_owned()))];
        if let Ok(alerts) = client.list_as::<AlertDetails>("/v1/alerts", query, true).await {
            report(findings, &alerts.items);
        }
    }
}

fn report(findings: &mut Findings, alerts: &[AlertDetails]) {
    for details in alerts.iter().filter(|details| details.closed_at.is_none()) {
        let mut facts = details.alert.summary.clone();
        let tasks: Vec<String> = details.tasks.iter().take(TASKS_SHOWN).map(ToString::to_string).collect();
        if !tasks.is_empty() {
            facts.push_str(&format!(": {}", tasks.join(", ")));
        }
        findings.add("lost data", Some(false), facts, &details.alert.next_step);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_api::alerts::AlertState;

    #[test]
    fn a_loss_counts_after_its_acknowledgement_and_not_after_its_end() {
        let mut acknowledged = AlertDetails::default();
        acknowledged.alert.state = AlertState::Acknowledged;
        let mut closed = acknowledged.clone();
        closed.closed_at = Some("2027-01-01T00:00:00Z".to_owned());

        let mut findings = Findings(Vec::new());
        report(&mut findings, &[acknowledged, closed]);
        assert_eq!(Vec::from_iter(findings.0.iter().map(|finding| finding.verdict)), ["WRONG"]);
    }
}
