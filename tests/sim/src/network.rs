//! Implements `pi_net`'s sockets on `turmoil`'s simulated network.
//!
//! Plaintext is allowed only on loopback, but each `turmoil` host needs its own address. So the
//! service sees 127.a.b.c, which maps to 10.a.b.c in `turmoil`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pi_net::Socket;
use pi_net::socket::{Accept, Network};
use turmoil::net::{TcpListener, TcpStream};

pub struct Simulated;

impl Network for Simulated {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>> {
        let address = address.parse::<SocketAddr>();
        async move {
            let address = address.map_err(io::Error::other)?;
            let stream = TcpStream::connect(with_first(10, address)).await?;
            Ok(Socket::simulated(Box::new(stream), address))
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

fn with_first(first: u8, address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => {
            let [_, b, c, d] = ip.octets();
            (Ipv4Addr::new(first, b, c, d), address.port()).into()
        }
        IpAddr::V6(_) => address,
    }
}
