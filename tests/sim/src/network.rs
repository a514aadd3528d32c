//! Implements `pi_net`'s sockets on `turmoil`'s simulated network.
//!
//! Plaintext is allowed only on loopback, but each `turmoil` host needs its own address. So the
//! service sees 127.a.b.c, which maps to 10.a.b.c in `turmoil`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pi_net::Socket;
use pi_net::socket::{Accept, Network};
use tokio::time::{Instant, sleep};
use turmoil::Sim;
use turmoil::net::{TcpListener, TcpStream};

use crate::streams::Stream;

/// The step of a simulation with slow parts. A longer step makes a simulated second cheaper.
pub const COARSE_TICK: Duration = Duration::from_millis(4);
/// The one-way delays of a link that is slow, and neither healthy nor held.
const SLOW_LINK: Range<Duration> = Duration::from_millis(20)..Duration::from_millis(500);

pub struct Simulated;

impl Network for Simulated {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>> {
        let address = address.parse::<SocketAddr>();
        async move {
            let address = address.map_err(io::Error::other)?;
            let began = Instant::now();
            let stream = TcpStream::connect(with_first(10, address)).await?;
            // `turmoil` answers a SYN without delay. On a slow link that would be half a handshake.
            if SLOW_LINK.contains(&began.elapsed()) {
                sleep(began.elapsed()).await;
            }
            let (own, peer) = (stream.local_addr()?.ip(), stream.peer_addr()?.ip());
            Ok(Socket::simulated(Box::new(Stream::new(stream, own, peer)), address))
        }
        .boxed()
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Accept>>> {
        async move {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?;
            Ok(Box::new(Arrivals { listener, address }) as Box<dyn Accept>)
        }
        .boxed()
    }
}

struct Arrivals {
    listener: TcpListener,
    address: SocketAddr,
}

impl Accept for Arrivals {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Socket, SocketAddr)>> {
        async {
            let (stream, remote) = self.listener.accept().await?;
            let stream = Stream::new(stream, with_first(10, self.address).ip(), remote.ip());
            let remote = with_first(127, remote);
            Ok((Socket::simulated(Box::new(stream), remote), remote))
        }
        .boxed()
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

/// The `turmoil` host of a loopback address.
#[must_use]
pub fn machine(address: Ipv4Addr) -> IpAddr {
    with_first(10, (address, 0).into()).ip()
}

/// Makes a link slow, with jitter: its round trips take between about 80 and 100 % of `time`.
pub fn set_round_trip(sim: &Sim<'_>, a: IpAddr, b: IpAddr, time: Duration) {
    // A message is delivered at the next step.
    let one_way = (time / 2).saturating_sub(COARSE_TICK);
    sim.set_link_latency(a, b, one_way * 4 / 5);
    sim.set_link_max_message_latency(a, b, one_way);
}

fn with_first(first: u8, address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => {
            let [_, b, c, d] = ip.octets();
            (Ipv4Addr::new(first, b, c, d), address.port()).into()
        }
        IpAddr::V6(_) => address,
    }
}
