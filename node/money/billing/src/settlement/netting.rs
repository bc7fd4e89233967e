//! Collects the members' debts for a netting proposal, and answers their requests for this region's.
//!
//! A member reports only to a member that takes part, and only its debts with members that take part. It asks each of
//! them itself, so a requester cannot learn more by lying about the others.

use super::Settlements;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_billing::debt;
use consensus_billing::netting::{Debt, Proposal};
use consensus_billing::receipt::MESSAGE_BYTES_MAX;
use cpi::ids::MemberId;
use data_encoding::HEXLOWER;
use futures::future::join_all;
use node_api::billing::payment::{NettingMismatch, NettingProposal, NettingTransfer};
use node_api::billing::statement::saturate;
use node_api::problem::{ApiError, Code};
use node_mesh::{Codec, Endpoint, FrameHandler, StreamClass};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const VERSION: u8 = 1;
const ENDPOINT: Endpoint<Request, Reply> =
    Endpoint::on_class("netting", StreamClass::Billing, Codec::bincode::<VERSION>(), Codec::bincode::<VERSION>())
        .bytes_max(64, MESSAGE_BYTES_MAX);
/// Timeout for [`Request::TakesPart`].
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for [`Request::Debts`], which waits for two rounds of probes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Serialize, Deserialize)]
enum Request {
    /// The response is a `bool`.
    TakesPart,
    /// The response is a [`Report`].
    Debts,
}

/// `None` if either member does not take part.
type Report = Option<BTreeSet<Debt>>;

/// Encoded without its variant, which the caller knows from its request.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Reply {
    TakesPart(bool),
    Debts(Report),
}

impl Settlements {
    async fn ask<T: Serialize + DeserializeOwned>(
        &self,
        member: MemberId,
        request: Request,
        timeout: Duration,
    ) -> Option<T> {
        let response =
            self.mesh.call(ENDPOINT.returning(Codec::bincode::<VERSION>()).timeout(timeout), member, &request).await;
        response.inspect_err(|error| tracing::debug!(%member, %error, "netting request failed")).ok()
    }

    async fn respond(&self, from: MemberId, request: Request) -> Result<Reply, String> {
        Ok(match request {
            Request::TakesPart => Reply::TakesPart(self.takes_part_in_netting),
            Request::Debts if !self.takes_part_in_netting || !self.takes_part(from).await => Reply::Debts(None),
            Request::Debts => Reply::Debts(Some(self.report().await.map_err(|_| "failed to read the debts")?)),
        })
    }

    async fn takes_part(&self, member: MemberId) -> bool {
        let is_active = self.accounts.members.load().get(&member).is_some_and(|known| known.active);
        is_active && self.ask::<bool>(member, Request::TakesPart, PROBE_TIMEOUT).await == Some(true)
    }

    /// This region's net debts and claims with the members that take part.
    async fn report(&self) -> Result<BTreeSet<Debt>, ApiError> {
        let mut debts = self.query(|this| this.debts(&this.months()?)).await?;
        // A payment that awaits confirmation must not be made again, and an advance is not paid back.
        let unpaid = |debt: &debt::Debt| {
            let (to_us, by_us) = (debt.claimed_micro.max(0), (-debt.claimed_micro).max(0));
            let (received_micro, paid_micro) = (debt.received_micro + to_us, debt.paid_micro + by_us);
            debt::Debt { received_micro, paid_micro, ..debt.clone() }.payable_micro()
        };
        debts.retain(|(_, currency), debt| unpaid(debt).abs() >= currency.payable_micro_min());
        let partners: BTreeSet<MemberId> = debts.keys().map(|(partner, _)| *partner).collect();
        let probes =
            partners.into_iter().map(|partner| async move { self.takes_part(partner).await.then_some(partner) });
        let partners: BTreeSet<MemberId> = join_all(probes).await.into_iter().flatten().collect();
        let (me, mut report) = (self.accounts.me, BTreeSet::new());
        for ((partner, currency), debt) in debts.into_iter().filter(|((partner, _), _)| partners.contains(partner)) {
            let (debtor, creditor) = if unpaid(&debt) > 0 { (partner, me) } else { (me, partner) };
            report.insert(Debt { currency, debtor, creditor, micro: unpaid(&debt).abs() });
        }
        Ok(report)
    }

    pub(super) async fn propose_netting(&self) -> Result<NettingProposal, ApiError> {
        if !self.takes_part_in_netting {
            let hint = "Set `billing.netting = true` and restart the node. Members that do learn each other's debts.";
            return Err(ApiError::new(Code::Conflict, "this region does not take part in netting").hint(hint));
        }
        let (me, members) = (self.accounts.me, self.accounts.members.load());
        let others: Vec<MemberId> =
            members.iter().filter(|(id, it)| it.active && **id != me).map(|(id, _)| *id).collect();
        let requests: Vec<_> =
            others.iter().map(|id| self.ask::<Report>(*id, Request::Debts, REPORT_TIMEOUT)).collect();
        let (own, responses) = tokio::join!(self.report(), join_all(requests));
        let (mut reports, mut unreachable) = (BTreeMap::from([(me, own?)]), Vec::new());
        for (member, response) in others.into_iter().zip(responses) {
            match response {
                Some(report) => reports.extend(report.map(|debts| (member, debts))),
                None => unreachable.push(self.region(member)),
            }
        }
        let proposal = Proposal::new(&reports);
        let transfer = |debt: &Debt| NettingTransfer {
            payer: self.region(debt.debtor),
            payee: self.region(debt.creditor),
            amount_micro: saturate(debt.micro),
            currency: debt.currency.to_string(),
        };
        let mismatches = proposal.mismatches.iter().map(|(currency, a, b)| NettingMismatch {
            regions: vec![self.region(*a), self.region(*b)],
            currency: currency.to_string(),
        });
        Ok(NettingProposal {
            id: format!("netting-{}", HEXLOWER.encode(&proposal.hash()[..8])),
            members: reports.keys().map(|member| self.region(*member)).collect(),
            unreachable,
            debts: proposal.debts.iter().map(transfer).collect(),
            transfers: proposal.transfers.iter().map(transfer).collect(),
            mismatches: mismatches.collect(),
        })
    }
}

#[async_trait]
impl FrameHandler for Settlements {
    async fn on_request(&self, from: MemberId, _: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        ENDPOINT.handle(frame, |request| self.respond(from, request)).await
    }

    fn on_frame(&self, from: MemberId, _: StreamClass, frame: Bytes) {
        self.accounts.inbox.receive(from, frame);
    }
}

#[test]
fn golden_messages() {
    golden::binary::<Request>("messages/netting-request", VERSION);
    golden::binary::<Report>("messages/netting-report", VERSION);
    assert_eq!(Codec::bincode::<VERSION>().encode(&Reply::TakesPart(true)).unwrap(), [1, 1]);
}
