//! Who may do what: the table of [`pi_types::authorize`], all of which is found here, and how the identities that this
//! crate proves become its callers.

pub use pi_types::authorize::{Action, Caller, Decision, NoPods, Pods, Resource, decide, decide_here};

use crate::{Principal, Roles};

impl From<&Principal> for Caller {
    /// A principal without roles is one of an insecure token, which stands for all of them.
    fn from(principal: &Principal) -> Self {
        match principal {
            Principal::Tenant { tenant, name } => {
                Self::Tenant { tenant: tenant.clone(), name: name.clone(), roles: Roles::ALL }
            }
            Principal::Operator { name } => Self::Operator { name: name.clone() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insecure_principals_become_callers() {
        let (tenant, name) = ("acme".parse().unwrap(), "insecure".parse().unwrap());
        let principal = Principal::Tenant { tenant, name };
        assert!(matches!(Caller::from(&principal), Caller::Tenant { roles: Roles::ALL, .. }));
        let operator = Principal::Operator { name: "root".parse().unwrap() };
        assert_eq!(Caller::from(&operator), Caller::Operator { name: "root".parse().unwrap() });
    }
}
