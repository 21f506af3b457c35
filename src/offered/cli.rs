//! The modules of `cli` that come from the client.

/// `Access`: the address of one node's API, and the certificates for it.
pub mod access {
    pub use kagero_client::access::{Access, Credentials, read_secret};
}

/// `Client`: a small HTTP client for the Kubernetes API over any `Network`.
pub mod client {
    pub use kagero_client::client::{
        Client, ClientError, Patch, RESPONSE_BYTES_MAX, TIMEOUT_DEFAULT, WATCH_LINE_BYTES_MAX,
        WatchStream,
    };
}

/// `SecretSource`: the value of `--secret`.
pub mod secret_source {
    pub use kagero_client::secret_source::{
        FILE_RELOAD_INTERVAL, SecretSource, SecretStore, VAULT_RELOAD_INTERVAL,
    };
}
