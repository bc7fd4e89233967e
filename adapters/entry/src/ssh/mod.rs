//! The SSH server: shells, commands, SFTP, and forwarding in both directions.
//!
//! A stream from the node is already authenticated and encrypted, so it needs no credentials, and its host key is a
//! throwaway. Other ranks must log in with the key that they share. The user name is ignored.

mod channel;
mod forward;

use crate::Entry;
use channel::SFTP;
use forward::RemoteForward;
use russh::keys::PrivateKey;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::server::{Auth, ChannelOpenHandle, Config, Handler, Msg, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, ChannelOpenFailure, Pty};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The names under which a client may ask for the run's ports.
const LOOPBACK: [&str; 4] = ["localhost", "127.0.0.1", "::1", "0.0.0.0"];

/// The key that a client must have, and the sender that reports its login.
pub(crate) type Login = (PrivateKey, oneshot::Sender<()>);

pub(crate) async fn serve(entry: Arc<Entry>, stream: DuplexStream, login: Option<Login>) {
    let (key, logged_in) = login.unzip();
    let throwaway = || PrivateKey::from(Ed25519Keypair::from_seed(&rand::random::<[u8; 32]>()));
    let mut config = Config::default();
    config.keys.push(key.clone().unwrap_or_else(throwaway));
    // Every client tries without credentials first.
    config.auth_rejection_time_initial = Some(std::time::Duration::ZERO);
    config.inactivity_timeout = None;
    let connection = Connection {
        entry,
        key,
        logged_in,
        channels: JoinSet::new(),
        forwards: BTreeMap::new(),
        complaints: String::new(),
    };
    if let Ok(session) = russh::server::run_stream(Arc::new(config), stream, connection).await {
        let _ = session.await;
    }
}

/// Acknowledges a client's requests. The task of each channel receives them too, and acts on them.
struct Connection {
    entry: Arc<Entry>,
    key: Option<PrivateKey>,
    logged_in: Option<oneshot::Sender<()>>,
    /// They end with the connection.
    channels: JoinSet<()>,
    forwards: BTreeMap<u32, RemoteForward>,
    /// Why ports could not be forwarded, for the next session. OpenSSH reports that only at a log level that also prints
    /// every throwaway host key.
    complaints: String,
}

impl Connection {
    fn spawn(&mut self, channel: impl Future<Output = ()> + Send + 'static) {
        while self.channels.try_join_next().is_some() {}
        self.channels.spawn(channel);
    }
}

type Handled = Result<(), russh::Error>;

impl Handler for Connection {
    type Error = russh::Error;

    async fn auth_none(&mut self, _: &str) -> Result<Auth, russh::Error> {
        Ok(if self.key.is_none() { Auth::Accept } else { Auth::reject() })
    }

    /// Libraries such as Paramiko never try without credentials, so a stream from the node accepts any.
    async fn auth_password(&mut self, user: &str, _: &str) -> Result<Auth, russh::Error> {
        self.auth_none(user).await
    }

    async fn auth_publickey(&mut self, _: &str, proven: VerifiedPublicKey<'_>) -> Result<Auth, russh::Error> {
        if self.key.as_ref().is_some_and(|key| key.public_key().key_data() != proven.public_key.key_data()) {
            return Ok(Auth::reject());
        }
        if let Some(logged_in) = self.logged_in.take() {
            let _ = logged_in.send(());
        }
        Ok(Auth::Accept)
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        session: &mut Session,
    ) -> Handled {
        reply.accept().await;
        let complaints = std::mem::take(&mut self.complaints);
        self.spawn(channel::serve(Arc::clone(&self.entry), channel, session.handle(), complaints));
        Ok(())
    }

    async fn tcpip_forward(
        &mut self,
        address: &str,
        port: &mut u32,
        session: &mut Session,
    ) -> Result<bool, russh::Error> {
        let Ok(wanted) = u16::try_from(*port) else { return Ok(false) };
        match RemoteForward::listen(session.handle(), address, wanted).await {
            Ok(forward) => {
                *port = forward.port.into();
                self.forwards.insert(*port, forward);
                Ok(true)
            }
            Err(error) => {
                self.complaints += &format!("causeway: remote port forwarding failed for port {port}: {error}\r\n");
                Ok(false)
            }
        }
    }

    async fn cancel_tcpip_forward(&mut self, _: &str, port: u32, _: &mut Session) -> Result<bool, russh::Error> {
        Ok(self.forwards.remove(&port).is_some())
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host: &str,
        port: u32,
        _: &str,
        _: u32,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Handled {
        // Dropping the reply refuses the channel as prohibited.
        let (true, Ok(port)) = (LOOPBACK.contains(&host), u16::try_from(port)) else { return Ok(()) };
        let entry = Arc::clone(&self.entry);
        self.spawn(async move {
            match entry.ports.connect(port).await {
                Ok(socket) => {
                    reply.accept().await;
                    let _ = adapter_stream::splice(channel.into_stream(), socket).await;
                }
                Err(_) => reply.reject(ChannelOpenFailure::ConnectFailed).await,
            }
        });
        Ok(())
    }

    async fn pty_request(
        &mut self,
        channel: ChannelId,
        _: &str,
        _: u32,
        _: u32,
        _: u32,
        _: u32,
        _: &[(Pty, u32)],
        session: &mut Session,
    ) -> Handled {
        session.channel_success(channel)
    }

    async fn shell_request(&mut self, channel: ChannelId, session: &mut Session) -> Handled {
        session.channel_success(channel)
    }

    async fn exec_request(&mut self, channel: ChannelId, _: &[u8], session: &mut Session) -> Handled {
        session.channel_success(channel)
    }

    async fn subsystem_request(&mut self, channel: ChannelId, name: &str, session: &mut Session) -> Handled {
        if name == SFTP { session.channel_success(channel) } else { session.channel_failure(channel) }
    }

    /// The run's variables apply, not the client's: an image rarely has the client's locale.
    async fn env_request(&mut self, channel: ChannelId, _: &str, _: &str, session: &mut Session) -> Handled {
        session.channel_failure(channel)
    }

    async fn x11_request(
        &mut self,
        channel: ChannelId,
        _: bool,
        _: &str,
        _: &str,
        _: u32,
        session: &mut Session,
    ) -> Handled {
        session.channel_failure(channel)
    }
}
