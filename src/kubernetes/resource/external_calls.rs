//! The calls that a write makes to external servers: admission webhooks and conversion webhooks.
//!
//! The *planner* computes how a write changes the store. It is a pure function, so it cannot call a server. Instead,
//! the planner returns the HTTP requests that must be sent ([`Question`]s). `node/api/webhooks.rs` sends the
//! questions. Then the write is planned again with the responses ([`Answers`]).
//!
//! An answer is valid only for an identical question. If an object has changed meanwhile, the new plan has a different
//! question, which must be sent too.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

use super::schema::json::{hash, non_empty_str};

/// The default port of a webhook's Service.
const HTTPS_PORT: u16 = 443;

/// A server's response as JSON, or the reason why the call failed.
pub type Answer = Result<Value, String>;

/// A POST request to a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// Identifies the question within one write.
    pub id: u64,
    /// The server that receives the request.
    pub server: Server,
    /// The body.
    pub body: Value,
    /// How long to wait for the answer.
    pub timeout_seconds: u32,
}

/// The HTTPS server of a webhook, as the webhook's `clientConfig` describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The server's address.
    pub address: Address,
    /// The certificate authorities that may have signed the server's certificate, as PEM. If this is empty, the
    /// authorities that the machine trusts are used.
    pub ca_bundle: Vec<u8>,
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A URL that begins with `https://`.
    Url(String),
    /// A Service of the cluster.
    Service {
        /// The Service's namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its port.
        port: u16,
        /// The URL path, with a slash at the start.
        path: String,
    },
}

impl Server {
    /// Reads a `clientConfig`.
    pub(crate) fn from_client_config(config: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let service = &config["service"];
        let port = service["port"].as_u64();
        let address = match non_empty_str(&config["url"]) {
            Some(url) => Address::Url(url.to_owned()),
            None => Address::Service {
                namespace: text(&service["namespace"]),
                name: text(&service["name"]),
                port: port
                    .and_then(|port| port.try_into().ok())
                    .unwrap_or(HTTPS_PORT),
                path: non_empty_str(&service["path"]).unwrap_or("/").to_owned(),
            },
        };
        Self {
            address,
            ca_bundle: decode_base64(&config["caBundle"]),
        }
    }

    /// The server's URL, for use in messages.
    pub fn url(&self) -> String {
        match &self.address {
            Address::Url(url) => url.clone(),
            Address::Service {
                namespace,
                name,
                port,
                path,
            } => format!("https://{name}.{namespace}.svc:{port}{path}"),
        }
    }
}

/// Decodes a base64 string. The result is empty if the value is not valid base64.
pub(crate) fn decode_base64(text: &Value) -> Vec<u8> {
    use base64::Engine;
    let engine = base64::engine::general_purpose::STANDARD;
    let decoded = text.as_str().and_then(|text| engine.decode(text).ok());
    decoded.unwrap_or_default()
}

/// The answers that a write has received so far, plus the time and the random seed. The time and the seed must be the
/// same whenever the write is planned. Otherwise a new object would have a different UID in each question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answers {
    /// The time at which the write was first planned.
    pub now: Timestamp,
    /// The seed for random numbers. It is secret, so a client cannot construct two questions with the same id.
    pub seed: u64,
    by_question: BTreeMap<u64, Arc<Answer>>,
}

impl Answers {
    /// Starts without answers, for a write that is planned for the first time.
    pub fn new(now: Timestamp, seed: u64) -> Self {
        Self {
            now,
            seed,
            by_question: BTreeMap::new(),
        }
    }

    /// Adds an answer.
    pub fn add(&mut self, question_id: u64, answer: Answer) {
        self.by_question.insert(question_id, Arc::new(answer));
    }

    pub(crate) fn answer(&self, question_id: u64) -> Option<Arc<Answer>> {
        self.by_question.get(&question_id).cloned()
    }

    /// Returns the id of a question, and the `uid` that the request carries and the webhook's answer must repeat.
    /// `webhook_name` is part of the id, so the same body gets different ids for different webhooks.
    pub(crate) fn question_id_and_uid(&self, webhook_name: &str, body: &Value) -> (u64, String) {
        let id = self.id(webhook_name, body);
        (id, uuid::Uuid::from_u64_pair(self.seed, id).to_string())
    }

    fn id(&self, webhook_name: &str, body: &Value) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.seed);
        hasher.write(webhook_name.as_bytes());
        hasher.write_u8(0); // Separates the name from the body.
        hash(body, &mut hasher);
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_answer_matches_only_if_webhook_and_body_and_seed_are_the_same() {
        let mut answers = Answers::new(Timestamp::UNIX_EPOCH, 7);
        let (body, webhook) = (json!({"a": 1}), "hook");
        let id = answers.id(webhook, &body);
        answers.add(id, Ok(json!(true)));
        assert!(answers.answer(answers.id(webhook, &body)).is_some());
        assert!(answers.answer(answers.id("other", &body)).is_none());
        assert!(
            answers
                .answer(answers.id(webhook, &json!({"a": 2})))
                .is_none()
        );
        assert_ne!(
            Answers::new(Timestamp::UNIX_EPOCH, 8).id(webhook, &body),
            id
        );
    }

    #[test]
    fn a_client_config_gives_the_url_with_default_port_and_path() {
        let server = Server::from_client_config(
            &json!({"service": {"namespace": "a", "name": "b"}, "caBundle": "eA=="}),
        );
        assert_eq!(server.url(), "https://b.a.svc:443/");
        assert_eq!(server.ca_bundle, b"x");
        let server = Server::from_client_config(&json!({"url": "https://c/d"}));
        assert_eq!(server.url(), "https://c/d");
    }
}
