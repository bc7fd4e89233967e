//! The provider's side: admits an origin's stream, records it, and connects it to the run.

use crate::machines::{MachineOpener, MachineRequest};
use crate::watched::{Report, Watched};
use crate::{Opening, Request, describe};
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::sync::lock;
use consensus_base::shared::Shared;
use consensus_store::{Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use node_api::audit::{AuditEntry, AuditOutcome};
use node_api::time::timestamp;
use node_billing::Accounts;
use node_guests::Guests;
use node_http::audit::AuditLog;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_runs::logs::LogService;
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::service::origin_of_id;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The pools that refuse streams.
const CLOSED_POOLS: Table<(), BTreeSet<String>> = Table::versioned::<1>(tables::POOLS_REFUSING_EXEC);
/// Equal streams within this time get one audit record, because a web page opens dozens.
const AUDIT_WINDOW: Duration = Duration::from_secs(60);
/// The most streams that are remembered for that.
const AUDITED_MAX: usize = 10_000;
const USER_CHARS_MAX: usize = 128;

/// Serves streams into the runs of this region. Clones share their state.
#[derive(Clone)]
pub struct Provider(Shared<Inner>);

struct Inner {
    me: MemberId,
    members: KnownMembers,
    runs: LogService,
    accounts: Accounts,
    records: Records,
    audit: Option<AuditLog>,
    /// When the current window began, and what has been recorded in it.
    audited: Mutex<(Instant, BTreeSet<String>)>,
    closed_pools: watch::Sender<BTreeSet<String>>,
    writing: tokio::sync::Mutex<()>,
    negotiation: OnceLock<NegotiationHandle>,
    machines: OnceLock<MachineOpener>,
    guests: OnceLock<Arc<Guests>>,
}

/// What an audit record says about a stream.
struct Entry<'a> {
    user: &'a str,
    route: &'static str,
    path: String,
    rank: u32,
}

impl Provider {
    /// Begins to serve other members' streams into the runs that `runs` knows.
    pub fn start(
        mesh: &MeshHandle,
        members: KnownMembers,
        runs: LogService,
        accounts: Accounts,
        records: Records,
        audit: Option<AuditLog>,
    ) -> Result<Self, StoreError> {
        let closed_pools = watch::Sender::new(CLOSED_POOLS.get(&records, &())?.unwrap_or_default());
        let (audited, writing) = (Mutex::new((Instant::now(), BTreeSet::new())), tokio::sync::Mutex::new(()));
        let provider = Self(Shared::new(Inner {
            me: mesh.me(),
            members,
            runs,
            accounts,
            records,
            audit,
            audited,
            closed_pools,
            writing,
            negotiation: OnceLock::new(),
            machines: OnceLock::new(),
            guests: OnceLock::new(),
        }));
        let served = provider.clone();
        mesh.serve_tunnels(move |from, tunnel| {
            let provider = served.clone();
            adapter_stream::serve(Box::new(tunnel), move |opening: Opening| provider.clone().accept(from, opening))
        });
        Ok(provider)
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.0.accounts
    }

    pub(crate) fn negotiation_slot(&self) -> &OnceLock<NegotiationHandle> {
        &self.0.negotiation
    }

    pub(crate) fn allows(&self, pool: &str) -> bool {
        !self.0.closed_pools.borrow().contains(pool)
    }

    /// Allows or refuses streams into a pool's runs. Refusing closes the open ones.
    pub(crate) async fn set_allowed(&self, pool: &str, allowed: bool) -> Result<(), StoreError> {
        let _writing = self.0.writing.lock().await;
        let mut closed = self.0.closed_pools.borrow().clone();
        closed.retain(|name| name != pool);
        closed.extend((!allowed).then(|| pool.to_owned()));
        CLOSED_POOLS.store(&self.0.records, &(), &closed).await?;
        self.0.closed_pools.send_replace(closed);
        Ok(())
    }

    /// Lets `open` serve the streams to machines. Only the first call counts.
    pub fn serve_machines(&self, open: MachineOpener) {
        let _ = self.0.machines.set(open);
    }

    /// Refuses and closes the streams of the guests that are banned there. Only the first call counts.
    pub fn follow_bans(&self, guests: Arc<Guests>) {
        let _ = self.0.guests.set(guests);
    }

    /// Fails if the guest of the run or machine `id` is banned. Otherwise the future completes if it is banned later.
    fn check_ban(&self, id: TaskId) -> Result<BoxFuture<'static, String>, AttachError> {
        let Some(guests) = self.0.guests.get() else { return Ok(std::future::pending().boxed()) };
        let banned = guests.admit_stream(id).map_err(|reason| Refusal::Denied.because(reason.detail))?;
        Ok(banned.boxed())
    }

    async fn accept(self, from: MemberId, opening: Opening) -> Result<RunStream, AttachError> {
        match opening {
            Opening::Run(request) => self.open(from, request).await,
            Opening::Machine(request) => self.open_machine(from, request).await,
        }
    }

    pub(crate) async fn open_machine(&self, from: MemberId, request: MachineRequest) -> Result<RunStream, AttachError> {
        let starting = || Refusal::Unavailable.because("the machine's region is starting");
        let open = self.0.machines.get().ok_or_else(starting)?;

        let opened = match self.check_ban(request.machine) {
            Ok(banned) => {
                let stream = open(from, request.machine, request.port).await;
                stream.map(|stream| Box::new(Watched::new(stream, banned, Box::new(drop::<u64>))) as RunStream)
            }
            Err(error) => Err(error),
        };

        let path = format!("/v1/machines/{}/stream", request.machine);
        let entry = Entry { user: "user", route: "/v1/machines/{machine}/stream", path, rank: 0 };
        self.audit(from, entry, request.port.to_string(), &opened);
        opened
    }

    pub(crate) async fn open(self, from: MemberId, request: Request) -> Result<RunStream, AttachError> {
        let opened = self.attach(from, &request).await;
        let path = format!("/v1/tasks/{}/stream", request.run.task);
        let entry = Entry { user: &request.user, route: "/v1/tasks/{id}/stream", path, rank: request.rank };
        self.audit(from, entry, describe(&request.target), &opened);
        opened
    }

    async fn attach(&self, from: MemberId, request: &Request) -> Result<RunStream, AttachError> {
        let (key, table) = (request.run, self.0.runs.table());
        // Custodians may read a run's logs, and may have placed it, but do not know the task's users.
        if from != origin_of_id(key.task) {
            return Err(Refusal::Denied.because("only a task's origin may enter its run"));
        }
        let adapter = table.get(&key).and_then(|run| run.adapter);
        let (Some(adapter), Some(pool)) = (adapter, table.pool_of(&key)) else {
            return Err(Refusal::NotRunning.because("the run has not started, or has ended"));
        };
        let banned = self.check_ban(key.task)?;

        // An extension does not enter the run.
        if let Target::TimeLimit { limit_ms } = request.target {
            return self.extend(&*adapter, key, limit_ms).await;
        }

        let refused =
            format!("pool {pool} of {} does not allow its runs to be entered", self.0.members.region(self.0.me));
        if !self.allows(&pool) {
            return Err(Refusal::Denied.because(refused));
        }

        let stream = adapter.attach(key, request.rank, request.target.clone()).await?;
        let mut pools = self.0.closed_pools.subscribe();
        let pool_closed = async move {
            let _ = pools.wait_for(|closed| closed.contains(&pool)).await;
            refused
        };
        let closed = futures::future::select(pool_closed.boxed(), banned).map(|first| first.factor_first().0);
        let (accounts, is_remote) = (self.0.accounts.clone(), from != self.0.me);
        let sent: Report = Box::new(move |bytes| {
            if is_remote {
                accounts.note_streamed(key, bytes);
            }
        });
        Ok(Box::new(Watched::new(stream, closed.boxed(), sent)))
    }

    /// Records another region's stream, if it was opened or denied. This region's own are recorded with their requests.
    fn audit(&self, from: MemberId, entry: Entry<'_>, target: String, opened: &Result<RunStream, AttachError>) {
        let Some(log) = self.0.audit.as_ref().filter(|_| from != self.0.me) else { return };
        let outcome = match opened {
            Ok(_) => AuditOutcome::Ok,
            Err(error) if error.refusal == Refusal::Denied => AuditOutcome::Denied,
            Err(_) => return,
        };

        let Entry { user, route, path, rank } = entry;
        let user: String = user.chars().filter(|c| !c.is_control()).take(USER_CHARS_MAX).collect();
        let principal = format!("{user}@{}", self.0.members.region(from));
        let mut audited = lock(&self.0.audited);
        if audited.0.elapsed() > AUDIT_WINDOW || audited.1.len() >= AUDITED_MAX {
            *audited = (Instant::now(), BTreeSet::new());
        }
        if !audited.1.insert(format!("{principal} {path} {rank} {target} {outcome:?}")) {
            return;
        }
        let mut entry = AuditEntry {
            time: timestamp(),
            principal,
            method: "GET".to_owned(),
            route: route.to_owned(),
            path,
            status: Some(if outcome == AuditOutcome::Ok { 101 } else { 403 }),
            outcome: Some(outcome),
            ..AuditEntry::default()
        };
        entry.detail.insert("target".to_owned(), target.into());
        entry.detail.insert("rank".to_owned(), rank.into());
        log.push(entry);
    }
}

node_storage::stored_tables!(json: CLOSED_POOLS);
