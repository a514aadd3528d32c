//! An order to disable a credential in every region, signed by the user who gave it.
//!
//! Gateways carry it between regions (`docs/adr/0027`). Each region checks it against its own
//! record of that user, so it needs to trust neither the gateway nor the other region.

use crate::ClusterName;
use crate::credential::AccessKeyId;

/// A signed order to disable a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The credential to disable.
    pub access_key_id: AccessKeyId,
    /// The credential that has signed.
    pub author: AccessKeyId,
    /// The author's time, in milliseconds since the Unix epoch. It orders revocations, and never
    /// makes one expire.
    pub time_ms: i64,
    /// Whether it may disable a region's last enabled operator.
    pub force: bool,
    /// Ed25519, over [`Self::message`].
    pub signature: [u8; 64],
}

impl Revocation {
    /// What the author signs. A token's signed text has no NUL, so neither can pass for the other.
    pub fn message(&self, cluster: &ClusterName) -> Vec<u8> {
        [b"pi-revocation-1\0".as_slice(), self.fields().as_slice(), cluster.as_str().as_bytes()].concat()
    }

    /// The form on the wire and on disk, which has 121 bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        [self.fields().as_slice(), self.signature.as_slice()].concat()
    }

    /// The inverse of [`Self::to_bytes`]. It does not check the signature.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let key = |text: &[u8; 24]| str::from_utf8(text).ok()?.parse::<AccessKeyId>().ok();
        let (access_key_id, rest) = bytes.split_first_chunk()?;
        let (author, rest) = rest.split_first_chunk()?;
        let (time_ms, rest) = rest.split_first_chunk()?;
        let (force, signature) = rest.split_first()?;

        Some(Self {
            access_key_id: key(access_key_id)?,
            author: key(author)?,
            time_ms: i64::from_be_bytes(*time_ms),
            force: (*force <= 1).then_some(*force == 1)?,
            signature: signature.try_into().ok()?,
        })
    }

    fn fields(&self) -> Vec<u8> {
        let [key, author] = [&self.access_key_id, &self.author].map(|it| it.as_str().as_bytes());
        [key, author, &self.time_ms.to_be_bytes(), &[u8::from(self.force)]].concat()
    }
}
