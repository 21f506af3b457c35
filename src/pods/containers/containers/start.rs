//! [`Containers::start`]: writes the OCI bundle and creates the cgroup. Then asks the *keeper*, the parent process of
//! all containers, to start the container's first process.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

use super::{Containers, Output, PROGRAM_FILE};
use crate::bundle::{self, ImageCopy, ImageVolume, Plan, SubPathVolume};
use crate::cgroup::{self, Cgroup};
use crate::config::{self, ContainerPaths, ROOTFS_DIR, VOLUMES_DIR};
use crate::description::{
    ContainerDescription, ImageConfig, MountSource, NamespaceChoice, Propagation,
};
use crate::devices::granted::{self, Granted};
use crate::error::{Context, StartError};
use crate::inside::{self, Failure};
use crate::keeper::{self, Answer, PidNamespace, Request, StartRequest};
use crate::oci::Config;
use crate::state::State;
use crate::{devices, helper, propagation, users};

/// The highest id of a user or group in a user namespace, see [`crate::UserNamespace`].
const USER_NAMESPACE_ID_MAX: u32 = 65_535;
/// The only stage at which Kagero's own runtime runs hooks.
const OWN_HOOK_STAGE: &str = "createContainer";

impl Containers {
    /// Starts a container, and returns once its command runs. `layers` are the image's unpacked layers, the lowest first.
    pub fn start(
        &self,
        id: &str,
        image: &ImageConfig,
        layers: &[PathBuf],
        description: &ContainerDescription,
        output: Output,
    ) -> Result<State, StartError> {
        let directory = self.directory(id)?;
        match DirBuilder::new().mode(0o700).create(&directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(StartError::Exists(id.to_owned()));
            }
            created => created.context(|| format!("cannot make {}", directory.display()))?,
        }
        let result = self.start_in(&directory, id, image, layers, description, output);
        if result.is_err() {
            // Report why the start failed, and ignore errors of the cleanup.
            let _ = self.remove(id);
        }
        result
    }

    /// Does the work of [`Self::start`] after the container's directory was created.
    fn start_in(
        &self,
        directory: &Path,
        id: &str,
        image: &ImageConfig,
        layers: &[PathBuf],
        description: &ContainerDescription,
        output: Output,
    ) -> Result<State, StartError> {
        let read_file = |path| {
            inside::read_image_file(layers, path)
                .context(|| format!("cannot read the image's /{path}"))
        };
        let user = description.user.as_deref().unwrap_or(&image.user);
        let user = users::find(user, &read_file("etc/passwd")?, &read_file("etc/group")?)?;
        if let Some(group) = &description.group {
            let written = bundle::write(directory, bundle::GROUP, group);
            written.context(|| format!("cannot write {}", directory.display()))?;
        }
        let cgroup = self.cgroup_path(id);
        let mut config = config::generate(
            image,
            description,
            &user,
            ContainerPaths {
                directory,
                cgroup: &cgroup,
                is_cgroup_v2: cgroup::is_v2(),
            },
        )?;
        if description.namespaces.users.is_some() {
            check_ids_are_mapped(&config)?;
        }
        description.mounts.iter().try_for_each(propagation::check)?;
        let mut plan = self.build_plan(layers, description);
        plan.granted = granted::find(&description.devices, (user.ids.uid, user.ids.gid))
            .context(|| "cannot find the container's device".to_owned())?;
        let mut limits = config.linux.resources.clone();
        limits
            .devices
            .extend(plan.granted.iter().filter_map(Granted::rule));
        if let Some(runtime) = &self.settings.runtime {
            check_external_runtime_support(runtime, description)?;
            adapt_to_external_runtime(&mut config, &plan)
                .context(|| "cannot list the host's devices".to_owned())?;
            // That runtime restricts the devices itself.
            config.linux.resources.devices = std::mem::take(&mut limits.devices);
            config.hooks.clone_from(&description.hooks);
        } else if let Some(stage) = description
            .hooks
            .keys()
            .find(|stage| *stage != OWN_HOOK_STAGE)
        {
            return Err(StartError::Setup(format!(
                "a hook of the stage {stage} needs --oci-runtime, such as runc; Kagero itself runs only those of {OWN_HOOK_STAGE}"
            )));
        }
        write_bundle(directory, &config, &plan)
            .context(|| format!("cannot write {}", directory.display()))?;
        let created = Cgroup::at(&cgroup).create_for_container(&limits);
        created.context(|| format!("cannot make the cgroup {cgroup}"))?;
        if let Some(group) = &description.group {
            // Do this after creating the container's cgroup: removing another container also removes an empty group.
            let created = self.create_or_update_group(group);
            created.context(|| format!("cannot make the cgroup {}", group.name))?;
        }
        let start = StartRequest {
            directory: directory.to_owned(),
            command: self.command_line(directory, id, plan.runtime.as_deref()),
            processes: match &description.namespaces.pid {
                // An external OCI runtime creates the namespace itself.
                _ if plan.runtime.is_some() => PidNamespace::Host,
                NamespaceChoice::New => PidNamespace::Own,
                NamespaceChoice::Host => PidNamespace::Host,
                NamespaceChoice::Join(path) => PidNamespace::Join(path.clone()),
            },
            stdin: description.stdin,
            terminal: description.terminal,
            is_runtime: plan.runtime.is_some(),
        };
        let files = match &output {
            Output::Log => Vec::new(),
            Output::PodLog(log) => {
                log.create(directory).context(|| log.failure())?;
                Vec::new()
            }
            Output::Files { stdout, stderr } => vec![stdout.as_fd(), stderr.as_fd()],
        };
        self.request_start(start, &files)
    }

    /// Asks the keeper to start a container and waits until the command was executed.
    fn request_start(
        &self,
        start: StartRequest,
        files: &[BorrowedFd<'_>],
    ) -> Result<State, StartError> {
        let answer = self
            .send_request(&Request::Start(start), files)
            .and_then(|keeper| keeper.receive());
        match answer.context(|| "the keeper does not answer".to_owned())? {
            Some((Answer::Started(start_record), _)) => Ok(State::Running {
                pid: start_record.process.pid,
                started_at: start_record.started_at,
            }),
            Some((Answer::Failed(Failure::Command(text)), _)) => Err(StartError::Command(text)),
            Some((Answer::Failed(Failure::Setup(text)), _)) => Err(StartError::Setup(text)),
            other => Err(StartError::Setup(format!("the keeper ended: {other:?}"))),
        }
    }

    /// Builds the plan: the layers, volumes and other settings for which the OCI `config.json` has no fields.
    fn build_plan(&self, layers: &[PathBuf], description: &ContainerDescription) -> Plan {
        let (mut volumes, mut images, mut copies) = (Vec::new(), Vec::new(), Vec::new());
        for (number, mount) in description.mounts.iter().enumerate() {
            let is_shared = mount.propagation == Propagation::Shared;
            match &mount.source {
                MountSource::SubPath { directory, path } => volumes.push(SubPathVolume {
                    number,
                    directory: directory.clone(),
                    path: path.clone(),
                    is_shared,
                }),
                MountSource::Host(directory) if is_shared => volumes.push(SubPathVolume {
                    number,
                    directory: directory.clone(),
                    path: PathBuf::new(),
                    is_shared,
                }),
                MountSource::CopyOfImage => copies.push(ImageCopy {
                    number,
                    path: mount.destination.clone().into(),
                }),
                MountSource::Image { layers, path } => images.push(ImageVolume {
                    number,
                    layers: layers.clone(),
                    path: path.clone(),
                }),
                MountSource::Host(_) | MountSource::Memory { .. } => {}
            }
        }
        Plan {
            layers: layers.to_vec(),
            volumes,
            images,
            copies,
            devices: description.privileged,
            granted: Vec::new(),
            hooks: description
                .hooks
                .get(OWN_HOOK_STAGE)
                .cloned()
                .unwrap_or_default(),
            root_user: description
                .namespaces
                .users
                .as_ref()
                .map_or(0, |users| users.first_host_id),
            stdin: description.stdin && !description.terminal,
            runtime: self.settings.runtime.clone(),
        }
    }

    /// The command line of a container's first process.
    fn command_line(&self, directory: &Path, id: &str, runtime: Option<&Path>) -> Vec<PathBuf> {
        let helper_name = if runtime.is_some() {
            helper::RUNTIME
        } else {
            helper::CONTAINER
        };
        let mut command = vec![self.settings.state.join(PROGRAM_FILE)];
        command.extend(self.settings.helper[1..].iter().map(PathBuf::from));
        command.extend([PathBuf::from(helper_name), directory.to_owned()]);
        if let Some(runtime) = runtime {
            command.push(runtime.to_owned());
            command.extend(
                self.runtime_options(directory)
                    .into_iter()
                    .map(PathBuf::from),
            );
            command.extend(["run", "--detach", "--bundle"].map(PathBuf::from));
            command.extend([
                directory.to_owned(),
                "--pid-file".into(),
                directory.join(keeper::PID_FILE),
            ]);
            command.push(id.into());
        }
        command
    }
}

fn write_bundle(directory: &Path, config: &Config, plan: &Plan) -> io::Result<()> {
    for name in [
        ROOTFS_DIR,
        bundle::LAYERS,
        bundle::UPPER,
        bundle::TOP_LAYER,
        bundle::WORK,
    ] {
        fs::create_dir(directory.join(name))?;
    }
    if !plan.volumes.is_empty() || !plan.images.is_empty() {
        fs::create_dir(directory.join(VOLUMES_DIR))?;
    }
    for (number, layer) in plan.layers.iter().enumerate() {
        let layer_path = directory.join(bundle::LAYERS).join(number.to_string());
        let has_user_namespace = plan.root_user != 0;
        if has_user_namespace {
            // The layer is mounted on this directory later, with its file owners mapped to the user namespace.
            fs::create_dir(layer_path)?;
        } else {
            symlink(layer, layer_path)?;
        }
    }
    // The container's `/` has the owner and mode of the top layer. The node's umask must not close it to other users.
    let top_layer = directory.join(bundle::TOP_LAYER);
    chown(&top_layer, Some(plan.root_user), Some(plan.root_user))?;
    fs::set_permissions(top_layer, fs::Permissions::from_mode(0o755))?;
    bundle::write(directory, bundle::CONFIG, config)?;
    bundle::write(directory, bundle::PLAN, plan)
}

/// Adds to `config.json` what Kagero's own runtime takes from the plan, or finds out itself.
fn adapt_to_external_runtime(config: &mut Config, plan: &Plan) -> io::Result<()> {
    if plan.devices {
        config.linux.devices = devices::of_host()?;
    }
    for Granted { file, .. } in &plan.granted {
        config
            .linux
            .devices
            .retain(|device| device.path != file.path);
        config.linux.devices.push(file.clone());
    }
    if plan.volumes.iter().any(|volume| volume.is_shared) {
        config.linux.rootfs_propagation = Some("rshared".to_owned());
    }
    // runc inherits this process's limit of open files, and fails if it cannot raise it.
    let own_limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    for limit in &mut config.process.rlimits {
        limit.hard = limit.hard.min(own_limit);
        limit.soft = limit.soft.min(own_limit);
    }
    Ok(())
}

/// Refuses the features that work only with Kagero's own runtime, and not yet with an external OCI runtime.
fn check_external_runtime_support(
    runtime: &Path,
    description: &ContainerDescription,
) -> Result<(), StartError> {
    let feature = if description.terminal {
        "a terminal"
    } else if description.stdin {
        "standard input"
    } else if description.namespaces.users.is_some() {
        "a user namespace"
    } else {
        return Ok(());
    };
    let runtime = runtime.display();
    Err(StartError::Setup(format!(
        "{feature} is not possible yet with --oci-runtime {runtime}"
    )))
}

/// Refuses ids that a user namespace does not have. The kernel's own error would only say "Invalid argument".
fn check_ids_are_mapped(config: &Config) -> Result<(), StartError> {
    let user = &config.process.user;
    let mut ids = [&user.uid, &user.gid]
        .into_iter()
        .chain(&user.additional_gids);
    match ids.find(|id| **id > USER_NAMESPACE_ID_MAX) {
        Some(id) => Err(StartError::Setup(format!(
            "the user or group {id} needs the host's users: set hostUsers: true in the pod"
        ))),
        None => Ok(()),
    }
}
