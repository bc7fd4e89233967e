//! An output that is a named pipe. What the command writes to it goes to the region's store, and takes no scratch space.
//! The snapshot of a volume is sent this way.

use crate::program::Setting;
use crate::program::store::GatewayStore;
use crate::proto;
use adapter_contract::chunks::{CHUNKS_VARIABLE, Part, PartName};
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::role::RunRole;
use adapter_files::delivery::adapter_error;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::stat::Mode;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;

/// The output for the gateway, with its descriptor.
pub(super) type SentOutput = (proto::OutputFound, PathBuf);

/// Dropping it ends the transfer, and deletes the pipe.
pub(super) struct StreamedOutput {
    /// Among the order's outputs.
    pub index: usize,
    path: PathBuf,
    /// Both ends of the pipe. While this is open, the stream does not end, and the command gets no SIGPIPE.
    pipe: Option<File>,
    is_cancelled: Arc<AtomicBool>,
    result: mpsc::Receiver<io::Result<SentOutput>>,
}

impl StreamedOutput {
    /// Creates the pipe and starts to read it, if the order asks for one and can have it.
    pub fn start(setting: &Setting, order: &proto::Order) -> io::Result<Option<Self>> {
        let Some(index) = index_of(order) else { return Ok(None) };
        let path = setting.folder().join("work").join(&order.outputs[index].path);
        nix::unistd::mkfifo(path.as_path(), Mode::S_IRUSR | Mode::S_IWUSR)?;
        let pipe = File::options().read(true).write(true).open(&path)?;

        let is_cancelled = Arc::new(AtomicBool::new(false));
        let transfer = PipeTransfer {
            store: Arc::clone(&setting.store),
            reader: File::open(&path)?,
            index,
            bytes_max: order.output_bytes_max,
            descriptor_path: setting.folder().join("streamed-output"),
            is_cancelled: Arc::clone(&is_cancelled),
        };
        let (sender, result) = mpsc::channel(1);
        std::thread::Builder::new().spawn(move || drop(sender.try_send(transfer.run())))?;

        Ok(Some(Self { index, path, pipe: Some(pipe), is_cancelled, result }))
    }

    /// Sends the rest. Call this once all processes of the command have ended.
    pub async fn finish(mut self) -> Result<SentOutput, Reason> {
        self.pipe.take();
        match self.result.recv().await {
            Some(result) => result.map_err(reason_of),
            None => Err(Reason::new(ReasonCode::Internal, "the transfer of an output ended without a result")),
        }
    }
}

impl Drop for StreamedOutput {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Waits for the transfer to fail while the command runs. `None` if there is none, or its failure was returned before.
pub(super) async fn failure(output: Option<&mut StreamedOutput>) -> Option<Reason> {
    output?.result.recv().await?.err().map(reason_of)
}

fn index_of(order: &proto::Order) -> Option<usize> {
    let is_gang = order.env.get(RANKS_VARIABLE).is_some_and(|ranks| ranks != "1");
    if is_gang || !order.env.contains_key(CHUNKS_VARIABLE) {
        return None;
    }

    let RunRole::Snapshot { streamed_output } = RunRole::from(order.role.clone()?) else { return None };
    let name = streamed_output.filter(|name| !name.contains('/'))?;
    order.outputs.iter().position(|output| output.path == name)
}

fn reason_of(error: io::Error) -> Reason {
    let reason = adapter_error(error).reason;
    Reason::new(reason.code, format!("failed to send an output: {}", reason.detail))
}

struct PipeTransfer {
    store: Arc<GatewayStore>,
    reader: File,
    index: usize,
    bytes_max: u64,
    descriptor_path: PathBuf,
    is_cancelled: Arc<AtomicBool>,
}

impl PipeTransfer {
    /// Blocking.
    fn run(self) -> io::Result<SentOutput> {
        let part = Part { rank: 0, name: PartName::Output(self.index) };
        let mut content = self.reader.take(self.bytes_max.saturating_add(1));
        let descriptor = self.store.send_stream(&mut content, part, &self.is_cancelled)?;
        if content.limit() == 0 {
            let why = format!("it has more than {} bytes (`adapters.desk.output_bytes_max`)", self.bytes_max);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
        }

        let (digest, size_bytes) = descriptor.write(&self.descriptor_path)?;
        let found = proto::OutputFound {
            index: self.index as u32,
            digest: digest.0.to_vec(),
            size_bytes,
            ..Default::default()
        };
        Ok((found, self.descriptor_path))
    }
}
