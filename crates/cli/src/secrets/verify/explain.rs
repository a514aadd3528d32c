//! Says why a login failed its test, and what helps.

use pi_registry::{Refused, advice, status};

use super::{Image, Subject};
use crate::object::Id;

/// What the message of a failed test needs to know about the login.
pub(super) struct Test<'a> {
    /// The login's registry address, as messages show it.
    pub registry: &'a str,
    pub image: Option<&'a Image>,
    pub subject: Subject<'a>,
    /// The time since the password expired.
    pub expired_for: Option<String>,
}

impl Test<'_> {
    /// The cause and the remedy.
    pub(super) fn explain(&self, refused: &Refused) -> String {
        let repository = self.image.map(Image::qualified_repository);
        let (code, why) = match (refused, repository) {
            (Refused::Unasked(code @ (401 | 403)), _) => {
                (*code, format!("the login was not sent. {}", advice::unasked(*code)))
            }
            (Refused::Login(code), _) => (*code, self.refused_login(*code, None)),
            (Refused::Status(code @ (401 | 403)), repository) => {
                (*code, self.refused_login(*code, repository))
            }
            (Refused::Unasked(404), Some(repository)) => (
                404,
                format!(
                    "the registry has no such image in {repository}, and asked for no login. Check the \
                     name and tag"
                ),
            ),
            (Refused::Status(code) | Refused::Unasked(code), repository) => {
                (*code, other_status(*code, repository))
            }
            (Refused::Unreachable { why, address }, _) => return advice::with_address(why, address),
            (Refused::Unclear(why) | Refused::Incomplete(why) | Refused::Failed(why), _) => {
                return why.clone();
            }
            (Refused::Redirected(why) | Refused::LoginWithheld(why), _) => return why.clone(),
        };
        format!("{}: {why}{}", status(code), self.on_tags(refused))
    }

    /// Whether the refusal is due to the password's expiry.
    pub(super) fn is_expiry(&self, refused: &Refused) -> bool {
        self.expired_for.is_some() && matches!(refused, Refused::Status(401 | 403))
    }

    /// A further sentence, if the registry may have refused only the list of tags. Otherwise empty.
    pub(super) fn on_tags(&self, refused: &Refused) -> &'static str {
        let lists_tags = self.image.is_some_and(|image| image.version.is_none());
        advice::on_tags(refused).filter(|_| lists_tags && !self.is_expiry(refused)).unwrap_or_default()
    }

    /// Explains a 400, 401 or 403 in answer to the login. The request was for `repository`, if any.
    fn refused_login(&self, code: u16, repository: Option<String>) -> String {
        let store_another = self.how_to_store("To store another password");
        let on_lock = advice::on_lock(code);
        match (code, &self.expired_for, repository) {
            (_, Some(expired_for), _) => {
                format!(
                    "the password expired {expired_for} ago{}",
                    self.how_to_store("To store a new password")
                )
            }
            (400, ..) => format!("the registry rejects the login. {}{store_another}", advice::BAD_LOGIN),
            (403, _, Some(repository)) => format!(
                "the login is not allowed to pull {repository}. Check its username and password, and a \
                 token's scopes, or grant pull access in the registry's settings{on_lock}"
            ),
            (_, _, Some(repository)) => format!(
                "the registry rejects the login. Check its username and password, a token's scopes, and that \
                 the user may pull {repository}{store_another}"
            ),
            _ => format!(
                "the registry rejects the login. Check its username and password, and a token's \
                 scopes{on_lock}{store_another}"
            ),
        }
    }

    /// A further sentence with the command that replaces a stored password. Empty for a new one.
    fn how_to_store(&self, purpose: &str) -> String {
        let Subject::Stored(Id { namespace, name, .. }, region) = self.subject else { return String::new() };
        let server = pi_types::terminal::shell_word(self.registry);
        format!(
            ". {purpose}: `pi secret update {name} --docker-server={server} --docker-password-stdin -n \
             {namespace} -r {region}`"
        )
    }
}

fn other_status(code: u16, repository: Option<String>) -> String {
    match (code, repository) {
        (404, Some(repository)) => format!(
            "the image does not exist, or the login has no access to {repository}. Check the name and tag"
        ),
        (429, _) => {
            format!("the registry's rate limit was exceeded{}. Try again later", advice::on_lock(code))
        }
        (500.., _) => "the registry reported a server error. Try again later".to_owned(),
        _ => "the server does not appear to be a container registry. Check the address".to_owned(),
    }
}
