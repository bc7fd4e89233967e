//! The home's side of encrypted copies. A region that gets a copy without the owner's order is a *keeper*, and cannot
//! read it.
//!
//! To its keeper, such a copy is a dataset like any other, whose files are the parts of `node_artifacts::SealedCopy`. A
//! region with a readable copy encrypts it (`sealing`), and only the home opens it. So a run never reads a keeper's copy,
//! and waits while the home restores the last one.
//!
//! Keys follow from the home's `keys/artifacts.key`. The keeper also stores an encrypted *note*, from which a home whose
//! backup is older than the copy learns all that it needs to open it. For a home without a backup, see `trustees`.

use crate::catalogue::Entry;
use crate::egress::Cover;
use crate::protocol::{Access, Grant, SEAL, Seal, SealStatus, ticket};
use crate::rows::{Content, EncryptedCopy, Encryption, Keeper, ORDERS, Version, VersionKey};
use crate::{Datasets, failed};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use data_encoding::BASE64;
use node_artifacts::SealKey;
use serde::{Deserialize, Serialize};

/// What a keeper stores for the home, encrypted.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note {
    id: TaskId,
    pub dataset: VersionKey,
    pub content: Content,
    pub copy: EncryptedCopy,
}

impl Note {
    /// `None` unless `text` is a note for the version `id` under `key`.
    pub fn open(text: &str, id: TaskId, key: &SealKey) -> Option<Self> {
        let note = key.decrypt(BASE64.decode(text.as_bytes()).ok()?).ok()?;
        serde_json::from_slice(&note).ok().filter(|note: &Self| note.id == id)
    }
}

impl Version {
    pub fn is_keeper(&self, member: MemberId) -> bool {
        self.keepers.iter().any(|keeper| keeper.member == member)
    }

    /// The encrypted copy that `member` has completed.
    pub fn encrypted_in(&self, member: MemberId) -> Option<&EncryptedCopy> {
        self.keepers.iter().find(|keeper| keeper.member == member)?.copy.as_ref()
    }

    /// The regions with a whole copy that they can read.
    pub fn readable_in(&self) -> Vec<MemberId> {
        self.stored_in.iter().copied().filter(|member| self.encrypted_in(*member).is_none()).collect()
    }

    /// Whether an automatic order for `member` is for ciphertext. The repair of a readable copy is not.
    pub fn gets_ciphertext(&self, member: MemberId, home: MemberId) -> bool {
        let has_had_copy = self.stored_in.contains(&member) || self.lost_in.contains(&member);
        member != home && (self.is_keeper(member) || !has_had_copy)
    }

    /// The keepers whose readable copy can be replaced now, because another region has one too.
    pub fn exposed_in(&self, home: MemberId) -> Vec<MemberId> {
        let (exposed, others): (Vec<_>, Vec<_>) =
            self.readable_in().into_iter().partition(|member| self.gets_ciphertext(*member, home));
        if others.is_empty() { Vec::new() } else { exposed }
    }

    /// Records that `member` is to get ciphertext.
    pub fn add_keeper(&mut self, member: MemberId) {
        if !self.is_keeper(member) {
            self.keepers.push(Keeper { member, copy: None });
        }
    }

    /// Records the copy of `member` as `encrypted`, or else that it is no keeper.
    pub fn set_keeper(&mut self, member: MemberId, encrypted: Option<EncryptedCopy>) {
        self.keepers.retain(|keeper| keeper.member != member);
        self.keepers.extend(encrypted.map(|copy| Keeper { member, copy: Some(copy) }));
    }

    /// Whether `member` may have files of it in its store or its caches.
    pub fn is_known_to(&self, member: MemberId) -> bool {
        self.readers.contains(&member) || self.readable_in().contains(&member) || !self.is_keeper(member)
    }

    /// What a deletion in `member` names. With the real digest, a keeper could test guesses about the content.
    pub fn content_for(&self, member: MemberId) -> Option<Content> {
        let stand_in = Content { digest: ContentDigest::of(&self.id.0), size_bytes: 0 };
        self.content.map(|content| if self.is_known_to(member) { content } else { stand_in })
    }
}

impl Datasets {
    /// What `keeper` is sent with `copy`, in place of the dataset's name.
    pub(crate) fn encryption_of(
        &self,
        (key, version): &Entry,
        keeper: MemberId,
        content: Content,
        copy: EncryptedCopy,
    ) -> Encryption {
        let note = Note { id: version.id, dataset: key.clone(), content, copy };
        let note = serde_json::to_vec(&note).expect("a note has only plain fields");
        Encryption { note: BASE64.encode(&self.note_key(keeper).encrypt(&note)), plain_bytes: content.size_bytes }
    }

    /// Lets `reader` fetch the encrypted copy of other keepers. Returns it with those that have it, and whether another
    /// may respond later.
    async fn grant_ciphertext(
        &self,
        version: &Version,
        reader: MemberId,
    ) -> (Option<(EncryptedCopy, Vec<MemberId>)>, bool) {
        let mut keepers = version.stored_in.clone();
        keepers.retain(|member| *member != reader && version.encrypted_in(*member).is_some());
        let (mut sources, may_recover) = self.grant_all(version, keepers, reader, 0).await;

        let copy = sources.first().and_then(|first| version.encrypted_in(*first));
        sources.retain(|member| version.encrypted_in(*member) == copy);
        (copy.cloned().map(|copy| (copy, sources)), may_recover)
    }

    /// Completes an `access` without a readable source from the keepers' copies. Returns whether a keeper may respond later.
    ///
    /// # Errors
    /// `waiting_for_inputs` for another reader than the home, which restores the version meanwhile.
    pub(crate) async fn fall_back_to_keepers(
        &self,
        (key, version): (&VersionKey, &Version),
        reader: MemberId,
        access: &mut Access,
    ) -> Result<bool, Reason> {
        let (granted, may_recover) = self.grant_ciphertext(version, self.me).await;
        let Some((copy, sources)) = granted else { return Ok(may_recover) };
        if reader == self.me {
            access.encrypted = Some(copy);
            access.sources = sources;
            return Ok(may_recover);
        }

        let order = ORDERS.get(self.records(), &(version.id, self.me)).map_err(failed)?;
        let refusal = self.copy_home(&(key.clone(), version.clone())).await.err().map(|error| error.detail);
        let failure = refusal.or(order.and_then(|order| order.failure));

        let mut why = format!("{} must first restore it from its encrypted copy", self.region(self.me));
        why.extend(failure.map(|failure| format!("; that has failed: {failure}")));
        Err(Reason::new(ReasonCode::WaitingForInputs, why))
    }

    /// Has `source` encrypt its copy for `keeper`. `None` if that copy is gone.
    async fn seal_at(
        &self,
        (key, version): &Entry,
        source: MemberId,
        keeper: MemberId,
        cover: Cover,
    ) -> Result<Option<EncryptedCopy>, Reason> {
        // One key lets a project's versions share their chunks. Another region gets one that opens only what it has anyway.
        let mut copy_key = self.store().seal_key(&format!("datasets of {}", key.0));
        if source != self.me {
            copy_key = copy_key.derive(&format!("{} in {source}", version.id));
        }

        let bought = self.buy_egress(key, version, keeper, cover).await?;
        let grant = Grant { id: version.id, reader: keeper, egress: Some(bought) };
        let status = self.parts.mesh.call(SEAL, source, &Seal { grant, key: copy_key.clone() }).await;

        match status.map_err(|error| Reason::new(ReasonCode::PeerUnreachable, error.to_string()))? {
            SealStatus::Offered(content) => Ok(Some(EncryptedCopy { content, key: copy_key })),
            SealStatus::Running => {
                Err(Reason::new(ReasonCode::Busy, format!("{} is encrypting it", self.region(source))))
            }
            SealStatus::Gone => {
                self.check_copies_in(source);
                Ok(None)
            }
        }
    }

    /// Lets `keeper` fetch an encrypted copy, and returns that with its sources. `None` if no other copy is left.
    pub(crate) async fn offer_ciphertext(
        &self,
        entry: &Entry,
        keeper: MemberId,
        cover: Cover,
    ) -> Result<Option<(EncryptedCopy, Access)>, Reason> {
        let (key, version) = entry;
        let project = self.project_for(keeper, &key.0)?;
        let with_access = |copy: EncryptedCopy, sources: Vec<MemberId>| {
            let ticket = ticket(self.me, version.id, keeper);
            let access = Access { content: copy.content, ticket, sources, project: project.clone(), encrypted: None };
            Ok(Some((copy, access)))
        };

        if version.stored_in.contains(&self.me)
            && let Some(copy) = self.seal_at(entry, self.me, keeper, cover).await?
        {
            return with_access(copy, vec![self.me]);
        }

        let (granted, mut may_recover) = self.grant_ciphertext(version, keeper).await;
        if let Some((copy, sources)) = granted {
            return with_access(copy, sources);
        }

        for source in version.readable_in().into_iter().filter(|source| ![self.me, keeper].contains(source)) {
            if !self.is_reachable(source) {
                may_recover |= !self.has_left(source);
            } else if let Some(copy) = self.seal_at(entry, source, keeper, cover).await? {
                return with_access(copy, vec![source]);
            }
        }
        if may_recover { Err(self.unreachable_copies(version)) } else { Ok(None) }
    }
}
