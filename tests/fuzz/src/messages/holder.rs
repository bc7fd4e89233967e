//! A negotiator that resumes one task, as it does after a restart or an adoption. Its only peer never responds.

use crate::peers::MEMBER;
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_core::admission::Evidence;
use consensus_core::custody::{Binding, CustodyRecord, Durability};
use consensus_core::negotiation::{
    Action, Input, Need, NegotiationConfig, Negotiator, Record, Restored, RestoredTask, TaskFacts, TaskRecord,
    TaskState, read_document,
};
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::resource::RegionPlace;

pub(super) const ME: MemberId = MemberId(1);
pub(super) const TASK: TaskId = TaskId([1; 16]);
const DOCUMENT: &[u8] = br#"{"name":"a","command":["true"],"capacity":"auto","deadline":"2d"}"#;

pub(super) struct Holder {
    negotiator: Negotiator,
    now: Now,
    /// The first end that it has stored.
    end: Option<ContentDigest>,
}

impl Holder {
    /// Resumes a task that was submitted an hour ago.
    pub fn new(binding: Option<Binding>, facts: TaskFacts) -> Self {
        let now = Now { mono: Monotonic(0), wall: Timestamp(3_600_000) };
        let mut config = NegotiationConfig::default();
        config.custody.durability = Durability::Local;
        let mut negotiator = Negotiator::new(ME, 1, config, Dictionary::first(), 1);
        for (member, name) in [(ME, "beijing"), (MEMBER, "dalian")] {
            let region = name.parse().expect("a region's name");
            let place = RegionPlace { region, city: "G110100".to_owned(), country: "CN".to_owned() };
            negotiator.handle(now, Input::Member { member, place, active: true });
            negotiator.handle(now, Input::Rtt { member, rtt_ms: Some(10) });
        }

        let principal = "ada/default";
        let need = Need::of(&read_document(DOCUMENT).expect("a document").spec, &Dictionary::first());
        let evidence = Evidence {
            principal,
            idempotency_key: None,
            document: DOCUMENT,
            need: &need,
            is_pinned: false,
            profile: None,
        };
        let admission = evidence.admission();
        let record = TaskRecord {
            task: TASK,
            principal: principal.to_owned(),
            idempotency_key: None,
            document: Bytes::from_static(DOCUMENT),
            need,
            submitted: Timestamp(0),
            admission,
            proof: None,
        };
        let mut custody = CustodyRecord::submitted(TASK, vec![ME], ME);
        if let Some(binding) = binding {
            custody.bind(binding).expect("the first binding");
            custody.state = TaskState::Running;
        }
        custody.facts = facts.into();
        let tasks = vec![RestoredTask { record, events: custody.events, state: custody.state, custody }];
        negotiator.restore(now, Restored { tasks, ..Restored::default() });
        let mut holder = Self { negotiator, now, end: None };
        holder.step(|negotiator, now| negotiator.handle(now, Input::Pools(Vec::new())));
        holder
    }

    /// Applies an input, and completes every write at once. The task never gets a second end.
    pub fn step(&mut self, input: impl FnOnce(&mut Negotiator, Now)) {
        input(&mut self.negotiator, self.now);
        while let Some(action) = self.negotiator.poll_action() {
            let Action::Persist { id, records } = action else { continue };
            for record in records {
                if let Record::Custody(custody) = record
                    && let Some(end) = &custody.end
                {
                    assert_eq!(*self.end.get_or_insert(end.digest), end.digest);
                }
            }
            self.negotiator.handle(self.now, Input::Persisted { up_to: id });
        }
    }

    pub fn wait(&mut self, ms: u64) {
        self.now = Now { mono: self.now.mono.plus_ms(ms), wall: Timestamp(self.now.wall.0 + ms) };
        self.step(Negotiator::handle_timeout);
    }
}
