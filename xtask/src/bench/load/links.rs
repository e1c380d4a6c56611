//! Connections to the server whose sockets share an epoll instance.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::event::{Timespec, epoll};
use rustix::fd::OwnedFd;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime};

use super::{SLEEP_MAX, Watchers};
use crate::bench::h2lite::{Connection, Happening};

/// Bytes per socket read.
const READ_BYTES: usize = 256 * 1024;

/// Shortest sleep: a timer of zero would never fire.
const SLEEP_MIN: Duration = Duration::from_micros(10);
/// The timer among the events.
const TIMER: u64 = u64::MAX;

/// Connections that share an epoll instance.
pub(super) struct Links {
    poll: OwnedFd,
    /// Ends short sleeps. The timeout of epoll would be rounded up to whole milliseconds.
    timer: OwnedFd,
    pub(super) all: Vec<Link>,
    pub(super) buffer: Vec<u8>,
    ready: Vec<epoll::Event>,
}

/// A connection and its socket.
pub(super) struct Link {
    socket: TcpStream,
    pub(super) http: Connection,
    pub(super) watcher: bool,
    /// The socket's send buffer is full: wait until it is writable.
    clogged: bool,
}

impl Links {
    pub(super) fn connect(address: SocketAddr, path: &str, connections: usize) -> Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC).context("create an epoll")?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC).context("create a timer")?;
        epoll::add(&poll, &timer, epoll::EventData::new_u64(TIMER), epoll::EventFlags::IN)?;
        let mut links = Self {
            poll,
            timer,
            all: Vec::new(),
            buffer: vec![0; READ_BYTES],
            ready: Vec::with_capacity(connections + 64),
        };
        for _ in 0..connections {
            let socket = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
            socket.set_nodelay(true)?;
            socket.set_nonblocking(true)?;
            let http = Connection::new(path, &address.to_string());
            links.add(Link { socket, http, watcher: false, clogged: false })?;
        }
        for index in 0..connections {
            links.flush(index)?;
        }
        Ok(links)
    }

    pub(super) fn add(&mut self, link: Link) -> Result<()> {
        let data = epoll::EventData::new_u64(self.all.len() as u64);
        epoll::add(&self.poll, &link.socket, data, epoll::EventFlags::IN)?;
        self.all.push(link);
        Ok(())
    }

    pub(super) fn adopt(&mut self, watchers: &mut Watchers) -> Result<()> {
        for link in watchers.links.drain(..) {
            self.add(link)?;
        }
        Ok(())
    }

    /// Waits for the server's settings on all connections.
    pub(super) fn settle(&mut self) -> Result<()> {
        let begin = Instant::now();
        while self.all.iter().any(|link| !link.http.is_settled()) {
            if begin.elapsed() > Duration::from_secs(10) {
                bail!("the server accepted a connection but said nothing on it for 10 s");
            }
            for event in self.wait(SLEEP_MAX)? {
                let index = event.data.u64() as usize;
                self.all[index].read(&mut self.buffer, |_, _| {})?;
                self.flush(index)?;
            }
        }
        Ok(())
    }

    pub(super) fn wait(&mut self, at_most: Duration) -> Result<Vec<epoll::Event>> {
        let at_most = at_most.max(SLEEP_MIN);
        let timeout = Timespec { tv_sec: at_most.as_secs() as i64, tv_nsec: i64::from(at_most.subsec_nanos()) };
        if at_most < SLEEP_MAX {
            let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: timeout };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).context("set a timer")?;
        }
        self.ready.clear();
        match epoll::wait(&self.poll, rustix::buffer::spare_capacity(&mut self.ready), Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {
                self.ready.retain(|event| event.data.u64() != TIMER);
                Ok(self.ready.clone())
            }
            Err(error) => Err(error).context("wait for the server"),
        }
    }

    /// Writes pending bytes until the socket would block.
    pub(super) fn flush(&mut self, index: usize) -> Result<()> {
        let link = &mut self.all[index];
        let out = link.http.out();
        let mut sent = 0;
        let mut clogged = false;
        while sent < out.len() {
            match link.socket.write(&out[sent..]) {
                Ok(0) => bail!("the server closed the connection"),
                Ok(len) => sent += len,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    clogged = true;
                    break;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error).context("write to the server"),
            }
        }
        out.drain(..sent);
        if clogged != link.clogged {
            link.clogged = clogged;
            let both = epoll::EventFlags::IN | epoll::EventFlags::OUT;
            let flags = if clogged { both } else { epoll::EventFlags::IN };
            epoll::modify(&self.poll, &link.socket, epoll::EventData::new_u64(index as u64), flags)?;
        }
        Ok(())
    }
}

impl Link {
    /// Reads until the socket would block.
    pub(super) fn read(&mut self, buffer: &mut [u8], mut on: impl FnMut(Instant, Happening<'_>)) -> Result<()> {
        loop {
            match self.socket.read(buffer) {
                Ok(0) => bail!("the server closed the connection with {} calls under way", self.http.in_flight()),
                Ok(len) => {
                    let now = Instant::now();
                    self.http.accept(&buffer[..len], &mut |happening| on(now, happening))?;
                    if len < buffer.len() {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error).context("read from the server"),
            }
        }
    }
}
