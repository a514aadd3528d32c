//! A relay on loopback that makes a server seem far away.

use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// The time of a round trip through a relay.
pub const ROUND_TRIP: Duration = Duration::from_millis(40);
const CHUNK_BYTES: usize = 64 * 1024;
/// The chunks that can be under way in one direction.
const CHUNKS: usize = 1_024;

/// Accepts connections until it is dropped.
pub struct Relay {
    pub address: String,
    _accepting: AbortOnDropHandle<()>,
}

impl Relay {
    pub async fn to(server: &str) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, server) = (listener.local_addr()?.to_string(), server.to_owned());

        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // The command that is measured reports a broken connection.
                tokio::spawn(connect(client, server.clone()));
            }
        });
        Ok(Self { address, _accepting: AbortOnDropHandle::new(accepting) })
    }
}

async fn connect(client: TcpStream, server: String) -> Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    tokio::try_join!(delay(from_client, to_server), delay(from_server, to_client)).map(drop)
}

/// Passes on each chunk half a round trip after its arrival.
async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> Result<()> {
    let (sender, mut under_way) = mpsc::channel(CHUNKS);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let length @ 1.. = from.read(&mut buffer).await? {
            sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..length].to_vec())).await?;
        }
        anyhow::Ok(())
    };
    let write = async move {
        while let Some((due, chunk)) = under_way.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
