//! The runner's access to the region's store, through whichever connection to the gateway is the latest.

use super::transfers::Progress;
use crate::proto;
use adapter_contract::chunks::{Part, PartName, Restore, STORE_MESSAGE_BYTES_MAX, StoreLink, StoreMessage};
use adapter_contract::job::CheckpointFound;
use adapter_contract::sync::lock;
use adapter_files::delivery::{self, Descriptor, Header, Interruptible, Outage, restore};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::Request;
use tonic::transport::Channel;

/// The store may have to evict, or to wait for its standby.
const CALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause once the store has refused a part [`REFUSALS_MAX`] times.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
/// A restart of the node during a transfer looks like one refusal.
const REFUSALS_MAX: u32 = 3;
/// The pause between a rank's polls while its latest checkpoint is not requested.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct GatewayStore {
    run: String,
    rank: u32,
    token: String,
    connection: Mutex<Option<(Channel, Handle)>>,
}

impl StoreLink for GatewayStore {
    fn call(&self, StoreMessage { head, body }: StoreMessage) -> io::Result<StoreMessage> {
        let (channel, runtime) = lock(&self.connection).clone().ok_or(io::ErrorKind::NotConnected)?;
        let request = self.request(proto::StoreCall { run: self.run.clone(), rank: self.rank, head, body })?;

        let (sender, reply) = mpsc::channel();
        let call = runtime.spawn(async move {
            let client = proto::run_chunks_client::RunChunksClient::new(channel);
            let reply = client.max_decoding_message_size(STORE_MESSAGE_BYTES_MAX).call_store(request).await;
            let _ = sender.send(reply);
        });
        let reply = reply.recv_timeout(CALL_TIMEOUT).inspect_err(|_| call.abort()).map_err(io::Error::other)?;

        let reply = reply.map_err(|status| io::Error::other(super::link::text(status)))?.into_inner();
        Ok(StoreMessage { head: reply.head, body: reply.body })
    }
}

impl GatewayStore {
    pub fn new(run: String, rank: u32, token: String) -> Arc<Self> {
        Arc::new(Self { run, rank, token, connection: Mutex::default() })
    }

    pub fn connected(&self, channel: Channel) {
        *lock(&self.connection) = Some((channel, Handle::current()));
    }

    fn request<T>(&self, message: T) -> io::Result<Request<T>> {
        let mut request = Request::new(message);
        let bearer = format!("Bearer {}", self.token).parse();
        request.metadata_mut().insert("authorization", bearer.map_err(|_| io::Error::other("the token is invalid"))?);
        Ok(request)
    }

    /// Restores a checkpoint into the folder `into` of the runner's `folder`, and outlasts a stop of the node. Blocking.
    pub fn restore(
        self: &Arc<Self>,
        folder: &Path,
        into: &str,
        checkpoint: &Restore,
        shared: Option<&super::shared::SharedFolder>,
        is_cancelled: &Arc<AtomicBool>,
    ) -> io::Result<()> {
        let staging = folder.join("restored");
        let link = Interruptible { link: self.clone(), is_cancelled: Arc::clone(is_cancelled) };

        let mut outage = Outage::default();
        let mut began = Instant::now();
        while let Err(error) = restore::stage(&staging, self.rank, checkpoint, &link) {
            let is_late = outage.note_failure(began, Instant::now(), super::ORDER_WITHIN) > super::ORDER_WITHIN;
            if is_late || delivery::is_lasting(&error) || is_cancelled.load(Ordering::Relaxed) {
                return Err(error);
            }
            std::thread::sleep(RETRY_PAUSE);
            began = Instant::now();
        }

        if let Some(shared) = shared.filter(|shared| shared.is_first) {
            shared.run.take_staged(&staging)?;
        }
        restore::adopt(&staging, &folder.join("work"), into, folder, None).map(drop)
    }

    /// Sends a file that can be read only once, and outlasts a stop of the node. Blocking.
    pub fn send_stream(
        self: &Arc<Self>,
        content: &mut dyn io::Read,
        part: Part,
        is_cancelled: &Arc<AtomicBool>,
    ) -> io::Result<Descriptor> {
        let link = Interruptible { link: self.clone(), is_cancelled: Arc::clone(is_cancelled) };

        delivery::send_stream(content, part, &link, &|attempt| {
            let mut refusals = 0;
            while let Err(error) = attempt() {
                refusals += u32::from(delivery::is_lasting(&error));
                if refusals >= REFUSALS_MAX || is_cancelled.load(Ordering::Relaxed) {
                    return Err(error);
                }
                std::thread::sleep(RETRY_PAUSE);
            }
            Ok(())
        })
    }

    /// Sends the chunks of `file`, if that is a descriptor. Its spool is in `spools`.
    async fn send(self: &Arc<Self>, spools: &Path, file: &Path) -> io::Result<()> {
        for part in parts_of(file)? {
            self.send_part(spools, part).await?;
        }
        Ok(())
    }

    async fn send_part(self: &Arc<Self>, spools: &Path, part: Part) -> io::Result<()> {
        let store = Arc::clone(self);
        let spools = spools.to_owned();
        tokio::task::spawn_blocking(move || delivery::send(&spools, part, store.as_ref())).await?
    }

    /// Delivers the latest of the checkpoints `saved`, and passes it to `delivered`. Returns once no more will come.
    pub async fn send_checkpoints(
        self: Arc<Self>,
        folder: PathBuf,
        mut saved: watch::Receiver<Option<CheckpointFound>>,
        progress: Progress,
        delivered: impl Fn(CheckpointFound),
    ) -> io::Result<()> {
        while saved.changed().await.is_ok() {
            let mut refusals = 0;
            loop {
                let Some(found) = saved.borrow_and_update().clone() else { break };
                let is_last = saved.has_changed().is_err();
                let Err(error) = self.send(&folder, &found.source).await else {
                    delivered(found);
                    break;
                };

                refusals += u32::from(delivery::is_lasting(&error));
                if refusals < REFUSALS_MAX || !delivery::is_lasting(&error) {
                    tokio::time::sleep(RETRY_PAUSE).await;
                } else if is_last {
                    return Err(error);
                } else {
                    progress.send_replace(format!("failed to save the checkpoint: {error}"));
                    let _ = tokio::time::timeout(REFUSED_PAUSE, saved.changed()).await;
                }
            }
            if refusals >= REFUSALS_MAX {
                progress.send_replace(String::new());
            }
        }
        Ok(())
    }

    /// Delivers those of a rank's checkpoints `saved` that the node requests, and the last one. Returns once no more
    /// will come.
    pub async fn send_requested_checkpoints(
        self: Arc<Self>,
        folder: PathBuf,
        mut saved: watch::Receiver<Option<CheckpointFound>>,
    ) -> io::Result<()> {
        let mut poll = proto::DeliveryPoll { run: self.run.clone(), rank: self.rank, ..Default::default() };
        let mut refusals_of_last = 0;

        while saved.changed().await.is_ok() {
            loop {
                let Ok(wanted) = self.poll_delivery(&poll).await else {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                };
                poll.refused = 0;

                let is_last = saved.has_changed().is_err();
                let latest = saved.borrow_and_update().as_ref().map_or(0, |found| found.sequence);
                if latest <= poll.delivered {
                    break;
                }
                let sequence = if is_last { latest } else { wanted };
                if sequence <= poll.delivered {
                    let _ = tokio::time::timeout(POLL_INTERVAL, saved.changed()).await;
                    continue;
                }

                let part = Part { rank: self.rank, name: PartName::Checkpoint(sequence) };
                match self.send_part(&folder, part).await {
                    Ok(()) => poll.delivered = sequence,
                    Err(error) if delivery::is_lasting(&error) && !is_last => {
                        let reason = delivery::adapter_error(error).reason;
                        poll.refused = sequence;
                        reason.code.code().clone_into(&mut poll.reason_code);
                        poll.reason_detail = reason.detail;
                    }
                    Err(error) => {
                        refusals_of_last += u32::from(delivery::is_lasting(&error));
                        if refusals_of_last >= REFUSALS_MAX {
                            return Err(error);
                        }
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the checkpoint that the node requests, or 0.
    async fn poll_delivery(&self, poll: &proto::DeliveryPoll) -> io::Result<u64> {
        let (channel, _) = lock(&self.connection).clone().ok_or(io::ErrorKind::NotConnected)?;
        let mut client = proto::run_chunks_client::RunChunksClient::new(channel);
        let request = self.request(poll.clone())?;

        let reply = tokio::time::timeout(POLL_TIMEOUT, client.poll_delivery(request)).await?;
        Ok(reply.map_err(io::Error::other)?.into_inner().sequence)
    }

    /// Delivers an output. Waits for space in the store, except for the files left behind.
    pub async fn send_output(self: &Arc<Self>, spools: &Path, file: &Path, progress: &Progress) -> io::Result<()> {
        let may_wait = parts_of(file)?.iter().all(|part| part.name != PartName::LeftBehind);
        let mut refusals = 0;
        while let Err(error) = self.send(spools, file).await {
            refusals += u32::from(delivery::is_lasting(&error));
            if refusals < REFUSALS_MAX || !delivery::is_lasting(&error) {
                tokio::time::sleep(RETRY_PAUSE).await;
            } else if may_wait && error.kind() == io::ErrorKind::StorageFull {
                progress
                    .send_replace(format!("the results are kept until the provider's operator frees space: {error}"));
                tokio::time::sleep(REFUSED_PAUSE).await;
            } else {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn parts_of(file: &Path) -> io::Result<Vec<Part>> {
    Ok(Header::read(file)?.unwrap_or_default().parts)
}
