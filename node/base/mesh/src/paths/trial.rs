//! Measures a path by sending padding over one stream.
//!
//! The receiver ends the trial and reports the rate, because the sender cannot see what still waits in buffers. The
//! sender reads the loss from its socket. For the other direction, a node asks the member to be the sender.

use super::{Way, udp};
use crate::bulk::{self, BulkStream};
use crate::core::Core;
use crate::direct::{self, Purpose};
use crate::link::Link;
use crate::transport::{self, TcpStatistics};
use crate::{CallError, Endpoint, MeshHandle};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};

/// The limits of a trial, whatever a member asks for.
const BYTES_MAX: u64 = 64 << 20;
const DURATION_MAX: Duration = Duration::from_secs(3);
/// How long either side waits for the other, in addition to the trial's duration.
const TIMEOUT: Duration = Duration::from_secs(5);
const BLOCK_BYTES: usize = 16 << 10;

const TRIAL: Endpoint<Request, Sent> = Endpoint::new("mesh.trial").timeout(Duration::from_secs(20));
const BURST: Endpoint<(), Option<udp::Burst>> = Endpoint::new("mesh.burst");

/// A trial ends at the first of its limits.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub bytes_max: u64,
    pub duration_ms: u64,
}

impl Trial {
    fn bytes_max(self) -> u64 {
        self.bytes_max.min(BYTES_MAX)
    }

    fn duration(self) -> Duration {
        Duration::from_millis(self.duration_ms).min(DURATION_MAX)
    }
}

/// What a trial is sent over.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Candidate {
    Control,
    Direct(Way),
}

#[derive(Serialize, Deserialize)]
struct Request {
    candidate: Candidate,
    trial: Trial,
}

/// The sender's result.
#[derive(Serialize, Deserialize)]
pub(super) struct Sent {
    pub bytes_per_second: u64,
    /// The share of segments that were sent again; `None` if the stream has no socket of its own.
    pub loss: Option<f64>,
    pub congestion_control: Option<String>,
    pub is_proxied: bool,
    /// The time from the first write to the receiver's first byte.
    pub rtt_ms: f64,
}

/// The share of round trips that lose a packet, which is what a burst of UDP measures.
pub(super) fn round_trip_loss(sent: &Sent, received: &Sent) -> Option<f64> {
    Some(1.0 - (1.0 - sent.loss?) * (1.0 - received.loss?.clamp(0.0, 1.0)))
}

pub(crate) fn serve(mesh: &MeshHandle) {
    mesh.serve(TRIAL, Arc::downgrade(&mesh.core), |core, from, request| async move {
        let (core, link) = Core::caller(&core, from)?;
        let _permit = link.trial_permits.acquire().await;
        send(&core, &link, request.candidate, request.trial).await.map_err(|error| error.to_string())
    });
    mesh.serve(BURST, Arc::downgrade(&mesh.core), |core, from, ()| async move {
        let (core, link) = Core::caller(&core, from)?;
        let _permit = link.trial_permits.acquire().await;
        Ok(udp::measure_member(&core, &link).await)
    });
}

/// Asks the member to measure its UDP path to this node.
pub(super) async fn request_burst(core: &Arc<Core>, link: &Link) -> Option<udp::Burst> {
    MeshHandle::of(core).call(BURST, link.member, &()).await.ok().flatten()
}

/// Asks the member to send over the same path as `candidate`, which is named from this node's side.
pub(super) async fn request(core: &Arc<Core>, link: &Link, candidate: Candidate, trial: Trial) -> io::Result<Sent> {
    let candidate = match candidate {
        Candidate::Direct(Way::Dial) => Candidate::Direct(Way::Callback),
        Candidate::Direct(Way::Callback) => Candidate::Direct(Way::Dial),
        symmetric => symmetric,
    };
    MeshHandle::of(core).call(TRIAL, link.member, &Request { candidate, trial }).await.map_err(|error| match error {
        CallError::Refused { message, .. } => io::Error::other(message),
        other => io::Error::other(other),
    })
}

/// Sends to the member over `candidate`.
pub(super) async fn send(core: &Arc<Core>, link: &Link, candidate: Candidate, trial: Trial) -> io::Result<Sent> {
    let header = Purpose::Trial(trial).to_header();
    let (mut stream, is_proxied) = match candidate {
        Candidate::Control => (bulk::open(core, link.member, header).await.map_err(io::Error::other)?, false),
        Candidate::Direct(way) => direct::open_by(core, link, way, &header).await?,
    };
    // Otherwise megabytes would still be sent after the trial, and count as delivered.
    stream.tcp().into_iter().for_each(transport::limit_unsent);

    let mut written_bytes = 0;
    let exchanged = timeout(trial.duration() + TIMEOUT, exchange(&mut stream, trial, &mut written_bytes)).await;
    let (rtt, bytes_per_second) = exchanged.map_err(|_| io::Error::other("it connects, but then stalls"))??;

    // The first leg of a forwarded connection says little of the whole.
    let socket = stream.tcp().filter(|_| candidate != Candidate::Direct(Way::Forward));
    let loss = socket.and_then(TcpStatistics::of).map(|statistics| {
        let again = f64::from(statistics.retransmitted_segments);
        again / (again + written_bytes as f64 / f64::from(statistics.segment_bytes.max(1)))
    });
    let congestion_control = stream.tcp().and_then(transport::congestion_control_of);
    Ok(Sent { bytes_per_second, loss, congestion_control, is_proxied, rtt_ms: rtt.as_secs_f64() * 1e3 })
}

/// One byte is echoed, then padding is sent until the rate comes back.
async fn exchange(stream: &mut BulkStream, trial: Trial, written_bytes: &mut u64) -> io::Result<(Duration, u64)> {
    let began = Instant::now();
    stream.write_u8(0).await?;
    stream.flush().await?;
    stream.read_u8().await?;
    let rtt = began.elapsed();

    let (mut reader, mut writer) = tokio::io::split(stream);
    let pad = async {
        while *written_bytes < trial.bytes_max() {
            writer.write_all(&[0; BLOCK_BYTES]).await?;
            *written_bytes += BLOCK_BYTES as u64;
        }
        writer.flush().await?;
        std::future::pending().await
    };
    let rate = tokio::select! {
        biased;
        rate = reader.read_u64() => rate,
        failed = pad => failed,
    };
    Ok((rtt, rate?))
}

/// The receiver's side. The rate is that of the second half, which leaves out most of the slow start.
pub(crate) async fn receive(trial: Trial, mut stream: BulkStream) -> io::Result<()> {
    let echo = timeout(TIMEOUT, stream.read_u8()).await??;
    stream.write_u8(echo).await?;
    stream.flush().await?;

    let mut block = vec![0; BLOCK_BYTES];
    timeout(TIMEOUT, stream.read_u8()).await??;
    let began = Instant::now();
    let mut received_bytes = 1;
    let mut half = (began, 0);

    while received_bytes < trial.bytes_max()
        && began.elapsed() < trial.duration()
        && let Ok(count) = timeout_at(began + trial.duration(), stream.read(&mut block)).await
    {
        match count? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => received_bytes += count as u64,
        }
        if received_bytes <= trial.bytes_max() / 2 && began.elapsed() <= trial.duration() / 2 {
            half = (Instant::now(), received_bytes);
        }
    }

    let (half_at, half_bytes) = half;
    let rate = (received_bytes - half_bytes) as f64 / half_at.elapsed().as_secs_f64().max(1e-4);
    stream.write_u64(rate as u64).await?;
    stream.flush().await?;

    // Closing a socket with unread data resets it, which may discard the response.
    timeout(TIMEOUT, tokio::io::copy(&mut stream.take(trial.bytes_max()), &mut tokio::io::sink())).await??;
    Ok(())
}

#[cfg(test)]
golden::calls!(TRIAL, BURST);
