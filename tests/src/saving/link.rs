//! A TCP relay on loopback that counts bytes and can be slow.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The relay. It lasts as long as the process.
pub struct Link {
    /// The port that it listens on.
    pub port: u16,
    bytes: AtomicU64,
    delay_ms: AtomicU64,
}

impl Link {
    /// Relays to the port `target`.
    pub fn to(target: u16) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let link = Arc::new(Self { port: listener.local_addr()?.port(), bytes: 0.into(), delay_ms: 0.into() });

        let relay = Arc::clone(&link);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                // If the target is down, the caller's connection closes.
                let _ = relay.connect(near, target);
            }
        });
        Ok(link)
    }

    /// The bytes so far, in both directions.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Delays each piece of up to 256 KiB.
    pub fn set_delay_ms(&self, delay_ms: u64) {
        self.delay_ms.store(delay_ms, Ordering::Relaxed);
    }

    fn connect(self: &Arc<Self>, near: TcpStream, target: u16) -> io::Result<()> {
        let far = TcpStream::connect(("127.0.0.1", target))?;
        for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
            let link = Arc::clone(self);
            std::thread::spawn(move || {
                let _ = link.copy(&from, &to);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
        Ok(())
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        to.set_nodelay(true)?;

        let mut piece = vec![0; 256 << 10];
        while let count @ 1.. = from.read(&mut piece)? {
            std::thread::sleep(Duration::from_millis(self.delay_ms.load(Ordering::Relaxed)));
            self.bytes.fetch_add(count as u64, Ordering::Relaxed);
            to.write_all(&piece[..count])?;
        }
        Ok(())
    }
}
