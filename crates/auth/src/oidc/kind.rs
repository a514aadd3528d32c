//! What the claims of each platform mean.

use serde::{Deserialize, Serialize};

/// Claims that consist of Git references and names, for which other systems accept patterns.
const CLAIMS_WITHOUT_STAR: [&str; 7] =
    ["sub", "ref", "ref_path", "repository", "project_path", "workflow_ref", "job_workflow_ref"];

/// The platform of an issuer, which determines the meaning of its claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// GitHub Actions.
    Github,
    /// GitLab CI.
    Gitlab,
    /// The service accounts of a Kubernetes cluster.
    Kubernetes,
    /// Any other OpenID Connect issuer.
    Other,
}

impl Kind {
    /// The claims that name a token's owner. GitHub's and GitLab's are ids, because another user
    /// can register a name after it is given up.
    pub const fn owner_claims(self) -> &'static [&'static str] {
        match self {
            Self::Github => &["repository_id", "repository_owner_id"],
            Self::Gitlab => &["project_id", "namespace_id"],
            Self::Kubernetes | Self::Other => &["sub"],
        }
    }

    /// The form of a claim's values, if the platform never issues `value`.
    pub(super) fn expected_form(self, claim: &str, value: &str) -> Option<&'static str> {
        let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
        let is_account = value.starts_with("system:serviceaccount:") && value.split(':').count() == 4;

        match (self, claim) {
            (Self::Github, "repository_id") if !is_number => {
                Some("a number, not a name. To look it up: `gh api repos/OWNER/NAME --jq .id`")
            }
            (Self::Github, "repository_owner_id" | "actor_id") if !is_number => {
                Some("a number, not a name. To look it up: `gh api users/NAME --jq .id`")
            }
            (Self::Gitlab, "project_id" | "namespace_id" | "user_id") if !is_number => {
                Some("a number, not a name. GitLab shows it in the settings of the project, group or user")
            }
            // Refuse only what looks like a misspelt service account.
            // Stored data: a credential of 0.3.0 may have a plain name, so that must stay valid.
            (Self::Kubernetes, "sub") if !is_account && value.contains([':', '/']) => {
                Some("system:serviceaccount:NAMESPACE:NAME")
            }
            (Self::Github | Self::Gitlab | Self::Kubernetes, _)
                if value.contains('*') && CLAIMS_WITHOUT_STAR.contains(&claim) =>
            {
                Some("exact, because `*` is no wildcard here. To accept every value, leave the claim out")
            }
            _ => None,
        }
    }

    /// What the audit trail records beside `sub`: a label, and the claim's path.
    pub(super) const fn audited_claims(self) -> &'static [(&'static str, &'static [&'static str])] {
        match self {
            Self::Github => &[
                ("repository", &["repository"]),
                ("workflow", &["workflow"]),
                ("run", &["run_id"]),
                ("job", &["check_run_id"]),
            ],
            Self::Gitlab => {
                &[("repository", &["project_path"]), ("run", &["pipeline_id"]), ("job", &["job_id"])]
            }
            Self::Kubernetes => &[
                ("pod", &["kubernetes.io", "pod", "name"]),
                ("pod_uid", &["kubernetes.io", "pod", "uid"]),
                ("node", &["kubernetes.io", "node", "name"]),
            ],
            // Single sign-on often has a `sub` that only the issuer can relate to a person.
            Self::Other => &[("email", &["email"]), ("username", &["preferred_username"])],
        }
    }
}
