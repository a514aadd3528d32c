//! The commands that send manifests, and what each does with an object that exists.

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Verb {
    /// Fails if the object exists.
    Create,
    /// Updates an existing secret. Pods are immutable.
    Apply,
    /// Like `Apply`, and may also change the restrictions of a credential.
    Replace,
}
