//! Cases for servers, reservations and machines, for backends with those capabilities.

use super::polling::FIRST_PAUSE;
use super::{Outcome, Suite, ensure, text};
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{
    InventoryEvent, PowerAction, ProvisionRequest, ReserveRequest, Resource, ResourceState, ResourceTag, Server,
};
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use std::collections::BTreeMap;

/// Quantities of one small machine.
const SMALL: Quantity = Quantity { cpu_milli: 1000, memory_bytes: 64 << 20, storage_bytes: 0, chip_milli: 0 };

impl Suite<'_> {
    pub(super) fn machine(&self) -> ProvisionRequest {
        ProvisionRequest {
            tag: ResourceTag(self.key().task),
            pool: self.options.pool.clone(),
            class: self.options.class.clone(),
            need: SMALL,
            image: None,
            user_data: String::new(),
            volumes: Vec::new(),
            is_worker: false,
        }
    }

    async fn servers(&self) -> Result<BTreeMap<String, Server>, String> {
        let mut events = self.adapter.servers(false).await.map_err(text)?;
        let mut servers = BTreeMap::new();
        let mut synced = false;
        while let Some(event) = events.recv().await {
            match event {
                InventoryEvent::Server(server) => drop(servers.insert(server.id.clone(), server)),
                InventoryEvent::Gone(id) => drop(servers.remove(&id)),
                InventoryEvent::Synced => synced = true,
                InventoryEvent::Volume(_) => {}
            }
        }
        ensure(synced, || "the inventory ended without `synced`".to_owned())?;
        Ok(servers)
    }

    async fn free_cpu(&self) -> Result<u64, String> {
        let is_in_class = |server: &&Server| server.pool == self.options.pool && server.class == self.options.class;
        Ok(self.servers().await?.values().filter(is_in_class).map(|server| server.free.cpu_milli).sum())
    }

    /// Unsupported calls must fail with `backend_unsupported`, not be ignored.
    pub(super) async fn what_it_cannot_is_refused_as_unsupported(&self) -> Outcome {
        let capabilities = self.adapter.capabilities();
        let refused = |result: Result<(), AdapterError>, verb: &str| match result {
            Err(error) if error.reason.code == ReasonCode::BackendUnsupported && !error.retryable => Ok(()),
            other => Err(format!("{verb}: {other:?}")),
        };
        if !capabilities.streams_inventory {
            refused(self.adapter.servers(false).await.map(drop), "servers")?;
        }
        if !capabilities.reserves {
            refused(self.adapter.unreserve(self.key()).await, "unreserve")?;
        }
        if !capabilities.provisions {
            refused(self.adapter.provision(self.machine()).await.map(drop), "provision")?;
            refused(self.adapter.release(self.machine().tag).await.map(drop), "release")?;
        }
        Ok(())
    }

    pub(super) async fn every_server_of_the_pool_is_told_once(&self) -> Outcome {
        if !self.adapter.capabilities().streams_inventory {
            return self.not_offered();
        }
        let servers = self.servers().await?;
        let pools = self.adapter.inventory().await.map_err(text)?;
        let classes = pools.iter().flat_map(|pool| &pool.classes);
        let expected: u64 = classes.map(|class| u64::from(class.servers)).sum();
        ensure(servers.len() as u64 == expected, || format!("{} of {expected}", servers.len()))?;
        ensure(servers.values().all(|server| server.total.fits(&server.free)), || {
            "a server's free capacity exceeds its total".to_owned()
        })
    }

    pub(super) async fn a_followed_inventory_tells_changes(&self) -> Outcome {
        let capabilities = self.adapter.capabilities();
        let allocates = capabilities.reserves || capabilities.provisions;
        if !capabilities.streams_inventory || !allocates {
            return self.not_offered();
        }
        let mut events = self.adapter.servers(true).await.map_err(text)?;
        loop {
            match tokio::time::timeout(self.options.patience, events.recv()).await {
                Ok(Some(InventoryEvent::Synced)) => break,
                Ok(Some(_)) => {}
                _ => return Err("the inventory never sent `synced`".to_owned()),
            }
        }
        // Both a reservation and a machine consume capacity.
        let (request, machine) = (self.reservation(), self.machine());
        if capabilities.reserves {
            self.reserve(&request).await?;
        } else {
            self.provision_and_wait(&machine).await?;
        }
        // Earlier changes may arrive first.
        let deadline = tokio::time::Instant::now() + self.options.patience;
        let outcome = loop {
            match tokio::time::timeout_at(deadline, events.recv()).await {
                Ok(Some(InventoryEvent::Server(server))) if server.free.cpu_milli < server.total.cpu_milli => {
                    break Ok(());
                }
                Ok(Some(_)) => {}
                other => break Err(format!("the change was not reported: {other:?}")),
            }
        };
        if capabilities.reserves {
            self.adapter.unreserve(request.key).await.map_err(text)?;
        } else {
            self.release_and_wait(machine.tag).await?;
        }
        outcome
    }

    fn reservation(&self) -> ReserveRequest {
        ReserveRequest {
            key: self.key(),
            pool: self.options.pool.clone(),
            class: self.options.class.clone(),
            need: SMALL,
            ttl_ms: 60_000,
        }
    }

    /// Reserves with retries, since ended runs may still be releasing capacity.
    async fn reserve(&self, request: &ReserveRequest) -> Outcome {
        self.retry_if_busy(|| self.adapter.reserve(request.clone())).await.map(drop)
    }

    pub(super) async fn a_reservation_takes_capacity_once_and_gives_it_back(&self) -> Outcome {
        if !self.adapter.capabilities().reserves {
            return self.not_offered();
        }
        // Earlier runs may still be releasing capacity, so retry until a measurement is undisturbed.
        let deadline = tokio::time::Instant::now() + self.options.patience;
        let request = self.reservation();
        loop {
            match self.is_counted_once(&request).await {
                Err(_) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn is_counted_once(&self, request: &ReserveRequest) -> Outcome {
        // Clear any reservation left by an earlier attempt.
        self.reserve(request).await?;
        self.adapter.unreserve(request.key).await.map_err(text)?;
        let before = self.free_cpu().await?;
        let taken = self.is_taken_once(request, before).await;
        // Clean up even if the check failed.
        for _ in 0..2 {
            self.adapter.unreserve(request.key).await.map_err(text)?;
        }
        taken?;
        let after = self.free_cpu().await?;
        ensure(after == before, || format!("{before} before, {after} after"))
    }

    /// Reserves twice under a previously released key, and checks that capacity is taken once.
    async fn is_taken_once(&self, request: &ReserveRequest, before: u64) -> Outcome {
        for _ in 0..2 {
            let got = self.adapter.reserve(request.clone()).await.map_err(text)?;
            ensure(got.key == request.key && got.ttl_ms > 0, || format!("{got:?}"))?;
        }
        let during = self.free_cpu().await?;
        ensure(during + SMALL.cpu_milli == before, || format!("{before} before, {during} during"))
    }

    pub(super) async fn a_reservation_lapses_by_itself(&self) -> Outcome {
        if !self.adapter.capabilities().reserves {
            return self.not_offered();
        }
        let mut request = self.reservation();
        request.ttl_ms = 1;
        self.reserve(&request).await?;
        // Reserving a whole server succeeds only once the first reservation has expired.
        let deadline = tokio::time::Instant::now() + self.options.patience;
        let mut all = self.reservation();
        let servers = self.servers().await?;
        let whole = servers.values().find(|server| server.class == self.options.class).map(|server| server.total);
        all.need = whole.ok_or("no server of the class")?;
        loop {
            match self.adapter.reserve(all.clone()).await {
                Ok(_) => return self.adapter.unreserve(all.key).await.map_err(text),
                Err(error) if tokio::time::Instant::now() >= deadline => return Err(error.to_string()),
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
            }
        }
    }

    pub(super) async fn more_than_there_is_is_refused(&self) -> Outcome {
        if !self.adapter.capabilities().reserves {
            return self.not_offered();
        }
        let mut request = self.reservation();
        request.need.cpu_milli = u64::MAX;
        let refused = self.adapter.reserve(request).await;
        let code = refused.as_ref().err().map(|error| error.reason.code);
        ensure(code == Some(ReasonCode::ShapeTooLarge), || format!("{refused:?}"))?;
        let mut nowhere = self.reservation();
        nowhere.pool = "there-is-no-such-pool".to_owned();
        ensure(self.adapter.reserve(nowhere).await.is_err(), || {
            "a reservation in an unknown pool was accepted".to_owned()
        })
    }

    pub(super) async fn the_same_tag_is_the_same_machine(&self) -> Outcome {
        if !self.adapter.capabilities().provisions {
            return self.not_offered();
        }
        let request = self.machine();
        let (one, two) = tokio::join!(self.adapter.provision(request.clone()), self.adapter.provision(request.clone()));
        let (one, two) = (one.map_err(text)?, two.map_err(text)?);
        self.provision_and_wait(&request).await?;

        let machine = self.adapter.resource(request.tag).await.map_err(text)?.ok_or("the machine is not known")?;
        for reply in [one, two] {
            // The platform may not have named a pending machine yet.
            let is_unnamed = reply.state == ResourceState::Pending && reply.handle.is_empty();
            ensure(is_unnamed || reply.handle == machine.handle, || format!("{reply:?} and {machine:?}"))?;
        }
        ensure(machine.has.fits(&SMALL), || "the machine is too small".to_owned())?;
        self.release_and_wait(request.tag).await
    }

    pub(super) async fn a_machine_is_changed_and_switched(&self) -> Outcome {
        if !self.adapter.capabilities().provisions {
            return self.not_offered();
        }
        let request = self.machine();
        self.provision_and_wait(&request).await?;

        // No flavour has this size, so a platform must round it up.
        let larger = Quantity { cpu_milli: 1500, storage_bytes: 64 << 20, ..SMALL };
        let is_resized = |machine: Option<&Resource>| {
            machine.is_some_and(|machine| machine.state != ResourceState::Pending && machine.has.fits(&larger))
        };
        self.repeat_while_pending(request.tag, || self.adapter.modify(request.tag, larger), is_resized).await?;

        for (action, state) in [
            (PowerAction::Stop, ResourceState::Stopped),
            (PowerAction::Stop, ResourceState::Stopped),
            (PowerAction::Start, ResourceState::Ready),
            (PowerAction::Restart, ResourceState::Ready),
        ] {
            self.switch(request.tag, action, &state).await?;
        }
        let machine = self.adapter.resource(request.tag).await.map_err(text)?;
        ensure(machine.as_ref().is_some_and(|machine| machine.has.fits(&larger)), || {
            format!("not resized: {machine:?}")
        })?;
        self.release_and_wait(request.tag).await
    }

    /// Applies `action`, and waits until the machine has `state`.
    pub(super) async fn switch(
        &self,
        tag: ResourceTag,
        action: PowerAction,
        state: &ResourceState,
    ) -> Result<Resource, String> {
        let power = || self.adapter.power(tag, action);
        if action == PowerAction::Restart {
            // A repeat would restart the machine again.
            self.retry_if_busy(power).await?;
        } else {
            let has_state = |machine: Option<&Resource>| machine.is_some_and(|machine| machine.state == *state);
            self.repeat_while_pending(tag, power, has_state).await?;
        }
        self.until_machine(tag, state).await
    }

    /// Repeats `call` until its reply is not pending, or until `is_done` accepts the machine's status.
    async fn repeat_while_pending<F>(
        &self,
        tag: ResourceTag,
        call: impl Fn() -> F,
        is_done: impl Fn(Option<&Resource>) -> bool,
    ) -> Outcome
    where
        F: Future<Output = Result<Resource, AdapterError>>,
    {
        let mut reply = Ok(self.retry_if_busy(&call).await?);
        let deadline = tokio::time::Instant::now() + self.options.patience;
        let mut pause = FIRST_PAUSE;

        // A platform may refuse a repeat while it works on the first call, so an error does not end the wait.
        while !reply.as_ref().is_ok_and(|machine| machine.state != ResourceState::Pending) {
            if tokio::time::Instant::now() >= deadline {
                return Err(format!("still pending after {:?}: {reply:?}", self.options.patience));
            }
            tokio::time::sleep(pause).await;
            pause = self.next_pause(pause);

            let machine = self.retry_if_busy(|| self.adapter.resource(tag)).await?;
            if is_done(machine.as_ref()) {
                break;
            }
            reply = call().await;
        }
        Ok(())
    }

    /// Provisions a machine and waits until the platform has finished creating it.
    pub(super) async fn provision_and_wait(&self, request: &ProvisionRequest) -> Outcome {
        let exists = |machine: Option<&Resource>| machine.is_some_and(|it| it.state != ResourceState::Pending);
        self.repeat_while_pending(request.tag, || self.adapter.provision(request.clone()), exists).await
    }

    pub(super) async fn until_machine(&self, tag: ResourceTag, wanted: &ResourceState) -> Result<Resource, String> {
        let deadline = tokio::time::Instant::now() + self.options.patience;
        let mut pause = FIRST_PAUSE;
        loop {
            let machine = self.retry_if_busy(|| self.adapter.resource(tag)).await?;
            if let Some(machine) = machine.as_ref().filter(|machine| machine.state == *wanted) {
                return Ok(machine.clone());
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(format!("waited for {wanted:?}: {machine:?}"));
            }
            tokio::time::sleep(pause).await;
            pause = self.next_pause(pause);
        }
    }

    /// Releases a machine and waits until it is gone, because another case may measure free capacity.
    pub(super) async fn release_and_wait(&self, tag: ResourceTag) -> Outcome {
        let is_gone = |machine: Option<&Resource>| machine.is_none_or(|it| it.state == ResourceState::Released);
        self.repeat_while_pending(tag, || self.adapter.release(tag), is_gone).await?;

        let deadline = tokio::time::Instant::now() + self.options.patience;
        let mut pause = FIRST_PAUSE;
        loop {
            // Some platforms keep no record of deleted machines.
            match self.retry_if_busy(|| self.adapter.resource(tag)).await? {
                None => return Ok(()),
                Some(machine) if machine.state == ResourceState::Released => return Ok(()),
                Some(machine) if tokio::time::Instant::now() >= deadline => {
                    return Err(format!("released: {machine:?}"));
                }
                Some(_) => tokio::time::sleep(pause).await,
            }
            pause = self.next_pause(pause);
        }
    }

    /// Polls free CPU until two readings agree, since the platform may still be reclaiming capacity from earlier cases.
    async fn steady_free_cpu(&self) -> Result<u64, String> {
        let deadline = tokio::time::Instant::now() + self.options.patience;
        let mut before = self.free_cpu().await?;
        loop {
            tokio::time::sleep(self.options.patience / 100).await;
            let now = self.free_cpu().await?;
            if now == before || tokio::time::Instant::now() >= deadline {
                return Ok(now);
            }
            before = now;
        }
    }

    pub(super) async fn a_released_machine_gives_its_capacity_back(&self) -> Outcome {
        let capabilities = self.adapter.capabilities();
        if !capabilities.provisions || !capabilities.streams_inventory {
            return self.not_offered();
        }
        let before = self.steady_free_cpu().await?;
        let request = self.machine();
        self.provision_and_wait(&request).await?;
        ensure(self.free_cpu().await? < before, || "the machine consumes no capacity".to_owned())?;
        for _ in 0..2 {
            self.release_and_wait(request.tag).await?;
        }
        ensure(self.free_cpu().await? == before, || "the machine's capacity was not released".to_owned())
    }

    pub(super) async fn nothing_is_known_of_an_unknown_machine(&self) -> Outcome {
        if !self.adapter.capabilities().provisions {
            let refused = self.adapter.resource(self.machine().tag).await;
            let code = refused.as_ref().err().map(|error| error.reason.code);
            return ensure(code == Some(ReasonCode::BackendUnsupported), || format!("{refused:?}"));
        }
        let tag = self.machine().tag;
        ensure(self.adapter.resource(tag).await.map_err(text)?.is_none(), || {
            "an unknown machine has a status".to_owned()
        })?;
        ensure(self.adapter.modify(tag, SMALL).await.is_err(), || "an unknown machine was modified".to_owned())?;
        ensure(self.adapter.power(tag, PowerAction::Start).await.is_err(), || {
            "an unknown machine was started".to_owned()
        })?;
        self.adapter.release(tag).await.map(drop).map_err(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{Disturbances, Options};
    use adapter_builtin::fake::FakeAdapter;
    use cpi::ids::TaskId;
    use std::cell::Cell;
    use std::time::Duration;

    const TAG: ResourceTag = ResourceTag(TaskId([1; 16]));

    /// Waits for a call whose replies have these states, the last one for ever. `None` is an error. Also returns the
    /// number of calls.
    async fn repeat(states: &[Option<ResourceState>], is_done: bool) -> (Outcome, usize) {
        let adapter = FakeAdapter::new(Vec::new());
        let options = Options {
            pool: String::new(),
            class: String::new(),
            chips: Vec::new(),
            program: Box::new(|_| (Vec::new(), BTreeMap::new())),
            patience: Duration::from_secs(10),
        };
        let disturbances = Disturbances::default();
        let suite = Suite::new(&adapter, &options, &disturbances);

        let calls = Cell::new(0_usize);
        let call = || {
            let index = calls.replace(calls.get() + 1).min(states.len() - 1);
            let resource =
                |state| Resource { tag: TAG, state, handle: String::new(), has: SMALL, addresses: Vec::new() };
            let reply = states[index].clone().map(resource);
            std::future::ready(reply.ok_or_else(|| AdapterError::unsupported("repeat a call")))
        };

        let outcome = suite.repeat_while_pending(TAG, call, |_| is_done).await;
        (outcome, calls.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_pending_call_is_repeated_until_it_completes_even_if_a_repeat_is_refused() {
        let pending = Some(ResourceState::Pending);
        let states = [pending.clone(), None, pending, Some(ResourceState::Ready)];
        assert_eq!(repeat(&states, false).await, (Ok(()), 4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_stays_pending_fails_unless_the_machines_status_shows_its_effect() {
        let states = [Some(ResourceState::Pending)];
        assert_eq!(repeat(&states, true).await, (Ok(()), 1));

        let (outcome, _) = repeat(&states, false).await;
        assert!(outcome.unwrap_err().starts_with("still pending"));
    }
}
