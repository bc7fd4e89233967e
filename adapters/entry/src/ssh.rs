//! The SSH server: shells, commands, SFTP, and forwarding to the run's ports.
//!
//! A stream from the node is already authenticated and encrypted, so it needs no credentials, and its host key is a
//! throwaway. Other ranks must log in with the key that they share. The user name is ignored.

use crate::session::{self, OnDisconnect, QUEUE};
use crate::{Entry, process, sftp};
use adapter_stream::exec::{Frame, Start};
use bytes::Bytes;
use futures::FutureExt as _;
use russh::keys::PrivateKey;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::server::{Auth, ChannelOpenHandle, Config, Handler, Msg, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, ChannelMsg, ChannelOpenFailure, ChannelReadHalf, Pty, Sig};
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

const SFTP: &str = "sftp";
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
    let connection = Connection { entry, key, logged_in, channels: JoinSet::new() };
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

    async fn auth_publickey(&mut self, _: &str, proven: VerifiedPublicKey<'_>) -> Result<Auth, russh::Error> {
        if self.key.as_ref().is_none_or(|key| key.public_key().key_data() != proven.public_key.key_data()) {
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
        _: &mut Session,
    ) -> Handled {
        reply.accept().await;
        self.spawn(serve_session(Arc::clone(&self.entry), channel));
        Ok(())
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

enum Program {
    Command(Start),
    Sftp,
}

fn size(value: u32) -> u16 {
    u16::try_from(value).unwrap_or(u16::MAX)
}

/// Reads a session's requests up to the one that starts its program.
async fn read_program(reader: &mut ChannelReadHalf) -> Option<Program> {
    let mut start = Start::default();
    loop {
        match reader.wait().await? {
            ChannelMsg::RequestPty { term, col_width, row_height, .. } => {
                (start.terminal, start.columns, start.rows) = (Some(term), size(col_width), size(row_height));
            }
            ChannelMsg::RequestShell { .. } => return Some(Program::Command(start)),
            ChannelMsg::Exec { command, .. } => {
                let script = String::from_utf8_lossy(&command).into_owned();
                start.command = vec![process::shell().to_owned(), "-c".to_owned(), script];
                return Some(Program::Command(start));
            }
            ChannelMsg::RequestSubsystem { name, .. } if name == SFTP => return Some(Program::Sftp),
            ChannelMsg::Close => return None,
            _ => {}
        }
    }
}

async fn serve_session(entry: Arc<Entry>, channel: Channel<Msg>) {
    let (mut reader, writer) = channel.split();
    let ((input, input_rx), (output, mut output_rx)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
    let program = match read_program(&mut reader).await {
        Some(Program::Command(start)) => session::run(entry, start, OnDisconnect::Continue, input_rx, output).boxed(),
        Some(Program::Sftp) => sftp::run(entry.folder.clone(), input_rx, output).boxed(),
        None => return,
    };
    let receive = async move {
        while let Some(message) = reader.wait().await {
            let frame = match message {
                ChannelMsg::Data { data } if !data.is_empty() => Frame::Stdin(data),
                ChannelMsg::Eof => Frame::Stdin(Bytes::new()),
                ChannelMsg::WindowChange { col_width, row_height, .. } => {
                    Frame::Resize(size(col_width), size(row_height))
                }
                ChannelMsg::Signal { signal: Sig::HUP } => Frame::Signal(1),
                ChannelMsg::Signal { signal: Sig::INT } => Frame::Signal(2),
                ChannelMsg::Signal { signal: Sig::KILL } => Frame::Signal(9),
                ChannelMsg::Signal { signal: Sig::TERM } => Frame::Signal(15),
                ChannelMsg::Close => break,
                _ => continue,
            };
            let _ = input.send(frame).await;
        }
    };
    let send = async move {
        while let Some(frame) = output_rx.recv().await {
            let sent = match frame {
                Frame::Stdout(bytes) => writer.data_bytes(bytes).await,
                Frame::Stderr(bytes) => writer.extended_data_bytes(1, bytes).await,
                Frame::Exit(code) => writer.exit_status(u32::from(code)).await,
                _ => Ok(()),
            };
            if sent.is_err() {
                break;
            }
        }
        let _ = writer.eof().await;
        let _ = writer.close().await;
    };
    tokio::select! {
        () = receive => {}
        _ = futures::future::join(program, send) => {}
    }
}
