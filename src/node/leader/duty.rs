//! [`DutyHost`] runs a [`Duty`] while this node leads, and tells it of changes.

use std::cell::Cell;
use std::rc::Rc;

use actix::prelude::*;
use async_trait::async_trait;
use kagero_api::admission::Admission;
use kagero_apply::duty::{Changes, Duty};
use kagero_apply::{InProcess, Member};
use kagero_protocol::messages::{Applied, BecameLeader, Consistency, GetView, LostLeadership};
use kagero_resource::{Reply, Request, Status};
use kagero_store::{Revision, View};

/// Writes through admission, and reads its own writes.
pub(crate) struct Administrator<'a> {
    pub reader: &'a Recipient<GetView>,
    pub admission: &'a Admission,
    /// No older state is read.
    pub revision: Rc<Cell<Revision>>,
}

#[async_trait(?Send)]
impl Member for Administrator<'_> {
    async fn view(&self) -> Result<View, Status> {
        GetView(Consistency::AtLeast(self.revision.get()))
            .to(self.reader)
            .await
    }

    async fn submit(&self, request: Request) -> Result<Reply, Status> {
        let reply = self.admission.write(request, async || Ok(())).await?;
        self.revision.set(self.revision.get().max(reply.revision));
        Ok(reply)
    }
}

/// The actor. Invariant: `running` is set only while this node leads.
pub struct DutyHost {
    duty: Rc<dyn Duty>,
    reader: Recipient<GetView>,
    admission: Admission,
    running: Option<(SpawnHandle, Rc<Shared>)>,
}

#[derive(Default)]
struct Shared {
    changes: Changes,
    revision: Rc<Cell<Revision>>,
}

impl DutyHost {
    /// `admission` must take writes only while this node leads.
    pub fn new(duty: Rc<dyn Duty>, reader: Recipient<GetView>, admission: Admission) -> Self {
        Self {
            duty,
            reader,
            admission,
            running: None,
        }
    }
}

impl Actor for DutyHost {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for DutyHost {
    type Result = ();

    fn handle(&mut self, BecameLeader { view, .. }: BecameLeader, ctx: &mut Self::Context) {
        self.handle(LostLeadership, ctx);
        let shared = Rc::new(Shared::default());
        shared.revision.set(view.revision());
        let (duty, own) = (self.duty.clone(), shared.clone());
        let (reader, admission) = (self.reader.clone(), self.admission.clone());
        let work = async move {
            let api = InProcess(Administrator {
                reader: &reader,
                admission: &admission,
                revision: own.revision.clone(),
            });
            duty.run(&api, &own.changes).await;
        };
        self.running = Some((ctx.spawn(work.into_actor(self)), shared));
    }
}

impl Handler<Applied> for DutyHost {
    type Result = ();

    fn handle(&mut self, Applied { events, .. }: Applied, _: &mut Self::Context) {
        let Some((_, shared)) = &self.running else {
            return;
        };
        for event in events.iter() {
            if let Some(subject) = self.duty.subject_of(&event.key) {
                shared
                    .revision
                    .set(shared.revision.get().max(event.revision));
                shared.changes.add(subject);
            }
        }
    }
}

impl Handler<LostLeadership> for DutyHost {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        if let Some((task, _)) = self.running.take() {
            ctx.cancel_future(task);
        }
    }
}
