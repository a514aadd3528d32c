//! Names a call in error messages.

/// The kind of a call, with its title for error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Read(&'static str),
    Mutation(&'static str),
}

impl Operation {
    pub(crate) fn title(self) -> &'static str {
        let (Self::Read(title) | Self::Mutation(title)) = self;
        title
    }

    pub(crate) fn mutates(self) -> bool {
        matches!(self, Self::Mutation(_))
    }
}
