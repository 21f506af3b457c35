//! This machine's `docker login` for a project's private images. A login is sent only after a pull has failed, and only
//! if the user agrees. It is in a Secret beside the project's objects.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kagero_client::output::print_stderr;
use kagero_image_format::Reference;
use kagero_image_format::credentials::{Credentials, Login, logins};
use serde_json::{Value, json};

use crate::json::{entries, key, text};
use crate::namespace::Namespace;
use crate::question;

pub const NAME: &str = "kagero-compose-logins";
const KEY: &str = ".dockerconfigjson";

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Consent {
    /// If an image cannot be pulled, send this machine's `docker login` for its registry without a question. Whoever may
    /// create pods in the project's namespace can read it
    #[arg(long)]
    with_registry_auth: bool,
}

pub fn find(contents: &[Value]) -> Option<&Value> {
    contents
        .iter()
        .find(|object| key(object) == ("Secret", NAME))
}

/// The registries for which a namespace with these objects has a login.
pub fn registries(contents: &[Value]) -> anyhow::Result<BTreeSet<String>> {
    let config = config_of(find(contents))?;
    Ok(entries(&config["auths"])
        .map(|(registry, _)| registry.clone())
        .collect())
}

/// The `imagePullSecrets` of a pod with this image.
pub fn pull_secrets(image: &str, registries: &BTreeSet<String>) -> Option<Value> {
    let image: Reference = image.parse().ok()?;
    registries
        .contains(&image.registry)
        .then(|| json!([{"name": NAME}]))
}

fn config_of(secret: Option<&Value>) -> anyhow::Result<Value> {
    let Some(secret) = secret else {
        return Ok(json!({"auths": {}}));
    };
    let bytes = STANDARD.decode(text(&secret["data"][KEY])).ok();
    let config = bytes.and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
    let config = config.filter(|config| config["auths"].is_object());
    config.with_context(|| {
        format!("the Secret {NAME} is damaged; delete it, and run the command again")
    })
}

/// Offers each registry's login once in a command.
pub struct Offers<'a> {
    namespace: &'a Namespace,
    consent: Consent,
    /// By registry: whether this command has sent a login.
    sent: BTreeMap<String, bool>,
}

impl<'a> Offers<'a> {
    pub fn new(namespace: &'a Namespace, consent: Consent) -> Self {
        Self {
            namespace,
            consent,
            sent: BTreeMap::new(),
        }
    }

    /// Returns whether the project has got a new login for the image, so that another pull may succeed.
    pub async fn make(
        &mut self,
        image: &str,
        failure: &anyhow::Error,
        registries: &mut BTreeSet<String>,
    ) -> anyhow::Result<bool> {
        let image: Reference = image
            .parse()
            .with_context(|| format!("reading the name {image}"))?;
        if let Some(is_sent) = self.sent.get(&image.registry) {
            return Ok(*is_sent);
        }
        let is_sent = match own_login(&image).await {
            Some(login) => self.offer(&image.registry, &login, failure).await?,
            None => false,
        };
        registries.extend(is_sent.then(|| image.registry.clone()));
        self.sent.insert(image.registry, is_sent);
        Ok(is_sent)
    }

    async fn offer(
        &self,
        registry: &str,
        login: &Login,
        failure: &anyhow::Error,
    ) -> anyhow::Result<bool> {
        let (client, secrets) = (
            &self.namespace.client,
            self.namespace.path("api/v1", "secrets"),
        );
        let path = format!("{secrets}/{NAME}");
        let stored = match client.get(&path).await {
            Err(error) if error.code() == Some(404) => None,
            found => Some(found.context("reading the project's logins")?),
        };
        let mut config = config_of(stored.as_ref())?;
        if config["auths"][registry] == login.to_entry()
            || !self.is_agreed(registry, failure).await?
        {
            return Ok(false);
        }
        config["auths"][registry] = login.to_entry();
        let data = json!({KEY: STANDARD.encode(config.to_string())});
        let written = if let Some(mut secret) = stored {
            secret["data"] = data;
            client.put(&path, &secret).await
        } else {
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
                "metadata": {"name": NAME}, "data": data});
            client.post(&secrets, &secret).await
        };
        written.with_context(|| format!("storing the login for {registry}"))?;
        print_stderr(format_args!(
            "your login for {registry} is in the Secret {}/{NAME}",
            self.namespace.name
        ));
        Ok(true)
    }

    async fn is_agreed(&self, registry: &str, failure: &anyhow::Error) -> anyhow::Result<bool> {
        if self.consent.with_registry_auth {
            return Ok(true);
        }
        if !question::can_ask() {
            print_stderr(format_args!(
                "warning: a pull from {registry} has failed. If the image is private, --with-registry-auth sends your `docker login`"
            ));
            return Ok(false);
        }
        print_stderr(format_args!("{failure:#}"));
        let name = &self.namespace.name;
        question::ask(format!(
            "Send your `docker login` for {registry} to the cluster, where whoever may create pods in the namespace {name} can read it"
        ))
        .await
    }
}

async fn own_login(image: &Reference) -> Option<Login> {
    let chosen = std::env::var_os("DOCKER_CONFIG").filter(|it| !it.is_empty());
    let folder = chosen
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".docker")))?;
    let credentials = Credentials::from_docker_config(&folder.join("config.json"));
    let credentials = credentials.inspect_err(|error| {
        print_stderr(format_args!(
            "warning: your `docker login` is not used: {error}"
        ));
    });
    let logins = logins(&credentials.ok()?, &image.registry, &image.repository).await;
    logins.into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reads_the_stored_login_and_only_its_registry_gets_it() {
        let login = Login::Password {
            user: "me".to_owned(),
            password: "a:b".to_owned(),
        };
        let config = json!({"auths": {"docker.io": login.to_entry()}}).to_string();
        let read = Credentials::from_secret(config.as_bytes()).unwrap();
        assert_eq!(
            read.password("me/private"),
            Some(("me".to_owned(), "a:b".to_owned()))
        );
        let secret = |data| json!({"kind": "Secret", "metadata": {"name": NAME}, "data": {KEY: STANDARD.encode(data)}});
        let known = registries(&[secret(&*config)]).unwrap();
        assert!(pull_secrets("me/private:1", &known).is_some());
        assert!(pull_secrets("registry.example/me/private", &known).is_none());
        assert!(registries(&[secret("[]")]).is_err());
    }
}
