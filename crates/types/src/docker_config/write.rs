//! Writes payloads that equal kubectl's byte for byte, so that both tools produce the same secret.
//!
//! kubectl writes compact JSON without a final newline. The fields are username, password, email
//! and auth, and empty ones are omitted. Strings use Go's HTML-safe escapes, which `serde_json`
//! does not produce.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

/// A login for one registry, as a user gives it.
///
/// It has no `Debug`: the password must not be printed by accident.
pub struct Login {
    /// The entry's key, written verbatim. Callers default to [`crate::DEFAULT_SERVER`].
    pub server: String,
    /// The user's name at the registry. Readers treat text after a colon as part of the password,
    /// and [`super::check`] warns about it.
    pub username: String,
    /// The password or token.
    pub password: Zeroizing<String>,
    /// Kept for compatibility. Registries ignore it.
    pub email: Option<String>,
}

/// The payload that `kubectl create secret docker-registry` makes of this login, byte for
/// byte.
pub fn write(login: &Login) -> Zeroizing<Vec<u8>> {
    Login::write_all(std::slice::from_ref(login))
}

impl Login {
    /// kubectl's form of several logins. They are ordered by server, as Go orders a map.
    pub fn write_all(logins: &[Login]) -> Zeroizing<Vec<u8>> {
        let mut ordered: Vec<&Login> = logins.iter().collect();
        ordered.sort_by_key(|login| &login.server);
        // Growing the buffer would leave a copy behind that is not wiped.
        let bytes_max = 16 + logins.iter().map(Login::entry_bytes_max).sum::<usize>();
        let mut out = Zeroizing::new(Vec::with_capacity(bytes_max));
        out.extend_from_slice(br#"{"auths":{"#);
        for (at, login) in ordered.into_iter().enumerate() {
            out.extend((at > 0).then_some(b','));
            login.write_entry(&mut out);
        }
        out.extend_from_slice(b"}}");
        assert!(out.len() <= bytes_max, "the buffer was never grown");
        out
    }

    /// A byte takes at most 6 bytes when escaped, and less than 2 more in `auth`.
    fn entry_bytes_max(&self) -> usize {
        let email = self.email.as_deref().unwrap_or_default();
        80 + 8 * (self.server.len() + self.username.len() + self.password.len() + email.len())
    }

    fn write_entry(&self, out: &mut Vec<u8>) {
        write_string(&self.server, out);
        out.extend_from_slice(b":{");
        let email = self.email.as_deref().unwrap_or_default();
        for (name, value) in [("username", &*self.username), ("password", &self.password), ("email", email)] {
            if !value.is_empty() {
                write_string(name, out);
                out.push(b':');
                write_string(value, out);
                out.push(b',');
            }
        }
        out.extend_from_slice(br#""auth":"#);
        write_string(&auth(&self.username, &self.password), out);
        out.push(b'}');
    }
}

/// Padded base64 of `username:password`.
pub(super) fn auth(username: &str, password: &str) -> Zeroizing<String> {
    let mut joined = Zeroizing::new(String::with_capacity(username.len() + 1 + password.len()));
    joined.push_str(username);
    joined.push(':');
    joined.push_str(password);
    Zeroizing::new(STANDARD.encode(joined.as_bytes()))
}

/// A JSON string with the escapes of Go's `encoding/json`.
fn write_string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    for c in text.chars() {
        match c {
            '"' => out.extend_from_slice(br#"\""#),
            '\\' => out.extend_from_slice(br"\\"),
            '\u{8}' => out.extend_from_slice(br"\b"),
            '\u{c}' => out.extend_from_slice(br"\f"),
            '\n' => out.extend_from_slice(br"\n"),
            '\r' => out.extend_from_slice(br"\r"),
            '\t' => out.extend_from_slice(br"\t"),
            '\0'..='\u{1f}' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                out.extend_from_slice(format!("\\u{:04x}", u32::from(c)).as_bytes());
            }
            _ => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    out.push(b'"');
}
