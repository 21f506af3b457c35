//! Accepts the registrations of device plug-ins, and follows their lists of devices.

use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::time::Duration;

use kagero_agent::bounds::MESSAGE_BYTES_MAX;
use kagero_plugins::devices::{
    GET_OPTIONS, HEALTHY, LIST_AND_WATCH, ListAndWatchResponse, Options, REGISTER, RegisterRequest,
    VERSION,
};
use kagero_plugins::grpc::{self, Code};
use kagero_resource::limits::without_middle;
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::folder::SOCKET;
use super::{Devices, Task};

/// The pause before another call to a plug-in that has registered before it listens.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// A plug-in that has registered.
pub(super) struct Plugin {
    pub socket: PathBuf,
    pub options: Options,
    _watch: Task,
}

pub(super) fn serve(devices: &Rc<Devices>, listener: UnixListener) -> Task {
    let devices = Rc::downgrade(devices);
    let handle = move |request: grpc::Request| {
        let devices = devices.upgrade();
        async move {
            let request: RegisterRequest = request.decode()?;
            let devices = devices
                .ok_or_else(|| grpc::Error::status(Code::Unavailable, "the node is stopping"))?;
            let registered = devices.register(&request).await;
            registered.map(|()| grpc::answer(&())).map_err(|why| {
                let why = without_middle(why, MESSAGE_BYTES_MAX);
                warn!(why, "a device plug-in cannot register");
                grpc::Error::status(Code::Unknown, why)
            })
        }
    };
    Task::spawn(async move { match grpc::serve_one_method(listener, REGISTER, handle).await {} })
}

impl Devices {
    async fn register(self: &Rc<Self>, request: &RegisterRequest) -> Result<(), String> {
        let RegisterRequest {
            version,
            endpoint,
            resource_name: name,
        } = request;
        if version != VERSION {
            return Err(format!(
                "the version {version:?} is not supported; this node serves {VERSION}"
            ));
        }
        if Path::new(endpoint).file_name() != Some(endpoint.as_ref()) || endpoint == SOCKET {
            return Err(format!(
                "the endpoint {endpoint:?} must be the name of a socket beside {SOCKET}"
            ));
        }
        self.ledger.borrow().check_name(name)?;
        let socket = self
            .folder
            .get()
            .expect("the server starts with its folder")
            .path
            .join(endpoint);
        let options = self
            .options(&socket)
            .await
            .map_err(|error| format!("GetDevicePluginOptions has failed: {error}"));
        // A plug-in that works is not replaced by one that does not.
        if let Err(why) = &options
            && self.ledger.borrow().check_plugin(name).is_ok()
        {
            return Err(why.clone());
        }
        self.update(|ledger, now| ledger.register(name, now))?;
        self.plugins.borrow_mut().remove(name);
        // The pods of a plug-in that has failed must wait, too.
        let options = options.inspect_err(|why| {
            self.update(|ledger, now| ledger.on_broken(name, why.clone(), now));
        })?;
        let watch = Task::spawn(watch(Rc::downgrade(self), name.clone(), socket.clone()));
        self.plugins.borrow_mut().insert(
            name.clone(),
            Plugin {
                socket,
                options,
                _watch: watch,
            },
        );
        info!(resource = name, endpoint, "a device plug-in has registered");
        Ok(())
    }

    async fn options(&self, socket: &Path) -> Result<Options, grpc::Error> {
        let (limit, began) = (self.settings.call_limit, Instant::now());
        loop {
            match grpc::call(socket, GET_OPTIONS, &(), limit).await {
                Err(grpc::Error::Unreachable(_)) if began.elapsed() < limit / 3 => {
                    sleep(CONNECT_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }
}

/// Passes each list to the ledger. As under a kubelet, a plug-in whose stream has ended must register again.
async fn watch(devices: Weak<Devices>, name: String, socket: PathBuf) {
    let follow = async {
        let mut lists = grpc::stream::<ListAndWatchResponse>(&socket, LIST_AND_WATCH, &()).await?;
        while let Some((list, devices)) = lists.next().await?.zip(devices.upgrade()) {
            let list = list
                .devices
                .into_iter()
                .map(|device| (device.id, device.health == HEALTHY));
            devices.update(|ledger, now| ledger.on_listed(&name, list.collect(), now));
            drop(devices);
            // Many lists may have arrived at once.
            tokio::task::yield_now().await;
        }
        Ok(())
    };
    let ended: Result<(), grpc::Error> = follow.await;
    let Some(devices) = devices.upgrade() else {
        return;
    };
    match ended {
        Ok(()) | Err(grpc::Error::Unreachable(_)) => {
            info!(resource = name, "a device plug-in has left");
            devices.update(|ledger, now| ledger.on_left(&name, now));
        }
        Err(error) => {
            let why = format!("ListAndWatch has failed: {error}");
            warn!(
                resource = name,
                why, "a device plug-in offers no devices any more"
            );
            devices.update(|ledger, now| ledger.on_broken(&name, why, now));
        }
    }
}
