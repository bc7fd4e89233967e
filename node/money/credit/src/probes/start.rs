//! Starts probes, on a schedule or on request, within the limits on their number and cost.

use super::{Probe, script};
use crate::{Credit, conflict, internal, now};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{ClassDigest, ClassPrice, MaxCost, Pin};
use consensus_credit::Subject;
use consensus_credit::formula::DAY_MS;
use consensus_credit::probe::Schedule;
use cpi::identifier::Cpi;
use cpi::ids::{ContentDigest, StableKey};
use cpi::resource::{GIB, Quantity};
use cpi::task::{MEMORY_BYTES_MIN, TaskSpec};
use node_api::access::Owner;
use node_api::credit::{NewProbe, ProbeResources, ProbeState, ProbeView};
use node_api::problem::{ApiError, FieldError};
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction};
use node_api::spending::{CostEstimate, EstimateView, SpendKind, amount_in_words};
use node_api::time::rfc3339;
use node_http::caller::Caller;
use node_tasks::negotiation::PoolState;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The longest time limit of a probe, in seconds.
const RUNTIME_S_MAX: u64 = 60;
const MICRO_PER_MINOR: u64 = 10_000;
const NAMES: &[&str] = &["train", "eval", "prep", "build", "test", "etl", "index", "sim", "convert", "warmup", "job"];

/// Whether a task's budget can be in this currency.
fn is_currency(code: &str) -> bool {
    code.len() == 3 && code.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// A server class that can be probed.
struct Target<'a> {
    subject: Subject,
    pool: &'a PoolState,
    class: &'a ClassDigest,
}

impl Target<'_> {
    fn pin(&self) -> Pin {
        Pin { member: self.pool.member, pool: self.pool.digest.name.clone(), class: self.class.name.clone() }
    }

    /// The most that is free on one server, in whole chips. Unless `is_whole`, each amount is cut by up to half at random.
    fn size(&self, is_whole: bool) -> Quantity {
        let share = |amount: u64, unit: u64| match amount / unit {
            units @ 1.. if !is_whole && rand::random() => rand::random_range(units.div_ceil(2)..=units) * unit,
            _ => amount,
        };
        let free = self.class.largest_fit;
        Quantity {
            cpu_milli: share(free.cpu_milli, 1000),
            memory_bytes: share(free.memory_bytes, GIB),
            storage_bytes: free.storage_bytes.min(GIB),
            chip_milli: share(free.chip_milli / 1000 * 1000, 1000),
        }
    }

    /// The class as messages name it, and as a request may name it in place of the pool.
    fn path(&self) -> String {
        format!("{}/{}", self.pool.digest.name, self.class.name)
    }

    fn is_described_by(&self, cpi: &Cpi) -> bool {
        let model = self.class.chip.as_ref().map(|chip| chip.model.as_str());
        let has_chip = model.map_or_else(
            || cpi.chips().all(|(it, _)| it == cpi.cpu_model()),
            |model| cpi.chips().any(|(it, _)| it == model),
        );
        self.pool.digest.classes.len() == 1
            || has_chip && u64::from(cpi.cores()) == self.class.per_server.cpu_milli.div_ceil(1000)
    }
}

/// A task of `size` for `runtime_s`, which has the parts of a probe that decide its cost.
fn sized_task(target: &Target<'_>, size: &Quantity, runtime_s: u64) -> Value {
    let mut document = json!({
        "name": "probe",
        "command": ["sh"],
        "resources": { "cpu": format!("{}m", size.cpu_milli), "memory": size.memory_bytes, "storage": size.storage_bytes },
        "max_runtime": format!("{runtime_s}s"),
    });
    if let Some(chip) = target.class.chip.as_ref().filter(|_| size.chip_milli > 0) {
        document["resources"]["chips"] = json!({ "kind": chip.kind, "count": size.chip_milli / 1000 });
    }
    document
}

/// What one run of `document` can be charged.
fn budget_minor(document: Value, price_hour_micro: u64) -> Result<u64, ApiError> {
    let task = serde_json::from_value(document).map_err(internal)?;
    Ok(MaxCost::of(&task, price_hour_micro, 0).run_micro.div_ceil(MICRO_PER_MINOR))
}

/// A probe's time limit is drawn when it starts, so its quote is for the longest.
fn ceiling(target: &Target<'_>, size: &Quantity, price_hour_micro: u64) -> Result<EstimateView, ApiError> {
    let longest = sized_task(target, size, RUNTIME_S_MAX);
    let total_micro = budget_minor(longest, price_hour_micro)?.saturating_mul(MICRO_PER_MINOR);
    let cost = (total_micro > 0).then(|| CostEstimate::total(&target.pool.digest.price.currency, total_micro));

    Ok(EstimateView {
        kind: SpendKind::Task,
        costs: cost.into_iter().collect(),
        priced: true,
        count: 1,
        needs_approval: false,
        refusal: None,
        expected: Vec::new(),
        task_costs: None,
    })
}

impl Credit {
    /// Other members' classes, and those of this region's partners.
    fn targets<'a>(&self, pools: &'a [PoolState]) -> Vec<Target<'a>> {
        let (stored, mut targets) = (self.parts.plugins.stored(), Vec::new());
        for pool in pools {
            let subject = match stored.partners.get(pool.digest.name.as_str()) {
                _ if pool.member != self.parts.me => Subject::Member(pool.member),
                Some(partner) => Subject::Partner(partner.into()),
                None => continue,
            };
            targets.extend(pool.digest.classes.iter().map(|class| Target { subject: subject.clone(), pool, class }));
        }
        targets
    }

    /// The class's identifiers. A digest could list another member's keys, so the registry has to confirm the owner.
    fn identifiers(&self, target: &Target<'_>) -> Vec<StableKey> {
        let reader = self.parts.registry.reader();
        let records = target.pool.digest.identifiers.iter().filter_map(|key| reader.identifier(key));
        let own = records.filter(|record| record.owner == target.pool.member);
        own.filter(|record| Cpi::parse(&record.text).is_ok_and(|cpi| target.is_described_by(&cpi)))
            .map(|record| record.key)
            .collect()
    }

    /// The most that the probe of `request` can cost.
    pub(crate) async fn quote_probe(&self, caller: &Caller, request: &NewProbe) -> Result<QuoteView, ApiError> {
        let pools = self.parts.negotiation.pools().await?;
        let deadline_s = self.deadline_s(request)?;
        let target = self.requested_target(caller, request, &pools)?;

        let size = target.size(true);
        let price_hour_micro = self.price_hour_micro(&target, &size).await?;
        self.check_limits(&target, 0, deadline_s, false, now())?;

        let ceiling = ceiling(&target, &size, price_hour_micro)?;
        Ok(QuoteView::new(self.probe_action(caller, request), ceiling, None, Vec::new()))
    }

    pub(crate) fn probe_action(&self, caller: &Caller, request: &NewProbe) -> QuotedAction {
        QuotedAction::new(&Owner { user: caller.user(), project: &self.parts.probes.project }, "start-probe", request)
    }

    pub(crate) async fn probe_now(
        &self,
        caller: &Caller,
        request: &NewProbe,
        quote: Option<QuoteTerms>,
    ) -> Result<ProbeView, ApiError> {
        let pools = self.parts.negotiation.pools().await?;
        let deadline_s = self.deadline_s(request)?;
        let target = self.requested_target(caller, request, &pools)?;
        self.start_probe(&target, Some(caller.user().to_owned()), deadline_s, quote).await
    }

    fn deadline_s(&self, request: &NewProbe) -> Result<u64, ApiError> {
        match request.deadline_s.unwrap_or(self.parts.probes.deadline_s) {
            deadline_s @ 60..=2_592_000 => Ok(deadline_s),
            _ => Err(ApiError::field(FieldError::new("deadline_s", "expected 60 to 2592000"))),
        }
    }

    fn requested_target<'a>(
        &self,
        caller: &Caller,
        request: &NewProbe,
        pools: &'a [PoolState],
    ) -> Result<Target<'a>, ApiError> {
        let subject = self.subject(caller, &request.subject)?;
        let is_named = |name: &str, wanted: &Option<String>| wanted.as_ref().is_none_or(|wanted| wanted == name);
        let mut targets = self.targets(pools);
        targets.retain(|it| {
            let is_of_subject = it.subject == subject || Subject::Member(it.pool.member) == subject;
            let is_in_pool = is_named(&it.pool.digest.name, &request.pool) || is_named(&it.path(), &request.pool);
            is_of_subject && is_in_pool && is_named(&it.class.name, &request.class)
        });
        match targets.len() {
            1 => Ok(targets.remove(0)),
            0 => Err(ApiError::not_found(format!("such pool and class of {} to probe", request.subject))
                .hint("Probes check other regions and this region's partners; see `causeway pool list`.")),
            _ => {
                let names: Vec<_> = targets.iter().take(10).map(Target::path).collect();
                let message =
                    format!("{} classes match; choose a pool and class among {}", targets.len(), names.join(", "));
                Err(ApiError::field(FieldError::new("pool", message)))
            }
        }
    }

    pub(crate) async fn schedule_probes(&self) {
        let settings = &self.parts.probes;
        if settings.interval_s == 0 {
            return;
        }
        tokio::time::sleep(Duration::from_secs(settings.start_delay_s)).await;
        let seed =
            ContentDigest::of(&[b"causeway/probe-schedule/1\0", &self.parts.signing_key.to_bytes()[..]].concat()).0;
        let mut checked = now();
        loop {
            tokio::time::sleep(Duration::from_secs((settings.interval_s / 10).clamp(1, 60))).await;
            let Ok(pools) = self.parts.negotiation.pools().await else { continue };
            let (since, members) = (std::mem::replace(&mut checked, now()), self.active_members().len() as u32);
            for target in self.targets(&pools) {
                let Pin { member, pool, class } = target.pin();
                let window_ms_min = settings.interval_s * 1000;
                let schedule = Schedule { seed, probe_ms: RUNTIME_S_MAX * 1000, window_ms_min, probers: members };
                if schedule.next(&format!("{member}/{pool}/{class}"), target.class.servers, since) <= checked
                    && let Err(error) = self.start_probe(&target, None, settings.deadline_s, None).await
                {
                    tracing::debug!(%member, %pool, %class, reason = error.detail, "skipped a scheduled probe");
                }
            }
        }
    }

    /// Fails if the class cannot take a probe now, or if the probe would exceed a limit.
    fn check_limits(
        &self,
        target: &Target<'_>,
        cost_micro: u64,
        deadline_s: u64,
        is_scheduled: bool,
        now: Timestamp,
    ) -> Result<(), ApiError> {
        let (state, settings, pool) = (self.state(), &self.parts.probes, &target.pool.digest);
        let (pin, free, currency) = (target.pin(), target.class.largest_fit, &pool.price.currency);
        let recent = || state.probes.values().filter(|probe| now.0.saturating_sub(probe.at.0) < DAY_MS);
        let spent = recent().filter(|probe| probe.view.currency == *currency).map(|probe| probe.view.cost_micro);
        let problem = if let Some(running) = state.probes.values().find(|it| it.is_running() && it.pin() == pin) {
            format!("probe {} is still running there", running.view.id)
        } else if target.pool.stale || target.pool.draining || pool.cordoned || pool.down {
            "it takes no new work".to_owned()
        } else if !pool.commands {
            "it runs only images, and a probe is a command".to_owned()
        } else if let Some(lead_s) = pool.ready_in_ms.map(|ms| ms / 1000).filter(|lead_s| *lead_s >= deadline_s) {
            let setting = if is_scheduled { "probes.deadline_s" } else { "--deadline" };
            format!("its lead time is {lead_s} s, and the probe's deadline {deadline_s} s; set a longer `{setting}`")
        } else if pin.member != self.parts.me && !is_currency(currency) {
            "it lists no currency, so no budget can limit the price that its region asks".to_owned()
        } else if free.cpu_milli == 0 || free.memory_bytes < MEMORY_BYTES_MIN {
            "it has no free capacity".to_owned()
        } else if cost_micro > 0 && spent.fold(cost_micro, u64::saturating_add) > settings.daily_cost_micro_max {
            format!("up to {} more would exceed `probes.daily_cost_micro_max`", amount_in_words(cost_micro, currency))
        } else if is_scheduled
            && recent().filter(|it| it.view.started_by.is_none()).count() >= settings.daily_count_max as usize
        {
            "`probes.daily_count_max` is reached".to_owned()
        } else {
            return Ok(());
        };
        Err(conflict(format!("cannot probe {}/{}: {problem}", pin.pool, pin.class)))
    }

    /// The list price of `size`. Fails if the pool would decline that size.
    async fn price_hour_micro(&self, target: &Target<'_>, size: &Quantity) -> Result<u64, ApiError> {
        let Pin { member, pool, class } = target.pin();
        let terms = self.parts.negotiation.inspect(move |machine| {
            let mut pools = machine.directory().get(member)?.catalogue()?.terms();
            pools.find(|(name, _)| *name == pool).map(|(_, terms)| terms.clone())
        });
        let terms = terms.await?.unwrap_or_default();
        if terms.requires_chips && target.class.per_server.chip_milli > 0 && size.chip_milli == 0 {
            return Err(conflict(format!(
                "cannot probe {}: it takes only tasks with chips, and none is free",
                target.path()
            )));
        }
        if let Some(unit) = terms.missing_prices.for_size(size) {
            return Err(conflict(format!("cannot probe {}: it has no {unit} price", target.path())));
        }
        let class_price =
            terms.class_prices.get(&class).copied().unwrap_or(ClassPrice::from(&target.pool.digest.price));
        Ok(class_price.hour_micro(&target.class.per_server, size))
    }

    /// The task is stored before the probe. A crash in between leaves an ordinary task that nobody judges.
    async fn start_probe(
        &self,
        target: &Target<'_>,
        user: Option<String>,
        deadline_s: u64,
        quote: Option<QuoteTerms>,
    ) -> Result<ProbeView, ApiError> {
        let _probing = self.probing.lock().await;
        let (at, pin, price) = (now(), target.pin(), &target.pool.digest.price);
        // Only a probe as large as the one that found a shortfall can clear it.
        let is_in_doubt =
            self.state().probes.values().any(|probe| !probe.view.disputed.is_empty() && probe.pin() == pin);
        let (size, runtime_s) =
            (target.size(user.is_some() || is_in_doubt), rand::random_range::<u64, _>(3..=RUNTIME_S_MAX / 10) * 10);
        let price_hour_micro = self.price_hour_micro(target, &size).await?;
        if let Some(quote) = quote {
            quote.check_ceiling(&ceiling(target, &size, price_hour_micro)?)?;
        }

        let cost_micro = price_hour_micro.saturating_mul(runtime_s).div_ceil(3600);
        self.check_limits(target, cost_micro, deadline_s, user.is_none(), at)?;

        let chip = target.class.chip.as_ref().filter(|_| size.chip_milli > 0);
        let (script, last_line) = script::generate(chip.is_some());
        let name = NAMES.choose(&mut rand::rng()).copied().unwrap_or_default();
        let mut document = sized_task(target, &size, runtime_s);
        document["name"] = json!(format!("{name}-{}", rand::random_range(1..1000)));
        document["command"] = json!(["sh", "-c", script]);
        document["deadline"] = json!(format!("{deadline_s}s"));
        document["retry"] = json!({ "max_attempts": rand::random_range(1..=2) });

        // Also at a list price of 0, because an offer may ask for more. Only this region's own pools can lack a currency here.
        if is_currency(&price.currency) {
            let amount_minor = budget_minor(document.clone(), price_hour_micro)?;
            document["budget"] = json!({ "amount_minor": amount_minor, "currency": price.currency });
        }
        let spec: TaskSpec = serde_json::from_value(document).map_err(internal)?;
        let owner = Owner { user: &self.parts.probes.user, project: &self.parts.probes.project }.to_string();
        let task = self.parts.tasks.submit_probe(&owner, spec.into(), pin.clone()).await?;

        let view = ProbeView {
            id: task.to_string(),
            subject: self.name(&target.subject),
            region: self.parts.members.region(pin.member),
            pool: pin.pool.into(),
            class: pin.class.into(),
            state: ProbeState::Running,
            detail: None,
            claimed: ProbeResources {
                cpu_milli: Some(size.cpu_milli),
                memory_bytes: Some(size.memory_bytes),
                chips: chip.map(|_| size.chip_milli / 1000),
                chip_model: chip.map(|chip| chip.model.clone()),
            },
            measured: ProbeResources::default(),
            disputed: Vec::new(),
            cost_micro,
            currency: price.currency.clone(),
            started_by: user,
            started_at: rfc3339(at),
            ended_at: None,
        };
        let probe = Probe {
            view: view.clone(),
            at,
            subject: target.subject.clone(),
            task,
            member: pin.member,
            per_server: target.class.per_server,
            identifiers: self.identifiers(target),
            price_hour_micro,
            last_line,
        };
        self.change(move |_, draft| Ok(draft.state.probes.insert(task.to_string(), Arc::new(probe)))).await?;
        Ok(view)
    }
}
