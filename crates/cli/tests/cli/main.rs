//! Integration tests of the `pi` binary. `offline`, `input` and `docker` need no server. The other
//! tests use the in-memory gateway in `fake`.

mod audit;
mod changes;
mod compare;
mod config_writes;
mod credential_copy;
mod credentials;
mod docker;
mod docker_config;
mod expiry;
mod fake;
mod fake_credentials;
mod fake_members;
mod gateways;
mod habits;
mod help;
mod home;
mod input;
mod integrate;
mod kubectl_scripts;
mod later_fields;
mod logins;
mod members;
mod offline;
mod operator;
mod outdated;
#[cfg(target_os = "linux")]
mod pauses;
mod rotate;
mod service;
mod sign_on;
mod slips;
mod terminal;
mod text;
mod version;
mod yaml;
