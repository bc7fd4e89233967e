//! Drives the billing state machine in ticks. A tick handles all queued inputs on a blocking thread, writes once, and then
//! sends. Short runs therefore share their writes and signatures.

use crate::allocations::AllocationWatch;
use crate::backlog;
use crate::inbox::{Decision, Inbox, Input, Read, Reply, now};
use crate::index::{self, ReceiptIndex};
use crate::products::SoldAs;
use crate::service::Accounts;
use crate::store::{BasisLookup, NodeStore};
use consensus_base::time::Timestamp;
use consensus_billing::period::Calendar;
use consensus_billing::receipt::Message;
use consensus_billing::statement::Party;
use consensus_billing::{Billing, Commit, Config, DAY_MS, Identity, Observation, SettleError, SettlementConfig};
use consensus_core::negotiation::Attempt;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
use node_api::access::DEFAULT_PROJECT;
use node_api::time::read;
use node_membership::known::KnownMembers;
use node_mesh::{MeshHandle, PeerEvent, StreamClass};
use node_storage::gate::{self, Action};
use node_supply::operations::service::OperationService;
use node_tasks::negotiation::{NegotiationHandle, TaskReadModel};
use node_telemetry::background;
use node_telemetry::metrics::Metrics;
use node_telemetry::spawn::spawn_blocking;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio_util::sync::CancellationToken;

/// How long inputs accumulate before a tick. A crash loses them; they are recovered from placement's records.
const GATHER: Duration = Duration::from_millis(250);
/// The longest sleep, so that a timer fires even if the wall clock was set back.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Delay before a failed write is repeated.
const WRITE_RETRY: Duration = Duration::from_secs(1);

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

/// The dependencies of billing.
pub struct BillingParts<'a> {
    /// The node's configuration.
    pub config: &'a node_config::Config,
    /// This member, its federation and its key.
    pub identity: Identity,
    /// The queue that placement and the mesh fill.
    pub inbox: Arc<Inbox>,
    /// The node's records.
    pub records: Records,
    /// The stored tasks.
    pub tasks: Arc<TaskReadModel>,
    /// Knows the current prices of this region's pools.
    pub negotiation: NegotiationHandle,
    /// The operations on machines and reservations.
    pub operations: Arc<OperationService>,
    /// Describes this region's servers.
    pub basis: BasisLookup,
    /// The members and their keys.
    pub members: KnownMembers,
    /// Carries the exchange.
    pub mesh: MeshHandle,
    /// Where the gauges are registered.
    pub metrics: &'a Metrics,
}

/// Returns the service for the routes, and the driver, which runs until `stop`.
pub fn start(parts: BillingParts<'_>, stop: CancellationToken) -> (Accounts, impl Future<Output = ()> + use<>) {
    let BillingParts { identity, inbox, records, tasks, negotiation, operations, basis, members, mesh, .. } = parts;
    let store = NodeStore { records, tasks, basis, index: Arc::new(ReceiptIndex::new(identity.me)) };
    let watch = AllocationWatch {
        inbox: Arc::clone(&inbox),
        store: store.clone(),
        operations,
        negotiation: negotiation.clone(),
    };

    let driver = DriverParts { identity, inbox, store, negotiation, members, mesh, allocations: Some(watch) };
    start_driver(driver, parts.config, parts.metrics, stop)
}

pub(crate) struct DriverParts {
    pub identity: Identity,
    pub inbox: Arc<Inbox>,
    pub store: NodeStore,
    pub negotiation: NegotiationHandle,
    pub members: KnownMembers,
    pub mesh: MeshHandle,
    /// `None` in tests, which have no machines.
    pub allocations: Option<AllocationWatch>,
}

pub(crate) fn start_driver(
    parts: DriverParts,
    config: &node_config::Config,
    metrics: &Metrics,
    stop: CancellationToken,
) -> (Accounts, impl Future<Output = ()> + use<>) {
    let DriverParts { identity, inbox, store, members, mesh, allocations, .. } = parts;
    let (section, negotiation) = (&config.billing, &config.negotiation);
    let settings = Config {
        interim_every_ms: section.interim_every_s * 1000,
        tolerance_ms: section.tolerance_ms,
        answer_within_ms: section.answer_within_s * 1000,
        lease_margin_ms: Config::lease_margin_ms(negotiation.lease_ttl_ms, negotiation.lease_renew_ms),
        default_project: DEFAULT_PROJECT.into(),
        settlement: settlement_config(config),
    };
    let gauge = |name: &str, help: &str| {
        let gauge = Gauge::default();
        metrics.with_registry(|registry| registry.register(name, help, gauge.clone()));
        gauge
    };
    let unconfirmed = gauge("receipts_unconfirmed", "Receipts of this provider that are not countersigned");
    let disputes = gauge("disputes_open", "Runs whose receipt is in dispute");
    let (indexed, index_stop) = (store.clone(), stop.clone());
    let (me, federation, own_key) = (identity.me, identity.federation, identity.key.verifying_key().to_bytes());
    let accounts = Accounts {
        me,
        federation,
        store: store.clone(),
        members: members.clone(),
        inbox: Arc::clone(&inbox),
        calendar: settings.settlement.calendar.clone(),
    };
    accounts.serve_discounts(&mesh);
    let records = store.records.clone();
    let (is_enabled, negotiation, queue, stopping) = (section.enabled, parts.negotiation, inbox.clone(), stop.clone());
    let open = move || {
        let mut billing = Billing::open(identity, settings, store.clone())?;
        // Statements that fall due in the replay need the tariffs.
        billing.set_tariffs(queue.queued_tariffs());
        if !gate::allows(Action::CloseMonth) {
            billing.pause_closing(true);
            billing.doubt_absence();
        }
        backlog::replay(&mut billing, &store)?;
        billing.note_extended_leases(crate::planned_stop::take(&store.records));
        billing.note_outage(None);

        let events = mesh.events();
        let unsent = Unsent::default();
        Ok(Driver { me, own_key, billing, store, inbox: queue, members, mesh, events, unsent, unconfirmed, disputes })
    };
    let meter = async move {
        let Some(allocations) = allocations else { return drive(open, &stopping).await };
        tokio::select! {
            result = drive(open, &stopping) => result,
            () = allocations.run() => Ok(()),
        }
    };
    let run = async move {
        if is_enabled {
            background::supervise("billing", meter).await;
        }
        if is_enabled && !stop.is_cancelled() {
            let refuse = negotiation.refuse_new_work("billing has failed at this node, so it takes no new work");
            if let ((), Err(error)) = tokio::join!(refuse, backlog::record(&inbox, &records, &stop)) {
                tracing::error!(%error, "failed to store billing's backlog; runs are not metered until a restart");
            }
        }
        inbox.close();
    };
    (accounts, async move { ((), ()) = tokio::join!(run, index::build(indexed, &index_stop)) })
}

fn settlement_config(config: &node_config::Config) -> SettlementConfig {
    let section = config.billing.clone();
    let ppm = |percent: f64| (percent * 10_000.0).round() as u32;
    SettlementConfig {
        calendar: Calendar(config.time_zone()),
        grace_ms: section.grace_days * DAY_MS,
        payment_ms: section.payment_days * DAY_MS,
        tax_ppm: ppm(section.tax_percent),
        tax_ppm_max: ppm(section.tax_percent_max),
        party: Party {
            name: section.legal_name,
            tax_id: section.tax_id,
            address: section.address,
            bank_account: section.bank_account,
        },
    }
}

async fn drive(
    open: impl FnOnce() -> Result<Driver, Error> + Send + 'static,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let mut driver = spawn_blocking(open).await??;
    loop {
        let is_last = stop.is_cancelled();
        let written;
        (written, driver) = spawn_blocking(move || (driver.tick(), driver)).await?;
        if is_last {
            return Ok(written?);
        }
        let pause = match written {
            Ok(()) => driver.billing.poll_timeout().map(|at| Duration::from_millis(at.0.saturating_sub(now().0))),
            Err(error) => {
                tracing::warn!(%error, "failed to write billing records; will retry");
                Some(WRITE_RETRY)
            }
        };
        let inbox = Arc::clone(&driver.inbox);
        let wait = async move {
            let filled = async {
                tokio::select! {
                    () = inbox.filled.notified() => {}
                    () = inbox.watch_steps() => {}
                }
            };
            match pause {
                Some(pause) => drop(tokio::time::timeout(pause.min(SLEEP_MAX), filled).await),
                None => filled.await,
            }
            tokio::time::sleep(GATHER).await;
        };
        stop.run_until_cancelled(wait).await;
    }
}

pub(crate) fn observe(billing: &mut Billing<NodeStore>, at: Timestamp, observation: Observation) {
    if let Err(error) = billing.observe(at, observation) {
        tracing::error!(%error, "failed to meter a run");
    }
}

/// A commit and the replies that are held back until it is written.
#[derive(Default)]
struct Unsent {
    commit: Commit,
    products: Vec<(Attempt, SoldAs)>,
    replies: Vec<(Reply, Result<(), SettleError>)>,
}

struct Driver {
    me: MemberId,
    own_key: [u8; 32],
    billing: Billing<NodeStore>,
    store: NodeStore,
    inbox: Arc<Inbox>,
    members: KnownMembers,
    mesh: MeshHandle,
    events: broadcast::Receiver<PeerEvent>,
    unsent: Unsent,
    unconfirmed: Gauge,
    disputes: Gauge,
}

impl Driver {
    fn tick(&mut self) -> Result<(), StoreError> {
        // The state machine takes no input until its last commit is stored.
        self.flush()?;
        self.note_connections();

        let may_close = gate::allows(Action::CloseMonth);
        // Read the clock first, so that no observation of a later tick is older than this tick's meter readings.
        let began = read();
        let (inputs, steps_ms) = self.inbox.take_with_steps();
        let now = Timestamp(began.now_ms.saturating_add_signed(steps_ms - began.steps_ms));

        let mut reads = Vec::new();
        for input in inputs {
            self.handle(input, &mut reads);
        }
        // Only now, because the step that opened the gate is among the inputs.
        self.billing.pause_closing(!may_close);
        if self.billing.poll_timeout().is_some()
            && let Err(error) = self.billing.handle_timeout(now)
        {
            tracing::error!(%error, "failed to repeat unconfirmed receipts");
        }
        self.unsent.commit = self.billing.commit(now);
        let written = self.flush();

        // Budgets must not be judged by a time whose step the meters have yet to follow.
        if read().steps_ms == steps_ms {
            reads.into_iter().for_each(|read| read(&mut self.billing));
        } else {
            self.inbox.append(|push| reads.into_iter().for_each(|read| push(Input::Read(read))));
        }
        written
    }

    /// Treats each new connection as the end of an outage. Polling is enough: ticks are frequent while a meter runs.
    fn note_connections(&mut self) {
        loop {
            match self.events.try_recv() {
                Ok(PeerEvent::Connected(member)) => self.billing.note_outage(Some(member)),
                Ok(PeerEvent::Disconnected(_)) => {}
                Err(TryRecvError::Lagged(_)) => self.billing.note_outage(None),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    fn handle(&mut self, input: Input, reads: &mut Vec<Read>) {
        match input {
            Input::Observed(at, observation) => observe(&mut self.billing, at, observation),
            Input::Noted(_, fact) => self.billing.note(fact),
            Input::Sold(run, sold_as) => self.unsent.products.push((run, sold_as)),
            Input::Frame(from, frame) => {
                let members = self.members.load();
                // Suspended members still settle their runs.
                let owns = |member, key: &[u8; 32]| {
                    (member, *key) == (self.me, self.own_key)
                        || members.get(&member).is_some_and(|known| known.signing_keys.contains(key))
                };
                let received =
                    Message::from_bytes(&frame).map(|message| self.billing.receive(now(), from, message, owns));
                match received {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => tracing::warn!(member = %from, %error, "refused a billing message"),
                    Err(error) => tracing::warn!(member = %from, %error, "failed to decode a billing message"),
                }
            }
            Input::Tariffs(tariffs) => self.billing.set_tariffs(tariffs),
            Input::Read(read) => reads.push(read),
            Input::Stepped(step_ms) => {
                if let Err(error) = self.billing.note_step(step_ms) {
                    tracing::error!(%error, step_ms, "failed to move the meters of machines by a step of the clock");
                }
            }
            Input::Decided(decision, reply) => {
                let result = match decision {
                    Decision::Correct(run, amount, note) => self.billing.correct(now(), run, amount, &note),
                    Decision::Credit(run, total, note, credit) => self.billing.credit(now(), run, total, &note, credit),
                    Decision::Approve(run, amount) => self.billing.approve(run, &amount),
                    Decision::EndPeriod(run) => self.billing.end_period(run),
                    Decision::Rent(volume, rental, mut periods) => {
                        // A period never ends before it began, which is in the future after a step back.
                        for period in &mut periods {
                            period.ended_at = period.ended_at.map(|at| at.min(now()));
                        }
                        periods.iter().try_for_each(|it| self.billing.rent(volume, &rental, it)).map_err(Into::into)
                    }
                    Decision::Recover(recover) => recover(&mut self.billing),
                    Decision::Close(period) => self.billing.close(now(), period),
                    Decision::ApproveStatement(provider, period, issued_at) => {
                        self.billing.approve_statement(provider, period, issued_at)
                    }
                    Decision::RecordPayment(payment) => self.billing.record_payment(now(), payment),
                    Decision::DecidePayment(key, is_received) => self.billing.decide_payment(now(), &key, is_received),
                };
                self.unsent.replies.push((reply, result));
            }
        }
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        for (run, sold_as) in &self.unsent.products {
            sold_as.put(*run, &mut batch);
        }
        self.store.write(&self.unsent.commit, batch)?;

        drop(self.inbox.take_uncommitted());
        let Unsent { commit, replies, .. } = std::mem::take(&mut self.unsent);
        for (to, message) in commit.messages {
            if let Err(error) = self.mesh.send(to, StreamClass::Billing, message.to_bytes().into()) {
                tracing::debug!(member = %to, %error, "failed to send a billing message; the provider will repeat it");
            }
        }
        for (reply, result) in replies {
            // Sending fails if the client has disconnected.
            let _ = reply.send(result);
        }
        let counts = self.billing.counts();
        self.unconfirmed.set(counts.unconfirmed as i64);
        self.disputes.set(counts.disputes as i64);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
