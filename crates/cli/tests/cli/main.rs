//! The built `pi`, run as users run it: without a server (`offline`, `input`, `docker`) and against a gateway in memory (`service`).

mod credentials;
mod docker;
mod fake;
mod fake_credentials;
mod fake_members;
mod habits;
mod home;
mod input;
mod members;
mod offline;
mod service;
mod terminal;
mod version;
