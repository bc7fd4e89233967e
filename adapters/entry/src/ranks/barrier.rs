//! `causeway-barrier`: a central barrier at rank 0, for scripts in images that have no SSH client.
//!
//! The script writes its process id to a FIFO, and waits for a file of that name. Each call is one *round*. The other
//! ranks long-poll rank 0, so a wait of days keeps no idle connection that a firewall could drop. Rank 0 leaves a round
//! last, because its run may end right after it.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The name of the FIFO.
const REQUESTS: &str = "barrier";
/// How long rank 0 holds a request before it responds that the round is incomplete.
const POLL: Duration = Duration::from_secs(20);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long rank 0 waits for the others to acknowledge a complete round. An acknowledgement may be lost.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Barrier {
    pub folder: PathBuf,
    pub rank: usize,
    pub ranks: usize,
    /// Where rank 0 listens.
    pub address: SocketAddr,
    /// Known only to the ranks of this run.
    pub token: [u8; 32],
}

/// The last round that a rank has entered, and the last that it has left.
#[derive(Clone, Copy, Default)]
struct Progress {
    entered: u64,
    left: u64,
}

type Table = watch::Sender<Vec<Progress>>;

impl Barrier {
    /// Creates the FIFO. A script that writes to it blocks until [`Self::serve`] has opened it.
    pub fn prepare(&self) -> io::Result<()> {
        Ok(nix::unistd::mkfifo(&self.folder.join(REQUESTS), nix::sys::stat::Mode::S_IRWXU)?)
    }

    pub async fn serve(self) -> io::Result<()> {
        // As it is a writer too, it sees no end of file between two scripts.
        let fifo = std::fs::File::options().read(true).write(true).open(self.folder.join(REQUESTS))?;
        let mut requests = BufReader::new(pipe::Receiver::from_file(fifo)?).lines();

        let table = Table::new(vec![Progress::default(); self.ranks]);
        let mut failure = String::new();
        if self.rank == 0 {
            match TcpListener::bind(self.address).await {
                Ok(listener) => drop(tokio::spawn(accept(listener, self.token, table.clone()))),
                Err(error) => failure = format!("cannot listen on {}: {error}", self.address),
            }
        }

        let mut round = 0;
        while let Some(line) = requests.next_line().await? {
            let Ok(caller) = line.parse::<u32>() else { continue };
            round += 1;

            if self.rank > 0 {
                self.follow(round).await;
            } else if failure.is_empty() {
                lead(&table, round).await;
            }

            // A full disk must not end the server, or later callers would block.
            let _ = report(&self.folder, caller, &failure);
        }
        Ok(())
    }

    async fn follow(&self, round: u64) {
        let mut was_reached = false;
        loop {
            match timeout(EXCHANGE_TIMEOUT, self.poll(round, &mut was_reached)).await {
                Ok(Ok(true)) => return,
                Ok(Ok(false)) => {}
                // Rank 0 has ended. If it has failed, this rank is stopped anyway.
                Ok(Err(error)) if was_reached && error.kind() == io::ErrorKind::ConnectionRefused => return,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns whether the round is complete.
    async fn poll(&self, round: u64, was_reached: &mut bool) -> io::Result<bool> {
        let mut stream = TcpStream::connect(self.address).await?;
        *was_reached = true;

        let request = [&self.token[..], &(self.rank as u64).to_be_bytes(), &round.to_be_bytes()].concat();
        stream.write_all(&request).await?;

        let is_complete = stream.read_u8().await? == 1;
        if is_complete {
            let _ = stream.write_u8(1).await;
        }
        Ok(is_complete)
    }
}

async fn lead(table: &Table, round: u64) {
    table.send_modify(|ranks| ranks[0] = Progress { entered: round, left: round });

    let mut changes = table.subscribe();
    let _ = changes.wait_for(|ranks| ranks.iter().all(|rank| rank.entered >= round)).await;

    let have_left = changes.wait_for(|ranks| ranks.iter().all(|rank| rank.left >= round || rank.entered > round));
    let _ = timeout(RELEASE_TIMEOUT, have_left).await;
}

async fn accept(listener: TcpListener, token: [u8; 32], table: Table) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(timeout(EXCHANGE_TIMEOUT, respond(stream, token, table.clone())))),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

async fn respond(mut stream: TcpStream, token: [u8; 32], table: Table) -> io::Result<()> {
    let mut presented = [0; 32];
    stream.read_exact(&mut presented).await?;
    let rank = stream.read_u64().await? as usize;
    let round = stream.read_u64().await?;

    let ranks = table.borrow().len();
    if presented != token || rank >= ranks {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    table.send_modify(|ranks| ranks[rank].entered = ranks[rank].entered.max(round));

    let mut changes = table.subscribe();
    let have_entered = changes.wait_for(|ranks| ranks.iter().all(|rank| rank.entered >= round));
    let is_complete = timeout(POLL, have_entered).await.is_ok();
    stream.write_u8(is_complete.into()).await?;

    if is_complete {
        stream.read_u8().await?;
        table.send_modify(|ranks| ranks[rank].left = ranks[rank].left.max(round));
    }
    Ok(())
}

/// Lets the script of the process `caller` continue. `failure` is empty if the round is complete.
fn report(folder: &Path, caller: u32, failure: &str) -> io::Result<()> {
    let draft = folder.join("passed");
    std::fs::write(&draft, failure)?;
    std::fs::rename(draft, folder.join(format!("passed.{caller}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::process::{Child, Command};

    fn start_rank(rank: usize, address: SocketAddr, token: [u8; 32]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("script"), include_str!("causeway-barrier.sh")).unwrap();

        let barrier = Barrier { folder: folder.path().to_owned(), rank, ranks: 3, address, token };
        barrier.prepare().unwrap();
        tokio::spawn(barrier.serve());
        folder
    }

    fn enter(folder: &tempfile::TempDir) -> Child {
        Command::new("/bin/sh").arg(folder.path().join("script")).kill_on_drop(true).spawn().unwrap()
    }

    #[tokio::test]
    async fn each_round_waits_for_every_rank_of_the_run() {
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let ranks = [0, 1, 2].map(|rank| start_rank(rank, address, [1; 32]));
        let other_run = start_rank(2, address, [2; 32]);
        let _outsider = enter(&other_run);

        for last in [2, 0] {
            let mut callers: Vec<Child> = (0..3).filter(|rank| *rank != last).map(|rank| enter(&ranks[rank])).collect();
            sleep(Duration::from_millis(500)).await;
            assert!(callers.iter_mut().all(|caller| caller.try_wait().unwrap().is_none()));

            callers.push(enter(&ranks[last]));
            for mut caller in callers {
                assert!(timeout(POLL, caller.wait()).await.unwrap().unwrap().success());
            }
        }
    }

    #[tokio::test]
    async fn a_port_in_use_fails_the_caller() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let first = start_rank(0, taken.local_addr().unwrap(), [1; 32]);

        assert_eq!(enter(&first).wait().await.unwrap().code(), Some(1));
    }
}
