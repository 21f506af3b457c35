//! Reads the users for Ingresses with basic authentication from Secrets in the store. Each Secret is parsed once.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::ByteString;
use kagero_ingress::Users;
use serde::Deserialize;

use super::annotations::Passwords;
use super::secrets::{revision, store_key};
use crate::resource::ObjectKey;
use crate::store::{Revision, View};

/// The key of a Secret that has a file of `htpasswd`.
const FILE: &str = "auth";

/// The part of a Secret that matters here.
#[derive(Deserialize)]
struct Contents {
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

/// An Ingress's namespace and its password settings.
type Wanted = (String, Passwords);
/// Users, or why there are none.
pub(super) type Found = Result<Arc<Users>, String>;

/// The users of all Ingresses, each list with the revision of its Secret (0 if the Secret does not exist).
#[derive(Default)]
pub(super) struct UserLists(BTreeMap<Wanted, (Revision, Found)>);

impl UserLists {
    /// Whether a Secret has changed since it was read.
    pub(super) fn have_changed(&self, view: &View) -> bool {
        let mut read = self.0.iter();
        read.any(|(wanted, (before, _))| {
            secret(wanted).map_or(0, |secret| revision(view, &secret)) != *before
        })
    }

    /// Reads the user lists that are needed now, and drops all others.
    pub(super) fn read(&mut self, view: &View, wanted: impl Iterator<Item = Wanted>) {
        let mut before = std::mem::take(&mut self.0);
        for wanted in wanted {
            let secret = secret(&wanted);
            let now = secret.as_ref().map_or(0, |secret| revision(view, secret));
            let known = before.remove(&wanted).filter(|(read, _)| *read == now);
            self.0.entry(wanted).or_insert_with_key(|wanted| {
                known.unwrap_or_else(|| {
                    (
                        now,
                        secret.and_then(|secret| load(view, &secret, &wanted.1)),
                    )
                })
            });
        }
    }

    /// The users that were read.
    pub(super) fn get(&self, namespace: &str, passwords: &Passwords) -> Found {
        let found = self.0.get(&(namespace.to_owned(), passwords.clone()));
        found.map_or_else(
            || Err("not read yet".to_owned()),
            |(_, users)| users.clone(),
        )
    }
}

/// The Secret's key. As in ingress-nginx, an Ingress may not use a Secret of another namespace.
fn secret((namespace, passwords): &Wanted) -> Result<ObjectKey, String> {
    let own = format!("{namespace}/");
    let name = passwords
        .secret
        .strip_prefix(&own)
        .unwrap_or(&passwords.secret);
    if name.is_empty() {
        return Err("the annotation auth-secret is missing".to_owned());
    }
    if name.contains('/') {
        return Err(format!("Secret {name} is in another namespace"));
    }
    Ok(ObjectKey::new(namespace, name))
}

fn load(view: &View, secret: &ObjectKey, wanted: &Passwords) -> Found {
    let wrong = |why: String| format!("Secret {secret}: {why}");
    let record = view.get(&store_key(secret));
    let record = record.ok_or_else(|| format!("there is no Secret {secret}"))?;
    let contents: Contents =
        serde_json::from_slice(&record.value).map_err(|error| wrong(error.to_string()))?;
    let text = |bytes: &ByteString| String::from_utf8_lossy(&bytes.0).into_owned();
    let users = if wanted.has_keys {
        let users = contents.data.iter();
        Users::new(
            &wanted.realm,
            users
                .map(|(name, hash)| (name.clone(), text(hash)))
                .collect(),
        )
    } else {
        let file = contents.data.get(FILE);
        let file = file.ok_or_else(|| wrong(format!("it has no key {FILE}")))?;
        Users::parse(&wanted.realm, &text(file))
    };
    users.map(Arc::new).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::actors::testing::store::write;
    use crate::store::Store;

    #[test]
    fn users_are_in_a_secret_of_the_same_namespace() {
        let (mut store, mut lists) = (Store::new(), UserLists::default());
        let wanted = |secret: &str, has_keys| Passwords {
            secret: secret.to_owned(),
            has_keys,
            realm: "r".to_owned(),
        };
        let all = [
            wanted("users", false),
            wanted("a/users", true),
            wanted("b/users", false),
            wanted("", false),
        ];
        let mut told = |store: &Store| {
            let changed = lists.have_changed(&store.view());
            lists.read(
                &store.view(),
                all.iter().map(|one| ("a".to_owned(), one.clone())),
            );
            let found = all
                .iter()
                .map(|one| lists.get("a", one).err().unwrap_or_default());
            (changed, found.collect::<Vec<_>>())
        };
        let missing = "there is no Secret a/users";
        let others = [
            "Secret b/users is in another namespace",
            "the annotation auth-secret is missing",
        ];
        assert_eq!(
            told(&store),
            (
                false,
                [&[missing, missing][..], &others[..]]
                    .concat()
                    .iter()
                    .map(ToString::to_string)
                    .collect()
            )
        );
        // `me:{SHA}…`, and a user `auth` whose password has an unknown form.
        let secret = json!({"data": {"auth": "bWU6e1NIQX01ZW42RzZNZXpScm9UM1hLcWtkUE9tWS9CZlE9"}});
        write(&mut store, "secrets/a/users", Some(&secret.to_string()));
        let (changed, found) = told(&store);
        assert!(changed && found[0].is_empty(), "{found:?}");
        assert!(
            found[1].contains("Secret a/users: the password of auth"),
            "{found:?}"
        );
        assert!(!told(&store).0);
    }
}
