//! The public parts of an API credential: access key, public key and grant.
//!
//! `pi-auth` generates keys and signs tokens, `pi-state` stores the records, and
//! [`crate::authorize`] defines what a grant allows.

mod excess;
mod restrictions;
mod roles;

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::{Invalid, PrincipalName, RegionName, TenantId};

pub use crate::name::{IssuerName, NodeName};
pub use excess::excess;
pub use restrictions::{Binding, Namespaces, RawRestrictions, Restrictions, Scope};
pub use roles::{InvalidRoles, Role, Roles};

const ACCESS_PREFIX: &str = "PIAK";
/// 20 base32 characters are 100 bits, so random keys do not collide.
const ACCESS_RANDOM_CHARS: usize = 20;
const ACCESS_CHARS: usize = ACCESS_PREFIX.len() + ACCESS_RANDOM_CHARS;
/// The RFC 4648 alphabet. It omits 0, 1 and 8, which look like letters.
const BASE32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const KEY_BYTES: usize = 32;
/// The characters after the prefix that `marked_for` overwrites. The other 70 bits stay random.
const TENANT_MARK_CHARS: usize = 6;

/// A credential's id: `PIAK` and 20 base32 characters. It is not secret, and appears in logs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessKeyId([u8; ACCESS_CHARS]);

/// The error for a malformed access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "an access key must be {ACCESS_PREFIX} followed by {ACCESS_RANDOM_CHARS} characters from A-Z and 2-7"
)]
pub struct InvalidAccessKeyId;

impl AccessKeyId {
    /// The access key as text.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("the constructors take ASCII only")
    }

    /// Builds an access key from bytes, which must be random for the key to be unique.
    pub fn from_random(random: [u8; ACCESS_RANDOM_CHARS]) -> Self {
        let mut chars = [0_u8; ACCESS_CHARS];
        let (prefix, rest) = chars.split_at_mut(ACCESS_PREFIX.len());
        prefix.copy_from_slice(ACCESS_PREFIX.as_bytes());
        // 32 divides 256: every character is equally likely.
        rest.iter_mut().zip(random).for_each(|(char, byte)| *char = BASE32[usize::from(byte % 32)]);
        Self(chars)
    }

    /// This key with a hash of the tenant's name (its *mark*) after the prefix. A tenant can
    /// register only access keys with its own mark.
    ///
    /// Access keys and public keys are not secret. Without the mark, tenant A could register tenant
    /// B's keys in a region that lacks them. B's user would then store secrets in A's account.
    #[must_use]
    pub fn marked_for(mut self, tenant: &TenantId) -> Self {
        // FNV-1a is enough, because operators choose the tenants' names. It must never change.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let hash = tenant.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, step);

        let mark = &mut self.0[ACCESS_PREFIX.len()..][..TENANT_MARK_CHARS];
        mark.iter_mut()
            .zip(hash.to_le_bytes())
            .for_each(|(char, byte)| *char = BASE32[usize::from(byte % 32)]);
        self
    }
}

impl FromStr for AccessKeyId {
    type Err = InvalidAccessKeyId;

    fn from_str(text: &str) -> Result<Self, InvalidAccessKeyId> {
        let chars: [u8; ACCESS_CHARS] = text.as_bytes().try_into().map_err(|_| InvalidAccessKeyId)?;
        let random = chars.strip_prefix(ACCESS_PREFIX.as_bytes()).ok_or(InvalidAccessKeyId)?;
        random.iter().all(|char| BASE32.contains(char)).then_some(Self(chars)).ok_or(InvalidAccessKeyId)
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl<C> Encode<C> for AccessKeyId {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.str(self.as_str())?.ok()
    }
}

impl<C> Decode<'_, C> for AccessKeyId {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        decoder.str()?.parse().map_err(decode::Error::message)
    }
}

/// An Ed25519 public key, 32 bytes; text form base64url without padding. Not secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct PublicKey(#[cbor(n(0), with = "minicbor::bytes")] [u8; KEY_BYTES]);

/// The error for a malformed public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a public key must be 32 bytes (43 characters of base64url)")]
pub struct InvalidPublicKey;

impl PublicKey {
    /// The placeholder for a credential that uses OIDC tokens. It is not a point of the curve, so
    /// it verifies no signature. All zeros would not do: signatures for that key can be forged.
    pub const NONE: Self = {
        let mut bytes = [0; KEY_BYTES];
        bytes[0] = 2;
        Self(bytes)
    };

    /// Accepts any 32 bytes. An invalid curve point fails every signature check.
    pub const fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// The bytes, as stored.
    pub const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }
}

impl FromStr for PublicKey {
    type Err = InvalidPublicKey;

    fn from_str(text: &str) -> Result<Self, InvalidPublicKey> {
        let mut bytes = [0_u8; KEY_BYTES];
        match URL_SAFE_NO_PAD.decode_slice(text, &mut bytes) {
            Ok(KEY_BYTES) => Ok(Self(bytes)),
            Ok(_) | Err(_) => Err(InvalidPublicKey),
        }
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A credential's kind and permissions. The numbers are stored on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Grant {
    /// A user of one tenant, in every region.
    #[n(1)]
    Tenant {
        /// The user's tenant.
        #[n(0)]
        tenant: TenantId,
        /// The user's roles in that tenant.
        #[n(1)]
        roles: Roles,
    },
    /// The kubelet of one machine, in one region.
    #[n(2)]
    Kubelet {
        /// The machine.
        #[n(0)]
        node_name: NodeName,
        /// The only region that accepts this kubelet.
        #[n(1)]
        region: RegionName,
    },
    /// An operator, who administers regions and cannot read secrets.
    #[n(3)]
    Operator,
    /// A user of one tenant with restrictions.
    /// Stored data: since log format 8, this is a variant of its own, and no field of
    /// [`Self::Tenant`].
    #[n(4)]
    Restricted {
        /// The user's tenant.
        #[n(0)]
        tenant: TenantId,
        /// The user's roles in that tenant.
        #[n(1)]
        roles: Roles,
        /// What limits the user beyond the roles.
        #[n(2)]
        restrictions: Box<Restrictions>,
    },
}

impl Grant {
    /// The grant of a tenant's user, with the restrictions in `raw` if it has any.
    pub fn for_tenant(tenant: TenantId, roles: Roles, raw: RawRestrictions) -> Result<Self, Invalid> {
        if raw == RawRestrictions::default() {
            return Ok(Self::Tenant { tenant, roles });
        }

        let restrictions = Box::new(Restrictions::try_from(raw)?);
        restrictions.check_roles(roles)?;
        Ok(Self::Restricted { tenant, roles, restrictions })
    }

    /// The tenant of a user.
    pub const fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::Tenant { tenant, .. } | Self::Restricted { tenant, .. } => Some(tenant),
            Self::Kubelet { .. } | Self::Operator => None,
        }
    }

    /// The roles of a user. Kubelets and operators have none.
    pub const fn roles(&self) -> Roles {
        match self {
            Self::Tenant { roles, .. } | Self::Restricted { roles, .. } => *roles,
            Self::Kubelet { .. } | Self::Operator => Roles::NONE,
        }
    }

    /// This grant with other roles.
    pub fn with_roles(mut self, new: Roles) -> Result<Self, Invalid> {
        if let Some(restrictions) = self.restrictions() {
            restrictions.check_roles(new)?;
        }
        let (Self::Tenant { roles, .. } | Self::Restricted { roles, .. }) = &mut self else {
            return Err(Invalid::new("roles", "only a tenant's credential has roles"));
        };
        *roles = new;
        Ok(self)
    }

    /// What limits the holder beyond the roles.
    pub fn restrictions(&self) -> Option<&Restrictions> {
        if let Self::Restricted { restrictions, .. } = self { Some(restrictions) } else { None }
    }

    /// The OIDC issuer and claims that the holder's tokens need. `None` if it has a secret key.
    pub fn binding(&self) -> Option<&Binding> {
        self.restrictions()?.binding()
    }

    /// The time from which the credential is refused, in milliseconds since 1970.
    pub fn expire_time_ms(&self) -> Option<i64> {
        self.restrictions()?.expire_time_ms()
    }

    /// Whether the credential is refused at this time.
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expire_time_ms().is_some_and(|expire_time_ms| now_ms >= expire_time_ms)
    }
}

/// A credential as a region stores it, without the secret key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CredentialRecord {
    /// The credential's id.
    pub access_key_id: AccessKeyId,
    /// The key that verifies the holder's tokens, or [`PublicKey::NONE`] if an issuer signs them.
    pub public_key: PublicKey,
    /// The holder's name, within the tenant or among the operators.
    pub principal: PrincipalName,
    /// The holder's permissions.
    pub grant: Grant,
    /// A disabled credential is refused, but keeps its id and can be enabled again.
    pub disabled: bool,
    /// The creation time by the region's clock, in milliseconds since 1970.
    pub created_ms: i64,
    /// The credential that added this record to the region, if that is known. It may have been
    /// deleted since.
    pub creator: Option<AccessKeyId>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_round_trip_through_text() {
        let access = AccessKeyId::from_random(std::array::from_fn(|at| 13 * u8::try_from(at).unwrap()));
        assert_eq!(access.to_string().parse(), Ok(access));
        let public = PublicKey::from_bytes([7; 32]);
        assert_eq!(public.to_string().parse(), Ok(public));
    }

    #[test]
    fn a_tenants_mark_is_stable_and_differs_between_tenants() {
        let marked = |tenant: &str| AccessKeyId::from_random([0; 20]).marked_for(&tenant.parse().unwrap());
        assert_eq!(marked("acme").as_str(), "PIAKP6WUDTAAAAAAAAAAAAAA");
        assert_eq!(marked("acme").marked_for(&"acme".parse().unwrap()), marked("acme"));

        let all: std::collections::BTreeSet<_> = (0..1_000).map(|at| marked(&format!("team-{at}"))).collect();
        assert_eq!(all.len(), 1_000);
    }

    #[test]
    fn malformed_access_keys_are_refused() {
        for text in ["", "PIAK", "PIAKAAAAAAAAAAAAAAAAAAA", "PIAKAAAAAAAAAAAAAAAAAAAAA"] {
            assert_eq!(text.parse::<AccessKeyId>(), Err(InvalidAccessKeyId), "{text}");
        }
        for last in ["0", "1", "8", "a", "=", " "] {
            let text = format!("PIAK{}{last}", "A".repeat(19));
            assert_eq!(text.parse::<AccessKeyId>(), Err(InvalidAccessKeyId), "{text}");
        }
    }

    proptest! {
        #[test]
        fn parsers_never_panic_and_valid_keys_round_trip(text in "(PIAK)?[A-Za-z2-7_=\u{e9}-]{0,60}|.*") {
            if let Ok(access) = text.parse::<AccessKeyId>() {
                prop_assert_eq!(access.as_str(), &text);
            }
            if let Ok(public) = text.parse::<PublicKey>() {
                prop_assert_eq!(public.to_string(), text.clone());
            }
            let _ = text.parse::<NodeName>();
            let _ = text.parse::<Roles>();
        }
    }
}
