//! Options of `pi secret verify`, and `--verify` of the commands that store a payload.

use std::path::PathBuf;

use clap::Args;

/// `pi secret verify`.
#[derive(Debug, Args)]
pub(crate) struct SecretVerifyArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Also check that the secret can pull this image. If IMAGE has no tag, check access to the
    /// repository
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    #[command(flatten)]
    pub registries: RegistryArgs,
}

/// `--verify` of `create`, `update` and `apply`.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Verification")]
pub(crate) struct VerifyArgs {
    /// Test the new logins against their registries first; store nothing if any test fails
    #[arg(long)]
    pub verify: bool,
    /// Like --verify, and also check that this image can be pulled
    #[arg(long, value_name = "IMAGE")]
    pub verify_image: Option<String>,
    #[command(flatten)]
    pub registries: RegistryArgs,
}

impl VerifyArgs {
    /// Whether the registries are to be asked.
    pub(crate) fn is_wanted(&self) -> bool {
        self.verify || self.verify_image.is_some()
    }
}

/// How to reach registries.
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct RegistryArgs {
    /// Additional CA or self-signed certificates (PEM) to trust when contacting registries
    #[arg(long, value_name = "FILE")]
    pub registry_ca: Option<PathBuf>,
    /// Registries to contact over plain HTTP, separated by commas. Passwords are sent unencrypted
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub insecure_registries: Vec<String>,
    /// Allow sending the registry password to these external token servers (comma-separated)
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub token_servers: Vec<String>,
}
