//! Connects to the TCP ports on which the run listens, and to no others.

use adapter_contract::attach::{AttachError, Refusal};
use adapter_contract::sync::lock;
use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use tokio::net::TcpStream;

/// The state `LISTEN` in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Which listeners are the run's.
#[derive(Debug, Clone, Copy)]
pub enum Listeners {
    /// All on loopback, because the run has a network of its own.
    Loopback,
    /// Those of the processes that the function lists, because the run shares the machine's network.
    OwnedBy(fn() -> Vec<i32>),
}

/// A listening socket, and a descriptor of it in one of the run's processes.
#[derive(Clone)]
struct Listener {
    address: IpAddr,
    /// `socket:[INODE]`, the content of the link `descriptor`.
    socket: PathBuf,
    descriptor: PathBuf,
}

impl Listener {
    fn is_open(&self) -> bool {
        self.descriptor.read_link().is_ok_and(|content| content == self.socket)
    }
}

pub(crate) struct Ports {
    listeners: Listeners,
    /// Saves a search of all descriptors for each connection.
    known: Mutex<BTreeMap<u16, Listener>>,
}

impl Ports {
    pub fn new(listeners: Listeners) -> Self {
        Self { listeners, known: Mutex::default() }
    }

    pub async fn connect(&self, port: u16) -> Result<TcpStream, AttachError> {
        let closed = || Refusal::NotFound.because(format!("no process of the run listens on port {port}"));
        let stream = match self.listeners {
            Listeners::Loopback => match TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await {
                Ok(stream) => stream,
                Err(_) => TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.map_err(|_| closed())?,
            },
            Listeners::OwnedBy(processes) => {
                let listener = self.listener(port, processes).await?.ok_or_else(closed)?;
                let stream = TcpStream::connect((listener.address, port)).await.map_err(|_| closed())?;
                // Another program may have taken the port meanwhile.
                if !listener.is_open() {
                    return Err(closed());
                }
                stream
            }
        };
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn listener(&self, port: u16, processes: fn() -> Vec<i32>) -> Result<Option<Listener>, AttachError> {
        let known = lock(&self.known).get(&port).cloned();
        if let Some(listener) = known.filter(Listener::is_open) {
            return Ok(Some(listener));
        }
        let found = tokio::task::spawn_blocking(move || find(port, processes)).await.map_err(io::Error::other)?;
        let found = found.map_err(|error| {
            Refusal::Unsupported.because(format!("this machine does not show which ports are the run's: {error}"))
        })?;
        lock(&self.known).extend(found.clone().map(|listener| (port, listener)));
        Ok(found)
    }
}

/// Finds the run's listener on `port`. If another program listens there too, on any address, there is none.
fn find(port: u16, processes: fn() -> Vec<i32>) -> io::Result<Option<Listener>> {
    let mut sockets = listening(Path::new("/proc/self/net/tcp"), port)?;
    sockets.extend(listening(Path::new("/proc/self/net/tcp6"), port).unwrap_or_default());
    let mut owned = BTreeMap::new();
    for pid in if sockets.is_empty() { Vec::new() } else { processes() } {
        for descriptor in std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let content = descriptor.path().read_link().ok();
            let content = content.filter(|content| sockets.iter().any(|(_, socket)| socket == content));
            owned.extend(content.map(|socket| (socket, descriptor.path())));
        }
    }
    let listeners = sockets
        .into_iter()
        .map(|(address, socket)| Some(Listener { address, descriptor: owned.get(&socket)?.clone(), socket }));
    Ok(listeners.collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().next()))
}

/// The sockets in `table` that listen on `port`, each with the address at which it is reached.
fn listening(table: &Path, port: u16) -> io::Result<Vec<(IpAddr, PathBuf)>> {
    let mut found = Vec::new();
    for line in BufReader::new(std::fs::File::open(table)?).lines().skip(1) {
        let line = line?;
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        if let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = fields[..]
            && let Some((address, number)) = local.split_once(':')
            && u16::from_str_radix(number, 16) == Ok(port)
        {
            found.extend(parse_address(address).map(|address| (address, PathBuf::from(format!("socket:[{inode}]")))));
        }
    }
    Ok(found)
}

/// Parses 32-bit words in hexadecimal and the machine's byte order. The unspecified address becomes loopback.
fn parse_address(text: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for at in (0..text.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?).to_canonical(),
    };
    Some(match address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_listener_of_the_runs_processes_is_reached() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let others = Ports::new(Listeners::OwnedBy(Vec::new));
        assert_eq!(others.connect(port).await.unwrap_err().refusal, Refusal::NotFound);
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err(), "the refused port was connected to");
        let own = Ports::new(Listeners::OwnedBy(|| vec![std::process::id().cast_signed()]));
        own.connect(port).await.unwrap();
        own.connect(port).await.unwrap();
        drop(listener);
        assert_eq!(own.connect(port).await.unwrap_err().refusal, Refusal::NotFound);
    }
}
