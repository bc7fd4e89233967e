//! Fetches signed receipts, statements and payments from a partner after a restore, and serves the same to partners.

use crate::Accounts;
use crate::inbox::{Decision, Input, now};
use crate::service::internal;
use crate::store::NodeStore;
use consensus_base::codec;
use consensus_billing::recovery::{Cursor, Document, documents};
use consensus_billing::store::{ReadError, Store as _};
use consensus_billing::{Billing, ReceiveError};
use cpi::ids::MemberId;
use node_mesh::{Endpoint, MeshHandle};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::time::Duration;
use tokio::sync::oneshot;

const DOCUMENTS: Endpoint<Cursor, Page> =
    Endpoint::new("restore.billing").bytes_max(4 << 10, 2 << 20).timeout(Duration::from_secs(20));
const VERSION: u8 = 1;

#[derive(Serialize, Deserialize)]
struct Page {
    /// A list of [`Document`]s, in the encoding that their signatures cover.
    #[serde(with = "node_mesh::base64")]
    documents: Vec<u8>,
    next: Option<Cursor>,
}

/// Counts the documents that this region lacked.
#[derive(Debug, Clone, Copy, Default)]
pub struct Recovered {
    /// Receipts.
    pub receipts: u64,
    /// Those of them that are for a purchase whose task is lost.
    pub without_task: u64,
    /// Statements.
    pub statements: u64,
    /// Payments.
    pub payments: u64,
    /// Documents that failed verification.
    pub invalid: u64,
}

impl Recovered {
    fn add(
        &mut self,
        (billing, store): (&mut Billing<NodeStore>, &NodeStore),
        partner: MemberId,
        document: Document,
        owns: impl Fn(MemberId, &[u8; 32]) -> bool,
    ) -> Result<(), ReadError> {
        match (billing.recover(now(), partner, document.clone(), owns), document) {
            (Ok(false), _) => {}
            (Ok(true), Document::Receipt(signed)) => {
                self.receipts += 1;
                let is_purchase = signed.receipt.provider == partner;
                self.without_task += u64::from(is_purchase && store.task(signed.receipt.run.task)?.is_none());
            }
            (Ok(true), Document::Statement(_)) => self.statements += 1,
            (Ok(true), _) => self.payments += 1,
            (Err(ReceiveError::Read(error)), _) => return Err(error),
            (Err(_), _) => self.invalid += 1,
        }
        Ok(())
    }
}

impl Accounts {
    /// Serves to each member the documents to which it is a party.
    pub fn serve_documents(&self, mesh: &MeshHandle) {
        mesh.serve(DOCUMENTS, self.clone(), |accounts, from, cursor| async move {
            let page = accounts.query(move |this| {
                let (found, next) = documents(&this.store, from, &cursor).map_err(internal)?;
                Ok(Page { documents: codec::encode(VERSION, &found).map_err(internal)?, next })
            });
            page.await.map_err(|error| error.detail)
        });
    }

    /// Fetches, verifies and stores the documents that `partner` has. It can be repeated after a failure, and `counts`
    /// has what was stored before it. `owns` tells whether a key is a member's.
    pub async fn recover(
        &self,
        mesh: &MeshHandle,
        partner: MemberId,
        owns: impl Fn(MemberId, &[u8; 32]) -> bool + Clone + Send + 'static,
        counts: &mut Recovered,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let mut next = Some(Cursor::default());
        while let Some(cursor) = next {
            let page = mesh.call(DOCUMENTS, partner, &cursor).await?;
            next = page.next;
            let mut missing: Vec<Document> = codec::decode(VERSION, &page.documents, page.documents.len())?;
            missing.retain(|document| !document.is_stored(self.me, &self.store));
            if missing.is_empty() {
                continue;
            }
            let ((reply, stored), (report, counted)) = (oneshot::channel(), oneshot::channel());
            let (mut sum, store, owns) = (*counts, self.store.clone(), owns.clone());
            let recover = Decision::Recover(Box::new(move |billing| {
                missing.into_iter().try_for_each(|document| sum.add((billing, &store), partner, document, &owns))?;
                let _ = report.send(sum);
                Ok(())
            }));
            self.inbox.append(|push| push(Input::Decided(recover, reply)));
            stored.await.map_err(|_| "billing is not running")??;
            *counts = counted.await?;
        }
        self.recover_discounts(mesh, partner).await
    }
}

#[cfg(test)]
golden::calls!(DOCUMENTS);
