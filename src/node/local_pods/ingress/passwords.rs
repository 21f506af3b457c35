//! Reads the users for Ingresses with basic authentication from Secrets in the store. Each Secret is parsed once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::ByteString;
use kagero_ingress::Users;
use kagero_records::traffic::users_secret;
use kagero_resource::ObjectKey;
use kagero_resource::limits::without_middle;
use kagero_store::{Revision, View};
use serde::Deserialize;

use super::annotations::{BasicAuthSettings, REASON_BYTES_MAX};
use super::secrets::{revision, store_key};

/// The key under which a Secret holds an `htpasswd` file.
const HTPASSWD_KEY: &str = "auth";
/// The total size of the Secrets whose users a node keeps, in bytes. It is enough for 100,000 users. Parsed users may
/// take ten times this size.
const ALL_SECRETS_BYTES_MAX: usize = 8 << 20;

/// The part of a Secret that matters here.
#[derive(Deserialize)]
struct SecretData {
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

/// Identifies a user list: an Ingress's namespace and its settings for basic authentication.
type ListKey = (String, BasicAuthSettings);
/// The users of an Ingress, or the reason why they cannot be read.
pub(super) type UsersResult = Result<Arc<Users>, String>;

/// The users of all Ingresses. Each entry has the revision of its Secret (0 if the Secret does not exist).
#[derive(Default)]
pub(super) struct UserLists {
    /// The users in each Secret. The `bool` is [`BasicAuthSettings::has_key_per_user`].
    by_secret: BTreeMap<(ObjectKey, bool), (Revision, UsersResult)>,
    /// The users for each Ingress's settings. Each list also has the Ingress's realm, which is the text in the
    /// browser's password dialog.
    by_settings: BTreeMap<ListKey, (Revision, UsersResult)>,
    /// The Secrets that were not read because of [`ALL_SECRETS_BYTES_MAX`]. After a change, such a Secret may fit.
    skipped_secrets: BTreeSet<ObjectKey>,
}

impl UserLists {
    /// Whether one of these Secrets has changed since it was cached or skipped. `secrets` are the changed Secrets.
    pub(super) fn has_stale_entry(&self, view: &View, secrets: &BTreeSet<ObjectKey>) -> bool {
        secrets.iter().any(|secret| {
            let entries = [false, true]
                .map(|has_key_per_user| self.by_secret.get(&(secret.clone(), has_key_per_user)));
            let mut entries = entries.into_iter().flatten();
            self.skipped_secrets.contains(secret)
                || entries.any(|(cached_revision, _)| *cached_revision != revision(view, secret))
        })
    }

    /// Reads the user lists that are needed now, and drops all others.
    pub(super) fn read(&mut self, view: &View, list_keys: impl Iterator<Item = ListKey>) {
        let mut previous = std::mem::take(self);
        let mut read_bytes = 0;
        for list_key in list_keys {
            let secret = match users_secret(&list_key.0, &list_key.1.secret) {
                Ok(secret) => secret,
                Err(reason) => {
                    self.by_settings.insert(list_key, (0, Err(reason)));
                    continue;
                }
            };
            let current_revision = revision(view, &secret);
            let is_current = |entry: &(Revision, UsersResult)| entry.0 == current_revision;
            let cache_key = (secret, list_key.1.has_key_per_user);
            if !self.by_secret.contains_key(&cache_key) {
                let record = view.get(&store_key(&cache_key.0));
                let bytes = record.map_or(0, |record| record.value.len());
                if read_bytes + bytes > ALL_SECRETS_BYTES_MAX {
                    let reason = "the password Secrets of all Ingresses are too large".to_owned();
                    // No Secret has this revision, so the next call does not reuse the error.
                    let entry = (Revision::MAX, Err(reason));
                    self.by_settings.insert(list_key, entry);
                    self.skipped_secrets.insert(cache_key.0);
                    continue;
                }
                read_bytes += bytes;
            }
            let secret_entry = self.by_secret.entry(cache_key);
            let (_, users) = secret_entry.or_insert_with_key(|key| {
                let cached = previous.by_secret.remove(key).filter(is_current);
                cached.unwrap_or_else(|| (current_revision, load_users(view, &key.0, key.1)))
            });
            self.by_settings.entry(list_key).or_insert_with_key(|key| {
                let with_realm = |users: Arc<Users>| users.with_realm(&key.1.realm).map(Arc::new);
                let cached = previous.by_settings.remove(key).filter(is_current);
                cached.unwrap_or_else(|| (current_revision, users.clone().and_then(with_realm)))
            });
        }
    }

    /// Returns the users that [`Self::read`] has loaded for these settings.
    pub(super) fn get(&self, namespace: &str, basic_auth: &BasicAuthSettings) -> UsersResult {
        let entry = self
            .by_settings
            .get(&(namespace.to_owned(), basic_auth.clone()));
        entry.map_or_else(
            || Err("not read yet".to_owned()),
            |(_, users)| users.clone(),
        )
    }
}

/// Reads the users in a Secret. The realm is left empty here, and is added for each Ingress later.
fn load_users(view: &View, secret: &ObjectKey, has_key_per_user: bool) -> UsersResult {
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
    use kagero_replica::testing::store::write;
    use kagero_store::Store;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_beyond_the_total_size_is_not_read_until_it_fits() {
        let (mut store, mut lists) = (Store::new(), UserLists::default());
        let secret =
            json!({"data": {"auth": ""}, "padding": "x".repeat(ALL_SECRETS_BYTES_MAX / 2)});
        let settings = ["one", "two"].map(|name| {
            write(
                &mut store,
                &format!("secrets/a/{name}"),
                Some(&secret.to_string()),
            );
            BasicAuthSettings {
                secret: name.to_owned(),
                has_key_per_user: false,
                realm: "r".to_owned(),
            }
        });
        let keys = settings.iter().map(|auth| ("a".to_owned(), auth.clone()));
        lists.read(&store.view(), keys.clone());
        assert!(lists.get("a", &settings[0]).is_ok());
        assert!(lists.get("a", &settings[1]).is_err());
        write(
            &mut store,
            "secrets/a/two",
            Some(r#"{"data": {"auth": ""}}"#),
        );
        let changed = BTreeSet::from([ObjectKey::new("a", "two")]);
        assert!(lists.has_stale_entry(&store.view(), &changed));
        lists.read(&store.view(), keys);
        assert!(lists.get("a", &settings[1]).is_ok());
    }

    #[test]
    fn users_are_read_only_from_a_secret_in_the_same_namespace() {
        let (mut store, mut lists) = (Store::new(), UserLists::default());
        let settings = |secret: &str, has_key_per_user| BasicAuthSettings {
            secret: secret.to_owned(),
            has_key_per_user,
            realm: "r".to_owned(),
        };
        let all_settings = [
            settings("users", false),
            settings("a/users", true),
            settings("b/users", false),
            settings("", false),
        ];
        // Returns whether the Secret has changed, and the error for each of the settings (empty if there is none).
        let mut refresh = |store: &Store| {
            let changed =
                lists.has_stale_entry(&store.view(), &[ObjectKey::new("a", "users")].into());
            lists.read(
                &store.view(),
                all_settings
                    .iter()
                    .map(|basic_auth| ("a".to_owned(), basic_auth.clone())),
            );
            let errors = all_settings
                .iter()
                .map(|basic_auth| lists.get("a", basic_auth).err().unwrap_or_default());
            (changed, errors.collect::<Vec<_>>())
        };
        let missing = "there is no Secret a/users";
        let settings_errors = [
            "Secret b/users is in another namespace",
            "the annotation auth-secret is missing",
        ];
        assert_eq!(
            refresh(&store),
            (
                false,
                [&[missing, missing][..], &settings_errors[..]]
                    .concat()
                    .iter()
                    .map(ToString::to_string)
                    .collect()
            )
        );
        // The value is `me:{SHA}…` in base64, which is a valid `htpasswd` file. With one key per user, the same Secret
        // means a user named `auth` whose password has an unknown format.
        let secret = json!({"data": {"auth": "bWU6e1NIQX01ZW42RzZNZXpScm9UM1hLcWtkUE9tWS9CZlE9"}});
        write(&mut store, "secrets/a/users", Some(&secret.to_string()));
        let (changed, errors) = refresh(&store);
        assert!(changed && errors[0].is_empty(), "{errors:?}");
        assert!(
            errors[1].contains("Secret a/users: the password of auth"),
            "{errors:?}"
        );
        assert!(!refresh(&store).0);
    }

    #[test]
    fn a_secret_is_parsed_once_for_all_realms() {
        let list_key = |realm: u8| {
            let basic_auth = BasicAuthSettings {
                secret: "users".to_owned(),
                has_key_per_user: false,
                realm: realm.to_string(),
            };
            ("a".to_owned(), basic_auth)
        };
        let mut lists = UserLists::default();
        lists.read(&View::default(), (0..5).map(list_key));
        assert_eq!((lists.by_secret.len(), lists.by_settings.len()), (1, 5));
    }
}
