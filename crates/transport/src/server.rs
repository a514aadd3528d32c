//! Runs the listener for peers: client authentication, HTTP/2 limits, keepalive and shutdown.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use pi_net::{ClientAuth, Expected, Listener, Security};
use pi_proto::raft::v1::raft_server::RaftServer;
use pi_raft::Member;
use pi_types::limits::{APPEND_BYTES_MAX, PEER_MESSAGE_BYTES_MAX};
use tonic::transport::Server;

use crate::channel::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use crate::error::Error;
use crate::local::LocalNode;
use crate::operations::service::Operations;
use crate::process::is_process_dead;
use crate::routes::Routes;
use crate::service::RaftService;
use crate::standby;

/// Maximum streams that a peer resets before they are accepted. More close the connection.
const PENDING_RESETS_MAX: usize = 64;
/// Maximum streams per connection. A peer needs one append stream and a few unary calls.
const STREAMS_MAX: u32 = 64;
/// Maximum concurrent calls per connection.
const CONCURRENCY_MAX: usize = 64;
/// Maximum size of a call's metadata.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// Large enough for a whole append, so that the sender does not wait for a window update.
const STREAM_WINDOW_BYTES: u32 = APPEND_BYTES_MAX as u32;
const CONNECTION_WINDOW_BYTES: u32 = 2 * STREAM_WINDOW_BYTES;
/// How long shutdown waits for connections to close.
const DRAIN: Duration = Duration::from_secs(2);

/// Opens the Raft listener.
pub async fn listen(address: &str) -> anyhow::Result<Listener> {
    let failed = || format!("cannot listen for peers on {address}; is another process using the port?");
    Listener::bind(address).await.with_context(failed)
}

/// Serves the nodes of this region, known by their certificates, until `shutdown` resolves. Then
/// returns within two seconds, whatever the peers do.
pub async fn serve(
    listener: Listener,
    security: Security,
    node: LocalNode,
    operations: Operations,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let peers = ClientAuth::Required(Expected::node_of(&node.identity.cluster, &node.identity.region));
    let acceptor = security.acceptor(peers).map_err(Error::Tls)?;
    let _standby = standby::start(&node, security).context("cannot start the heartbeat thread")?;

    let node = Arc::new(node);
    let handler = Arc::clone(&operations.handler);
    let check_room = Box::new(move |data| handler.has_room(data).map_err(Error::Full));
    let raft = Arc::new(RaftService::new(Arc::clone(&node), check_room));
    let routes = RaftServer::new(Routes { node: Arc::clone(&node), raft: Arc::clone(&raft), operations })
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);

    let incoming = pi_net::incoming(listener, None, acceptor, "raft_listen");
    let server = Server::builder()
        .max_concurrent_streams(STREAMS_MAX)
        .concurrency_limit_per_connection(CONCURRENCY_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .add_service(routes)
        .serve_with_incoming_shutdown(incoming, raft.closing.requested());

    let drained = async {
        shutdown.await;
        // Also ends the append streams, which would keep their connections open.
        raft.closing.trigger();
        tokio::time::sleep(DRAIN).await;
    };

    let is_dead = |leader: Member| async move { is_process_dead(&leader.raft_address).await };
    tokio::select! {
        ended = server => ended.context("the server for Raft peer connections failed"),
        never = node.elections.listen(is_dead) => match never {},
        () = drained => {
            tracing::debug!("some peer connections were still open after the shutdown timeout");
            Ok(())
        }
    }
}
