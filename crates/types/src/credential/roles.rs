//! The roles of a tenant's credential, with their stable bit and text forms.
//!
//! [`crate::authorize`] defines what each role allows.

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Decoder, Encode, decode};

/// One permission of a tenant's credential. Its value is its stored bit: never change or reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Includes all other roles but [`Self::Manager`]. Text: `admin`.
    Admin = 1,
    /// Creates, updates and deletes. Text: `write`.
    Writer = 2,
    /// Sees metadata: get, list, watch. Text: `read`.
    MetadataReader = 4,
    /// Reads payloads, and includes [`Self::Puller`]. Text: `access`.
    Accessor = 8,
    /// Only reads the credential that matches an image. Text: `pull`.
    Puller = 16,
    /// Manages the tenant's credentials, within its own rights. No role includes it, and only an
    /// operator grants it. Text: `manage`.
    Manager = 32,
    /// Searches the tenant's audit trail and lists its credentials. Text: `audit`.
    Auditor = 64,
}

impl Role {
    /// All roles, in the order in which they are written.
    pub const ALL: [Self; 7] = [
        Self::Admin,
        Self::Writer,
        Self::MetadataReader,
        Self::Accessor,
        Self::Puller,
        Self::Auditor,
        Self::Manager,
    ];

    /// The text form.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Writer => "write",
            Self::MetadataReader => "read",
            Self::Accessor => "access",
            Self::Puller => "pull",
            Self::Auditor => "audit",
            Self::Manager => "manage",
        }
    }
}

/// A set of roles. The empty set allows nothing. It displays as `none`, which does not parse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
#[cbor(transparent)]
pub struct Roles(#[n(0)] u8);

/// The error for a malformed list of roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "roles must be a comma-separated list without duplicates. The valid roles are \"admin\", \"write\", \
     \"read\", \"access\", \"pull\", \"audit\" and \"manage\""
)]
pub struct InvalidRoles;

impl Roles {
    /// No role.
    pub const NONE: Self = Self(0);
    /// Full access to secrets and pods. Unlike [`Role::ALL`], it lacks [`Role::Manager`], which
    /// manages credentials and must be granted by name.
    pub const ALL: Self = Self(0b1_1111);
    /// The greatest value of [`Self::bits`]. Each lower one is a set of roles too.
    pub const BITS_MAX: u8 = 0b111_1111;

    /// Whether the set has exactly this role, ignoring roles that include it.
    pub const fn contains(self, role: Role) -> bool {
        self.0 & role as u8 != 0
    }

    /// Whether the set has this role, or one that includes it.
    pub fn allow(self, role: Role) -> bool {
        let by_access = role == Role::Puller && self.contains(Role::Accessor);
        let by_admin = role != Role::Manager && self.contains(Role::Admin);
        by_access || by_admin || self.contains(role)
    }

    /// The set with this role added.
    #[must_use]
    pub const fn with(self, role: Role) -> Self {
        Self(self.0 | role as u8)
    }

    /// True for [`Self::NONE`].
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The stored form, with one bit per role.
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// The inverse of [`Self::bits`]. Returns `None` for an unknown bit, so that a newer version's
    /// role is not silently dropped.
    pub const fn from_bits(bits: u8) -> Option<Self> {
        if bits <= Self::BITS_MAX { Some(Self(bits)) } else { None }
    }
}

impl<C> Decode<'_, C> for Roles {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        Self::from_bits(decoder.u8()?).ok_or_else(|| decode::Error::message("unknown role"))
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        roles.into_iter().fold(Self::NONE, Self::with)
    }
}

impl FromStr for Roles {
    type Err = InvalidRoles;

    fn from_str(text: &str) -> Result<Self, InvalidRoles> {
        let mut roles = Self::NONE;
        for word in text.split(',') {
            let role = Role::ALL.into_iter().find(|role| role.as_str() == word).ok_or(InvalidRoles)?;
            if roles.contains(role) {
                return Err(InvalidRoles);
            }
            roles = roles.with(role);
        }
        Ok(roles)
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("none");
        }
        let held = Role::ALL.into_iter().filter(|role| self.contains(*role));
        f.write_str(&held.map(Role::as_str).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_round_trip_through_bits_and_unless_empty_through_text() {
        for bits in 0..=Roles::BITS_MAX {
            let roles = Roles::from_bits(bits).unwrap();
            assert_eq!(Roles::from_bits(roles.bits()), Some(roles));
            let read = roles.to_string().parse::<Roles>();
            assert_eq!(read, if bits == 0 { Err(InvalidRoles) } else { Ok(roles) }, "{roles}");
        }
        assert_eq!(Role::ALL.into_iter().collect::<Roles>().bits(), Roles::BITS_MAX);
    }

    #[test]
    fn the_stored_bits_never_change() {
        let bits = Role::ALL.map(|role| (role.as_str(), Roles::NONE.with(role).bits()));
        assert_eq!(
            bits,
            [
                ("admin", 1),
                ("write", 2),
                ("read", 4),
                ("access", 8),
                ("pull", 16),
                ("audit", 64),
                ("manage", 32)
            ]
        );
    }

    #[test]
    fn malformed_roles_are_refused() {
        for text in ["", "none", "Admin", "admin,", ",admin", "admin,admin", "admin, write", "owner"] {
            assert_eq!(text.parse::<Roles>(), Err(InvalidRoles), "{text}");
        }
        for bits in 128..=255 {
            assert_eq!(Roles::from_bits(bits), None);
        }
    }
}
