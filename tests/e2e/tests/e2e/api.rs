//! A service calls the gRPC API: with the Rust client, from Python, with retries, with
//! malformed requests, and at a follower.

mod example;
mod followers;
mod malformed;
mod python;
mod retries;
