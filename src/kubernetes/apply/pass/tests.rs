//! Runs passes against the API's real planner and store. There are no controllers, and no webhook answers.

mod annotations;
mod applying;
mod memory;
mod merging;
mod needed;
mod parts;
mod pruning;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use async_trait::async_trait;
use jiff::Timestamp;
use kagero_resource::external_calls::Answers;
use kagero_resource::schema::document::yaml::{self, Scalars};
use kagero_resource::{
    PatchType, PlanInputs, PodSecurity, Precondition, Reply, Request, ResourceName, Status, Verb,
    plan,
};
use kagero_store::{Command, ProposalId, Store, View};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::api::{deletion, request};
use crate::*;

const SHOP: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}";
const SETTINGS: &str =
    "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}";
const WEB: &str = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 1, selector: {matchLabels: {a: b}},
    template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: web, resources: {requests: {cpu: 0.5}}}]}}}}";
const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, ports: [{port: 80, nodePort: 30080}]}}";
const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
const GADGETS: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: gadgets.example.com},
    spec: {group: example.com, scope: Namespaced, names: {plural: gadgets, kind: Gadget}, versions: [
    {name: v1, served: true, storage: true, schema: &s {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}},
    {name: v2, served: true, storage: false, schema: *s}]}}";
const GADGET: &str = "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: one}, size: 1}";

#[derive(Default)]
struct State {
    store: RefCell<Store>,
    request_count: Cell<u64>,
    /// The write that reaches this revision gets no answer, and no later request arrives.
    crash_at: Cell<Option<u64>>,
    /// Whether the planner's refusals lose their messages.
    is_reworded: Cell<bool>,
    /// The namespace in which no Secret may be written.
    forbidden: Cell<Option<&'static str>>,
}

type Cluster = InProcess<State>;

#[async_trait(?Send)]
impl Member for State {
    async fn view(&self) -> Result<View, Status> {
        let view = self.store.borrow().view();
        if self.crash_at.get() == Some(view.revision()) {
            return Err(Status::timeout("crashed"));
        }
        Ok(view)
    }

    async fn submit(&self, mut request: Request) -> Result<Reply, Status> {
        let view = self.view().await?;
        if request.resource == ResourceName::new("", "v1", "secrets")
            && request.namespace.as_deref() == self.forbidden.get()
        {
            return Err(Status::new(403, "Forbidden", "no"));
        }
        let sequence = self.request_count.get() + 1;
        self.request_count.set(sequence);
        let mut inputs = PlanInputs {
            now: Timestamp::from_second(1_800_000_000 + sequence as i64).unwrap(),
            entropy: &mut StdRng::seed_from_u64(sequence),
            pod_security: PodSecurity::default(),
        };
        let reword = |mut status: Status| {
            if self.is_reworded.get() {
                status.message = "no".to_owned();
            }
            status
        };
        let mut answers = Answers::new(inputs.now, sequence);
        request.options.webhook_answers = Some(Arc::new(answers.clone()));
        for question in plan::questions(&view, &request, &mut inputs).map_err(reword)? {
            answers.add(question.id, Err("connection refused".to_owned()));
        }
        request.options.webhook_answers = Some(Arc::new(answers));
        let planned = plan(&view, &request, &mut inputs).map_err(reword)?;
        for (origin, transaction) in (0..).zip(planned.transactions) {
            let id = ProposalId { origin, sequence };
            self.store.borrow_mut().apply(&Command {
                id,
                time_ms: 0,
                transaction,
            });
        }
        Ok(planned.reply.finish(self.view().await?.revision()))
    }
}

impl Cluster {
    async fn new() -> Self {
        let cluster = Self(State::default());
        cluster.create(&SHOP.replace("shop", "default")).await;
        cluster
    }

    async fn with(documents: &[&str]) -> Self {
        let cluster = Self::new().await;
        cluster.apply(documents).await;
        cluster
    }

    /// Applies a set, and returns what has changed.
    async fn apply(&self, documents: &[&str]) -> Vec<String> {
        changes(&apply(self, &set(documents).unwrap()).await.unwrap())
    }

    /// Asserts that a set is refused for one reason, and that nothing is written.
    async fn assert_refuses(&self, documents: &[&str], reason: &str) {
        let revision = self.revision();
        let error = async { apply(self, &set(documents)?).await }
            .await
            .expect_err(reason);
        assert!(
            matches!(&error, Error::Refused(problems) if problems.len() == 1),
            "{error}"
        );
        assert!(
            error.to_string().contains(reason) && !error.is_temporary(),
            "{reason}: {error}"
        );
        assert_eq!(self.revision(), revision, "{error}");
    }

    /// Writes an object of a built-in kind, as another client would.
    async fn by_hand(&self, document: &str, verb: Verb) {
        let object = set(&[document]).unwrap().objects()[0].reference.clone();
        let resource = object.built_in().unwrap().resource_name();
        self.write(request(&resource, &object.namespace, &object.name, verb))
            .await
            .unwrap();
    }

    async fn create(&self, document: &str) {
        self.by_hand(document, Verb::Create(parse(document))).await;
    }

    async fn patch(&self, document: &str, patch: Value) {
        self.by_hand(document, Verb::Patch(PatchType::Merge, patch))
            .await;
    }

    async fn delete(&self, document: &str) {
        self.by_hand(document, deletion(Precondition::default()))
            .await;
    }

    /// The object at a key of the store, or null.
    fn stored(&self, key: &str) -> Value {
        let view = self.0.store.borrow().view();
        view.get(key).map_or(Value::Null, |record| {
            serde_json::from_slice(&record.value).unwrap()
        })
    }

    fn count(&self, prefix: &str) -> usize {
        self.0.store.borrow().view().range(prefix).count()
    }

    fn revision(&self) -> u64 {
        self.0.store.borrow().revision()
    }
}

fn id() -> SetId {
    SetId::new("shop", "inventory")
}

fn parse(document: &str) -> Value {
    yaml::file(document, Scalars::Typed).unwrap().value
}

fn set(documents: &[&str]) -> Result<Set, Error> {
    let objects = (1..).zip(documents).map(|(number, text)| {
        Object::new(format!("{number}.yaml"), parse(text)).map_err(Error::refused)
    });
    Set::new(id(), "shop", objects.collect::<Result<_, _>>()?)
}

fn changes(report: &Report) -> Vec<String> {
    let changed = report
        .changes
        .iter()
        .filter(|change| change.action != Action::Unchanged);
    changed
        .map(|change| format!("{:?} {}", change.action, change.object.kind))
        .collect()
}
