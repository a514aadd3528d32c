//! The stored form of a credential.
//!
//! The record leaves out the access key, which is its key. An answer that is stored for retries
//! needs both, and encodes the pair through [`encode()`] and [`decode()`].

use minicbor::encode::{Error, Write};
use minicbor::{Decode, Decoder, Encode, Encoder};
use pi_types::PrincipalName;
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, PublicKey};

#[derive(Encode, Decode)]
pub(crate) struct StoredCredential {
    #[n(0)]
    public_key: PublicKey,
    #[n(1)]
    principal: PrincipalName,
    #[n(2)]
    created_ms: i64,
    #[n(3)]
    disabled: bool,
    #[n(4)]
    pub grant: Grant,
    #[n(5)]
    creator: Option<AccessKeyId>,
}

impl StoredCredential {
    pub(crate) fn new(credential: &CredentialRecord) -> Self {
        let CredentialRecord { public_key, principal, grant, disabled, created_ms, creator, .. } =
            credential.clone();
        Self { public_key, principal, created_ms, disabled, grant, creator }
    }

    pub(crate) fn with_id(self, access_key_id: AccessKeyId) -> CredentialRecord {
        let Self { public_key, principal, created_ms, disabled, grant, creator } = self;
        CredentialRecord { access_key_id, public_key, principal, grant, disabled, created_ms, creator }
    }
}

pub(crate) fn encode<C, W: Write>(
    credential: &CredentialRecord,
    encoder: &mut Encoder<W>,
    context: &mut C,
) -> Result<(), Error<W::Error>> {
    (credential.access_key_id, StoredCredential::new(credential)).encode(encoder, context)
}

pub(crate) fn decode<C>(
    decoder: &mut Decoder<'_>,
    _: &mut C,
) -> Result<CredentialRecord, minicbor::decode::Error> {
    let (id, stored): (AccessKeyId, StoredCredential) = decoder.decode()?;
    Ok(stored.with_id(id))
}
