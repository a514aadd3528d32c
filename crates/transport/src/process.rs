//! Finds out whether a peer's process has exited, so that a dead leader is replaced without waiting
//! for an election timeout. A wrong answer is harmless: the other followers refuse the pre-vote.

use std::io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
use std::time::Duration;

use pi_net::Socket;
use tokio::time::{sleep, timeout};

/// A process that keeps a new connection open this long is alive. A dying one resets it.
const ALIVE_AFTER: Duration = Duration::from_millis(30);
/// The timeout for a probe's connection. A machine that is down does not even refuse it. Over a
/// slower link, the election timeout detects a dead leader.
const CONNECT_WITHIN: Duration = Duration::from_millis(200);
/// Maximum probes, 1 ms apart, of a port that accepts connections and closes them. Then the leader
/// counts as dead: either it is still exiting, or only a proxy in front of it is left.
const PROBES_MAX: u32 = 20;

/// Whether the process at `address` is dead. `false` if that cannot be determined.
pub(crate) async fn is_process_dead(address: &str) -> bool {
    for _ in 0..PROBES_MAX {
        let was_closed = match timeout(CONNECT_WITHIN, Socket::connect(address)).await {
            // Data also shows that it is alive: without TLS, an HTTP/2 server sends first.
            Ok(Ok(mut socket)) => {
                matches!(timeout(ALIVE_AFTER, socket.wait_for_data()).await, Ok(Ok(false) | Err(_)))
            }
            Ok(Err(error)) if error.kind() == ConnectionRefused => return true,
            Ok(Err(error)) => matches!(error.kind(), ConnectionReset | ConnectionAborted),
            Err(_) => false,
        };
        if !was_closed {
            return false;
        }
        // A dying process closes its sockets one after the other.
        sleep(Duration::from_millis(1)).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_server_that_speaks_first_is_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let greet = async {
            loop {
                let (mut socket, _) = listener.accept().await.unwrap();
                socket.write_all(b"settings").await.unwrap();
            }
        };
        tokio::select! {
            is_dead = is_process_dead(&address) => assert!(!is_dead),
            () = greet => {}
        }
    }
}
