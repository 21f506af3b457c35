//! Gets a container its devices, just before it starts.

use std::collections::BTreeSet;
use std::rc::Rc;

use kagero_agent::devices::{Attachments, Choice, DeviceFile, Edits, Grant, Holding, Wish, cdi};
use kagero_agent::{ContainerSpec, Propagation};
use kagero_plugins::devices::{
    ALLOCATE, AllocateRequest, AllocateResponse, ContainerPreferredAllocationRequest, DeviceIds,
    GET_PREFERRED_ALLOCATION, Options, PRE_START_CONTAINER, PreferredAllocationRequest,
    PreferredAllocationResponse,
};
use kagero_plugins::grpc::{self, Message};
use tokio::time::timeout;

use super::{Devices, cdi_files};
use crate::volumes::run_blocking;

impl Devices {
    /// Adds the devices of `wish` to `spec`, and returns what does not fit into it. A container that has had devices
    /// gets the same ones. The error says what the container waits for.
    pub async fn equip(
        &self,
        wish: &Wish,
        spec: &mut ContainerSpec,
    ) -> Result<Attachments, String> {
        let is_added_by_hand = |name: &str| {
            !self.ledger.borrow().knows(name)
                && self.is_added_by_hand.get().is_some_and(|test| test(name))
        };
        let (mut of_plugins, mut cdi_names) = (Edits::default(), Vec::new());
        for resource in wish.counts.keys().filter(|name| !is_added_by_hand(name)) {
            let holding = self.hold(wish, resource).await?;
            if holding.needs_pre_start {
                let request = DeviceIds {
                    ids: holding.ids.into_iter().collect(),
                };
                self.call(wish, resource, PRE_START_CONTAINER, &request, |(): ()| {
                    Ok(())
                })
                .await?;
            }
            cdi_names.extend(holding.grant.all_cdi_devices().map(str::to_owned));
            of_plugins.append(holding.grant.edits);
        }
        if self.ledger.borrow().holdings().contains_key(&wish.uid) {
            // No container starts with a device that the node's next process would take for free.
            self.records.write(self.ledger.borrow().holdings())?;
        }
        let of_cdi = if cdi_names.is_empty() {
            Edits::default()
        } else {
            let folders = self.settings.cdi_folders.clone();
            let resolve = move || {
                let names: Vec<&str> = cdi_names.iter().map(String::as_str).collect();
                cdi::resolve(&names, &cdi_files::read(&folders))
            };
            run_blocking(resolve).await?
        };
        let attachments = Edits::apply(spec, of_plugins, of_cdi);
        attachments.check_visible(&spec.mounts)?;
        Ok(attachments)
    }

    /// What the container has of `resource`. Allocates it, if it has nothing yet.
    async fn hold(&self, wish: &Wish, resource: &str) -> Result<Holding, String> {
        if let Some(holding) = self.ledger.borrow().holding(wish, resource) {
            return Ok(holding.clone());
        }
        self.ledger
            .borrow()
            .check_plugin(resource)
            .map_err(|shortage| shortage.to_string())?;
        let turns = Rc::clone(
            self.turns
                .borrow_mut()
                .entry(resource.to_owned())
                .or_default(),
        );
        let turn = timeout(self.settings.call_limit, turns.lock())
            .await
            .map_err(|_| {
                format!("the device plug-in of {resource} is busy with other containers")
            })?;
        let choice = self
            .ledger
            .borrow()
            .choice(wish, resource)
            .map_err(|shortage| shortage.to_string())?;
        let options: Options = self
            .plugins
            .borrow()
            .get(resource)
            .map_or_default(|plugin| plugin.options);
        let former = self.ledger.borrow().former(wish, resource, &choice);
        let mut preferred = match former {
            Some(ids) => ids,
            None if options.get_preferred_allocation_available && choice.is_open() => {
                self.preferred(wish, resource, &choice).await?
            }
            None => Vec::new(),
        };
        preferred.extend(self.ledger.borrow().unawaited(resource, &choice));
        let ids = choice.settle(&preferred);
        let holding = Holding {
            container: wish.container.clone(),
            is_init: wish.is_init,
            resource: resource.to_owned(),
            grant: self.allocate(wish, resource, &ids).await?,
            ids,
            needs_pre_start: options.pre_start_required,
        };
        self.ledger.borrow_mut().record(&wish.uid, holding.clone());
        drop(turn);
        self.records.write_copy(&self.ledger).await;
        Ok(holding)
    }

    async fn preferred(
        &self,
        wish: &Wish,
        resource: &str,
        choice: &Choice,
    ) -> Result<Vec<String>, String> {
        let request = PreferredAllocationRequest {
            container_requests: vec![ContainerPreferredAllocationRequest {
                available_device_ids: choice.free.union(&choice.reused).cloned().collect(),
                must_include_device_ids: choice.reused.iter().cloned().collect(),
                allocation_size: choice.count as i32,
            }],
        };
        let first = |answer: PreferredAllocationResponse| {
            Ok(answer
                .container_responses
                .into_iter()
                .next()
                .unwrap_or_default()
                .ids)
        };
        self.call(wish, resource, GET_PREFERRED_ALLOCATION, &request, first)
            .await
    }

    async fn allocate(
        &self,
        wish: &Wish,
        resource: &str,
        ids: &BTreeSet<String>,
    ) -> Result<Grant, String> {
        let request = AllocateRequest {
            container_requests: vec![DeviceIds {
                ids: ids.iter().cloned().collect(),
            }],
        };
        self.call(wish, resource, ALLOCATE, &request, grant).await
    }

    /// Calls the resource's plug-in, and tells the ledger whether that has worked. `read` checks the answer.
    async fn call<A: Message + Default, T>(
        &self,
        wish: &Wish,
        resource: &str,
        method: &str,
        request: &impl Message,
        read: impl FnOnce(A) -> Result<T, String>,
    ) -> Result<T, String> {
        self.ledger
            .borrow()
            .check_plugin(resource)
            .map_err(|shortage| shortage.to_string())?;
        let socket = self
            .plugins
            .borrow()
            .get(resource)
            .map(|plugin| plugin.socket.clone());
        let socket = socket.expect("only a registered plug-in lists devices");
        let answer = grpc::call(&socket, method, request, self.settings.call_limit).await;
        let outcome = answer.and_then(|answer| read(answer).map_err(grpc::Error::Nonsense));
        let name = method.rsplit('/').next().unwrap_or(method);
        let outcome = outcome.map_err(|error| format!("{name} has failed: {error}"));
        self.ledger.borrow_mut().on_called(
            &wish.uid,
            resource,
            name,
            outcome.as_ref().err().cloned(),
        );
        outcome.map_err(|why| format!("the device plug-in of {resource}: {why}"))
    }
}

fn grant(answer: AllocateResponse) -> Result<Grant, String> {
    let answer = answer
        .container_responses
        .into_iter()
        .next()
        .ok_or("it has nothing for the container")?;
    let mut edits = Edits::default();
    for (name, value) in &answer.envs {
        edits.add_variable(name, value)?;
    }
    for mount in &answer.mounts {
        edits.add_mount(
            &mount.container_path,
            &mount.host_path,
            mount.read_only,
            Propagation::None,
        )?;
    }
    for device in &answer.devices {
        let access = if device.permissions.is_empty() {
            "rwm"
        } else {
            &device.permissions
        };
        edits.attachments.add_device(DeviceFile::new(
            &device.container_path,
            &device.host_path,
            access,
        )?);
    }
    edits.attachments.annotations = answer.annotations;
    Ok(Grant {
        edits,
        cdi_devices: answer
            .cdi_devices
            .into_iter()
            .map(|device| device.name)
            .collect(),
    })
}
