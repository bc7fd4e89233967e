//! Residency records: every region that had a task or part of it, derived from the task's records and signed by this
//! region as evidence of where data went.

use super::data::data_of;
use super::data::document;
use super::datasets::StoredVersion;
use super::error::TaskError;
use super::{TaskService, now_ms};
use crate::negotiation::TaskEntry;
use consensus_base::envelope::{BODY_BYTES_MAX, Envelope, StatementKind};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Actor, EventKind, Stay, TaskEvent};
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::residency::{cleared, province};
use cpi::resource::RegionPlace;
use cpi::task::job::DATASET_SCHEME;
use node_api::access::Owner;
use node_api::places::Restrictions;
use node_api::tasks::places::{PlacesView, ResidencyRecord, TaskData, TaskPlace};
use node_api::time::rfc3339;
use node_membership::known::KnownMembers;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Events read at once.
const EVENTS_PAGE: usize = 10_000;

/// Serializes `record` as JSON. If it is too long for a statement, drops places from the end, which lists the regions
/// that were only asked.
fn fit(record: &mut ResidencyRecord) -> Vec<u8> {
    loop {
        let body = serde_json::to_vec(record).expect("a record is plain data");
        if body.len() <= BODY_BYTES_MAX || record.places.is_empty() {
            return body;
        }
        record.places.truncate(record.places.len() * 7 / 8);
        record.complete = false;
    }
}

impl TaskService {
    /// Returns a task's residency record. It is signed on demand, to keep signing off the placement path.
    ///
    /// # Errors
    /// [`TaskError::NotFound`].
    pub fn places(&self, id: TaskId) -> Result<PlacesView, TaskError> {
        self.signed_places(&self.find(id)?)
    }

    pub(crate) fn signed_places(&self, task: &TaskEntry) -> Result<PlacesView, TaskError> {
        let id = task.record.task;
        let mut events: Vec<TaskEvent> = Vec::new();
        loop {
            let page = self.read_model().events(id, events.last().map_or(0, |last| last.seq), EVENTS_PAGE)?;
            let is_last = page.len() < EVENTS_PAGE;
            events.extend(page);
            if is_last {
                break;
            }
        }
        let stays = self.read_model().records().stays(id)?;
        let (me, members) = (self.parts.mesh.me(), &self.parts.members);
        let document = document(task);
        let restrictions = self.recorded_restrictions(task, &document)?;
        let written = self.datasets_written_by(task, &document)?;
        let now = now_ms();
        let mut record = ResidencyRecord {
            task: id.to_string(),
            stated_by: members.region(me),
            member: me.to_string(),
            at: rfc3339(Timestamp(now)),
            classification: Some(restrictions.classifications.join(", ")).filter(|names| !names.is_empty()),
            residency: restrictions.residency,
            cleared: cleared(&task.record.need.residency).map(|member| member.to_string()).collect(),
            data: self.recorded_data(task, &document, &written)?,
            complete: is_complete(task, &events, me),
            places: places(task, &events, &stays, &written, members),
        };
        let body = fit(&mut record);
        // Unique sequence number: the time, followed by 20 random bits.
        let sequence = (now << 20) | u64::from(rand::random::<u32>() >> 12);
        let (federation, key) = (self.parts.federation, &self.parts.signing_key);
        let statement = Envelope::seal(StatementKind::Residency, federation, key, sequence, body).to_bytes();
        Ok(PlacesView { record, statement: data_encoding::BASE64.encode(&statement) })
    }

    /// What bound the task when it ran. A later declassification does not change that.
    fn recorded_restrictions(&self, task: &TaskEntry, document: &Value) -> Result<Restrictions, TaskError> {
        let names = |list: &Value| serde_json::from_value::<Vec<String>>(list.clone()).unwrap_or_default();
        let placement = &document["placement"];
        let classification = placement["classification"].as_str().map(str::to_owned);
        let own = Restrictions::new(names(&placement["residency"]), Vec::from_iter(classification));

        let datasets = document["inputs"].as_array().into_iter().flatten().map(|input| &input["dataset"]);
        let datasets = datasets.map(|it| Restrictions::new(names(&it["residency"]), names(&it["classifications"])));
        let inherited = datasets.chain([self.inherited_at_submission(task.record.task)?]);

        // A task without a common area was refused.
        Ok(inherited.fold(own, |all, other| all.and(&other).unwrap_or(all)))
    }

    /// The versions of datasets that the task has written. Only its origin knows them.
    pub(super) fn datasets_written_by(
        &self,
        task: &TaskEntry,
        document: &Value,
    ) -> Result<Vec<StoredVersion>, TaskError> {
        let mut targets = document["outputs"].as_array().into_iter().flatten().filter_map(|it| it["to"].as_str());
        let writes = task.custody.origin == self.parts.mesh.me() && targets.any(|to| to.starts_with(DATASET_SCHEME));
        let Some(catalogue) = self.datasets.get().filter(|_| writes) else { return Ok(Vec::new()) };

        let project = Owner::parse(&task.record.principal).project;
        let mut versions = catalogue.stored_versions(project).map_err(TaskError::Refused)?;
        versions.retain(|version| version.task == Some(task.record.task));
        Ok(versions)
    }

    /// The digests that the task's records name, with its latest checkpoint and the datasets that it has `written`.
    pub(super) fn recorded_data(
        &self,
        task: &TaskEntry,
        document: &Value,
        written: &[StoredVersion],
    ) -> Result<TaskData, TaskError> {
        let mut data = data_of(task, document);
        let sha256_names = self.sha256_names(data.inputs.iter().filter_map(|text| text.parse().ok()))?;
        data.inputs.extend(sha256_names.into_values());

        let checkpoint = self.read_model().records().checkpoints(task.record.task)?.latest.map(|it| it.digest);

        let digests = written.iter().map(|version| version.digest).chain(checkpoint);
        data.outputs.extend(digests.map(|digest| digest.to_string()));

        let archives = self.sha256_names(data.outputs.iter().filter_map(|text| text.parse().ok()))?;
        data.outputs.extend(archives.into_values());
        Ok(data)
    }
}

/// Whether this region, `me`, has the task's complete history.
fn is_complete(task: &TaskEntry, events: &[TaskEvent], me: MemberId) -> bool {
    let elsewhere = |event: &TaskEvent| matches!(&event.actor, Actor::Origin(member) if *member != me);
    task.custody.origin == me && events.len() as u64 == u64::from(task.summary.events) && !events.iter().any(elsewhere)
}

/// One region's involvement in a task, before rendering.
struct Involvement<'a> {
    member: MemberId,
    role: &'a str,
    noted: Option<&'a RegionPlace>,
    from: Option<Timestamp>,
    until: Option<Timestamp>,
    fence: Option<Fence>,
}

fn places(
    task: &TaskEntry,
    events: &[TaskEvent],
    stays: &[Stay],
    written: &[StoredVersion],
    members: &KnownMembers,
) -> Vec<TaskPlace> {
    let (custody, submitted) = (&task.custody, task.record.submitted);
    let seen = |member, role| Involvement { member, role, noted: None, from: None, until: None, fence: None };
    let mut all = vec![Involvement { from: Some(submitted), ..seen(custody.origin, "origin") }];

    let left: Vec<&Stay> = stays.iter().filter(|stay| stay.run.is_none()).collect();
    // If custodians were replaced, the time at which each current one joined is not recorded.
    let from = left.is_empty().then_some(submitted);
    let custodians = custody.seats().filter(|member| *member != custody.origin);
    all.extend(custodians.map(|member| Involvement { from, ..seen(member, "custodian") }));
    let left = left.into_iter().filter(|stay| !custody.is_seated(stay.member));
    all.extend(left.map(|stay| Involvement {
        noted: stay.place.as_ref(),
        until: Some(stay.at),
        ..seen(stay.member, "custodian")
    }));

    let mut ends = BTreeMap::new();
    for event in events {
        if let Some(fence) = event.fence
            && matches!(event.kind, EventKind::RunEnded | EventKind::AttemptEnded | EventKind::Ended)
        {
            ends.entry(fence).or_insert(event.at);
        }
    }
    let mut runs: BTreeMap<Fence, (MemberId, Option<&RegionPlace>, Timestamp)> = BTreeMap::new();
    let bound = events.iter().filter(|event| event.kind == EventKind::Bound);
    runs.extend(bound.filter_map(|event| Some((event.fence?, (event.member?, None, event.at)))));
    if let Some(binding) = &custody.binding {
        runs.entry(binding.fence).or_insert((binding.provider, None, binding.at));
    }
    let noted = stays.iter().filter_map(|stay| Some((stay.run.as_ref()?.fence, stay)));
    runs.extend(noted.map(|(fence, stay)| (fence, (stay.member, stay.place.as_ref(), stay.at))));
    all.extend(runs.iter().map(|(fence, (member, noted, from))| Involvement {
        noted: *noted,
        from: Some(*from),
        until: ends.get(fence).copied(),
        fence: Some(*fence),
        ..seen(*member, "executor")
    }));

    let ran: BTreeSet<MemberId> = runs.values().map(|(member, ..)| *member).collect();
    let copied = written.iter().flat_map(|version| version.stored_in.iter().chain(&version.readers));
    let copied: BTreeSet<MemberId> = copied.copied().filter(|it| *it != custody.origin && !ran.contains(it)).collect();
    all.extend(copied.into_iter().map(|member| seen(member, "copy")));

    let mut asked: BTreeMap<MemberId, (Timestamp, Timestamp)> = BTreeMap::new();
    for event in events.iter().filter(|event| !matches!(event.actor, Actor::Principal(_))) {
        if let Some(member) = event.member.filter(|member| *member != custody.origin && !ran.contains(member)) {
            asked.entry(member).or_insert((event.at, event.at)).1 = event.at;
        }
    }
    all.extend(asked.into_iter().map(|(member, (from, until))| Involvement {
        from: Some(from),
        until: Some(until),
        ..seen(member, "asked")
    }));

    let known = members.load();
    let shown = |seen: Involvement<'_>| {
        let place = seen.noted.or_else(|| known.get(&seen.member).map(|member| &member.place));
        TaskPlace {
            region: place.map_or_else(|| seen.member.to_string(), |place| place.region.to_string()),
            member: seen.member.to_string(),
            country: place.map(|place| place.country.clone()),
            province: place.and_then(|place| province(&place.country, &place.city)).map(str::to_owned),
            city: place.map(|place| place.city.clone()),
            role: seen.role.to_owned(),
            from: seen.from.map(rfc3339),
            until: seen.until.map(rfc3339),
            fence: seen.fence.map(|fence| fence.to_string()),
        }
    };
    all.into_iter().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::Summary;
    use consensus_core::custody::{CustodyRecord, Durability};
    use consensus_core::negotiation::{Need, Site, TaskRecord, TaskState};
    use cpi::dictionary::Dictionary;
    use cpi::ids::Epoch;
    use cpi::resource::Quantity;
    use node_membership::known::KnownMember;
    use std::sync::Arc;

    const TASK: TaskId = TaskId([1; 16]);

    fn fence(attempt: u32) -> Fence {
        Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt }
    }

    fn event(seq: u32, kind: EventKind, attempt: u32, member: u64) -> TaskEvent {
        TaskEvent {
            task: TASK,
            seq,
            at: Timestamp(u64::from(seq) * 1000),
            actor: Actor::Origin(MemberId(1)),
            kind,
            state: TaskState::Running,
            reason: None,
            fence: Some(fence(attempt)),
            member: Some(MemberId(member)),
            target: None,
            detail: String::new(),
            facts: Default::default(),
        }
    }

    fn place(region: &str, country: &str) -> RegionPlace {
        RegionPlace { region: region.parse().expect("a name"), city: "G110100".to_owned(), country: country.to_owned() }
    }

    /// A task with origin `m1` and further custodians `m2` and `m3`.
    fn task(events: u32) -> TaskEntry {
        let spec = serde_json::from_value(serde_json::json!({ "name": "t", "command": ["/bin/true"] }));
        let need = Need::of(&spec.expect("a task"), &Dictionary::first());
        let record = TaskRecord {
            task: TASK,
            principal: "tester".to_owned(),
            idempotency_key: None,
            document: bytes::Bytes::new(),
            need,
            submitted: Timestamp(0),
            admission: Default::default(),
            proof: None,
        };
        let custodians = [1, 2, 3].map(MemberId).to_vec();
        TaskEntry {
            record: Arc::new(record),
            custody: Arc::new(CustodyRecord::submitted(TASK, custodians, MemberId(1))),
            summary: Summary { events, ..Summary::default() },
            durability: Durability::Quorum,
            past_runs: Vec::new(),
            copies: [].into(),
        }
    }

    #[test]
    fn an_oversized_record_is_truncated_and_marked_incomplete() {
        let events: Vec<_> = (1..2000).map(|n| event(n, EventKind::Asked, 1, u64::from(n))).collect();
        let digests: BTreeSet<_> = (0..cpi::task::FILES_MAX).map(|n| format!("sha256:{n:064}")).collect();
        let mut record = ResidencyRecord {
            task: TASK.to_string(),
            stated_by: "one".to_owned(),
            member: "m1".to_owned(),
            at: String::new(),
            residency: Vec::new(),
            classification: None,
            cleared: Vec::new(),
            data: TaskData { inputs: digests.clone(), outputs: digests, logs: BTreeSet::new() },
            complete: true,
            places: places(&task(0), &events, &[], &[], &KnownMembers::default()),
        };
        assert!(fit(&mut record).len() <= BODY_BYTES_MAX);
        assert!(!record.complete && record.places.len() > 400);
    }

    #[test]
    fn every_region_that_had_a_task_is_named_with_the_country_of_that_time() {
        let members = KnownMembers::default();
        let known =
            |region, country| KnownMember { place: place(region, country), active: true, signing_keys: Vec::new() };
        let now =
            [(1, known("one", "CN")), (2, known("two", "CN")), (4, known("four", "DE")), (5, known("five", "FR"))];
        members.set(now.into_iter().map(|(member, known)| (MemberId(member), known)).collect());
        let events = [
            event(1, EventKind::Asked, 1, 5),
            event(2, EventKind::Declined, 1, 5),
            event(3, EventKind::Bound, 1, 4),
            event(4, EventKind::AttemptEnded, 1, 4),
            event(5, EventKind::Bound, 2, 1),
        ];
        let run = Site { fence: fence(1), quantity: Quantity::default(), carbon_g_per_kwh: None };
        let stay = |member, place, run| Stay { task: TASK, member: MemberId(member), place, at: Timestamp(3000), run };
        // Region four was in another country when it had the run, and region six is a former custodian.
        let stays = [stay(4, Some(place("four", "CN")), Some(run)), stay(6, Some(place("six", "CN")), None)];
        let task = task(5);
        let shown = places(&task, &events, &stays, &[], &members);
        let line = |place: &TaskPlace| {
            let country = place.country.clone().unwrap_or_default();
            format!("{} {} {country} {}", place.role, place.region, place.until.is_some())
        };
        assert_eq!(
            shown.iter().map(line).collect::<Vec<_>>(),
            [
                "origin one CN false",
                "custodian two CN false",
                "custodian m3  false",
                "custodian six CN true",
                "executor four CN true",
                "executor one CN false",
                "asked five FR true",
            ]
        );
        assert!(is_complete(&task, &events, MemberId(1)));
        assert!(!is_complete(&task, &events[1..], MemberId(1)), "an event is missing");
        assert!(!is_complete(&task, &events, MemberId(2)), "a custodian only stores a copy");
    }
}
