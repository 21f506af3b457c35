//! `kagero saved`: prints what the newest snapshot in a node's object store knows of its cluster. `kagero up` asks that on
//! a new server, before it installs anything. The store is only read.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::Context;
use jiff::Timestamp;
use kagero_apply::sealed::open_value;
use kagero_client::output::{print, print_stderr};
use kagero_epochs::archive::{Archive, FoundSnapshot};
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::sealed::{SealedObjects, keys};
use kagero_interfaces::tls::{ServerNames, TlsNetwork};
use kagero_linux::bucket::Bucket;
use kagero_protocol::registration::registered_nodes;
use kagero_records::settings::{Saved, sealed_path};
use kagero_resource::cache::nodes::addresses_of;
use kagero_transport::tcp::Tcp;
use kagero_trust::ClusterSecret;
use kagero_trust::sealed_object::SealingKey;
use serde::Serialize;
use serde_json::json;

use super::run::Run;

/// `kagero up` of other releases reads this, so fields may only be added.
#[derive(Serialize)]
struct Backup {
    time: Timestamp,
    /// With the secret ones in clear. `None` if an earlier release has written the snapshot.
    settings: Option<BTreeMap<String, String>>,
    /// The secret settings that this secret does not open.
    unreadable: Vec<String>,
    nodes: Vec<Node>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    name: String,
    /// Of the peer port.
    address: String,
    public_addresses: Vec<String>,
    is_worker: bool,
}

/// `node` has the settings of a node of that cluster.
pub(super) async fn execute(node: Run) -> anyhow::Result<()> {
    let url = node.snapshots.as_deref();
    let url = url.context("the setting `snapshots` is missing: it names the store to read")?;
    let bucket = Rc::new(Bucket::open(url).with_context(|| format!("--snapshots {url}"))?);
    let secret = match node.secret_source() {
        Some(source) => Some(source.open()?.read().await?),
        None => None,
    };
    let objects = with_secret(bucket, secret.as_ref(), node.open_snapshots)?;
    let backup = match Archive::new(objects.clone()).newest_snapshot(None).await? {
        Some(snapshot) => Some(describe(snapshot, &*objects, secret.as_ref()).await?),
        None => None,
    };
    print(format_args!("{}\n", json!({ "backup": backup })));
    Ok(())
}

fn with_secret(
    bucket: Rc<dyn Objects>,
    secret: Option<&ClusterSecret>,
    accepts_unencrypted: bool,
) -> anyhow::Result<Rc<dyn Objects>> {
    let Some(secret) = secret else {
        return Ok(bucket);
    };
    // A sealed store takes the secret from its network.
    let (clock, entropy) = (Rc::new(SystemClock::new()), Entropy::from_system());
    let network = TlsNetwork::new(
        Rc::new(Tcp),
        secret,
        ServerNames::default(),
        clock,
        entropy.clone(),
    );
    let network: Rc<dyn Network> = Rc::new(network.context("making certificates")?);
    Ok(Rc::new(SealedObjects::new(
        bucket,
        network,
        entropy,
        accepts_unencrypted,
    )))
}

async fn describe(
    snapshot: FoundSnapshot,
    objects: &dyn Objects,
    secret: Option<&ClusterSecret>,
) -> anyhow::Result<Backup> {
    for skipped in &snapshot.skipped {
        print_stderr(format_args!(
            "warning: a newer snapshot cannot be read: {skipped}"
        ));
    }
    let view = snapshot.store.view();
    let nodes = registered_nodes(&view).map(|(node, _, contact)| Node {
        name: contact.name,
        address: contact.address,
        public_addresses: addresses_of(&node, "ExternalIP")
            .map(str::to_owned)
            .collect(),
        is_worker: contact.token.is_some(),
    });
    let mut backup = Backup {
        time: Timestamp::from_millisecond(snapshot.header.time_ms)?,
        settings: None,
        unreadable: Vec::new(),
        nodes: nodes.collect(),
    };
    let Some(Saved { plain, sealed, .. }) = Saved::find(&view) else {
        return Ok(backup);
    };
    let settings = backup.settings.insert(plain);
    // The first snapshot of a new secret may have values that the former one has sealed.
    let own_keys = secret.map_or_default(SealingKey::all);
    let keys = keys::with_former(objects, own_keys).await?;
    for (name, sealed) in sealed {
        match open_value(&sealed_path(&name), &sealed.0, &keys) {
            Ok(value) => drop(settings.insert(name, String::from_utf8(value)?)),
            Err(error) => {
                print_stderr(format_args!(
                    "warning: the setting `{name}` is left out: {error}"
                ));
                backup.unreadable.push(name);
            }
        }
    }
    Ok(backup)
}
