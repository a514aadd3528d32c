//! Options of `pi secret readers`.

use clap::Args;

use super::format::{Format, formats};

/// `pi secret readers`.
#[derive(Debug, Args)]
pub(crate) struct SecretReadersArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Output format: json or yaml
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
    pub output: Option<Format>,
}
