//! Contenders are clients that compete for the same few ConfigMaps. They create, replace, patch, delete, read and list
//! the ConfigMaps, and send each request to a random node. They record each request with its answer for the checkers.
//!
//! They never retry, and may send an outdated resourceVersion, because they are meant to cause conflicts.

use std::collections::BTreeMap;

use kagero_client::client::{Client, ClientError, Patch};
use kagero_store::Revision;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::{CONFIG_MAPS, Environment, random_client};
use crate::history::applied::Content;
use crate::history::{Answer, Operation, Request};

/// Number of contenders.
const CONTENDER_COUNT: usize = 5;
/// Number of ConfigMaps that the contenders share.
const OBJECT_COUNT: u64 = 6;
/// Shortest and longest pause between two requests of one contender.
const REQUEST_INTERVAL_MS: (u64, u64) = (20, 300);
/// The key and value of the label that all the shared objects have.
pub const POOL_LABEL: (&str, &str) = ("pool", "contended");
/// The key of a label that divides the objects into two groups. Some watchers select one group by this label.
pub const SIDE_KEY: &str = "side";
/// The values of the label [`SIDE_KEY`].
pub const SIDES: [&str; 2] = ["left", "right"];
/// The key in `data` whose value is the "mark": a unique text that identifies the request that wrote the object.
pub const MARK_KEY: &str = "mark";

/// Starts the contenders.
pub(super) fn start(world: &impl Environment) -> Vec<JoinHandle<()>> {
    (0..CONTENDER_COUNT)
        .map(|number| {
            let contender = Contender {
                world: world.clone(),
                number,
                mark_count: 0,
                last_seen: BTreeMap::new(),
            };
            tokio::task::spawn_local(contender.run())
        })
        .collect()
}

struct Contender<W> {
    world: W,
    number: usize,
    /// How many marks this contender has generated.
    mark_count: u64,
    /// The revision and content of each object, as this contender last saw them.
    last_seen: BTreeMap<String, (Revision, Content)>,
}

impl<W: Environment> Contender<W> {
    async fn run(mut self) {
        while self.world.should_keep_writing() {
            let (name, request) = self.random_request();
            self.send_and_record(name, request).await;
            self.world
                .sleep_random(REQUEST_INTERVAL_MS.0..=REQUEST_INTERVAL_MS.1)
                .await;
        }
    }

    fn random_content(&mut self) -> Content {
        let side = usize::from(self.world.random_in(0..=1) == 1);
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let mark = self.next_mark();
        Content {
            labels: BTreeMap::from([
                pair(POOL_LABEL.0, POOL_LABEL.1),
                pair(SIDE_KEY, SIDES[side]),
            ]),
            data: BTreeMap::from([pair(MARK_KEY, &mark)]),
        }
    }

    /// Generates a new mark. No other request writes the same text.
    fn next_mark(&mut self) -> String {
        self.mark_count += 1;
        format!("{}-{}", self.number, self.mark_count)
    }

    /// Chooses an object's name and a request at random. The name is empty if the request concerns many objects.
    fn random_request(&mut self) -> (String, Request) {
        let name = format!("pool-{}", self.world.random_in(0..=OBJECT_COUNT - 1));
        let last_revision = self.last_seen.get(&name).map(|(revision, _)| *revision);
        let percentile = self.world.random_in(0..=99);
        let request = match (percentile, last_revision) {
            (0..15, _) => Request::Create {
                content: self.random_content(),
            },
            (15..35, Some(base)) => Request::Update {
                content: self.random_content(),
                base,
            },
            (35..55, _) => Request::Patch {
                key: format!("m{}", self.world.random_in(0..=2)),
                value: self.next_mark(),
                base: last_revision.filter(|_| self.world.random_in(0..=1) == 1),
            },
            (55..62, _) => Request::Delete,
            (62, _) => {
                let side = usize::from(self.world.random_in(0..=1) == 1);
                let request = Request::DeleteAll {
                    label: SIDE_KEY.to_owned(),
                    value: SIDES[side].to_owned(),
                };
                return (String::new(), request);
            }
            (63..75, _) => return (String::new(), Request::List),
            _ => Request::Get,
        };
        (name, request)
    }

    async fn send_and_record(&mut self, name: String, request: Request) {
        let (client, node) = random_client(&self.world);
        // The moments `called` and `returned` tell the checkers which requests overlapped in time.
        let called = self.world.history().next_moment();
        let result = send(&client, &name, &request).await;
        let answer = result.unwrap_or_else(|error| answer_from_error(&request, &error));
        if let Answer::Written(revision, _) = &answer {
            self.world.measure_write(*revision);
        }
        match &answer {
            Answer::Written(revision, content) | Answer::Found(revision, content) => {
                self.last_seen
                    .insert(name.clone(), (*revision, content.clone()));
            }
            // After half of the conflicts, the contender keeps its `last_seen` entry, so it may send the outdated
            // revision again.
            Answer::Conflict if self.world.random_in(0..=1) == 1 => {}
            Answer::Missing | Answer::Deleted | Answer::Conflict => {
                self.last_seen.remove(&name);
            }
            _ => {}
        }
        self.world.count(counter_name(&answer), 1);
        let mut history = self.world.history();
        let returned = history.next_moment();
        history.operations.push(Operation {
            client: self.number,
            node,
            name,
            called,
            returned,
            request,
            answer,
        });
    }
}

fn counter_name(answer: &Answer) -> &'static str {
    match answer {
        Answer::Written(..) => "client: written",
        Answer::Deleted => "client: deleted",
        Answer::Found(..) => "client: found",
        Answer::Missing => "client: missing",
        Answer::Exists => "client: exists already",
        Answer::Conflict => "client: conflict",
        Answer::Listed(..) => "client: listed",
        Answer::Unknown => "client: no answer",
    }
}

async fn send(client: &Client, name: &str, request: &Request) -> Result<Answer, ClientError> {
    let path = format!("{CONFIG_MAPS}/{name}");
    match request {
        Request::Create { content } => {
            let object = config_map(name, content, None);
            Ok(written_answer(&client.post(CONFIG_MAPS, &object).await?))
        }
        Request::Update { content, base } => {
            let object = config_map(name, content, Some(*base));
            Ok(written_answer(&client.put(&path, &object).await?))
        }
        Request::Patch { key, value, base } => {
            let mut change = json!({ "data": { key: value } });
            if let Some(base) = base {
                change["metadata"] = json!({ "resourceVersion": base.to_string() });
            }
            Ok(written_answer(
                &client.patch(&path, Patch::Merge, &change).await?,
            ))
        }
        Request::Delete => client.delete(&path).await.map(|_| Answer::Deleted),
        Request::DeleteAll { label, value } => {
            let path = format!("{CONFIG_MAPS}?labelSelector={label}%3D{value}");
            client.delete(&path).await.map(|_| Answer::Deleted)
        }
        Request::Get => {
            let (revision, content) = revision_and_content(&client.get(&path).await?);
            Ok(Answer::Found(revision, content))
        }
        Request::List => {
            let path = format!(
                "{CONFIG_MAPS}?labelSelector={}%3D{}",
                POOL_LABEL.0, POOL_LABEL.1
            );
            Ok(listed_answer(&client.get(&path).await?))
        }
    }
}

/// Translates an error into an answer. Errors that do not prove what happened become `Unknown`.
fn answer_from_error(request: &Request, error: &ClientError) -> Answer {
    match (error.code(), request) {
        (Some(404), _) => Answer::Missing,
        (Some(409), Request::Create { .. }) => Answer::Exists,
        (Some(409), _) => Answer::Conflict,
        _ => Answer::Unknown,
    }
}

/// Builds a ConfigMap. `base` is the resourceVersion that the stored object must have for an update to succeed.
fn config_map(name: &str, content: &Content, base: Option<Revision>) -> Value {
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": name, "labels": content.labels },
        "data": content.data,
    });
    if let Some(base) = base {
        object["metadata"]["resourceVersion"] = json!(base.to_string());
    }
    object
}

/// An object's revision, or 0 if it has none. No object has the revision 0.
pub(super) fn revision(object: &Value) -> Revision {
    let text = object["metadata"]["resourceVersion"].as_str();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn revision_and_content(object: &Value) -> (Revision, Content) {
    (revision(object), Content::of(object))
}

fn written_answer(object: &Value) -> Answer {
    let (revision, content) = revision_and_content(object);
    Answer::Written(revision, content)
}

fn listed_answer(list: &Value) -> Answer {
    let items = list["items"].as_array().into_iter().flatten();
    let item = |item: &Value| {
        let name = item["metadata"]["name"].as_str().unwrap_or_default();
        let (revision, content) = revision_and_content(item);
        (name.to_owned(), revision, content)
    };
    Answer::Listed(revision(list), items.map(item).collect())
}
