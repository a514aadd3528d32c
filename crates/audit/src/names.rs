//! Names of secrets in the audit trail: keyed hashes or plain text.
//!
//! With the key, an auditor can find the records of a given secret. Without it, a reader learns
//! only that two records concern the same secret. Tenants and principals are never hashed, because
//! the trail would be useless without them.

use zeroize::Zeroizing;

/// Hashes are truncated to this many bytes.
const HASH_BYTES: usize = 16;
/// The fingerprint of [`Names::Clear`].
pub const CLEAR: &str = "clear";

/// The key with which names are hashed. No `Debug`; wiped when dropped.
#[derive(Clone)]
pub struct NameKey(Zeroizing<[u8; 32]>);

impl NameKey {
    /// The length of a key.
    pub const BYTES: usize = 32;

    /// Wraps the bytes of a key.
    pub fn new(key: Zeroizing<[u8; 32]>) -> Self {
        Self(key)
    }
}

/// How secrets are named.
#[derive(Clone)]
pub enum Names {
    /// By namespace and name.
    Clear,
    /// By a keyed BLAKE3 hash of tenant, namespace and name.
    Hashed(NameKey),
}

impl Names {
    /// Returns `h:` and 32 hexadecimal digits, or `None` if names are not hashed.
    pub fn hashed(&self, tenant: &str, namespace: &str, name: &str) -> Option<String> {
        let Self::Hashed(key) = self else { return None };
        let mut hasher = blake3::Hasher::new_keyed(&key.0);
        for part in [tenant, namespace, name] {
            // The length prefix keeps ("ab", "c") distinct from ("a", "bc").
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part.as_bytes());
        }
        let hex = hasher.finalize().to_hex();
        Some(format!("h:{}", &hex[..2 * HASH_BYTES]))
    }

    /// A text that changes with the key, and does not reveal it: the hash of an impossible name.
    pub fn fingerprint(&self) -> String {
        self.hashed("", "", "").map_or_else(|| CLEAR.to_owned(), |hash| hash.replace("h:", ""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashed(key: u8, tenant: &str, namespace: &str, name: &str) -> String {
        let key = NameKey::new(Zeroizing::new([key; 32]));
        Names::Hashed(key).hashed(tenant, namespace, name).unwrap()
    }

    #[test]
    fn a_hash_depends_on_the_key_the_tenant_and_every_part_of_the_name() {
        let one = hashed(1, "acme", "default", "db");
        assert_eq!(one, hashed(1, "acme", "default", "db"));
        assert!(one.starts_with("h:") && one.len() == 34, "{one}");
        for other in [
            hashed(2, "acme", "default", "db"),
            hashed(1, "acm", "edefault", "db"),
            hashed(1, "acme", "defaultd", "b"),
            hashed(1, "evil", "default", "db"),
        ] {
            assert_ne!(one, other);
        }
    }

    #[test]
    fn names_in_the_clear_have_no_hash() {
        assert_eq!(Names::Clear.hashed("acme", "default", "db"), None);
    }
}
