//! Verifies the signatures of tokens with ring. Each of the providers that `jsonwebtoken` includes would add a
//! second cryptography library.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error as SignatureError, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: new_verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Makes `jsonwebtoken` use ring in this process. Further calls have no effect.
pub(super) fn install_provider() {
    let _ = PROVIDER.install_default();
}

enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>, &'static RsaParameters),
    Curve(UnparsedPublicKey<Vec<u8>>),
}

struct RingVerifier {
    algorithm: Algorithm,
    key: PublicKey,
}

/// Fails unless the algorithm is asymmetric and fits the key, because the token chooses the algorithm.
fn new_verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    let rsa = |parameters: &'static RsaParameters| match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            Some(PublicKey::Rsa(RsaPublicKeyComponents { n: n.clone(), e: e.clone() }, parameters))
        }
        DecodingKeyKind::SecretOrDer(_) => None,
    };
    let curve = |scheme: &'static dyn VerificationAlgorithm| {
        Some(PublicKey::Curve(UnparsedPublicKey::new(scheme, key.try_get_as_bytes().ok()?.to_vec())))
    };

    let public_key = match algorithm {
        _ if algorithm.family() != key.family() => None,
        Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => curve(&signature::ED25519),
        _ => None,
    };
    let key = public_key.ok_or(ErrorKind::InvalidAlgorithm)?;
    Ok(Box::new(RingVerifier { algorithm: *algorithm, key }))
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), SignatureError> {
        let verified = match &self.key {
            PublicKey::Rsa(key, parameters) => key.verify(parameters, message, signature),
            PublicKey::Curve(key) => key.verify(message, signature),
        };
        verified.map_err(|_| SignatureError::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jsonwebtoken::crypto::verify;
    use jsonwebtoken::jwk::JwkSet;

    use super::super::ALGORITHMS;
    use super::*;

    /// Public keys, and OpenSSL's signature of the text `message` for each algorithm and key ID.
    #[derive(serde::Deserialize)]
    struct Signatures {
        public: JwkSet,
        signatures: BTreeMap<String, (String, String)>,
    }

    #[test]
    fn signature_is_valid_only_for_its_algorithm_key_and_message() {
        install_provider();
        let fixture: Signatures = serde_json::from_str(include_str!("signatures.json")).unwrap();

        for signed_with in ALGORITHMS {
            let (key_id, signature) = &fixture.signatures[&format!("{signed_with:?}")];
            for jwk in &fixture.public.keys {
                let key = DecodingKey::from_jwk(jwk).unwrap();
                for algorithm in ALGORITHMS.into_iter().chain([Algorithm::HS256]) {
                    let is_valid = |message: &[u8]| verify(signature, message, &key, algorithm) == Ok(true);
                    let expected = algorithm == signed_with && jwk.common.key_id.as_ref() == Some(key_id);
                    assert_eq!(is_valid(b"message"), expected, "{signed_with:?} as {algorithm:?}");
                    assert!(!is_valid(b"massage"), "{signed_with:?} as {algorithm:?}");
                }
            }
        }
    }
}
