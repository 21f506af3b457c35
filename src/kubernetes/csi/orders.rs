//! [`Orders`]: all that a node must know to mount its pods' volumes through drivers. The leader sends them in the same
//! message as the pods, so the node never has a pod with older orders, and no lease overtakes them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    CSIVolumeSource, Node, PersistentVolumeClaim, Pod, Secret, SecretReference,
};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use kagero_resource::cache::Partial;
use kagero_resource::cache::pods::{is_active, is_terminated};
use kagero_resource::cache::reads::ReadTarget;
use kagero_resource::cache::storage::{annotation, bytes, claim_reference};
use kagero_resource::{Cache, ObjectKey};
use serde::{Deserialize, Serialize};

use crate::attachment::Attachment;
use crate::calls::{AccessMode, GroupChange, Secrets};
use crate::report::{REPORT, Report, other_user};
use crate::volumes::{
    DriverVolume, digest, driver_spec, is_built_in, mounted_volumes, unique_name,
};

/// The most JSON of a driver's Secret. Each of a node's volumes gets a copy.
const SECRET_BYTES_MAX: usize = 16 << 10;
/// An attacher's error is cut after this many characters.
const ERROR_CHARS_MAX: usize = 500;

/// The orders travel among the objects that pods read, as the volume of a claim that cannot exist.
pub fn address() -> ReadTarget {
    ReadTarget::Claim(ObjectKey::new("", "/storage-drivers"))
}

/// The orders for one node. Volumes are named by [`unique_name`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Orders {
    /// The node's report as it is stored.
    pub report: Option<String>,
    /// The volume of each attachment that the node must give up, by the attachment's UID.
    pub leaving: BTreeMap<String, String>,
    /// Whether it has an attachment that no pod will use again, and that the leader has not ended yet.
    pub has_spare_disk: bool,
    /// The volumes of its pods that have not ended.
    pub volumes: BTreeMap<String, VolumeOrder>,
}

/// Why a pod does not have a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// An ordinary step is not done yet.
    Waiting(String),
    /// Something has failed.
    Failed(String),
}

/// One volume on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrder {
    /// Its driver's name.
    pub driver: String,
    /// Its name for the driver.
    pub handle: String,
    /// The name of the PersistentVolume, or of an inline volume.
    pub name: String,
    /// Whether it is a pod's own.
    pub is_inline: bool,
    /// The permission to use it.
    pub access: Result<Access, Obstacle>,
    /// How to mount it.
    pub setup: Result<Setup, String>,
    /// The bytes to which its file system must grow.
    pub grow_to: Option<u64>,
    /// Its pods, by UID.
    pub pods: BTreeMap<String, PodOrder>,
}

/// The permission to use a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The UID of the attachment, if the volume needs one.
    pub attachment: Option<String>,
    /// What the attacher has answered.
    pub context: BTreeMap<String, String>,
    /// The lease under which its pods run.
    pub lease_seconds: Option<u32>,
}

/// How to mount a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "as in a PersistentVolume")]
pub struct Setup {
    pub mode: AccessMode,
    pub fs_type: String,
    pub flags: Vec<String>,
    pub attributes: BTreeMap<String, String>,
    pub stage_secrets: Secrets,
    pub publish_secrets: Secrets,
    pub expand_secrets: Secrets,
}

/// What one pod asks of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodOrder {
    /// The volume's names in the pod.
    pub names: Vec<String>,
    /// Whether the pod only reads.
    pub read_only: bool,
    /// The pod's `fsGroup`.
    pub group: Option<u32>,
    /// What the node does with it, unless the driver applies it.
    pub group_change: Option<GroupChange>,
    /// What the driver wants to know about the pod.
    pub info: BTreeMap<String, String>,
}

impl Orders {
    /// The orders for a node with these pods, and the Secrets that they depend on. `None` for a node that has nothing to
    /// do with drivers.
    pub fn of<'a>(
        cache: &'a Cache,
        node: &str,
        pods: impl Iterator<Item = &'a Pod>,
    ) -> Option<(Self, BTreeSet<ObjectKey>)> {
        let object = cache.get::<Node>(&ObjectKey::new("", node))?;
        let stored = annotation(&object.metadata, REPORT);
        if stored.is_none() && Attachment::on_node(cache, node).next().is_none() {
            return None;
        }
        let leaving = Attachment::on_node(cache, node).filter(|it| it.awaits_proof());
        let mut builder = Builder {
            cache,
            node,
            report: Report::of(object).unwrap_or_default(),
            secrets: BTreeSet::new(),
            orders: Self {
                report: stored.map(str::to_owned),
                leaving: leaving
                    .map(|it| (it.uid().to_owned(), it.unique_name().to_owned()))
                    .collect(),
                has_spare_disk: false,
                volumes: BTreeMap::new(),
            },
        };
        let mut kept = BTreeSet::new();
        for pod in pods.filter(|pod| !is_terminated(pod)) {
            builder.add_pod(pod);
            if is_active(pod) {
                kept.extend(
                    DriverVolume::of_pod(cache, pod).map(|(_, volume)| volume.unique_name()),
                );
            }
        }
        builder.orders.has_spare_disk = Attachment::on_node(cache, node)
            .any(|it| !it.is_deleted() && !kept.contains(it.unique_name()));
        Some((builder.orders, builder.secrets))
    }
}

struct Builder<'a> {
    cache: &'a Cache,
    node: &'a str,
    report: Report,
    secrets: BTreeSet<ObjectKey>,
    orders: Orders,
}

impl Builder<'_> {
    fn add_pod(&mut self, pod: &Pod) {
        let meta = &pod.metadata;
        let [namespace, name, uid] =
            [&meta.namespace, &meta.name, &meta.uid].map(|it| it.as_deref().unwrap_or_default());
        for volume in mounted_volumes(pod) {
            let (order, read_only) = if let Some(source) = &volume.csi {
                (
                    self.inline(source, namespace, uid, &volume.name),
                    source.read_only == Some(true),
                )
            } else if let Some(reference) = claim_reference(name, volume)
                && let claim = ObjectKey::new(namespace, reference.claim)
                && let Some(volume) = DriverVolume::of_claim(self.cache, &claim)
                && self.needs_driver(volume)
            {
                (
                    self.persistent(volume, &claim),
                    reference.read_only || volume.source.read_only == Some(true),
                )
            } else {
                continue;
            };
            let order = self
                .orders
                .volumes
                .entry(unique_name(&order.driver, &order.handle))
                .or_insert(order);
            let mut wish = pod_order(
                pod,
                order,
                driver_spec(self.cache, &order.driver),
                read_only,
            );
            // A pod that names one claim twice gets one mount.
            if let Some(earlier) = order.pods.remove(uid) {
                wish = if earlier.read_only {
                    PodOrder {
                        names: earlier.names,
                        ..wish
                    }
                } else {
                    earlier
                };
            }
            wish.names.push(volume.name.clone());
            order.pods.insert(uid.to_owned(), wish);
        }
    }

    /// A node mounts NFS and SMB itself, unless their driver runs there, or has mounted this volume.
    fn needs_driver(&self, volume: DriverVolume<'_>) -> bool {
        let driver = &volume.source.driver;
        !is_built_in(driver)
            || self.report.drivers.contains_key(driver)
            || self.report.in_use.contains(&volume.unique_name())
    }

    fn inline(
        &mut self,
        source: &CSIVolumeSource,
        namespace: &str,
        uid: &str,
        name: &str,
    ) -> VolumeOrder {
        let secret = source
            .node_publish_secret_ref
            .as_ref()
            .map(|it| ObjectKey::new(namespace, &it.name));
        let setup = self
            .check_lifecycle(&source.driver, "Ephemeral")
            .and_then(|()| {
                Ok(Setup {
                    mode: AccessMode::PodsOfOneNode,
                    fs_type: source.fs_type.clone().unwrap_or_default(),
                    flags: Vec::new(),
                    attributes: source.volume_attributes.clone().unwrap_or_default(),
                    stage_secrets: Secrets::default(),
                    publish_secrets: self.secret(secret)?,
                    expand_secrets: Secrets::default(),
                })
            });
        VolumeOrder {
            driver: source.driver.clone(),
            handle: format!("csi-{}", digest(&[uid, name])),
            name: name.to_owned(),
            is_inline: true,
            access: Ok(Access::default()),
            setup,
            grow_to: None,
            pods: BTreeMap::new(),
        }
    }

    fn persistent(&mut self, volume: DriverVolume<'_>, claim: &ObjectKey) -> VolumeOrder {
        let claim = self.cache.get::<PersistentVolumeClaim>(claim);
        let grow_to = claim.and_then(|claim| size_to_grow_to(claim, volume));
        VolumeOrder {
            driver: volume.source.driver.clone(),
            handle: volume.source.volume_handle.clone(),
            name: volume.name().to_owned(),
            is_inline: false,
            access: self.access(volume),
            setup: self.setup(volume, grow_to.is_some()),
            grow_to,
            pods: BTreeMap::new(),
        }
    }

    fn setup(&mut self, volume: DriverVolume<'_>, grows: bool) -> Result<Setup, String> {
        let (source, spec) = (volume.source, volume.volume.spec.as_ref());
        if spec.is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block")) {
            return Err("it has volumeMode: Block, so it has no files to mount".to_owned());
        }
        self.check_lifecycle(&source.driver, "Persistent")?;
        let key = |it: &SecretReference| {
            ObjectKey::new(
                it.namespace.clone().unwrap_or_default(),
                it.name.clone().unwrap_or_default(),
            )
        };
        Ok(Setup {
            mode: match volume.access_modes().first().map(String::as_str) {
                Some("ReadOnlyMany") => AccessMode::ManyReaders,
                Some("ReadWriteMany") => AccessMode::ManyWriters,
                Some("ReadWriteOncePod") => AccessMode::OnePod,
                _ => AccessMode::PodsOfOneNode,
            },
            fs_type: source.fs_type.clone().unwrap_or_default(),
            flags: spec
                .and_then(|spec| spec.mount_options.clone())
                .unwrap_or_default(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            stage_secrets: self.secret(source.node_stage_secret_ref.as_ref().map(key))?,
            publish_secrets: self.secret(source.node_publish_secret_ref.as_ref().map(key))?,
            expand_secrets: self.secret(
                source
                    .node_expand_secret_ref
                    .as_ref()
                    .filter(|_| grows)
                    .map(key),
            )?,
        })
    }

    /// A driver without a CSIDriver has only persistent volumes.
    fn check_lifecycle(&self, driver: &str, mode: &str) -> Result<(), String> {
        let modes =
            driver_spec(self.cache, driver).and_then(|spec| spec.volume_lifecycle_modes.as_ref());
        let is_served = modes.map_or(mode == "Persistent", |modes| {
            modes.iter().any(|it| it == mode)
        });
        is_served.then_some(()).ok_or_else(|| {
            format!("that needs a CSIDriver {driver} with {mode} in its volumeLifecycleModes")
        })
    }

    fn secret(&mut self, key: Option<ObjectKey>) -> Result<Secrets, String> {
        let Some(key) = key else {
            return Ok(Secrets::default());
        };
        self.secrets.insert(key.clone());
        let found = self.cache.get::<Partial<Secret>>(&key);
        let json = found
            .ok_or_else(|| format!("its Secret {key} does not exist"))?
            .json();
        if json.len() > SECRET_BYTES_MAX {
            return Err(format!(
                "its Secret {key} has more than {SECRET_BYTES_MAX} bytes"
            ));
        }
        let secret: Secret =
            serde_json::from_slice(json).map_err(|_| format!("its Secret {key} cannot be read"))?;
        let texts =
            secret.data.into_iter().flatten().map(|(name, value)| {
                match String::from_utf8(value.0) {
                    Ok(text) => Ok((name, text)),
                    Err(_) => Err(format!(
                        "{name} in its Secret {key} is not text, and a driver takes only text"
                    )),
                }
            });
        texts.collect::<Result<_, _>>().map(Secrets)
    }

    /// The only place that lets a node use a disk.
    fn access(&self, volume: DriverVolume<'_>) -> Result<Access, Obstacle> {
        let all: Vec<_> = Attachment::of_volume(self.cache, &volume.unique_name()).collect();
        // While a CSIDriver is absent, attachments are made that no attacher may ever serve.
        let is_attached =
            |it: &Attachment<'_>| it.0.status.as_ref().is_some_and(|status| status.attached);
        if !volume.needs_attaching(self.cache) && !all.iter().any(is_attached) {
            return Ok(Access::default());
        }
        let driver = &volume.source.driver;
        let own = all.iter().find(|it| it.node() == self.node);
        let rival = all
            .iter()
            .find(|it| it.node() != self.node && volume.is_exclusive());
        if let Some(holder) = rival.or(own.filter(|own| own.is_leaving())) {
            return Err(held_by(*holder));
        }
        if own.is_none()
            && volume.is_exclusive()
            && let Some(node) = other_user(self.cache, &volume.unique_name(), self.node)
        {
            return Err(Obstacle::Waiting(format!(
                "node {node} has not unmounted it yet"
            )));
        }
        let status = own.and_then(|own| own.0.status.as_ref());
        match own.zip(status.filter(|status| status.attached)) {
            Some((own, status)) => Ok(Access {
                attachment: Some(own.uid().to_owned()),
                context: status.attachment_metadata.clone().unwrap_or_default(),
                lease_seconds: own.lease_seconds(),
            }),
            None => Err(match own.and_then(|own| own.error()) {
                Some(why) => Obstacle::Failed(format!(
                    "the driver {driver} cannot attach it: {why:.ERROR_CHARS_MAX$}"
                )),
                None => Obstacle::Waiting(format!(
                    "the attacher of the driver {driver} has not attached it yet"
                )),
            }),
        }
    }
}

/// Why a volume is not free.
fn held_by(holder: Attachment<'_>) -> Obstacle {
    let (node, driver) = (holder.node(), &holder.0.spec.attacher);
    if !holder.is_leaving() {
        return Obstacle::Failed(format!(
            "Multi-Attach error: a pod on node {node} has it, and only one machine may"
        ));
    }
    if !holder.is_deleted() && holder.is_abandoned() {
        return Obstacle::Failed(format!(
            "node {node} was revoked while it had it. Switch that machine off, then: kubectl delete volumeattachment {}",
            holder.key().name
        ));
    }
    if !holder.is_deleted() {
        return Obstacle::Waiting(format!(
            "node {node} has not given it up yet. If that machine is off for good: kubectl taint node {node} \
             node.kubernetes.io/out-of-service:NoExecute"
        ));
    }
    match holder.error() {
        Some(why) => Obstacle::Failed(format!(
            "the driver {driver} cannot detach it from node {node}: {why:.ERROR_CHARS_MAX$}"
        )),
        None => Obstacle::Waiting(format!(
            "the attacher of the driver {driver} has not detached it from node {node} yet"
        )),
    }
}

fn pod_order(
    pod: &Pod,
    volume: &VolumeOrder,
    driver: Option<&CSIDriverSpec>,
    read_only: bool,
) -> PodOrder {
    let (meta, spec) = (&pod.metadata, pod.spec.as_ref());
    let security = spec.and_then(|spec| spec.security_context.as_ref());
    let group = security.and_then(|it| u32::try_from(it.fs_group?).ok());
    let may_change_group = match driver.and_then(|driver| driver.fs_group_policy.as_deref()) {
        Some("None") => false,
        Some("File") => true,
        _ => volume.setup.as_ref().is_ok_and(|setup| {
            !setup.fs_type.is_empty()
                && matches!(setup.mode, AccessMode::PodsOfOneNode | AccessMode::OnePod)
        }),
    };
    let trusts_root =
        security.is_some_and(|it| it.fs_group_change_policy.as_deref() == Some("OnRootMismatch"));
    let info = [
        ("pod.name", meta.name.clone()),
        ("pod.namespace", meta.namespace.clone()),
        ("pod.uid", meta.uid.clone()),
        (
            "serviceAccount.name",
            spec.and_then(|spec| spec.service_account_name.clone()),
        ),
        ("ephemeral", Some(volume.is_inline.to_string())),
    ];
    let wants_info = driver.is_some_and(|driver| driver.pod_info_on_mount == Some(true));
    let info = info.into_iter().filter(|_| wants_info);
    PodOrder {
        names: Vec::new(),
        read_only,
        group,
        group_change: group
            .filter(|_| may_change_group && !read_only)
            .map(|group| GroupChange { group, trusts_root }),
        info: info
            .map(|(key, value)| {
                (
                    format!("csi.storage.k8s.io/{key}"),
                    value.unwrap_or_default(),
                )
            })
            .collect(),
    }
}

/// The size of a disk that the driver's resizer has grown, and whose file system waits for a node.
pub fn size_to_grow_to(claim: &PersistentVolumeClaim, volume: DriverVolume<'_>) -> Option<u64> {
    let status = claim.status.as_ref()?;
    let progress = status
        .allocated_resource_statuses
        .as_ref()
        .and_then(|all| all.get("storage"));
    let is_pending = progress
        .is_some_and(|it| it == "NodeResizePending" || it == "NodeResizeInProgress")
        || status
            .conditions
            .iter()
            .flatten()
            .any(|it| it.type_ == "FileSystemResizePending");
    let size = bytes(volume.volume.spec.as_ref()?.capacity.as_ref());
    (is_pending && size > bytes(status.capacity.as_ref())).then_some(size)
}
