//! What is derived from the cluster's secret: the proofs of delegation tokens, and the answers for users that do not
//! exist.
//!
//! **Unknown users.** The first SCRAM answer contains the user's salt and iterations. A user that does not exist gets
//! values that always stay the same and look like those of other users, so that the answer does not tell whether the
//! user exists.

use super::scram;
pub use super::scram::kafka_salt;
use chronik_core::metadata::credentials::UserCredentials;
use chronik_core::metadata::{ClusterSecret, Credentials};
use chronik_core::security::{ITERATIONS_MIN, ScramCredential, ScramMechanism};
use chronik_proto_kafka::Uuid;
use ring::hmac;
use std::ops::Bound;

/// The size of a token's proof. Kafka's have the same.
pub(crate) const TOKEN_PROOF_BYTES: usize = 64;
/// Users that are looked at for an example of a credential. Most users have the same mechanisms.
const EXAMPLES_MAX: usize = 16;

/// Random-looking bytes that depend on the secret, the purpose and the name.
fn derive(secret: &ClusterSecret, purpose: &str, name: &str) -> [u8; 64] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA512, &secret.0));
    for part in [purpose, "\0", name] {
        context.update(part.as_bytes());
    }
    let mut bytes = [0; 64];
    bytes.copy_from_slice(context.sign().as_ref());
    bytes
}

/// The proof that a client has a delegation token: the token's id, and a keyed hash of it. Kafka's clients send it in
/// requests, and use it as the password, in base64.
pub fn token_proof(secret: &ClusterSecret, id: Uuid) -> [u8; TOKEN_PROOF_BYTES] {
    let mut proof = derive(secret, "token", &id.to_string());
    proof[..16].copy_from_slice(&id.0);
    proof
}

/// The id of the token that a proof belongs to, if the proof is valid.
pub fn token_of_proof(secret: &ClusterSecret, proof: &[u8]) -> Option<Uuid> {
    use subtle::ConstantTimeEq;
    let id = Uuid(*proof.first_chunk()?);
    bool::from(token_proof(secret, id).ct_eq(proof)).then_some(id)
}

/// The salt and the iterations for a delegation token's proof. They do not depend on whether the token exists.
pub(crate) fn token_salt(secret: &ClusterSecret, mechanism: ScramMechanism, id: &str) -> (Vec<u8>, u32) {
    let random = derive(secret, mechanism.name(), &format!("token {id}"));
    (kafka_salt(&random).into_bytes(), ITERATIONS_MIN)
}

/// The credential that a password is compared with: the one whose hash takes less time.
pub(crate) fn for_password(of_user: &UserCredentials) -> Option<(ScramMechanism, &ScramCredential)> {
    of_user.iter().next().map(|(mechanism, credential)| (*mechanism, credential))
}

/// A credential that no password matches, for a user that does not exist. `mechanism` is `None` for PLAIN, which compares a
/// password.
pub(crate) fn imitation(
    secret: &ClusterSecret,
    credentials: &Credentials,
    mechanism: Option<ScramMechanism>,
    user: &str,
) -> (ScramMechanism, ScramCredential) {
    let users = credentials.users();
    let after = users.range::<str, _>((Bound::Excluded(user), Bound::Unbounded));
    let example = after.chain(users.iter()).take(EXAMPLES_MAX).find_map(|(_, of_user)| match mechanism {
        Some(mechanism) => of_user.get(&mechanism).map(|credential| (mechanism, credential)),
        None => for_password(of_user),
    });
    let mechanism = mechanism.or(example.map(|(mechanism, _)| mechanism)).unwrap_or(ScramMechanism::Sha256);
    let example = example.map(|(_, credential)| credential);
    let random = derive(secret, mechanism.name(), user);
    let is_kafkas = |salt: &[u8]| {
        (20..=26).contains(&salt.len()) && salt.iter().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase())
    };
    let salt = match example {
        Some(example) if !is_kafkas(&example.salt) => {
            let blocks = (0..).flat_map(|block: u32| derive(secret, mechanism.name(), &format!("{user}\0{block}")));
            blocks.take(example.salt.len()).collect()
        }
        _ => kafka_salt(&random).into_bytes(),
    };
    let iterations = example.map_or(ITERATIONS_MIN, |example| example.iterations);
    (mechanism, scram::credential(mechanism, &random, &salt, iterations))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: ClusterSecret = ClusterSecret([7; 32]);

    #[test]
    fn only_the_clusters_proofs_of_tokens_are_valid() {
        let id = Uuid([3; 16]);
        let proof = token_proof(&SECRET, id);
        assert_eq!(token_of_proof(&SECRET, &proof), Some(id));
        assert_eq!(token_of_proof(&ClusterSecret([8; 32]), &proof), None);
        for changed in 0..TOKEN_PROOF_BYTES {
            let mut other = proof;
            other[changed] ^= 1;
            assert_eq!(token_of_proof(&SECRET, &other), None);
            assert_eq!(token_of_proof(&SECRET, &proof[..changed]), None);
        }
    }

    #[test]
    fn salts_have_the_form_of_kafkas() {
        assert_eq!(kafka_salt(&[0xff; 64]), "1omfro7zwmumr3umxudzyj6scf", "2^130 − 1 in base 36");
        let mut small = [0; 64];
        small[16] = 37;
        assert_eq!(kafka_salt(&small), "11");
    }
}
