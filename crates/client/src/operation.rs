//! Names a call in error messages.

/// The kind of a call, with its title for error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    /// A read that the user could repeat with `--stale` if the region has no leader.
    Lookup(&'static str),
    Read(&'static str),
    Mutation(&'static str),
}

impl Operation {
    pub(crate) fn title(self) -> &'static str {
        let (Self::Lookup(title) | Self::Read(title) | Self::Mutation(title)) = self;
        title
    }

    pub(crate) fn mutates(self) -> bool {
        matches!(self, Self::Mutation(_))
    }
}
