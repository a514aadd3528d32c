//! A node keeps a gateway's connection, which all clients share, if many new requests expire.

use pi_dev::Role;
use pi_e2e::{US, connector, shared};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

// HTTP/2's types of frames.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;

const FLAG_ACK: u8 = 1;
const FLAG_END_HEADERS: u8 = 4;
const ERROR_CANCEL: u32 = 8;
/// `POST https /`, from HPACK's static table.
const REQUEST: [u8; 3] = [0x83, 0x87, 0x84];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_expire_while_a_node_pauses_do_not_close_their_connection() {
    let cluster = shared().await.unwrap();
    let node = &cluster.process(Role::Region, US, 1).address;
    let mut connection = connector(&cluster).unwrap().connect(node).await.unwrap();

    // After a pause, the node finds the requests and their resets in one read. A single write has
    // the same effect, and an HTTP/2 library would not send a request that is already reset.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(SETTINGS, 0, 0, &[]));
    for stream in (1..).step_by(2).take(200) {
        bytes.extend(frame(HEADERS, FLAG_END_HEADERS, stream, &REQUEST));
        bytes.extend(frame(RST_STREAM, 0, stream, &ERROR_CANCEL.to_be_bytes()));
    }
    bytes.extend(frame(PING, 0, 0, &[0; 8]));
    connection.write_all(&bytes).await.unwrap();
    connection.flush().await.unwrap();

    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await.expect("the connection stays open");
        let [_, high, low, kind, flags, ..] = head;
        let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
        connection.read_exact(&mut payload).await.unwrap();

        assert_ne!(kind, GOAWAY, "{}", String::from_utf8_lossy(&payload));
        if (kind, flags) == (PING, FLAG_ACK) {
            break;
        }
    }
}
