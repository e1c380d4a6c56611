//! A TCP relay on the loopback interface that puts a server at a distance, and counts round trips.

use std::io::{Read, Result, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes that are read at once.
const PIECE_LEN: usize = 256 << 10;
/// Pieces on their way in one direction of a connection. That is at most 6 MiB, Linux's largest window by default.
const PIECES_MAX: usize = 24;

/// A running relay. After it is dropped, it accepts no further connection.
pub struct Relay {
    /// Where clients connect.
    pub address: SocketAddr,
    state: Arc<State>,
}

/// What has passed a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    /// How often a client has begun to send: on a new connection, or after a response.
    pub requests: u64,
    /// The bytes in both directions.
    pub bytes: u64,
}

#[derive(Default)]
struct State {
    /// The longest chain of answered requests in which each was sent after the response to the one before.
    round_trips: AtomicU64,
    requests: AtomicU64,
    bytes: AtomicU64,
    is_closed: AtomicBool,
    is_dropping: AtomicBool,
}

impl Relay {
    /// Starts a relay to `server`. A new connection costs a further round trip, as TCP's handshake does.
    pub fn start(server: SocketAddr, round_trip: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let relay = Self { address: listener.local_addr()?, state: Arc::default() };
        let state = relay.state.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !state.is_closed.load(Ordering::Relaxed)) {
                // the client notices a failure, since its connection ends
                let _ = connect(client, server, round_trip, state.clone());
            }
        });
        Ok(relay)
    }

    /// Discards all bytes in both directions from now on. Connections stay open.
    pub fn drop_traffic(&self) {
        self.state.is_dropping.store(true, Ordering::Relaxed);
    }

    /// How many requests in a row clients have waited for since the last call. It may count too many, never too few.
    pub fn take_round_trips(&self) -> u64 {
        self.state.round_trips.swap(0, Ordering::Relaxed)
    }

    /// What has passed since the last call.
    pub fn take_traffic(&self) -> Traffic {
        let take = |counter: &AtomicU64| counter.swap(0, Ordering::Relaxed);
        Traffic { requests: take(&self.state.requests), bytes: take(&self.state.bytes) }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.is_closed.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.address);
    }
}

fn connect(client: TcpStream, server: SocketAddr, round_trip: Duration, state: Arc<State>) -> Result<()> {
    let server = TcpStream::connect(server)?;
    let established = Instant::now() + round_trip;
    let delay = round_trip / 2;
    // the place of this connection's request in its chain
    let place = Arc::new(AtomicU64::new(0));
    let is_answered = Arc::new(AtomicBool::new(true));

    let asked = place.clone();
    let was_answered = is_answered.clone();
    let counts = state.clone();
    let on_request = move || {
        counts.requests.fetch_add(u64::from(was_answered.swap(false, Ordering::Relaxed)), Ordering::Relaxed);
        asked.store(counts.round_trips.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        Instant::now().max(established) + delay
    };
    forward(client.try_clone()?, server.try_clone()?, state.clone(), on_request, || {})?;

    let counts = state.clone();
    let on_delivery = move || {
        is_answered.store(true, Ordering::Relaxed);
        counts.round_trips.fetch_max(place.load(Ordering::Relaxed), Ordering::Relaxed);
    };
    forward(server, client, state, move || Instant::now() + delay, on_delivery)
}

/// Copies one direction. `on_read` tells when a piece is due, and `on_delivery` is called before it is written.
fn forward(
    mut from: TcpStream,
    mut to: TcpStream,
    state: Arc<State>,
    on_read: impl Fn() -> Instant + Send + 'static,
    on_delivery: impl Fn() + Send + 'static,
) -> Result<()> {
    to.set_nodelay(true)?;
    let (sender, pieces) = mpsc::sync_channel::<(Instant, Vec<u8>, usize)>(PIECES_MAX);
    let (recycler, unused) = mpsc::sync_channel(PIECES_MAX);

    thread::spawn(move || {
        loop {
            let mut piece = unused.try_recv().unwrap_or_else(|_| vec![0; PIECE_LEN]);
            let Ok(len @ 1..) = from.read(&mut piece) else { return };
            state.bytes.fetch_add(len as u64, Ordering::Relaxed);
            if !state.is_dropping.load(Ordering::Relaxed) && sender.send((on_read(), piece, len)).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, piece, len) in pieces {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            on_delivery();
            if to.write_all(&piece[..len]).is_err() {
                break;
            }
            let _ = recycler.try_send(piece);
        }
        let _ = to.shutdown(Shutdown::Write);
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_in_a_row_count_and_concurrent_ones_count_once() {
        let echo = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay::start(echo.local_addr().unwrap(), Duration::from_millis(400)).unwrap();
        let mut clients: Vec<TcpStream> = (0..4).map(|_| TcpStream::connect(relay.address).unwrap()).collect();
        for server in echo.incoming().take(clients.len()).flatten() {
            thread::spawn(move || std::io::copy(&mut &server, &mut &server));
        }

        for _ in 0..3 {
            clients.iter_mut().for_each(|client| client.write_all(b"x").unwrap());
            clients.iter_mut().for_each(|client| client.read_exact(&mut [0]).unwrap());
        }
        assert_eq!([relay.take_round_trips(), relay.take_round_trips()], [3, 0]);
        assert_eq!(relay.take_traffic(), Traffic { requests: 12, bytes: 24 });
    }
}
