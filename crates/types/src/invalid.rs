//! The validation error, and helpers that quote invalid values safely.

/// An invalid field, with a reason for the user.
///
/// The reason may quote names and labels, shortened and escaped. It never quotes a payload, except
/// for the registry address that identifies the faulty entry.
///
/// The state machine stores some reasons in its answers: those of `Grant::with_roles`,
/// `Restrictions::check_roles`, and the checks of a pod's status and events. Rewording one of these
/// would make replicas of different releases store different bytes, and so diverge.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct Invalid {
    /// The field's path, such as `name` or `payload.auths["quay.io"].auth`.
    pub field: String,
    /// The rule or limit that the value breaks.
    pub reason: String,
}

impl Invalid {
    /// Refuses `field` because of `reason`.
    pub fn new(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { field: field.into(), reason: reason.into() }
    }

    /// Refuses `field` in Kubernetes' words: `Invalid value: "…": reason`.
    pub(crate) fn value(field: &str, value: &str, reason: &str) -> Self {
        Self::new(field, format!("Invalid value: {}: {reason}", quoted(value)))
    }
}

/// Refuses `field` if it has more than `max` bytes.
pub(crate) fn check_size(field: &str, bytes: usize, max: usize) -> Result<(), Invalid> {
    if bytes > max {
        return Err(Invalid::new(field, format!("has {bytes} bytes, the limit is {max} bytes")));
    }
    Ok(())
}

/// How much of a refused value an error shows: enough to recognise it, too little to flood a log.
const QUOTED_CHARS_MAX: usize = 80;

/// `value` in quotes, control characters escaped, shortened to [`QUOTED_CHARS_MAX`].
pub(crate) fn quoted(value: &str) -> String {
    match value.char_indices().nth(QUOTED_CHARS_MAX) {
        None => format!("{value:?}"),
        Some((end, _)) => format!("{:?}… ({} bytes)", &value[..end], value.len()),
    }
}
