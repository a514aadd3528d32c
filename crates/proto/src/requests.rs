//! What the `.proto` files declare about each public request. `build.rs` implements these traits.

/// A request for one region.
pub trait Regional {
    /// The region's name, not yet validated.
    fn region(&self) -> &str;

    /// Whether the request has the field `validate_only`, and asks for a dry run with it.
    fn validate_only(&self) -> bool;
}

/// A request that changes nothing: every method that takes it has `NO_SIDE_EFFECTS`.
pub trait Query {}

/// A request with which some method may change a region.
pub trait Mutation {}

include!(concat!(env!("OUT_DIR"), "/requests.rs"));
