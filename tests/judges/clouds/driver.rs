//! The judge's handle on the Rust side. Reads one JSON command from each line, and prints one JSON result for it.
//!
//! `cloud-calls` alone is the fake clouds. `cloud-calls PORT` is Kagero's clients, which send to this port on loopback.

use std::rc::Rc;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use fake_clouds::vaults::Rights;
use fake_clouds::{Power, State};
use hyper::Request;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::cloud::Web;
use kagero_interfaces::cloud::detect::{Provider, connect_with};
use kagero_interfaces::cloud::vault::Vault;
use kagero_interfaces::entropy::Entropy;
use serde_json::{Value, from_value, json};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let port = std::env::args().nth(1);
    let mut state = State::default();
    for line in std::io::stdin().lines() {
        let command: Value = serde_json::from_str(&line?)?;
        let result = if let Some(port) = &port {
            let result = run_client(Web::to_recorder(port.parse()?)?, &command).await;
            result.unwrap_or_else(|error| json!({"error": error.to_string()}))
        } else if let Some(settings) = command.get("state") {
            state = new_state(settings)?;
            Value::Null
        } else {
            answer(&mut state, &command)?
        };
        println!("{result}");
    }
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn texts(list: &Value) -> impl Iterator<Item = String> {
    list.as_array()
        .into_iter()
        .flatten()
        .map(|value| text(value).to_owned())
}

fn new_state(settings: &Value) -> Result<State> {
    let mut state = State {
        scale_set_size: from_value(settings["size"].clone())?,
        quota: from_value(settings["quota"].clone())?,
        throttled: from_value(settings["throttled"].clone())?,
        eviction_policy: from_value(settings["eviction"].clone())?,
        orchestration_mode: from_value(settings["mode"].clone())?,
        public_address: from_value(settings["public"].clone())?,
        notice_seconds: Some("120".to_owned()),
        has_no_capacity: settings["full"] == true,
        denied: texts(&settings["denied"]).collect(),
        terminations: texts(&settings["evicted"])
            .map(|name| (name, jiff::Timestamp::UNIX_EPOCH))
            .collect(),
        ..State::default()
    };
    for (key, power) in [("on", Power::On), ("off", Power::Off)] {
        for name in texts(&settings[key]) {
            let pool = if name.starts_with("batch") {
                "batch"
            } else {
                "main"
            };
            state.machines.insert(name, (Some(pool), power));
        }
    }
    state.vault.versions.push("old".to_owned());
    state.vault.rights = Rights::Write;
    Ok(state)
}

fn answer(state: &mut State, command: &Value) -> Result<Value> {
    let mut request = Request::builder()
        .method(text(&command["method"]))
        .uri(text(&command["url"]));
    for (name, value) in command["headers"].as_object().context("no headers")? {
        request = request.header(name, text(value));
    }
    let answer = state.answer(
        "n1",
        &request.body(Bytes::from(text(&command["body"]).to_owned()))?,
    );
    let mut headers = json!({});
    for (name, value) in answer.headers() {
        headers[name.as_str()] = value.to_str()?.into();
    }
    Ok(json!([
        answer.status().as_u16(),
        headers,
        str::from_utf8(answer.body())?
    ]))
}

/// Carries out `[CLOUD, VERB, ARGUMENTS…]` with a new client.
async fn run_client(web: Web, command: &Value) -> Result<Value> {
    let provider = match text(&command[0]) {
        "aws" => Provider::Aws,
        "azure" => Provider::Azure,
        "gcp" => Provider::Gcp,
        other => bail!("unknown cloud {other}"),
    };
    let (verb, argument) = (text(&command[1]), text(&command[2]));
    let clock = Rc::new(SystemClock::new());
    let (cloud, id) = connect_with(web.clone(), provider, clock.clone()).await?;
    // The machines in the power state that the argument names, up to a number.
    let machines = async || {
        let mut machines = cloud.machines().await?.context("no pools")?;
        machines.retain(|machine| format!("{:?}", machine.power) == argument);
        machines.truncate(command[3].as_u64().unwrap_or(u64::MAX) as usize);
        anyhow::Ok(machines)
    };
    Ok(match verb {
        "id" => json!(id),
        "public" => json!(cloud.public_addresses().await?),
        "notice" => {
            let notice = cloud.notice().await?;
            cloud.acknowledge().await?;
            json!(notice.is_some())
        }
        "status" => json!(format!("{:?}", cloud.instance_status(&id, "boot").await?)),
        "list" => machines()
            .await?
            .into_iter()
            .map(|machine| machine.name)
            .collect(),
        "start" => {
            let answers = cloud.start_all(&machines().await?).await;
            answers.iter().map(|answer| format!("{answer:?}")).collect()
        }
        "stop" => {
            let results = cloud.stop_all(&machines().await?).await;
            json!(results.into_iter().collect::<Result<Vec<()>, _>>()?.len())
        }
        "denied" => {
            let permissions = cloud.permissions().await?.into_iter();
            permissions
                .filter(|entry| !entry.is_granted)
                .map(|entry| entry.name)
                .collect()
        }
        "login" => json!(cloud.registry_login(argument).await?.context("no login")?.1),
        "secret" => {
            let address = argument.parse().map_err(anyhow::Error::msg)?;
            let vault = Vault {
                address,
                web,
                clock,
                entropy: Entropy::from_seed(1),
            };
            vault.write(text(&command[3])).await?;
            json!(vault.read().await?)
        }
        other => bail!("unknown verb {other}"),
    })
}
