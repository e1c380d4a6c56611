//! Ties a content to the entity tag and time that a bucket has shown for it.

use serde::{Deserialize, Serialize};

use crate::FileHash;
use crate::ids::Sha256;

/// Says that one write of an object had one content. It is a digest of both, so it fits no other content, whichever
/// entry it is copied to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Proof([u8; 16]);

impl Proof {
    /// The proof that the write which the bucket identifies by `write_id` had this content.
    pub fn of(content: FileHash, write_id: &str) -> Self {
        let digest = Sha256::of(format!("{content} {write_id}").as_bytes());
        Self(std::array::from_fn(|at| digest.0[at]))
    }
}

impl From<Proof> for String {
    fn from(proof: Proof) -> Self {
        format!("{:032x}", u128::from_be_bytes(proof.0))
    }
}

impl TryFrom<String> for Proof {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u128::from_str_radix(&text, 16).map(|number| Self(number.to_be_bytes()))
    }
}
