//! The chain of keys by which backups outlive a change of the secret. The *link* `backups/keys/NEW-OLD`, named by two
//! fingerprints, holds the [`SealingKey`] of the old secret, sealed with that of the new one.

use kagero_trust::sealed_object::SealingKey;

use crate::objects::{Objects, ObjectsError};

const FOLDER: &str = "backups/keys/";
/// A link has 112 bytes.
const LINK_BYTES_MAX: u64 = 4_096;
/// Whoever has a former secret and the store can add links. A weekly change reaches this limit in 19 years.
const KEYS_MAX: usize = 1_000;

fn link_name(new: &SealingKey, old: &SealingKey) -> String {
    format!("{FOLDER}{}-{}", new.fingerprint, old.fingerprint)
}

/// Makes sure that the store has the link from `new` to `old`, by reading it back. Returns its name. `salt` must be
/// fresh random bytes.
pub async fn keep(
    objects: &dyn Objects,
    new: &SealingKey,
    old: &SealingKey,
    salt: [u8; 32],
) -> Result<String, ObjectsError> {
    let (name, reverse) = (link_name(new, old), link_name(old, new));
    // Writing comes first, because a read may be answered by the store of `restore-from`.
    let is_written = async || {
        objects
            .create(&name, vec![new.seal_key(old, &name, salt).into()])
            .await?;
        Ok::<_, ObjectsError>(follow(objects, new, &name).await?.as_ref() == Some(old))
    };
    if !is_written().await? {
        objects.delete(&name).await?;
        if !is_written().await? {
            return Err(objects.error("read", &name, &"it is not what was just written"));
        }
    }
    // The two lines have been in the other order. The old secret must not lead to the new key.
    if reverse != name && objects.list(FOLDER).await?.contains(&reverse) {
        objects.delete(&reverse).await?;
    }
    Ok(name)
}

/// Adds all keys to which links lead from `keys`. The nearest come first, so an older key cannot displace one.
pub async fn with_former(
    objects: &dyn Objects,
    mut keys: Vec<SealingKey>,
) -> Result<Vec<SealingKey>, ObjectsError> {
    let links = objects.list(FOLDER).await?;
    for index in 0..KEYS_MAX {
        let Some(key) = keys.get(index).cloned() else {
            break;
        };
        let prefix = format!("{FOLDER}{}-", key.fingerprint);
        for name in links.iter().filter(|name| name.starts_with(&prefix)) {
            if let Some(former) = follow(objects, &key, name).await?
                && keys
                    .iter()
                    .all(|known| known.fingerprint != former.fingerprint)
            {
                keys.push(former);
            }
        }
    }
    Ok(keys)
}

/// The key in a link; `None` if the link is missing or damaged.
async fn follow(
    objects: &dyn Objects,
    key: &SealingKey,
    name: &str,
) -> Result<Option<SealingKey>, ObjectsError> {
    let link = objects.read(name, LINK_BYTES_MAX).await?;
    let former = link.map(|link| key.open_key(name, &link)).transpose();
    Ok(former.unwrap_or_else(|error| {
        tracing::warn!(name, %error, "the key of older backups is damaged; give the leader that secret as its second line");
        None
    }))
}
