//! Repeats a home's orders for copies until each is complete or has failed.

use crate::catalogue::{Entry, reference};
use crate::egress::Cover;
use crate::protocol::{Access, CopyStatus, KEEP, Keep};
use crate::rows::{Content, DROPS, EncryptedCopy, ORDERS, Order, VERSIONS, Version, version_key};
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use futures::future::join_all;

/// Maximum number of copies that a home drives at once.
pub(crate) const ORDERS_AT_ONCE: usize = 16;
const LOST: &str = "no region has a whole copy any more";
/// What a keeper shows in place of a dataset's name.
const ENCRYPTED_LABEL: &str = "an encrypted copy";

/// An order in one round.
struct Ordered {
    entry: Entry,
    content: Content,
    member: MemberId,
    order: Order,
    /// Whether the region has, or has lost, an earlier copy.
    was_stored: bool,
}

/// Has `member` delete the beginning of its first copy.
fn drop_incomplete(version: &mut Version, batch: &mut RecordBatch, member: MemberId) {
    DROPS.set(batch, &(member, version.id), version.content_for(member).as_ref());
    version.set_keeper(member, None);
}

impl Datasets {
    pub(crate) async fn send_orders(&self) -> Result<(), Reason> {
        let mut orders: Vec<_> = ORDERS.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        orders.retain(|(_, order)| order.failure.is_none());
        let is_open = |key: &(TaskId, MemberId)| orders.iter().any(|(ordered, _)| ordered == key);
        lock(&self.ordered).retain(|key, _| is_open(key));
        lock(&self.encrypted_orders).retain(|key, _| is_open(key));
        lock(&self.reserved).retain(|key, _| is_open(key));

        // Transfers keep their places. The other orders take turns, since some may wait for an absent source for weeks.
        orders.sort_by_cached_key(|(key, _)| {
            let is_fetching = matches!(lock(&self.ordered).get(key), Some(CopyStatus::Fetching(_)));
            (!self.is_reachable(key.1), !is_fetching, rand::random::<u32>())
        });

        let first = orders.into_iter().take(ORDERS_AT_ONCE);
        let sent: Vec<_> = first.map(|((id, member), order)| self.send_order(id, member, order)).collect();
        join_all(sent).await.into_iter().collect()
    }

    async fn send_order(&self, id: TaskId, member: MemberId, order: Order) -> Result<(), Reason> {
        let key = version_key(&order.project, &order.name, order.version);
        let version = VERSIONS.get(self.records(), &key).map_err(failed)?;
        let Some((content, version)) = version.and_then(|version| Some((version.content?, version))) else {
            return ORDERS.remove(self.records(), &(id, member)).await.map_err(failed);
        };
        let was_stored = version.stored_in.contains(&member) || version.lost_in.contains(&member);

        // The rules may have changed since the repair loop ordered the copy. A repair sends nothing to a new region.
        let is_excluded = order.automatic_ms.is_some() && member != self.me && {
            let policy = self.policy(&order.project)?;
            let can_tell = !was_stored && self.is_reachable(member) && self.tasks().is_ok();
            !policy.allows_storage(member) || (can_tell && !self.is_destination(&policy, &version, member))
        };
        if is_excluded {
            let withdrawn = self.update(&key, |version, batch| {
                ORDERS.delete(batch, &(id, member));
                if !was_stored {
                    drop_incomplete(version, batch, member);
                }
            });
            return withdrawn.await.map(drop);
        }

        let ordered = Ordered { entry: (key, version), content, member, order, was_stored };
        let (status, encrypted) = self.ask_to_keep(&ordered).await?;
        let failure = match status {
            CopyStatus::Complete => None,
            CopyStatus::Failed(why) => Some(why.chars().take(Reason::DETAIL_CHARS_MAX).collect()),
            status => {
                lock(&self.ordered).insert((id, member), status);
                lock(&self.encrypted_orders).remove(&(id, member));
                lock(&self.encrypted_orders).extend(encrypted.map(|copy| ((id, member), copy)));
                return Ok(());
            }
        };
        lock(&self.ordered).remove(&(id, member));
        if encrypted.is_some() && failure.is_none() && !self.has_trustee(member) {
            self.deposit_keys(member).await?;
        }
        self.record_end(&ordered, encrypted, failure).await?;

        // After a failure, another region may take the copy.
        self.check_copies_of(&ordered.entry.1);
        Ok(())
    }

    /// Sends the order if it can be carried out now. Also returns the ciphertext that it names.
    async fn ask_to_keep(&self, ordered: &Ordered) -> Result<(CopyStatus, Option<EncryptedCopy>), Reason> {
        let Ordered { entry, content, member, order, was_stored } = ordered;
        let id = entry.1.id;
        let member = *member;

        if !was_stored && self.policy(&order.project)?.is_on_hold(member) {
            return Ok((CopyStatus::Waiting(node_tasks::holds::explanation(&order.project)), None));
        }
        if !self.is_reachable(member) {
            return Ok((CopyStatus::Waiting(format!("{} cannot be reached", self.region(member))), None));
        }

        let (encrypted, access) = match self.find_sources(ordered).await {
            Ok(Some(found)) => found,
            Ok(None) => return Ok((CopyStatus::Failed(LOST.to_owned()), None)),
            Err(reason) => return Ok((CopyStatus::Waiting(reason.detail), None)),
        };
        let is_lost = access.sources.is_empty() && access.ticket != id;

        let keep = Keep {
            id,
            label: if encrypted.is_some() {
                ENCRYPTED_LABEL.to_owned()
            } else {
                format!("data:{}", reference(&entry.0))
            },
            project: (member == self.me).then(|| order.project.clone()),
            access,
            encryption: encrypted.clone().map(|copy| self.encryption_of(entry, member, *content, copy)),
            hour_micro_max: order.hour_micro_max,
        };
        let status = match self.parts.mesh.call(KEEP, member, &keep).await {
            Ok(CopyStatus::Fetching(_) | CopyStatus::Waiting(_)) if is_lost => CopyStatus::Failed(LOST.to_owned()),
            Ok(status) => status,
            Err(error) => CopyStatus::Waiting(error.to_string()),
        };
        Ok((status, encrypted))
    }

    /// What the region is to fetch, and from where. `None` if there is nothing left to encrypt.
    async fn find_sources(&self, ordered: &Ordered) -> Result<Option<(Option<EncryptedCopy>, Access)>, Reason> {
        let Ordered { entry, content, member, order, .. } = ordered;
        let (key, version) = entry;
        let id = version.id;
        let member = *member;
        let gets_ciphertext = order.automatic_ms.is_some() && version.gets_ciphertext(member, self.me);

        // Only a new attempt needs a ticket. One that starts without fails at once, and is repeated.
        let is_fetching = matches!(lock(&self.ordered).get(&(id, member)), Some(CopyStatus::Fetching(_)));
        let encrypted = lock(&self.encrypted_orders).get(&(id, member)).cloned();
        if is_fetching && encrypted.is_some() == gets_ciphertext {
            let content = encrypted.as_ref().map_or(*content, |copy| copy.content);
            let project = self.project_for(member, &order.project)?;
            return Ok(Some((
                encrypted,
                Access { content, ticket: id, sources: Vec::new(), project, encrypted: None },
            )));
        }

        // A restart has lost the order's reservation.
        let is_held = lock(&self.reserved).contains_key(&(id, member)) || !self.is_limited(&order.project);
        let cover = if is_held { Cover::Reservation } else { Cover::Estimate };
        if gets_ciphertext {
            Ok(self.offer_ciphertext(entry, member, cover).await?.map(|(copy, access)| (Some(copy), access)))
        } else {
            Ok(Some((None, self.access(key, version, *content, member, cover).await?)))
        }
    }

    async fn record_end(
        &self,
        ordered: &Ordered,
        encrypted: Option<EncryptedCopy>,
        failure: Option<String>,
    ) -> Result<(), Reason> {
        let Ordered { entry: (key, _), content, member, order, was_stored } = ordered;
        let member = *member;

        let updated = self.update(key, |version, batch| {
            let id = version.id;
            // The order may have been withdrawn meanwhile, or the owner may have asked for a readable copy.
            let Ok(Some(current)) = ORDERS.get(self.records(), &(id, member)) else { return };
            let is_current = current.automatic_ms.is_some() == order.automatic_ms.is_some();

            if failure.is_none() {
                version.note_stored(member);
                version.set_keeper(member, encrypted);
                version.copied_bytes += order.automatic_ms.map_or(0, |_| content.size_bytes);
                ORDERS.set(batch, &(id, member), (!is_current).then_some(&current));
                self.buy(batch, key, id, member);
            } else if is_current {
                ORDERS.put(batch, &(id, member), &Order { failure, ..current });
                DROPS.delete(batch, &(member, id));
                if !was_stored {
                    drop_incomplete(version, batch, member);
                }
            }
        });
        updated.await.map(drop)
    }
}
