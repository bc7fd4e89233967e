//! Names the members that have yet to be upgraded, also after their alerts have been acknowledged.

use super::Findings;
use crate::Client;
use node_api::alerts::AlertDetails;

pub(super) async fn check(findings: &mut Findings, client: &Client) {
    let query = vec![("kind", Some("region_not_upgraded".to_owned()))];
    let Ok(alerts) = client.list_as::<AlertDetails>("/v1/alerts", query, true).await else { return };

    for details in alerts.items.iter().filter(|details| details.closed_at.is_none()) {
        findings.add("upgrade", None, &details.alert.summary, &details.alert.next_step);
    }
}
