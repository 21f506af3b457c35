//! [`FakePlugin`]: a device plug-in for tests, at a real socket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, LocalBoxStream};
use kagero_plugins::devices::{
    ALLOCATE, AllocateRequest, AllocateResponse, ContainerAllocateResponse, Device, DeviceIds,
    GET_OPTIONS, GET_PREFERRED_ALLOCATION, HEALTHY, LIST_AND_WATCH, ListAndWatchResponse, Options,
    PreferredAllocationRequest, PreferredAllocationResponse, REGISTER, RegisterRequest, VERSION,
};
use kagero_plugins::grpc;
use tokio::sync::watch;

use super::Task;
use super::folder::SOCKET;

/// How a [`FakePlugin`] behaves, and what it has seen.
#[derive(Default)]
pub struct Script {
    /// Whether it wants `GetPreferredAllocation`, at which it prefers the last devices, and `PreStartContainer`.
    pub has_options: bool,
    /// The answer to `Allocate`. The variable `IDS` is added, with the devices.
    pub allocation: ContainerAllocateResponse,
    /// Other answers, by method. With `None`, the call hangs.
    pub faults: BTreeMap<&'static str, Option<Result<Bytes, grpc::Error>>>,
    /// The calls, such as `Allocate a,b`.
    pub calls: Vec<String>,
}

/// It leaves when it is dropped.
pub struct FakePlugin {
    /// May be changed at any time.
    pub script: Rc<RefCell<Script>>,
    list: watch::Sender<ListAndWatchResponse>,
    _server: Task,
}

impl FakePlugin {
    /// Listens in `folder` with the healthy devices `a`, `b` and `c`, and registers there.
    pub async fn start(folder: &Path, resource: &str, script: Script) -> Result<Self, grpc::Error> {
        let endpoint = format!("{}.sock", resource.replace('/', "-"));
        let _left_over = std::fs::remove_file(folder.join(&endpoint));
        let listener = grpc::listen(&folder.join(&endpoint)).expect("the folder exists");
        let (script, list) = (Rc::new(RefCell::new(script)), watch::Sender::default());
        let (shared, lists) = (Rc::clone(&script), list.subscribe());
        let handle = move |request| answers(&mut shared.borrow_mut(), lists.clone(), &request);
        let server =
            Task::spawn(async move { match grpc::serve_streams(listener, handle).await {} });
        let plugin = Self {
            script,
            list,
            _server: server,
        };
        plugin.set_devices(&[("a", true), ("b", true), ("c", true)]);
        let request = RegisterRequest {
            version: VERSION.to_owned(),
            endpoint,
            resource_name: resource.to_owned(),
        };
        grpc::call::<()>(
            &folder.join(SOCKET),
            REGISTER,
            &request,
            Duration::from_secs(60),
        )
        .await?;
        Ok(plugin)
    }

    /// Lists these devices, each with whether it is healthy.
    pub fn set_devices(&self, devices: &[(&str, bool)]) {
        let device = |(id, is_healthy): &(&str, bool)| Device {
            id: (*id).to_owned(),
            health: if *is_healthy { HEALTHY } else { "Unhealthy" }.to_owned(),
        };
        self.list.send_replace(ListAndWatchResponse {
            devices: devices.iter().map(device).collect(),
        });
    }

    /// The calls since the last time.
    pub fn take_calls(&self) -> Vec<String> {
        std::mem::take(&mut self.script.borrow_mut().calls)
    }
}

fn answers(
    script: &mut Script,
    mut lists: watch::Receiver<ListAndWatchResponse>,
    request: &grpc::Request,
) -> LocalBoxStream<'static, Result<Bytes, grpc::Error>> {
    let method = request.method.as_str();
    let answer = match script.faults.get(method) {
        Some(None) => return stream::pending().boxed_local(),
        Some(Some(answer)) => answer.clone(),
        None if method == LIST_AND_WATCH => {
            lists.mark_changed();
            let next = async |mut lists: watch::Receiver<ListAndWatchResponse>| {
                lists.changed().await.ok()?;
                let list = grpc::answer(&*lists.borrow_and_update());
                Some((Ok(list), lists))
            };
            return stream::unfold(lists, next).boxed_local();
        }
        None => answer(script, request),
    };
    stream::iter([answer]).boxed_local()
}

fn answer(script: &mut Script, request: &grpc::Request) -> Result<Bytes, grpc::Error> {
    let (call, answer) = match request.method.as_str() {
        GET_OPTIONS => {
            let options = Options {
                pre_start_required: script.has_options,
                get_preferred_allocation_available: script.has_options,
            };
            return Ok(grpc::answer(&options));
        }
        GET_PREFERRED_ALLOCATION => {
            let asked = request
                .decode::<PreferredAllocationRequest>()?
                .container_requests
                .remove(0);
            let (available, included) = (
                asked.available_device_ids.join(","),
                asked.must_include_device_ids.join(","),
            );
            let container_responses = vec![DeviceIds {
                ids: asked.available_device_ids.into_iter().rev().collect(),
            }];
            (
                format!(
                    "Prefer {} of {available} with [{included}]",
                    asked.allocation_size
                ),
                grpc::answer(&PreferredAllocationResponse {
                    container_responses,
                }),
            )
        }
        ALLOCATE => {
            let ids = request.decode::<AllocateRequest>()?.container_requests[0]
                .ids
                .join(",");
            let mut allocation = script.allocation.clone();
            allocation.envs.insert("IDS".to_owned(), ids.clone());
            (
                format!("Allocate {ids}"),
                grpc::answer(&AllocateResponse {
                    container_responses: vec![allocation],
                }),
            )
        }
        _ => (
            format!("PreStart {}", request.decode::<DeviceIds>()?.ids.join(",")),
            grpc::answer(&()),
        ),
    };
    script.calls.push(call);
    Ok(answer)
}
