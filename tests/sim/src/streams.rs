//! Faults that act on a connection's bytes: links that lose large packets, and starved nodes.
//!
//! TCP repeats a lost packet forever, so nothing after a large write arrives until its link is
//! repaired. New connections work until their first large write.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::TcpStream;

use crate::seeded;

/// The largest write that a lossy link delivers.
pub const PACKET_BYTES_MAX: usize = 1_400;
/// How often a blocked connection checks whether its link was repaired.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// The links that lose large packets, as sender and receiver.
static LOSSY: Mutex<BTreeSet<(IpAddr, IpAddr)>> = Mutex::new(BTreeSet::new());
static STARVED: Mutex<BTreeMap<IpAddr, Starved>> = Mutex::new(BTreeMap::new());

/// A node that runs only for the last fifth of each period.
#[derive(Clone, Copy)]
struct Starved {
    node_id: u64,
    period: Duration,
}

impl Starved {
    fn wait(self) -> Duration {
        // The periods of different nodes begin at different times.
        let now_ms = seeded::elapsed().as_millis() + u128::from(self.node_id) * 37;
        let position = Duration::from_millis((now_ms % self.period.as_millis()) as u64);
        (self.period * 4 / 5).saturating_sub(position)
    }
}

pub fn lose_large_packets(from: IpAddr, to: IpAddr) {
    LOSSY.lock().insert((from, to));
}

pub fn deliver_large_packets(from: IpAddr, to: IpAddr) {
    LOSSY.lock().remove(&(from, to));
}

/// Lets a node read and write only for a fifth of each period. Its timers keep running, except the
/// one that measures starvation ([`cpu_wait`]).
pub fn starve(machine: IpAddr, node_id: u64, period: Duration) {
    let period = period.max(starved_period(machine));
    STARVED.lock().insert(machine, Starved { node_id, period });
}

pub fn end_starvation(machine: IpAddr) {
    STARVED.lock().remove(&machine);
}

/// Zero if the machine is not starved.
#[must_use]
pub fn starved_period(machine: IpAddr) -> Duration {
    STARVED.lock().get(&machine).map_or(Duration::ZERO, |starved| starved.period)
}

/// The time until a node runs again.
#[must_use]
pub fn cpu_wait(node_id: u64) -> Duration {
    let all = STARVED.lock();
    all.values().find(|starved| starved.node_id == node_id).map_or(Duration::ZERO, |starved| starved.wait())
}

fn cpu_wait_of(machine: IpAddr) -> Duration {
    STARVED.lock().get(&machine).map_or(Duration::ZERO, |starved| starved.wait())
}

/// One end of a connection.
#[derive(Debug)]
pub struct Stream {
    inner: TcpStream,
    own: IpAddr,
    peer: IpAddr,
    reading: Pause,
    writing: Pause,
}

impl Stream {
    #[must_use]
    pub fn new(inner: TcpStream, own: IpAddr, peer: IpAddr) -> Self {
        Self { inner, own, peer, reading: Pause(None), writing: Pause(None) }
    }
}

#[derive(Debug)]
struct Pause(Option<Pin<Box<Sleep>>>);

impl Pause {
    /// Ready when `remaining` returns zero.
    fn poll(&mut self, context: &mut Context<'_>, remaining: impl Fn() -> Duration) -> Poll<()> {
        loop {
            if let Some(timer) = &mut self.0 {
                ready!(timer.as_mut().poll(context));
            }

            let time = remaining();
            if time.is_zero() {
                self.0 = None;
                return Poll::Ready(());
            }
            self.0 = Some(Box::pin(sleep(time)));
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { inner, own, reading, .. } = self.get_mut();
        ready!(reading.poll(context, || cpu_wait_of(*own)));
        Pin::new(inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { inner, own, peer, writing, .. } = self.get_mut();
        let remaining = || {
            let is_lost = bytes.len() > PACKET_BYTES_MAX && LOSSY.lock().contains(&(*own, *peer));
            if is_lost { RETRANSMIT_AFTER } else { cpu_wait_of(*own) }
        };
        ready!(writing.poll(context, remaining));
        Pin::new(inner).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(context)
    }
}
