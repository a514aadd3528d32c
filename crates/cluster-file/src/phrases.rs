//! The phrases of `pi-region` that `pi cluster` knows. A cluster's machines may have other releases
//! than the operator's, so none of them may change. A new fact belongs in [`crate::reports`].

/// Starts the error for an unexpected argument or an unrecognized subcommand. clap writes it.
pub const USAGE_ERROR: &str = "error: un";
/// Starts the output of a `generate` that has written nothing.
pub const NOTHING_CHANGED: &str = "Nothing changed";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_phrases_do_not_change() {
        assert_eq!(USAGE_ERROR, "error: un");
        assert_eq!(NOTHING_CHANGED, "Nothing changed");
    }
}
