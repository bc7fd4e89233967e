//! Carries IP packets between TUN devices, with a constant delay.

use super::namespace::within;
use anyhow::{Context as _, ensure};
use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::{Duration, Instant};

/// How soon an idle wire notices a new device, or that it was dropped.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// A busy device yields to the others after this many packets.
const BATCH_PACKETS: usize = 64;
/// More than a device's MTU.
const BUFFER_BYTES: usize = 2048;

/// A switch with a delay. It runs on a thread of its own, which ends when this is dropped.
pub struct Wire {
    new_ports: Sender<Port>,
}

struct Port {
    device: File,
    prefixes: Vec<Vec<u8>>,
}

struct Packet {
    due: Instant,
    bytes: Vec<u8>,
}

impl Wire {
    /// A wire without devices.
    pub fn new(round_trip: Duration) -> Self {
        let (new_ports, receiver) = channel();
        std::thread::spawn(move || forward(&receiver, round_trip / 2));
        Self { new_ports }
    }

    /// Creates the device `name` in the network namespace at `namespace`. It receives the packets whose destination
    /// address begins with the octets of one of `prefixes`. The caller brings it up.
    pub fn attach(&self, namespace: &Path, name: &str, prefixes: Vec<Vec<u8>>) -> anyhow::Result<()> {
        let device = within(namespace, || create_tun(name))?;
        self.new_ports.send(Port { device, prefixes }).context("the wire has stopped")
    }
}

#[allow(unsafe_code, reason = "TUNSETIFF has no safe wrapper")]
fn create_tun(name: &str) -> anyhow::Result<File> {
    ensure!(name.len() < libc::IFNAMSIZ, "the device name {name} is too long");
    let device = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun");
    let device = device.context("opening /dev/net/tun")?;

    // A `struct ifreq` begins with the name, and the flags follow.
    let flags = (libc::IFF_TUN | libc::IFF_NO_PI) as u16;
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());

    // SAFETY: the descriptor is open, and the kernel reads and writes at most one `ifreq` at the pointer.
    let status = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
    Errno::result(status).with_context(|| format!("creating the TUN device {name}"))?;
    Ok(device)
}

fn forward(new_ports: &Receiver<Port>, delay: Duration) {
    let mut ports = Vec::new();
    let mut in_flight = VecDeque::<Packet>::new();
    loop {
        match new_ports.try_recv() {
            Ok(port) => ports.push(port),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return,
        }

        let next_due = in_flight.front().map(|packet| packet.due.saturating_duration_since(Instant::now()));
        wait_for_packets(&ports, next_due.unwrap_or(IDLE_TIMEOUT));

        // Reading fails once a device has been deleted.
        let due = Instant::now() + delay;
        ports.retain(|port| receive(port, due, &mut in_flight).is_ok());

        let now = Instant::now();
        while in_flight.front().is_some_and(|packet| packet.due <= now) {
            if let Some(packet) = in_flight.pop_front() {
                deliver(&ports, &packet.bytes);
            }
        }
    }
}

fn wait_for_packets(ports: &[Port], timeout: Duration) {
    let mut devices: Vec<_> = ports.iter().map(|port| PollFd::new(port.device.as_fd(), PollFlags::POLLIN)).collect();
    let timeout_ms = u16::try_from(timeout.as_micros().div_ceil(1000)).unwrap_or(u16::MAX);

    // An interrupted wait only makes the caller's loop turn once more.
    let _ = poll(&mut devices, PollTimeout::from(timeout_ms));
}

fn receive(port: &Port, due: Instant, in_flight: &mut VecDeque<Packet>) -> std::io::Result<()> {
    let mut buffer = [0; BUFFER_BYTES];
    for _ in 0..BATCH_PACKETS {
        match (&port.device).read(&mut buffer) {
            Ok(length) => in_flight.push_back(Packet { due, bytes: buffer[..length].to_vec() }),
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A packet is lost if no device has its destination, or if that device is down.
fn deliver(ports: &[Port], packet: &[u8]) {
    let Some(address) = destination(packet) else { return };
    if let Some(port) = ports.iter().find(|port| port.prefixes.iter().any(|prefix| address.starts_with(prefix))) {
        let _ = (&port.device).write(packet);
    }
}

fn destination(packet: &[u8]) -> Option<&[u8]> {
    match packet.first()? >> 4 {
        4 => packet.get(16..20),
        6 => packet.get(24..40),
        _ => None,
    }
}
