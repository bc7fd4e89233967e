//! Gives an admission to each array and waiting task from before 0.5.0. Its kind is inferred, and it has no quote.

use super::convert_each;
use bytes::Bytes;
use consensus_base::codec;
use consensus_core::admission::{Evidence, Quote, TaskKind};
use consensus_core::negotiation::{Need, read_document};
use consensus_store::{Records, StoreError};
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, TaskId};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

const DEFERRED: Table<TaskId, Vec<u8>> = Table::plain(tables::DEFERRED_TASKS);
const ADMISSIONS: Table<TaskId, Admission> = Table::versioned::<1>(tables::DEFERRED_ADMISSIONS);

/// The first fields of a deferred task.
#[derive(Serialize, Deserialize)]
struct Head {
    id: TaskId,
    origin: MemberId,
    principal: String,
    name: String,
    document: Bytes,
    /// Replaces `document` once its environment has been built.
    prepared: Option<Bytes>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Admission {
    kind: TaskKind,
    quote: Option<Quote>,
}

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    let dictionary = Dictionary::first();

    convert_each(records, DEFERRED, |batch, id, stored| {
        if ADMISSIONS.contains(records, &id)? {
            return Ok(());
        }

        let (head, _) = codec::decode_head::<Head>(2, &stored, stored.len())
            .map_err(|error| DEFERRED.damaged(records, &DEFERRED.key(&id), error))?;
        let kind = kind_of(&head, &dictionary).unwrap_or_default();

        ADMISSIONS.put(batch, &id, &Admission { kind, quote: None });
        Ok(())
    })
}

/// `None` if the document cannot be parsed.
fn kind_of(head: &Head, dictionary: &Dictionary) -> Option<TaskKind> {
    let document = head.prepared.as_ref().unwrap_or(&head.document);
    let task = read_document(document).ok()?;

    // A replica that waits for its environment has its key in the document.
    let resolved = task.job.environment.as_ref().and_then(|environment| environment.resolved.as_ref());
    let evidence = Evidence {
        principal: &head.principal,
        idempotency_key: resolved.and_then(|resolved| resolved.idempotency_key.as_deref()),
        document,
        need: &Need::of(&task.spec, dictionary),
        is_pinned: false,
        profile: None,
    };
    Some(evidence.admission().kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{open, put};

    #[test]
    fn only_a_task_without_an_admission_gets_one() {
        let (_folder, records) = open();
        let [old, admitted] = [TaskId([1; 16]), TaskId([2; 16])];
        for id in [old, admitted] {
            let head = Head {
                id,
                origin: MemberId(1),
                principal: "ada/vision".to_owned(),
                name: "sweep".to_owned(),
                document: Bytes::from_static(br#"{ "name": "sweep", "command": ["x"] }"#),
                prepared: None,
            };
            put(&records, DEFERRED, &id, &codec::encode(2, &(head, "the other fields")).unwrap());
        }

        let quote = Quote { totals: [("CNY".to_owned(), 7)].into(), is_priced: true };
        let admission = Admission { kind: TaskKind::Build, quote: Some(quote) };
        put(&records, ADMISSIONS, &admitted, &admission);

        run(&records).unwrap();

        let admissions = Vec::from_iter(ADMISSIONS.rows(&records).values().map(Result::unwrap));
        assert_eq!(admissions, [Admission { kind: TaskKind::Batch, quote: None }, admission]);
    }
}
