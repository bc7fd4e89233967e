//! The service: its dependencies, its one writer, and the names and visibility of subjects.

use crate::metrics::CreditMetrics;
use crate::queue::EvidenceQueue;
use crate::store::{Draft, State};
use crate::{internal, now};
use consensus_base::shared::Shared;
use consensus_credit::Subject;
use consensus_store::Records;
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use node_alerts::Alerts;
use node_api::access::Permission;
use node_api::alerts::NewAlert;
use node_api::problem::ApiError;
use node_billing::Settlements;
use node_config::ProbesSection;
use node_http::caller::Caller;
use node_intake::Intake;
use node_intake::disputes::Disputes;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_orders::Orders;
use node_registry::dictionary::DictionaryService;
use node_registry::interface::Registry;
use node_supply::plugins::Plugins;
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::service::TaskService;
use node_telemetry::metrics::Metrics;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const PARTNER_PREFIX: &str = "partner:";

/// The dependencies of [`Credit`].
pub struct CreditParts {
    /// This member.
    pub me: MemberId,
    /// The federation's id.
    pub federation: [u8; 32],
    /// Signs ratings and appeals.
    pub signing_key: SigningKey,
    /// The rate and cost of probes.
    pub probes: ProbesSection,
    /// The node's records.
    pub records: Records,
    /// The queue that placement fills.
    pub queue: Arc<EvidenceQueue>,
    /// The members and their keys.
    pub members: KnownMembers,
    /// Carries ratings and appeals.
    pub mesh: MeshHandle,
    /// Receives the scores, and knows the pools.
    pub negotiation: NegotiationHandle,
    /// Runs the probes.
    pub tasks: Arc<TaskService>,
    /// Knows the partners' pools and staff.
    pub plugins: Arc<Plugins>,
    /// Knows the partners.
    pub intake: Intake,
    /// The disputed identifiers.
    pub disputes: Disputes,
    /// The work orders.
    pub orders: Orders,
    /// The invoices and statements.
    pub settlements: Settlements,
    /// Knows the identifiers.
    pub registry: Arc<dyn Registry>,
    /// Describes the chips.
    pub dictionary: DictionaryService,
    /// Receives alerts.
    pub alerts: Alerts,
}

/// This region's credit scores, appeals and probes. Cheap to clone.
#[derive(Clone)]
pub struct Credit {
    pub(crate) parts: Shared<CreditParts>,
    pub(crate) metrics: CreditMetrics,
    /// Held while a probe starts, so that two cannot pass the same limit.
    pub(crate) probing: Arc<tokio::sync::Mutex<()>>,
    state: Shared<watch::Sender<Arc<State>>>,
    writing: Arc<Mutex<()>>,
}

impl Credit {
    /// Loads the stored state and registers the metrics.
    pub fn open(parts: CreditParts, metrics: &Metrics) -> Result<Self, ApiError> {
        let stored = State::load(&parts.records, &parts.federation, now())?;
        let mut draft = Draft::new(&parts.records, &stored, now());
        crate::appeals::apply_restored(&mut draft)?;
        let state = draft.commit()?.unwrap_or(stored);

        let state = Shared::new(watch::Sender::new(Arc::new(state)));
        let (probing, writing) = Default::default();
        let credit =
            Self { parts: Shared::new(parts), metrics: CreditMetrics::register(metrics), probing, state, writing };
        let scraped = credit.clone();
        metrics.on_scrape(move |_| scraped.refresh_gauges());
        Ok(credit)
    }

    /// Collects evidence, feeds the negotiator, talks to peers and runs probes until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let all = async {
            tokio::join!(
                self.collect(),
                self.follow_sources(),
                self.feed_negotiator(),
                self.publish_ratings(),
                self.follow_appeals(),
                self.follow_probes(),
                self.schedule_probes(),
            )
        };
        stop.run_until_cancelled(Box::pin(all)).await;
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }

    /// Applies `act` to a draft and stores it, even if the caller stops waiting. A failure changes nothing.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Self, &mut Draft<'_>) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let this = self.clone();
        let write = move || {
            let _writing = this.writing.lock().unwrap_or_else(PoisonError::into_inner);
            let before = this.state();
            let mut draft = Draft::new(&this.parts.records, &before, now());
            let result = act(&this, &mut draft)?;
            let counted = std::mem::take(&mut draft.counted);
            if let Some(state) = draft.commit()? {
                this.state.send_replace(Arc::new(state));
            }
            counted.into_iter().for_each(|kind| this.metrics.count_evidence(kind));
            Ok(result)
        };
        spawn_blocking(write).await.map_err(internal)?
    }

    /// Logs the failure of a background step, which its loop repeats.
    pub(crate) fn warn_on(step: &str, result: Result<(), ApiError>) {
        if let Err(error) = result {
            tracing::warn!(step, error = error.detail, "a step of credit scoring failed; will retry");
        }
    }

    pub(crate) fn alert(&self, kind: &'static str, subject: String, summary: String, next_step: String) {
        self.parts.alerts.raise(NewAlert { kind, subject, summary, next_step, ..NewAlert::default() });
    }

    /// The members that are neither suspended nor expelled.
    pub(crate) fn active_members(&self) -> BTreeSet<MemberId> {
        crate::scores::active(&self.parts.members)
    }

    pub(crate) fn region(&self) -> String {
        self.parts.members.region(self.parts.me)
    }

    /// A subject's name in the API.
    pub(crate) fn name(&self, subject: &Subject) -> String {
        match subject {
            Subject::Member(member) => self.parts.members.region(*member),
            Subject::Partner(name) => format!("{PARTNER_PREFIX}{name}"),
        }
    }

    /// Finds a member by its id or region name.
    pub(crate) fn member(&self, name: &str) -> Result<MemberId, ApiError> {
        let members = self.parts.members.load();
        let by_name = members.iter().find(|(_, member)| member.place.region.as_str() == name).map(|(id, _)| *id);
        let by_id = || name.parse().ok().filter(|id| members.contains_key(id));
        by_name
            .or_else(by_id)
            .ok_or_else(|| ApiError::not_found(format!("region {name:?}")).hint("Write a partner as `partner:NAME`."))
    }

    /// The partner that the caller works for.
    pub(crate) fn employer(&self, caller: &Caller) -> Option<Subject> {
        self.parts.plugins.stored().staff.get(caller.user()).map(|name| Subject::Partner(name.into()))
    }

    /// Whether the caller may read the records of every subject.
    pub(crate) fn may_inspect_all(caller: &Caller) -> bool {
        let rights = caller.rights().region;
        rights.has(Permission::Inspect) || rights.has(Permission::Partners)
    }

    /// Whether the caller may read a subject's history, appeals and probes, which name every project's tasks.
    pub(crate) fn may_inspect(&self, caller: &Caller, subject: &Subject) -> bool {
        Self::may_inspect_all(caller) || self.employer(caller).as_ref() == Some(subject)
    }

    /// Members' scores are shown in every plan, so only partners' staff may not read them.
    pub(crate) fn may_read_score(&self, caller: &Caller, subject: &Subject) -> bool {
        self.may_inspect(caller, subject)
            || matches!(subject, Subject::Member(_)) && !caller.rights().is_supplier_only()
    }

    /// Finds a subject whose score the caller may read.
    pub(crate) fn subject(&self, caller: &Caller, name: &str) -> Result<Subject, ApiError> {
        let subject = match name.strip_prefix(PARTNER_PREFIX) {
            Some(partner) => {
                self.parts.intake.partner_states().contains_key(partner).then(|| Subject::Partner(partner.into()))
            }
            None => Some(Subject::Member(self.member(name)?)),
        };
        let visible = subject.filter(|subject| self.may_read_score(caller, subject));
        visible.ok_or_else(|| ApiError::not_found(format!("credit score of {name:?} that you may read")))
    }
}
