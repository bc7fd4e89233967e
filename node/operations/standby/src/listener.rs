//! Accepts the other node's connections, each on a thread of its own.

use crate::control::{Message, Refusal};
use crate::link::{Link, Purpose, Secret};
use crate::service::Standby;
use crate::stream::{self, Begin, Response};
use adapter_contract::sync::lock;
use consensus_registry::pair::{Input, Mode};
use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// With more unfinished handshakes, the oldest is closed. Idle callers therefore cannot keep the other node out.
const HANDSHAKES_MAX: usize = 32;
/// A connection without heartbeats is closed after this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The stream that a standby applies.
#[derive(Default)]
pub(crate) struct Inbound {
    /// The newest stream's connection.
    newest: Mutex<Option<Arc<TcpStream>>>,
    /// Held while a stream may change the data folder.
    pub applying: Mutex<()>,
}

impl Inbound {
    fn replace(&self, socket: Option<Arc<TcpStream>>) {
        if let Some(older) = std::mem::replace(&mut *lock(&self.newest), socket) {
            let _ = older.shutdown(Shutdown::Both);
        }
    }

    /// Ends the stream, and blocks until it has closed the records.
    pub fn close(&self) {
        self.replace(None);
        drop(lock(&self.applying));
    }
}

/// Accepts connections, on this thread and for good.
pub(crate) fn run(standby: &Standby, listener: &TcpListener) -> io::Result<()> {
    let mut handshakes: VecDeque<Weak<TcpStream>> = VecDeque::new();
    loop {
        let accepted = listener.accept().and_then(|(socket, from)| Ok((Arc::new(socket.try_clone()?), socket, from)));
        let Ok((handshake, socket, from)) = accepted else {
            // The process is out of file descriptors, or the caller has left.
            std::thread::sleep(Duration::from_millis(100));
            continue;
        };
        handshakes.retain(|handshake| handshake.strong_count() > 0);
        if handshakes.len() >= HANDSHAKES_MAX
            && let Some(oldest) = handshakes.pop_front().and_then(|oldest| oldest.upgrade())
        {
            let _ = oldest.shutdown(Shutdown::Both);
        }
        handshakes.push_back(Arc::downgrade(&handshake));
        let standby = standby.clone();
        let serve = move || {
            let accepted = Link::accept(socket, |purpose| standby.secret_for(purpose));
            drop(handshake);
            let served = accepted.and_then(|(mut link, purpose, secret)| match purpose {
                Purpose::Control => serve_control(&standby, &mut link, &secret),
                Purpose::Stream => serve_stream(&standby, &mut link),
                Purpose::Invited | Purpose::Unattended => crate::join::serve(&standby, &mut link, purpose, &secret),
            });
            if let Err(error) = served {
                tracing::debug!(%from, %error, "a connection to the standby listener ended");
            }
        };
        if let Err(error) = std::thread::Builder::new().name("standby-link".to_owned()).spawn(serve) {
            tracing::warn!(%error, "failed to start a thread for the other node's connection");
        }
    }
}

fn serve_control(standby: &Standby, link: &mut Link, secret: &Secret) -> io::Result<()> {
    let driver = &standby.0.driver;
    link.set_timeout(IDLE_TIMEOUT)?;
    loop {
        let (message, _) = link.receive()?;
        if standby.secret_for(Purpose::Control).as_ref() != Some(secret) {
            return Ok(());
        }
        let refusal: Refusal = match message {
            Message::Heartbeat { heartbeat, node } => driver.drive(|core, now| {
                if core.pair.state().peer() == Some(heartbeat.sender()) && core.stored.peer.as_ref() != Some(&node) {
                    core.stored.peer = Some(node);
                    driver.save(core);
                }
                core.pair.handle(now, Input::Heartbeat(heartbeat));
                None
            }),
            Message::Switch { force } => standby.switch_blocking(force).err(),
            Message::Removed => driver.drive(|core, _| {
                if !core.pair.state().is_active() {
                    core.stored.is_removed = true;
                    driver.save(core);
                    driver.fail(crate::service::REMOVED.to_owned());
                }
                None
            }),
        };
        link.reply(&refusal)?;
    }
}

fn serve_stream(standby: &Standby, link: &mut Link) -> io::Result<()> {
    let (driver, inbound) = (&standby.0.driver, &standby.0.inbound);
    let (begin, _): (Begin, _) = link.receive()?;
    let is_current = || {
        let core = driver.core();
        let state = core.pair.state();
        driver.failure.get().is_none() && !state.is_active() && state.generation() == begin.generation
    };
    let may_begin = || is_current() && driver.core().pair.may_reseed() && driver.current_mode() == Mode::Standby;
    let refusal = Response::Failed("it is not ready for a new copy yet".to_owned());
    if !may_begin() {
        return link.reply(&refusal);
    }
    let socket = Arc::new(link.socket.try_clone()?);
    inbound.replace(Some(socket.clone()));
    let _applying = lock(&inbound.applying);
    if !may_begin() || !lock(&inbound.newest).as_ref().is_some_and(|newest| Arc::ptr_eq(newest, &socket)) {
        return link.reply(&refusal);
    }
    *lock(&driver.last_error) = None;
    let applied = stream::receive::run(link, &begin, &driver.layout, is_current);
    if let Err(error) = &applied
        && is_current()
    {
        driver.note_error(format!("the copy from the active node ended: {error}"));
        let _ = link.reply(&Response::Failed(error.to_string()));
    }
    let _ = socket.shutdown(Shutdown::Both);
    applied
}
