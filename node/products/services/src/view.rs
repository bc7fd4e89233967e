//! Renders a service for the API.

use crate::controller::Notice;
use crate::service::{Entry, Key, Services};
use crate::task::describe;
use node_api::access::Owner;
use node_api::services::{ReplicaState, ServiceReplica, ServiceState, ServiceVersion, ServiceView};
use node_api::time::now_ms;
use node_gateway::table::ReplicaNetwork;

fn time_text(ms: u64) -> String {
    let at = jiff::Timestamp::from_millisecond(i64::try_from(ms).unwrap_or(i64::MAX));
    format!("{:.0}", at.unwrap_or(jiff::Timestamp::MAX))
}

fn describe_notice(notice: Notice) -> String {
    match notice.deadline_ms {
        _ if notice.is_shutdown => "its machine is shutting down".to_owned(),
        Some(at) => format!("its machine is drained, and stops it at {}", time_text(at)),
        None => "its machine is drained".to_owned(),
    }
}

impl Services {
    pub(crate) fn view(&self, key: &Key, entry: &Entry) -> ServiceView {
        let (controller, state, now) = (&entry.controller, entry.controller.state(), now_ms());
        let (load, mut view) = (self.gateway.load(&key.0, &key.1), ServiceView::default());
        (view.project, view.name, view.created_at) = (key.0.clone(), key.1.clone(), entry.created_at.clone());
        view.id = node_tasks::table::object_id(&key.0, &key.1, &entry.created_at).to_string();
        (view.state, view.version, view.wanted) = (controller.service_state(now), state.current, state.wanted);
        (view.spec, view.previous_version) = (controller.spec().clone(), controller.previous());
        (view.spec.min_replicas, view.spec.max_replicas) = (state.min_replicas, state.max_replicas);
        (view.in_flight, view.queued) = (load.in_flight, load.queued);
        view.url = self.gateway.listener_url(&key.0, &key.1).filter(|_| controller.spec().model.is_none());
        view.path = match view.spec.model {
            Some(_) => "/openai/v1".to_owned(),
            None => format!("/gateway/{}/{}/", key.0, key.1),
        };
        view.models = self.gateway.models(&key.0, &key.1);
        view.stops_at = controller.stops_at_ms().map(time_text);

        // A replica whose environment could not be built has no log of its own.
        let failed = state.last_failure.as_ref().and_then(|failure| failure.task);
        view.failed_task =
            failed.map(|task| self.tasks.failed_build(task).map_or_else(|| task.to_string(), |build| build.id));

        for (number, replica) in &state.replicas {
            let mut shown = ServiceReplica::default();
            (shown.number, shown.version, shown.state) =
                (*number, replica.version, controller.shown_state(now, *number));
            shown.spot = entry.templates[&replica.version].is_spot && !replica.is_floor;
            shown.in_flight = replica.task.and_then(|task| load.replicas.get(&task).copied()).unwrap_or(0);
            let cause = if replica.is_preempted { Some("it was preempted") } else { controller.problem(*number) };
            shown.detail = cause.map(str::to_owned).or_else(|| replica.notice.map(describe_notice));
            if let Some(task) = replica.task.and_then(|task| self.tasks.get(task).ok()) {
                shown.detail = shown.detail.take().or(task.reason.as_ref().map(describe));
                (shown.task, shown.started_at) = (Some(task.id), task.started_at);
                if let Some(place) = task.place {
                    (shown.region, shown.pool) = (Some(place.region), Some(place.pool));
                    (shown.price_hour_micro, shown.currency) = (Some(place.price_hour_micro), Some(place.currency));
                }
            }
            if let (ReplicaState::Ready, Some(cause)) = (shown.state, shared_network(entry, *number)) {
                shown.detail.get_or_insert_with(|| format!("it shares its machine's network: {cause}"));
            }
            view.ready += u32::from(shown.state == ReplicaState::Ready);
            view.replicas.push(shown);
        }
        for (number, version) in &state.versions {
            let (template, mut shown) = (&entry.templates[number], ServiceVersion::default());
            (shown.number, shown.served, shown.broken) = (*number, version.has_served, version.broken.clone());
            shown.created_by = Owner::parse(&template.principal).user.to_owned();
            shown.created_at = template.created_at.clone();
            view.versions.push(shown);
        }
        view.detail = detail(&view, entry).or_else(|| exposure(&view, entry));
        view
    }
}

/// Why a replica has not got a network of its own, if it has not.
fn shared_network(entry: &Entry, number: u32) -> Option<&str> {
    match entry.networks.get(&number)? {
        ReplicaNetwork::Shared { cause } => Some(cause),
        ReplicaNetwork::Own => None,
    }
}

/// The warning for a ready service with a replica that neither a network nor a key guards.
fn exposure(view: &ServiceView, entry: &Entry) -> Option<String> {
    if view.state != ServiceState::Ready || view.spec.engine_key.is_some() || view.spec.host_network {
        return None;
    }

    let number = view.replicas.iter().find(|replica| shared_network(entry, replica.number).is_some())?.number;
    Some(format!("other runs on the machine of replica {number} can call it without a key; set `service.engine_key`"))
}

/// Which ready replica must leave, or is near its time limit, while its replacement has no room.
pub(crate) fn lack_of_room(view: &ServiceView, entry: &Entry) -> Option<String> {
    let replicas = &entry.controller.state().replicas;
    let waiting = view.replicas.iter().find(|replica| {
        replica.state == ReplicaState::Waiting
            && replica.detail.is_some()
            && replicas[&replica.number].moves_to.is_none()
    })?;
    let obstacle = waiting.detail.as_ref()?;

    let leaving = replicas.iter().find_map(|(number, replica)| Some((number, replica.notice?)));
    let due = match leaving {
        Some((number, notice)) => format!("replica {number} must be replaced, because {}", describe_notice(notice)),
        None if view.state == ServiceState::Ready => "a replica is near its `max_runtime`".to_owned(),
        None => return None,
    };
    Some(format!("{due}; its replacement has no room: {obstacle}"))
}

fn detail(view: &ServiceView, entry: &Entry) -> Option<String> {
    let state = entry.controller.state();
    if let Some(error) = entry.without_inputs.get(&state.current) {
        return Some(format!("no new replica can start until `causeway service up` sends its files again: {error}"));
    }

    if state.is_expired {
        return Some("it has reached its `max_duration`; `causeway service restart` starts it again".to_owned());
    }
    if entry.controller.is_held && !state.is_down {
        return Some(format!("it starts no replica: {}", node_tasks::holds::explanation(&view.project)));
    }
    if entry.controller.awaits_volume {
        return Some("its volume is being moved; its replicas start again in the new place".to_owned());
    }
    if let Some(warning) = lack_of_room(view, entry) {
        return Some(warning);
    }

    let broken = view
        .versions
        .iter()
        .rev()
        .filter(|version| version.number >= view.version)
        .find_map(|version| Some(format!("version {} was given up: {}", version.number, version.broken.as_ref()?)));
    // A rollback or an update clears the last failure: the user has seen it.
    let broken = broken.filter(|_| state.last_failure.is_some());
    if !matches!(view.state, ServiceState::Starting | ServiceState::Scaling | ServiceState::Updating) {
        return broken;
    }
    let failure = state.last_failure.as_ref().filter(|_| state.failures > 0 || state.denials > 0);
    let mut unready = view.replicas.iter().rev().filter(|replica| {
        matches!(replica.state, ReplicaState::Waiting | ReplicaState::Starting | ReplicaState::Unready)
    });
    let waiting = unready.find_map(|replica| Some(format!("replica {}: {}", replica.number, replica.detail.as_ref()?)));
    failure.map(|failure| format!("a replica failed: {}", failure.cause)).or(waiting).or(broken)
}
