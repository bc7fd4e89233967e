//! Checks that the other members would accept a node that is restored from the backup.

use super::report::Report;
use crate::cli::registry::open_state;
use node_api::members::MemberView;
use node_api::system::Refusal;
use node_cli::Context;
use node_config::Config;
use node_identity::Identity;
use node_membership::join::{Membership, RosterSeed};
use node_membership::status::{Signers, StatusClient, Survey};

/// Who a data folder's node is, and whom it knows.
pub(super) struct NodeIdentity {
    membership: Membership,
    keys: Identity,
}

impl NodeIdentity {
    /// Only reads. Blocking.
    pub fn load(config: &Config) -> anyhow::Result<Self> {
        Ok(Self { membership: Membership::load(&config.data.dir)?, keys: Identity::load(&config.keys_dir())? })
    }

    fn others(&self) -> impl Iterator<Item = &RosterSeed> {
        self.membership.roster.iter().filter(|seed| seed.member != self.membership.member)
    }

    /// Why a node that is restored from `backup` would not serve, as far as this live node's files show.
    fn objection(&self, backup: &Self) -> Option<&'static str> {
        if self.keys.signing_public() != backup.keys.signing_public() {
            return Some(problem(Refusal::KeysRetired));
        }

        let known: Vec<_> = backup.others().flat_map(|seed| &seed.transport_keys).collect();
        let current: Vec<_> = self.others().flat_map(|seed| &seed.transport_keys).collect();
        let knows_nobody = !current.is_empty() && !current.iter().any(|key| known.contains(key));
        knows_nobody.then_some(
            "the backup has the current keys of no other member, so the restored node could reach none: take a new backup",
        )
    }

    fn is_same_member(&self, other: &Self) -> bool {
        self.membership.federation.id == other.membership.federation.id
            && self.membership.member == other.membership.member
    }
}

fn problem(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Expelled => "this region was expelled, so the other members would refuse the restored node",
        Refusal::KeysRetired => {
            "the backup's keys were retired by a rotation, so the other members would refuse the restored node: take a \
             new backup"
        }
    }
}

/// The member id of the command's node, if that runs and another member is connected to it.
pub(super) async fn connected_member(context: &Context) -> Option<String> {
    let page = context.client().ok()?.list_as::<MemberView>("/v1/members", Vec::new(), true).await.ok()?;
    let members = &page.items;
    let is_connected = members.iter().any(|member| member.connection == "connected");
    members.iter().find(|member| is_connected && member.connection == "self").map(|member| member.id.clone())
}

/// Asks the members as the restored node would. `live` is the node on this machine, if there is one, and `connected` the
/// result of [`connected_member`]. Blocking, on a thread of the runtime.
pub(super) fn check(
    config: &Config,
    live: Option<NodeIdentity>,
    connected: Option<&str>,
    report: &mut Report,
) -> anyhow::Result<()> {
    let backup = NodeIdentity::load(config)?;
    let live = live.filter(|live| live.is_same_member(&backup));
    // A member that only dials out cannot be asked. Its connection to a node with the same keys shows that it accepts them.
    let is_live_accepted = live.is_some() && connected == Some(report.manifest.member.as_str());
    if let Some(objection) = live.and_then(|live| live.objection(&backup)) {
        report.problems.push(objection.to_owned());
        return Ok(());
    }

    // A damaged registry is among the problems already.
    let registry = open_state(&config.data.dir).ok();
    let signers = registry.map(|(_, reader)| Signers::of(&reader, backup.membership.member)).unwrap_or_default();

    let client = StatusClient::new(config, &backup.membership, &backup.keys);
    let survey = tokio::runtime::Handle::current().block_on(client.survey(&backup.membership.roster, &signers));
    add_to_report(&survey, is_live_accepted, report);
    Ok(())
}

fn add_to_report(survey: &Survey, is_live_accepted: bool, report: &mut Report) {
    match (survey.refusals.proven, survey.refusals.describe_claims()) {
        (Some(refusal), _) => report.problems.push(problem(refusal).to_owned()),
        (None, Some(claims)) if survey.accepting == 0 => {
            report.problems.push(format!("no member would accept the restored node: {claims}"));
        }
        (None, Some(claims)) => report.warnings.push(claims),
        (None, None) if survey.accepting == 0 && !survey.silent.is_empty() && !is_live_accepted => {
            let silent = survey.silent.join("; ");
            report.problems.push(format!("no other member responded, so a restored node may not serve ({silent})"));
        }
        (None, None) => {}
    }
}
