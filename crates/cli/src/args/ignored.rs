//! kubectl options that have no effect in `pi`. They are accepted so that scripts written for
//! kubectl still run, and hidden from the help. Each comment explains why the option is ignored.

use clap::Args;

/// Ignored options of `get`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct IgnoredInReads {
    /// Ignored; accepted for kubectl compatibility. `pi` chooses the page size and always reads all
    /// pages
    #[arg(long, hide = true, value_name = "NUMBER")]
    pub chunk_size: Option<i64>,
}

/// Ignored options of `create`, `apply`, `replace` and `run`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct IgnoredInChanges {
    /// Ignored; accepted for kubectl compatibility. Changes are always applied on the server
    #[arg(long, hide = true)]
    pub server_side: bool,
    /// Ignored; accepted for kubectl compatibility. Pi does not track field ownership
    #[arg(long, hide = true)]
    pub force_conflicts: bool,
    /// Ignored; accepted for kubectl compatibility. Pi does not track field ownership
    #[arg(long, hide = true, value_name = "NAME")]
    pub field_manager: Option<String>,
    /// Ignored; accepted for kubectl compatibility. Validation cannot be turned off
    #[arg(long, hide = true, value_name = "MODE", num_args = 0..=1, require_equals = true, default_missing_value = "strict")]
    pub validate: Option<String>,
    /// Ignored; accepted for kubectl compatibility. `pi apply` needs no last-applied annotation
    #[arg(long, hide = true)]
    pub save_config: bool,
}

/// Ignored options of `delete` and `replace`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct IgnoredInDeletions {
    /// Ignored; accepted for kubectl compatibility. Deletion is immediate
    #[arg(long, hide = true)]
    pub wait: bool,
    /// Ignored; accepted for kubectl compatibility. Deletion is immediate
    #[arg(long, hide = true)]
    pub now: bool,
    /// Ignored; accepted for kubectl compatibility. Deletion is immediate
    #[arg(long, hide = true, value_name = "SECONDS", allow_negative_numbers = true)]
    pub grace_period: Option<i64>,
    /// Ignored; accepted for kubectl compatibility. Deletion is immediate
    #[arg(long, hide = true, value_name = "TIME")]
    pub timeout: Option<String>,
    /// Ignored; accepted for kubectl compatibility. Objects have no dependents
    #[arg(long, hide = true, value_name = "MODE", num_args = 0..=1, require_equals = true, default_missing_value = "background")]
    pub cascade: Option<String>,
}
