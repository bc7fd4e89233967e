//! `causeway-runner relay HOST:PORT FORWARDED_PORT`, which the Slurm plugin runs on a login node over SSH.
//!
//! It is an HTTP CONNECT proxy that leads every connection to a loopback port, which sshd forwards to the runner gateway.
//! It ignores the requested target, so it reaches nothing else, and TLS and tokens stay between runner and gateway.

use adapter_contract::ticket::RELAY_READY;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc};

/// The plugin writes to standard input every 5 s. sshd may take hours to notice that a connection is dead.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: usize = 8 << 10;
const CONNECTIONS_MAX: usize = 4096;
const BUFFER_BYTES: usize = 64 << 10;

pub(super) fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let port = arguments.get(1).and_then(|port| port.parse::<u16>().ok());
    let ([address, _], Some(port)) = (&arguments[..], port) else {
        eprintln!("usage: causeway-runner relay HOST:PORT FORWARDED_PORT");
        return ExitCode::from(super::EXIT_USAGE);
    };

    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(run(address, port))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot listen at {address}: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(address: &str, port: u16) -> io::Result<()> {
    let listener = listen(address)?;
    println!("{RELAY_READY}");

    tokio::select! {
        () = serve(listener, port) => {}
        () = until_abandoned() => {}
    }
    Ok(())
}

/// Listens on an IP address exactly, and for a name on all interfaces, since compute nodes may resolve it differently.
fn listen(address: &str) -> io::Result<TcpListener> {
    if let Ok(exact) = address.parse() {
        return bind(exact);
    }
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let port = port.ok_or_else(|| io::Error::other("expected HOST:PORT"))?;

    // A site's name for all of its login nodes may have led to another one. A static program cannot resolve every name.
    let known: Vec<IpAddr> = address.to_socket_addrs().into_iter().flatten().map(|one| one.ip()).collect();
    if !known.is_empty() && known.iter().all(|ip| std::net::UdpSocket::bind((*ip, 0)).is_err()) {
        return Err(io::Error::other("the login leads to another machine; let it name this one login node"));
    }

    let is_ipv6_only = !known.is_empty() && known.iter().all(IpAddr::is_ipv6);
    let any: IpAddr = if is_ipv6_only { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    bind(SocketAddr::new(any, port))
}

/// Shares the port with the same user's other relays: that of a lost login, or of the plugin that is being replaced.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    socket.listen(1024)
}

/// Completes when standard input closes or falls silent.
async fn until_abandoned() {
    let (heartbeats, mut received) = mpsc::channel(1);
    // The runtime would wait for a read of its own at exit.
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while io::stdin().read(&mut buffer).is_ok_and(|count| count > 0) {
            let _ = heartbeats.try_send(());
        }
    });
    while let Ok(Some(())) = tokio::time::timeout(SILENCE_MAX, received.recv()).await {}
}

async fn serve(listener: TcpListener, port: u16) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((client, _)) = listener.accept().await else {
            // The process may be out of files.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        tokio::spawn(async move {
            let _slot = slot;
            // The runner reports a failure, and reconnects.
            let _ = tunnel(client, port).await;
        });
    }
}

async fn tunnel(mut client: TcpStream, port: u16) -> io::Result<()> {
    let request = tokio::time::timeout(REQUEST_TIMEOUT, read_request(&mut client)).await??;
    if !request.starts_with(b"CONNECT ") {
        return client.write_all(b"HTTP/1.1 405 Method Not Allowed\r\nContent-Length: 0\r\n\r\n").await;
    }
    let Ok(mut gateway) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else {
        return client.write_all(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n").await;
    };

    client.set_nodelay(true)?;
    gateway.set_nodelay(true)?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    tokio::io::copy_bidirectional_with_sizes(&mut client, &mut gateway, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
}

/// Reads single bytes, because whatever follows the header belongs to the gateway.
async fn read_request(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        if request.len() >= REQUEST_BYTES_MAX {
            return Err(io::Error::other("the request is too long"));
        }
        request.push(client.read_u8().await?);
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_dial::Proxy;

    #[tokio::test]
    async fn every_target_leads_to_the_gateway_and_a_successor_shares_the_port() {
        let gateway = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let earlier = listen("127.0.0.1:0").unwrap();
        let address = earlier.local_addr().unwrap().to_string();
        let listener = listen(&address).unwrap();
        drop(earlier);
        tokio::spawn(serve(listener, gateway.local_addr().unwrap().port()));

        let proxy = Proxy::parse("RELAY", &format!("http://{address}")).unwrap();
        let mut runner = proxy.connect("gateway.invalid:7490").await.unwrap();
        let (mut accepted, _) = gateway.accept().await.unwrap();
        runner.write_u8(1).await.unwrap();
        accepted.write_u8(2).await.unwrap();
        assert_eq!((accepted.read_u8().await.unwrap(), runner.read_u8().await.unwrap()), (1, 2));
    }
}
