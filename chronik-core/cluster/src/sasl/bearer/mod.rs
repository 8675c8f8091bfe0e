//! OAUTHBEARER (RFC 7628): the client has a token that an OAuth provider has signed.
//!
//! The keys of the provider are fetched and refreshed elsewhere ([`KeysOwner`]), so that checking a token needs no
//! connection to the provider.

pub mod keys;
pub mod message;
pub mod token;

use chronik_runtime::{Runtime, watch};
use keys::KeySet;
use std::sync::Arc;
use std::time::Duration;
use token::{BadToken, TokenOwner, TokenRules};
use tokio::sync::mpsc;

/// How long a client waits for new keys if its token is signed with an unknown one.
const NEW_KEYS_WAIT: Duration = Duration::from_secs(3);

/// Checks the tokens of a listener's clients.
pub struct TokenValidator {
    rules: TokenRules,
    keys: watch::Receiver<Arc<KeySet>>,
    asks: mpsc::Sender<()>,
}

/// Provides a [`TokenValidator`] with keys.
pub struct KeysOwner {
    publish: watch::Sender<Arc<KeySet>>,
    asked: mpsc::Receiver<()>,
}

/// A validator without keys, which refuses all tokens until its owner has provided some.
pub fn validator(rules: TokenRules) -> (TokenValidator, KeysOwner) {
    let (publish, keys) = watch::channel(Arc::new(KeySet::default()));
    let (asks, asked) = mpsc::channel(1);
    (TokenValidator { rules, keys, asks }, KeysOwner { publish, asked })
}

impl TokenValidator {
    /// Checks a token. If it is signed with an unknown key, the provider may have new ones: asks for them, and waits a
    /// moment.
    pub async fn check(&self, runtime: &Runtime, token: &str) -> Result<TokenOwner, BadToken> {
        let mut keys = self.keys.clone();
        let known = keys.borrow_and_update().clone();
        let checked = self.rules.check(&known, runtime.credential_time(), token);
        if checked != Err(BadToken::UnknownKey) {
            return checked;
        }
        // If the queue is full, others have asked already.
        let _ = self.asks.try_send(());
        match runtime.timeout(NEW_KEYS_WAIT, keys.changed()).await {
            Ok(Ok(())) => {
                let new = keys.borrow().clone();
                self.rules.check(&new, runtime.credential_time(), token)
            }
            _ => checked,
        }
    }
}

impl KeysOwner {
    pub fn publish(&self, keys: KeySet) {
        self.publish.send_replace(Arc::new(keys));
    }

    /// Waits until a token needs a key that is not known. Never returns if there is no validator any more. Cancellation
    /// safe.
    pub async fn asked(&mut self) {
        if self.asked.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::token::tests::{Provider, claims, rules};
    use super::*;
    use chronik_runtime::clock::Clock;
    use serde_json::json;

    #[tokio::test(start_paused = true)]
    async fn tokens_with_a_new_key_wait_for_it() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let (validator, mut owner) = validator(rules());
        let provider = Provider::new();
        let mut claims = claims();
        claims["exp"] = json!(runtime.wall().0 / 1_000 + 60);
        let token = provider.token(&json!({"alg": "ES256", "kid": "new"}), &claims);
        assert_eq!(validator.check(&runtime, &token).await, Err(BadToken::UnknownKey), "there are no keys");
        owner.asked().await;
        let provide = async {
            owner.asked().await;
            owner.publish(KeySet::parse(&provider.keys("new")).expect("valid"));
        };
        let (checked, ()) = tokio::join!(validator.check(&runtime, &token), provide);
        assert_eq!(checked.map(|owner| owner.user), Ok("alice".into()));
    }
}
