//! The generated code of the Container Runtime Interface, with `Debug` that omits passwords.

use std::fmt;

pub use generated::*;

mod generated {
    #![expect(clippy::allow_attributes_without_reason, missing_docs, reason = "generated")]
    tonic::include_proto!("runtime.v1");
}

impl fmt::Debug for AuthConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthConfig").field("server_address", &self.server_address).finish_non_exhaustive()
    }
}

impl fmt::Debug for PullImageRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PullImageRequest").field("image", &self.image).finish_non_exhaustive()
    }
}
