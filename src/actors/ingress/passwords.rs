//! Reads the users for Ingresses with basic authentication from Secrets in the store. Each Secret is parsed once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::ByteString;
use kagero_ingress::Users;
use serde::Deserialize;

use super::annotations::Passwords;
use super::routes::REASON_BYTES_MAX;
use super::secrets::{revision, store_key};
use crate::resource::ObjectKey;
use crate::resource::limits::without_middle;
use crate::store::{Revision, View};

/// The key under which a Secret holds an `htpasswd` file.
const HTPASSWD_KEY: &str = "auth";

/// The part of a Secret that matters here.
#[derive(Deserialize)]
struct SecretData {
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

/// An Ingress's namespace and its password settings.
type ListKey = (String, Passwords);
/// The users of an Ingress, or the reason why they cannot be read.
pub(super) type UsersResult = Result<Arc<Users>, String>;

/// The users of all Ingresses. Each entry has the revision of its Secret (0 if the Secret does not exist).
#[derive(Default)]
pub(super) struct UserLists {
    /// The users in each Secret. The `bool` is [`Passwords::has_key_per_user`].
    parsed: BTreeMap<(ObjectKey, bool), (Revision, UsersResult)>,
    /// The same users, with the realms of the Ingresses.
    lists: BTreeMap<ListKey, (Revision, UsersResult)>,
}

impl UserLists {
    /// Whether one of these Secrets was read, and has changed since then.
    pub(super) fn have_changed(&self, view: &View, secrets: &BTreeSet<ObjectKey>) -> bool {
        secrets.iter().any(|secret| {
            let entries = [false, true].map(|format| self.parsed.get(&(secret.clone(), format)));
            let mut entries = entries.into_iter().flatten();
            entries.any(|(revision_read, _)| *revision_read != revision(view, secret))
        })
    }

    /// Reads the user lists that are needed now, and drops all others.
    pub(super) fn read(&mut self, view: &View, list_keys: impl Iterator<Item = ListKey>) {
        let mut old = std::mem::take(self);
        for list_key in list_keys {
            let secret = match secret(&list_key) {
                Ok(secret) => secret,
                Err(reason) => {
                    self.lists.insert(list_key, (0, Err(reason)));
                    continue;
                }
            };
            let current_revision = revision(view, &secret);
            let is_current = |entry: &(Revision, UsersResult)| entry.0 == current_revision;
            let parsed = self.parsed.entry((secret, list_key.1.has_key_per_user));
            let (_, users) = parsed.or_insert_with_key(|key| {
                let cached = old.parsed.remove(key).filter(is_current);
                cached.unwrap_or_else(|| (current_revision, load(view, &key.0, key.1)))
            });
            self.lists.entry(list_key).or_insert_with_key(|key| {
                let with_realm = |users: Arc<Users>| users.with_realm(&key.1.realm).map(Arc::new);
                let cached = old.lists.remove(key).filter(is_current);
                cached.unwrap_or_else(|| (current_revision, users.clone().and_then(with_realm)))
            });
        }
    }

    /// Returns the users that [`Self::read`] has loaded for these settings.
    pub(super) fn get(&self, namespace: &str, passwords: &Passwords) -> UsersResult {
        let found = self.lists.get(&(namespace.to_owned(), passwords.clone()));
        found.map_or_else(
            || Err("not read yet".to_owned()),
            |(_, users)| users.clone(),
        )
    }
}

/// The Secret's key. As in ingress-nginx, an Ingress may not use a Secret of another namespace.
fn secret((namespace, passwords): &ListKey) -> Result<ObjectKey, String> {
    let namespace_prefix = format!("{namespace}/");
    let name = passwords
        .secret
        .strip_prefix(&namespace_prefix)
        .unwrap_or(&passwords.secret);
    if name.is_empty() {
        return Err("the annotation auth-secret is missing".to_owned());
    }
    if name.contains('/') {
        return Err(format!("Secret {name} is in another namespace"));
    }
    Ok(ObjectKey::new(namespace, name))
}

/// Reads the users in a Secret. Their realm is empty.
fn load(view: &View, secret: &ObjectKey, has_key_per_user: bool) -> UsersResult {
    let secret_error =
        |reason: String| without_middle(format!("Secret {secret}: {reason}"), REASON_BYTES_MAX);
    let record = view.get(&store_key(secret));
    let record = record.ok_or_else(|| format!("there is no Secret {secret}"))?;
    let contents: SecretData =
        serde_json::from_slice(&record.value).map_err(|error| secret_error(error.to_string()))?;
    let text = |bytes: &ByteString| String::from_utf8_lossy(&bytes.0).into_owned();
    let users = if has_key_per_user {
        let users = contents.data.iter();
        Users::new(
            "",
            users
                .map(|(name, hash)| (name.clone(), text(hash)))
                .collect(),
        )
    } else {
        let file = contents.data.get(HTPASSWD_KEY);
        let file = file.ok_or_else(|| secret_error(format!("it has no key {HTPASSWD_KEY}")))?;
        Users::parse("", &text(file))
    };
    users.map(Arc::new).map_err(secret_error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::actors::testing::store::write;
    use crate::store::Store;

    #[test]
    fn users_are_read_only_from_a_secret_in_the_same_namespace() {
        let (mut store, mut lists) = (Store::new(), UserLists::default());
        let settings = |secret: &str, has_key_per_user| Passwords {
            secret: secret.to_owned(),
            has_key_per_user,
            realm: "r".to_owned(),
        };
        let all = [
            settings("users", false),
            settings("a/users", true),
            settings("b/users", false),
            settings("", false),
        ];
        let mut refresh = |store: &Store| {
            let changed = lists.have_changed(&store.view(), &[ObjectKey::new("a", "users")].into());
            lists.read(
                &store.view(),
                all.iter()
                    .map(|passwords| ("a".to_owned(), passwords.clone())),
            );
            let found = all
                .iter()
                .map(|passwords| lists.get("a", passwords).err().unwrap_or_default());
            (changed, found.collect::<Vec<_>>())
        };
        let missing = "there is no Secret a/users";
        let others = [
            "Secret b/users is in another namespace",
            "the annotation auth-secret is missing",
        ];
        assert_eq!(
            refresh(&store),
            (
                false,
                [&[missing, missing][..], &others[..]]
                    .concat()
                    .iter()
                    .map(ToString::to_string)
                    .collect()
            )
        );
        // Read as an `htpasswd` file, this is `me:{SHA}…`. Read with one key per user, it is a user `auth` whose
        // password has an unknown format.
        let secret = json!({"data": {"auth": "bWU6e1NIQX01ZW42RzZNZXpScm9UM1hLcWtkUE9tWS9CZlE9"}});
        write(&mut store, "secrets/a/users", Some(&secret.to_string()));
        let (changed, found) = refresh(&store);
        assert!(changed && found[0].is_empty(), "{found:?}");
        assert!(
            found[1].contains("Secret a/users: the password of auth"),
            "{found:?}"
        );
        assert!(!refresh(&store).0);
    }

    #[test]
    fn a_secret_is_parsed_once_for_all_realms() {
        let list_key = |realm: u8| {
            let passwords = Passwords {
                secret: "users".to_owned(),
                has_key_per_user: false,
                realm: realm.to_string(),
            };
            ("a".to_owned(), passwords)
        };
        let mut lists = UserLists::default();
        lists.read(&View::default(), (0..5).map(list_key));
        assert_eq!((lists.parsed.len(), lists.lists.len()), (1, 5));
    }
}
