//! Checks the clock with which the other tests run `pi`.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::home::Home;

const PAUSE: Duration = Duration::from_secs(2);

#[test]
fn a_pause_uses_up_no_timeout_of_pi() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = silent.local_addr().unwrap().to_string();
    let home = Home::new().var("PI_SERVER", server).var("PI_INSECURE_PLAINTEXT", "true");
    let started = Instant::now();
    let mut pi = home.start(&["version", "--request-timeout=2s"], home.directory.path());
    let _connection = silent.accept().unwrap();

    kill_process(Pid::from_child(&pi), Signal::STOP).unwrap();
    std::thread::sleep(PAUSE);
    kill_process(Pid::from_child(&pi), Signal::CONT).unwrap();

    // With the usual clock, `pi` would give up as soon as it continues.
    pi.wait().unwrap();
    assert!(started.elapsed() > PAUSE + Duration::from_secs(1), "{:?}", started.elapsed());
}
