//! The list of proposals, this member's attestations, and the alerts about votes.

use crate::app::App;
use anyhow::Context as _;
use node_alerts::{Alerts, Fault};
use node_api::proposals::{GovernanceView, MarginState, ProposalKind, ProposalState, ProposalView};
use node_http::status::StatusHandle;
use node_membership::{Governance, GovernanceParts};
use node_telemetry::background;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(2);
/// How many digits of a proposal's id an alert shows.
const ID_DIGITS: usize = 12;

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let parts = GovernanceParts {
        me: app.me,
        registry: app.registry.clone(),
        mesh: app.mesh.clone(),
        records: app.records.clone(),
        governor: app.get()?,
        proposals: app.get()?,
        approvals: app.get()?,
    };
    let governance = app.provide(Arc::new(Governance::open(parts).context("reading the members' absences")?));
    background::spawn("attendance", Arc::clone(&governance).attend(app.stop.clone()));

    let alerts: Alerts = app.get()?;
    let status: StatusHandle = app.get()?;
    let delay = Duration::from_millis(app.config.negotiation.lease_ttl_ms.min(30_000));
    background::every("vote_alerts", PERIOD, &app.stop, governance, move |governance: Arc<Governance>| {
        // After a restart, waiting joins are unknown for a moment. Their alerts must not close and open again.
        let needed = governance.proposals().into_iter().filter_map(vote_needed).collect();
        alerts.observe("vote_needed", (Duration::ZERO, 5 * PERIOD), PERIOD, needed);

        // A node that the members refuse reaches none of them, and has an alert of its own.
        let overview = governance.overview().filter(|_| status.refusals().proven.is_none());
        for (kind, state) in
            [("voting_margin_shrinking", MarginState::Shrinking), ("voting_margin_lost", MarginState::Lost)]
        {
            let fault = overview.as_ref().filter(|overview| overview.margin == state).map(margin_fault);
            alerts.observe(kind, (delay, delay), PERIOD, Vec::from_iter(fault));
        }
        std::future::ready(())
    });
    Ok(())
}

fn vote_needed(proposal: ProposalView) -> Option<Fault> {
    if proposal.state != ProposalState::Open || !proposal.can_vote || proposal.own_vote.is_some() {
        return None;
    }

    let ProposalView { id, proposer, summary, have, need, .. } = &proposal;
    let id = &id[..ID_DIGITS];
    let deadline = match (proposal.kind, &proposal.expires_at) {
        (_, None) => String::new(),
        (ProposalKind::Probation, Some(end)) => format!("; object before {end}"),
        (_, Some(end)) => format!("; vote before {end}"),
    };

    let summary = format!("{proposer} proposes to {summary}. It has {have} of {need} votes{deadline}");
    let next_step =
        format!("read `causeway proposal get {id}`, then run `causeway proposal vote {id} for` or `against`");

    // An objection turns a notice into a vote that is needed, which is a new alert.
    let is_opposed = proposal.kind == ProposalKind::Probation && proposal.expires_at.is_none();
    let subject = if is_opposed { format!("{id} (opposed)") } else { id.to_owned() };
    Some(Fault::new(&subject, summary, &next_step, Vec::new()))
}

fn margin_fault(overview: &GovernanceView) -> Fault {
    Fault::new("federation", overview.summary.clone(), &overview.next_step, Vec::new())
}
