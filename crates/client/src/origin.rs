//! Explains a refused login with facts that only the caller's settings have: the regions in its
//! configuration, and the credential that an issuer's token must name. [`crate::explain`] shows the
//! result.

use pi_auth::Token;
use pi_auth::oidc::Unverified;
use pi_proto::problem::{Kind, TokenTime};
use pi_proto::status::Details;

use crate::causes::{is_unknown_credential, with_credential_name};
use crate::clock::kind;
use crate::error::{Error, message};

/// The key in [`Details::metadata`] under which the client keeps its explanation.
pub(crate) const EXPLANATION: &str = "pi-client/explanation";

/// What the settings reveal about the caller's credential.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    /// The regions that the configuration names for the credential, separated by commas.
    pub regions: Option<String>,
    /// Whether the caller logs in with an issuer's token.
    pub uses_issuer: bool,
    /// The caller's access key, or the credential that an issuer's token is meant for.
    pub name: Option<String>,
}

impl Error {
    /// Whether the region has no credential with the caller's keys: they are wrong, or the
    /// credential was not created in this region.
    pub fn is_unknown_credential(&self) -> bool {
        self.details().is_some_and(is_unknown_credential)
    }
}

impl Origin {
    /// Adds an explanation to a refused login, if the settings allow a better one than the usual.
    pub(crate) fn explain(&self, mut refusal: Details) -> Details {
        if let Some(text) = self.other_region(&refusal).or_else(|| self.refused_token(&refusal)) {
            refusal.metadata.insert(EXPLANATION.to_owned(), text);
        }
        refusal
    }

    fn other_region(&self, refusal: &Details) -> Option<String> {
        if !is_unknown_credential(refusal) {
            return None;
        }

        let own = self.regions.as_ref()?;
        let region = refusal.metadata.get("region")?;
        let source = own.split(',').next()?.trim();
        let key = self.name.as_deref().unwrap_or("ACCESS_KEY");
        own.split(',').all(|name| name.trim() != region).then(|| {
            format!(
                "this credential may exist only in {own}, the region in its configuration: {region} does not \
                 accept it. Select that region (--region or PI_REGION), or ask an operator to copy the \
                 credential: `pi credential copy {key} --from {source} -r {region}`. If {source} was \
                 removed, ask for a new credential instead"
            )
        })
    }

    /// The explanation for a refused OIDC token. The usual advice is about keys, and would mislead.
    fn refused_token(&self, refusal: &Details) -> Option<String> {
        if !self.uses_issuer {
            return None;
        }
        if is_unknown_credential(refusal) {
            return Some(
                "invalid credential: the region has no credential for the OIDC token's audience. Check the \
                 audience, or ask an operator to look it up: `pi credential list`"
                    .to_owned(),
            );
        }

        // The issuer dates its tokens, so this machine's clock has no part in them.
        if let Some(Kind::TokenTime(TokenTime { cause, node_clocks_differ_s: None, .. })) = kind(refusal) {
            return Some(format!(
                "{cause}. Get a new token from the OIDC issuer: one in PI_TOKEN is never renewed. If a new \
                 token is refused too, the issuer's clock or the region's is wrong"
            ));
        }

        let text = message(refusal);
        Some(match &self.name {
            Some(name) => with_credential_name(&text, name),
            None => text,
        })
    }
}

/// If a region knows no credential for an OIDC token, adds the token's audience to the explanation.
pub(crate) fn add_audience(refusal: &mut Details, sent: &Token) {
    if is_unknown_credential(refusal)
        && let Some(audience) = Unverified::describe_audience(sent.expose())
        && let Some(explanation) = refusal.metadata.get_mut(EXPLANATION)
    {
        *explanation += &format!(". The token's audience is {audience}");
    }
}

#[cfg(test)]
mod tests {
    use pi_auth::jwt;
    use pi_proto::problem::Problem;

    use super::*;
    use crate::{Error, explain};

    fn explained(origin: &Origin, region: &str, cause: &jwt::Error) -> String {
        let refusal = Problem::in_region(region, Kind::Unauthenticated(cause.to_string())).into_details();
        explain::text(&Error::Refused(Box::new(origin.explain(refusal))), None)
    }

    #[test]
    fn only_an_unknown_credential_in_another_region_is_blamed_on_the_region() {
        let origin = Origin { regions: Some("us,asia".to_owned()), ..Origin::default() };
        let blames_region = |region, cause| explained(&origin, region, &cause).contains("only in us,asia");

        assert!(blames_region("eu", jwt::Error::UnknownKey));
        assert!(!blames_region("asia", jwt::Error::UnknownKey));
        assert!(!blames_region("eu", jwt::Error::Disabled));
    }

    #[test]
    fn an_issuers_expired_token_is_not_blamed_on_this_machines_clock() {
        let explained = |uses_issuer| {
            let time = TokenTime { cause: "the token expired".to_owned(), ..TokenTime::default() };
            let refusal = Problem::in_region("eu", Kind::TokenTime(time)).into_details();
            let origin = Origin { uses_issuer, ..Origin::default() };
            explain::text(&Error::Refused(Box::new(origin.explain(refusal))), None)
        };

        assert!(explained(true).starts_with("the token expired. Get a new token"), "{}", explained(true));
        assert!(explained(false).contains("this machine's clock"));
    }
}
