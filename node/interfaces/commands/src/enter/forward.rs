//! `port-forward`: connects ports of this machine's loopback address to those of a running task or a rented
//! machine.

use super::socket::{Socket, Until};
use crate::Context;
use crate::client::Client;
use crate::exit::{CliError, Exit};
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway port-forward train 6006\n  causeway port-forward train 9000:8888 :8080")]
pub struct ForwardArgs {
    /// The task's id, short id or name, or else a machine's name or id.
    task: String,
    /// A port of the task or rented machine, and the port of this machine if that differs. :PORT chooses a free one.
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = ports)]
    ports: Vec<(u16, u16)>,
    /// The rank of a task on several servers.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rank: u32,
}

fn ports(text: &str) -> Result<(u16, u16), String> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { Ok(0) } else { local.parse::<u16>() };
    match (local, remote.parse::<u16>()) {
        (Ok(local), Ok(remote @ 1..)) => Ok((local, remote)),
        _ => Err("expected PORT or LOCAL:PORT, each from 1 to 65535".to_owned()),
    }
}

/// What has the forwarded port.
#[derive(Clone, Copy)]
pub(crate) enum Destination<'a> {
    Run { task: &'a str, rank: u32 },
    Machine { id: &'a str },
}

/// A port of a run or a machine, and the listener that leads to it.
pub(crate) struct Forward<'a> {
    pub client: &'a Client,
    pub destination: Destination<'a>,
    pub port: u16,
    pub listener: TcpListener,
}

pub(crate) async fn listen(port: u16) -> Result<TcpListener, CliError> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| CliError::Usage {
        message: format!("cannot listen on port {port} of this machine: {error}"),
        hint: Some("choose another port".to_owned()),
    })
}

pub(super) async fn run(arguments: ForwardArgs, context: &Context) -> Result<Exit, CliError> {
    let (client, task, rank) = (context.client()?, arguments.task.as_str(), arguments.rank);
    let machine = if rank == 0 { super::machine::find(context, task, task).await? } else { None };
    let destination = match &machine {
        Some(machine) => Destination::Machine { id: &machine.id },
        None => {
            // Fails now if the task cannot be entered. The ports may open later.
            drop(Socket::open_when_started(context, task, rank, "exec").await?);
            Destination::Run { task, rank }
        }
    };

    let mut forwards = Vec::new();
    for &(local, port) in &arguments.ports {
        let forward = Forward { client: &client, destination, port, listener: listen(local).await? };
        writeln!(std::io::stdout(), "{} -> port {port} of {task}", forward.address()?)?;
        forwards.push(forward.serve(context));
    }
    futures::future::try_join_all(forwards).await?;
    Ok(Exit::Ok)
}

impl Forward<'_> {
    /// The host and port for a browser. A browser sends a host's cookies to all its ports, so the host differs from the
    /// portal's.
    pub fn address(&self) -> Result<String, CliError> {
        let host = if self.client.base().contains("://localhost") { "127.0.0.1" } else { "localhost" };
        Ok(format!("{host}:{}", self.listener.local_addr()?.port()))
    }

    /// Forwards connections until the caller loses the right to.
    pub async fn serve(self, context: &Context) -> Result<(), CliError> {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((connection, _)) => connections.push(self.relay(connection)),
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                },
                Some(relayed) = connections.next() => match relayed {
                    Err(error) if error.exit() == Exit::Denied => return Err(error),
                    // `Other` is the local program closing its connection.
                    Ok(()) | Err(CliError::Other(_)) => {}
                    Err(error) => context.output.say(format!("port {}: {error}", self.port)),
                },
            }
        }
    }

    async fn relay(&self, connection: TcpStream) -> Result<(), CliError> {
        connection.set_nodelay(true)?;
        let port = self.port.to_string();
        let socket = match self.destination {
            Destination::Run { task, rank } => Socket::open(self.client, task, rank, &port).await?,
            Destination::Machine { id } => Socket::open_machine(self.client, id, &port).await?,
        };

        let (input, output) = connection.into_split();
        socket.relay(input, output, Until::BothEnd).await
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_local_port_defaults_to_the_tasks() {
        assert_eq!(["80", "1:80", ":80"].map(super::ports), [Ok((80, 80)), Ok((1, 80)), Ok((0, 80))]);
        assert!(["", "0", "80:", "a:80", "65536", "1:2:3"].map(super::ports).iter().all(Result::is_err));
    }
}
