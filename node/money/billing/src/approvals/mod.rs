//! A second person's approval of large sums.
//!
//! ```text
//! request above the threshold -> refused, and stored as pending -> another user approves -> the same request passes
//! ```
//!
//! An approval is for one requester, one object's name and an amount. Nothing waits at the node, so what is finally
//! submitted gets every other check at that time.

pub(crate) mod routes;
#[cfg(test)]
mod tests;

use crate::inbox::now;
use crate::rows::{quoted, unstored};
use consensus_base::time::Timestamp;
use consensus_billing::DAY_MS;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::reason::{Reason, ReasonCode};
use node_alerts::{Alerts, NewAlert};
use node_api::problem::{ApiError, Code};
use node_api::spending::{
    APPROVED_DAYS, ApprovalState, ApprovalThreshold, ApprovalView, CostEstimate, SpendKind, amount_in_words,
    costs_in_words,
};
use node_api::time::rfc3339;
use node_http::precondition::Precondition;
use node_storage::{Table, tables};
use node_tasks::spending::{Payer, Reservation, Spend};
use node_telemetry::background;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::Mutex;

/// By project.
const THRESHOLDS: Table<String, Thresholds> = Table::versioned::<1>(tables::TARIFFS_AND_BUDGETS).under(b"threshold/");
/// By id.
const APPROVALS: Table<String, Approval> = Table::versioned::<1>(tables::TARIFFS_AND_BUDGETS).under(b"approval/");
/// How long a request can be decided, and then how long its approval can be used.
const VALID_MS: u64 = 30 * DAY_MS;
/// The most requests that are kept for one project. The audit log has the decisions on older ones.
const KEPT_MAX: usize = 200;
/// The most pending requests of one user in a project.
const PENDING_MAX: usize = 20;
const THRESHOLDS_MAX: usize = 32;
const ALERT_KIND: &str = "approval_requested";
/// Prices move a little between a request and its repetition, so an approval covers this part more.
const TOLERANCE_DIVISOR: u64 = 100;

/// Amounts in millionths, by currency.
type Thresholds = BTreeMap<String, u64>;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Approval {
    project: String,
    kind: SpendKind,
    name: String,
    costs: Vec<CostEstimate>,
    /// Never `Expired`, which follows from the time.
    state: ApprovalState,
    requested_by: String,
    requested_at: Timestamp,
    decided_by: Option<String>,
    expires_at: Timestamp,
}

impl Approval {
    fn state(&self) -> ApprovalState {
        let is_open = matches!(self.state, ApprovalState::Pending | ApprovalState::Approved);
        if is_open && self.expires_at <= now() { ApprovalState::Expired } else { self.state }
    }

    /// Whether it has this state, and is about the same object and requester as `request`.
    fn is(&self, state: ApprovalState, request: &Request<'_>) -> bool {
        let is_same_object = self.kind == request.spend.kind && self.name == request.spend.name;
        self.state() == state && self.project == request.project && self.requested_by == request.user && is_same_object
    }

    fn covers(&self, spend: &Spend) -> bool {
        let with_tolerance = |cost: &CostEstimate| {
            let micro = cost.amount_micro();
            CostEstimate::total(&cost.currency, micro.saturating_add(micro / TOLERANCE_DIVISOR))
        };
        spend.is_within(&self.costs.iter().map(with_tolerance).collect::<Vec<_>>())
    }

    /// A service, workspace or volume exists only once under its name, so its approval also serves to start or change it.
    fn is_single_use(&self) -> bool {
        matches!(self.kind, SpendKind::Task | SpendKind::Array | SpendKind::Booking | SpendKind::Machine)
    }

    fn view(&self, id: &str) -> ApprovalView {
        ApprovalView {
            id: id.to_owned(),
            project: self.project.clone(),
            kind: self.kind,
            name: self.name.clone(),
            costs: self.costs.clone(),
            state: self.state(),
            requested_by: self.requested_by.clone(),
            requested_at: rfc3339(self.requested_at),
            decided_by: self.decided_by.clone(),
            expires_at: rfc3339(self.expires_at),
        }
    }
}

/// A user's request that needs approval.
struct Request<'a> {
    project: &'a str,
    user: &'a str,
    spend: &'a Spend,
    /// The rule that it falls under, in words.
    rule: String,
}

/// The rows, as they are read before placement starts.
#[derive(Default)]
pub(crate) struct StoredApprovals {
    thresholds: BTreeMap<String, Thresholds>,
    approvals: BTreeMap<String, Approval>,
}

impl StoredApprovals {
    pub fn load(records: &Records) -> Result<Self, StoreError> {
        Ok(Self {
            thresholds: THRESHOLDS.rows(records).collect::<Result<_, _>>()?,
            approvals: APPROVALS.rows(records).collect::<Result<_, _>>()?,
        })
    }
}

type Rows = BTreeMap<String, Approval>;

/// The service. Clones share it.
#[derive(Clone)]
pub(crate) struct Approvals {
    /// Read for every submission.
    thresholds: Arc<RwLock<BTreeMap<String, Thresholds>>>,
    /// Locked during every change, also of a threshold.
    rows: Arc<Mutex<Rows>>,
    records: Records,
    alerts: Alerts,
}

/// The rule under which `spend` needs approval, if any. Currencies are never converted, so in one without a threshold
/// every amount does.
fn rule_for(thresholds: &Thresholds, spend: &Spend) -> Option<String> {
    if !spend.is_priced {
        return Some("for an unknown price".to_owned());
    }

    spend.costs.iter().find_map(|cost| match thresholds.get(&cost.currency) {
        None => Some(format!("for any amount in {}, which has no threshold", cost.currency.escape_debug())),
        Some(above) if cost.amount_micro() <= *above => None,
        Some(above) if cost.day_micro == 0 => Some(format!("above {}", amount_in_words(*above, &cost.currency))),
        Some(above) => Some(format!("above {} in {APPROVED_DAYS} days", amount_in_words(*above, &cost.currency))),
    })
}

fn refusal(id: &str, request: &Request<'_>) -> Reason {
    let Request { project, spend, rule, .. } = request;
    let detail = format!(
        "this {} costs up to {}, and project {project} needs a second person's approval {rule}; have them run \
        `causeway approval approve {id}`, then repeat this request",
        spend.kind.name(),
        costs_in_words(&spend.costs),
    );
    Reason::new(ReasonCode::NotPermitted, detail)
}

fn not_stored(error: StoreError) -> Reason {
    Reason::new(ReasonCode::DiskFull, format!("failed to store the approval: {error}"))
}

impl Approvals {
    pub fn new(stored: StoredApprovals, records: &Records, alerts: &Alerts) -> Self {
        Self {
            thresholds: Arc::new(RwLock::new(stored.thresholds)),
            rows: Arc::new(Mutex::new(stored.approvals)),
            records: records.clone(),
            alerts: alerts.clone(),
        }
    }

    fn thresholds_of(&self, project: &str) -> Option<Thresholds> {
        self.thresholds.read().unwrap_or_else(PoisonError::into_inner).get(project).cloned()
    }

    pub fn has_threshold(&self, project: &str) -> bool {
        self.thresholds_of(project).is_some()
    }

    /// `None` if `spend` needs no approval.
    fn request<'a>(&self, spend: &'a Spend) -> Option<Request<'a>> {
        let Payer::Project(project) = &spend.payer else { return None };
        let rule = rule_for(&self.thresholds_of(project)?, spend)?;
        Some(Request { project, user: spend.user.as_deref()?, spend, rule })
    }

    /// Whether [`Self::claim`] would refuse `spend`.
    pub async fn is_lacking(&self, spend: &Spend) -> bool {
        let Some(request) = self.request(spend) else { return false };
        let rows = self.rows.lock().await;
        !rows.values().any(|row| row.is(ApprovalState::Approved, &request) && row.covers(spend))
    }

    /// Uses the approval that `spend` needs, or requests one and refuses it.
    pub async fn claim(&self, spend: &Spend) -> Result<Reservation, Reason> {
        let Some(request) = self.request(spend) else { return Ok(Reservation::default()) };
        if !spend.is_priced {
            let detail = format!(
                "project {} needs approval above an amount, and no pool that suits this {} names a price now; \
                 compare its resources with `causeway pool list`",
                request.project,
                spend.kind.name()
            );
            return Err(Reason::new(ReasonCode::NotPermitted, detail));
        }

        let mut rows = self.rows.lock().await;
        let approved = rows.iter().find(|(_, row)| row.is(ApprovalState::Approved, &request) && row.covers(spend));
        let Some((id, row)) = approved.map(|(id, row)| (id.clone(), row.clone())) else {
            let id = self.ask(&mut rows, &request).await?;
            return Err(refusal(&id, &request));
        };
        if !row.is_single_use() {
            return Ok(Reservation::default());
        }

        // It is used up first, so that no crash lets it serve twice.
        self.store(&mut rows, &id, Approval { state: ApprovalState::Used, ..row.clone() }).await.map_err(not_stored)?;
        let this = self.clone();
        let give_back =
            move || drop(background::spawn_finite("approval_return", async move { this.give_back(&id, row).await }));
        Ok(Reservation { hold: None, return_approval: Some(Box::new(give_back)) })
    }

    async fn give_back(&self, id: &str, row: Approval) {
        let mut rows = self.rows.lock().await;
        if let Err(error) = self.store(&mut rows, id, row).await {
            tracing::warn!(approval = id, %error, "failed to restore the approval of a request that failed");
        }
    }

    async fn store(&self, rows: &mut Rows, id: &str, row: Approval) -> Result<(), StoreError> {
        APPROVALS.store(&self.records, id, &row).await?;
        rows.insert(id.to_owned(), row);
        Ok(())
    }

    /// Returns the id of a pending request that covers `request`. An amount never changes under its id, so nobody
    /// approves more than they have seen.
    async fn ask(&self, rows: &mut Rows, request: &Request<'_>) -> Result<String, Reason> {
        let Request { project, user, spend, .. } = *request;
        let is_pending = |row: &Approval| row.is(ApprovalState::Pending, request);
        if let Some((id, _)) = rows.iter().find(|(_, row)| is_pending(row) && row.covers(spend)) {
            return Ok(id.clone());
        }

        let own = rows.values().filter(|row| row.project == project && row.requested_by == user && !is_pending(row));
        if own.filter(|row| row.state() == ApprovalState::Pending).count() >= PENDING_MAX {
            let detail =
                format!("{user} has {PENDING_MAX} requests that wait for approval; see `causeway approval list`");
            return Err(Reason::new(ReasonCode::NotPermitted, detail));
        }

        let replaced = rows.iter().filter(|(_, row)| is_pending(row)).map(|(id, _)| id.clone());
        let removed: Vec<String> = replaced.chain(oldest_closed(rows, project)).collect();
        let id = format!("{:012x}", rand::random::<u64>() >> 16);
        let row = Approval {
            project: project.to_owned(),
            kind: spend.kind,
            name: spend.name.clone(),
            costs: spend.costs.clone(),
            state: ApprovalState::Pending,
            requested_by: user.to_owned(),
            requested_at: now(),
            decided_by: None,
            expires_at: Timestamp(now().0 + VALID_MS),
        };

        let mut batch = RecordBatch::default();
        removed.iter().for_each(|old| APPROVALS.delete(&mut batch, old));
        APPROVALS.put(&mut batch, &id, &row);
        self.records.commit(batch).await.map_err(not_stored)?;

        self.announce(&id, &row);
        rows.retain(|old, _| !removed.contains(old));
        rows.insert(id.clone(), row);
        Ok(id)
    }

    fn announce(&self, id: &str, row: &Approval) {
        let Approval { project, requested_by, .. } = row;
        let what = format!("{} {}", row.kind.name(), quoted(&row.name));
        let alert = NewAlert {
            kind: ALERT_KIND,
            subject: id.to_owned(),
            summary: format!(
                "{requested_by} asks for up to {} for {what} in project {project}",
                costs_in_words(&row.costs)
            ),
            next_step: format!("Run `causeway approval approve {id}`, or `causeway approval reject {id}`."),
            ..NewAlert::default()
        };
        self.alerts.raise_for(project, alert);
    }

    async fn list(&self) -> Vec<ApprovalView> {
        self.rows.lock().await.iter().map(|(id, row)| row.view(id)).collect()
    }

    async fn get(&self, id: &str) -> Option<ApprovalView> {
        self.rows.lock().await.get(id).map(|row| row.view(id))
    }

    /// Approves or rejects a request as `user`. An approval can be rejected until it is used.
    async fn decide(&self, id: &str, user: &str, state: ApprovalState) -> Result<ApprovalView, ApiError> {
        let mut rows = self.rows.lock().await;
        let mut row = rows.get(id).cloned().ok_or_else(|| absent(id))?;
        if state == ApprovalState::Approved && row.requested_by == user {
            let error =
                ApiError::new(Code::Denied, format!("{user} made this request, so another person must approve it"));
            return Err(error.hint("That needs the permission `settle`, or `grant` in the project."));
        }

        match row.state() {
            current if current == state => return Ok(row.view(id)),
            ApprovalState::Pending | ApprovalState::Approved => {}
            _ => return Err(ApiError::new(Code::Conflict, format!("request {id} is rejected, used or expired"))),
        }

        row.state = state;
        row.decided_by = Some(user.to_owned());
        row.expires_at = Timestamp(now().0 + VALID_MS);
        let view = row.view(id);
        self.store(&mut rows, id, row).await.map_err(unstored)?;

        self.alerts.acknowledge_for(&view.project, ALERT_KIND, id, user).await;
        Ok(view)
    }

    fn all_thresholds(&self) -> Vec<ApprovalThreshold> {
        let mut views = Vec::new();
        for (project, thresholds) in self.thresholds.read().unwrap_or_else(PoisonError::into_inner).iter() {
            views.extend(thresholds.iter().map(|(currency, above_micro)| ApprovalThreshold {
                project: project.clone(),
                currency: currency.clone(),
                above_micro: *above_micro,
            }));
        }
        views
    }

    /// Sets a threshold, or with `None` deletes it.
    async fn set_threshold(
        &self,
        project: &str,
        currency: &str,
        above_micro: Option<u64>,
        precondition: Precondition,
    ) -> Result<(), ApiError> {
        let _changing = self.rows.lock().await;
        let mut thresholds = self.thresholds_of(project).unwrap_or_default();
        let name = || format!("threshold in {currency} for project {}", quoted(project));
        precondition.check(thresholds.contains_key(currency), || format!("the {}", name()))?;

        match above_micro {
            Some(micro) => *thresholds.entry(currency.to_owned()).or_default() = micro,
            None if thresholds.remove(currency).is_some() => {}
            None => return Err(ApiError::not_found(name())),
        }
        if thresholds.len() > THRESHOLDS_MAX {
            return Err(ApiError::new(Code::Invalid, format!("a project has at most {THRESHOLDS_MAX} thresholds")));
        }

        let row = Some(&thresholds).filter(|thresholds| !thresholds.is_empty());
        THRESHOLDS.write(&self.records, project, row).await.map_err(unstored)?;

        let mut all = self.thresholds.write().unwrap_or_else(PoisonError::into_inner);
        all.insert(project.to_owned(), thresholds);
        all.retain(|_, thresholds| !thresholds.is_empty());
        Ok(())
    }
}

/// The request that gives way to a new one, if the project has as many as are kept.
fn oldest_closed(rows: &Rows, project: &str) -> Option<String> {
    let own = || rows.iter().filter(|(_, row)| row.project == project);
    let closed = own().filter(|(_, row)| !matches!(row.state(), ApprovalState::Pending | ApprovalState::Approved));
    let (id, _) = closed.min_by_key(|(_, row)| row.requested_at)?;
    (own().count() >= KEPT_MAX).then(|| id.clone())
}

fn absent(id: &str) -> ApiError {
    ApiError::not_found(format!("request {} in your projects", quoted(id))).hint("See `causeway approval list`.")
}

node_storage::stored_tables!(json: THRESHOLDS, APPROVALS);
