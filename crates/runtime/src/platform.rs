//! What differs between Linux and macOS. Only the clients are built for macOS.
//!
//! **Invariant:** no other module of the clients has code that is specific to one system.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;
