//! `pi-region init` and `pi-region serve`: startup checks, exit codes and shutdown.

use crate::support::{Machine, Node, free_address};

const SERVE: &str = "serve --config node.toml";

fn assert_no_core_dumps(node: &Node) {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.child.id())).unwrap();
    let core = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
    assert_eq!(core.split_whitespace().skip(4).take(2).collect::<Vec<_>>(), ["0", "0"], "{core}");
}

#[test]
fn a_data_directory_is_formatted_once_and_serves_only_its_own_node() {
    let machine = Machine::new();
    machine.assert_fails(SERVE, "pi-region init");
    machine.init();
    machine.assert_fails("init --config node.toml", "is not empty: it holds a node's data");
    machine.assert_fails(&format!("{SERVE} --set node_id=2"), "node_id is 1, but the configured value is 2");
}

#[tokio::test]
async fn sigterm_exits_with_0_and_an_invalid_configuration_with_1() {
    let machine = Machine::new();
    machine.init();
    let address = free_address();
    let mut serve = machine.command(&format!("{SERVE} --set client_listen={address}"));
    let node = Node::spawn(&mut serve, &address).await;
    assert_no_core_dumps(&node);
    node.stop().await;

    for (set, expected) in [
        ("client_listen=192.0.2.1:7101", "expected a loopback address"),
        ("insecure_plaintext=false", "pi-region cert"),
        ("raft_address=0.0.0.0:7102", "no wildcard"),
        ("limits.nonsense=1", "nonsense"),
    ] {
        machine.assert_fails(&format!("{SERVE} --set {set}"), expected);
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let set = format!("client_listen={}", taken.local_addr().unwrap());
    machine.assert_fails(&format!("{SERVE} --set {set}"), "cannot listen on");
}

#[test]
fn dump_config_prints_the_effective_configuration() {
    let machine = Machine::new();
    let output = machine.command(&format!("{SERVE} --set raft.heartbeat_ms=90 --dump-config")).output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(text.contains("heartbeat_ms = 90") && text.contains("[limits]"), "{text}");
}
