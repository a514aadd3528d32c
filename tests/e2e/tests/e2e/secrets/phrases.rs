//! Words that some tests require in a message, and others forbid. After a rewording, the first
//! tests fail, and the new word then keeps the others able to fail.

/// The start of every warning of `pi`.
pub const WARNING: &str = "Warning: ";
/// The verdict that the registry has refused the login.
pub const REJECTED: &str = "rejects";
/// The advice to check the login.
pub const CHECK_LOGIN: &str = "username";
/// The advice to check the registry's address.
pub const CHECK_ADDRESS: &str = "address";
/// The reason why an incomplete login is not tested.
pub const INCOMPLETE: &str = "require";
