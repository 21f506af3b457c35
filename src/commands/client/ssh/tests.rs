//! The contexts that go through `ssh`, and the relay. Real `ssh` and kubectl are in the suite `up`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_transport::network::{BoxStream, Network};
use kagero_transport::task::spawn;
use kagero_transport::tcp::Tcp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::LocalSet;

use super::Server;
use super::relay::{Relay, is_running};
use super::ticket::{FILE_NAME, LocalProxy, Ticket};
use crate::client::proxy::read_head;
use crate::credentials::Credentials;
use crate::kubeconfig::profile::Profile;
use crate::kubeconfig::{Contexts, Current, current_name, install, servers_of};

/// An empty record of TLS.
const GREETING: [u8; 5] = [22, 3, 1, 0, 0];

fn credentials() -> Credentials {
    Credentials {
        authorities: "an authority".into(),
        server_name: Some("kagero".into()),
        user: Some(("a certificate".into(), "a key".into())),
    }
}

fn by_ssh(api: &str) -> Server {
    Server {
        api: api.into(),
        ssh: Some("root@far.invalid".into()),
    }
}

fn write(folder: &Path, name: &str, servers: &[Server], current: Current) {
    let contexts = Contexts {
        name,
        servers,
        credentials: &credentials(),
        folder: &folder.join(name),
    };
    install(&folder.join("config"), &contexts, current).unwrap();
}

#[test]
fn only_a_context_with_ssh_has_a_proxy_and_a_login_program() {
    let folder = tempfile::tempdir().unwrap();
    let (path, ticket) = (folder.path().join("config"), folder.path().join("home"));
    let ticket = ticket.join(FILE_NAME);
    let mixed = [by_ssh("a:1"), Server::direct("b:1"), by_ssh("c:1")];
    let mut urls = Vec::new();
    for servers in [&mixed[..], &mixed[1..], &mixed[1..2]] {
        write(folder.path(), "home", servers, Current::Switch);
        assert_eq!(servers_of(&path, "home").unwrap(), servers);
        let profile = Profile::load(std::slice::from_ref(&path), None).unwrap();
        assert_eq!(profile.credentials().unwrap(), Some(credentials()));
        assert_eq!(profile.siblings.len(), servers.len());
        let has_ssh = servers.len() > 1;
        assert_eq!(profile.user.fields["exec"].is_object(), has_ssh);
        let mode = ticket.metadata().map(|it| it.permissions().mode() & 0o777);
        assert_eq!(mode.ok(), has_ssh.then_some(0o600));
        urls.push(profile.cluster.text("proxy-url"));
    }
    assert!(urls[0].is_some() && urls[0] == urls[1] && urls[2].is_none());
}

#[test]
fn the_current_context_changes_only_on_request_or_when_it_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config");
    let two = [Server::direct("a:1"), Server::direct("b:1")];
    assert_eq!(current_name(&path).unwrap(), None);
    for (name, current, expected) in [
        ("home", Current::Switch, "home"),
        ("work", Current::Keep, "home"),
        ("work", Current::Switch, "work"),
        ("work", Current::Keep, "work"),
    ] {
        write(folder.path(), name, &two, current);
        assert_eq!(current_name(&path).unwrap().unwrap(), expected);
    }
    let text = std::fs::read_to_string(&path).unwrap();
    let spare = text.replace("current-context: work", "current-context: home/2");
    std::fs::write(&path, spare).unwrap();
    for (servers, expected) in [(&two[..], "home/2"), (&two[..1], "home")] {
        write(folder.path(), "home", servers, Current::Keep);
        assert_eq!(current_name(&path).unwrap().unwrap(), expected);
    }
}

/// A server that answers a greeting with its name.
async fn server(name: &'static str) -> String {
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_exact(&mut [0; GREETING.len()]).await.unwrap();
            stream.write_all(name.as_bytes()).await.unwrap();
        }
    });
    address
}

/// What the relay says to a CONNECT, or else what the server behind it says.
async fn connect(proxy: &LocalProxy, login: &str, target: &str) -> String {
    let mut stream: BoxStream = Tcp.connect(&proxy.address()).await.unwrap();
    let login = STANDARD.encode(login);
    let request =
        format!("CONNECT {target} HTTP/1.1\r\nProxy-Authorization: Basic {login}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let head = read_head(&mut stream).await.unwrap();
    let code = head.split(' ').nth(1).unwrap();
    if code != "200" {
        return code.to_owned();
    }
    stream.write_all(&GREETING).await.unwrap();
    let mut name = String::new();
    stream.read_to_string(&mut name).await.unwrap();
    name
}

#[tokio::test]
async fn the_relay_serves_only_its_user_and_leads_only_to_its_servers() {
    LocalSet::new().run_until(try_relay()).await;
}

async fn try_relay() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(FILE_NAME);
    let (first, second, stranger) = (server("1").await, server("2").await, server("3").await);
    // It takes connections, and never answers.
    let hung = Tcp.listen("127.0.0.1:0").await.unwrap();
    let silent = hung.local_addr().unwrap().to_string();
    let proxy = LocalProxy::choose().unwrap();
    let mut ticket = Ticket {
        servers: [&first, &second, &silent].map(Server::direct).into(),
        proxy: proxy.clone(),
        kubeconfig: "config".into(),
        authorities: String::new(),
        server_name: None,
        user: Default::default(),
    };
    ticket.save(&path).unwrap();
    assert!(!is_running(&proxy).await);
    let listener = Tcp.listen(&proxy.address()).await.unwrap();
    let relay: Rc<Relay> = Relay::new(path.clone(), proxy.clone());
    spawn(relay.run(listener));
    assert!(is_running(&proxy).await);

    let login = proxy.login();
    for (login, target, expected) in [
        (login.as_str(), &second, "2"),
        (login.as_str(), &silent, "1"),
        (login.as_str(), &stranger, "403"),
        ("kagero:a guess", &first, "407"),
    ] {
        assert_eq!(connect(&proxy, login, target).await, expected);
    }
    ticket.servers = vec![Server::direct(&stranger)];
    ticket.save(&path).unwrap();
    assert_eq!(connect(&proxy, &login, &stranger).await, "3");
    assert_eq!(connect(&proxy, &login, &first).await, "403");

    // To the holder of another password, this relay is a stranger on the port.
    let mut other = serde_json::to_value(&proxy).unwrap();
    other["password"] = "another".into();
    assert!(!is_running(&serde_json::from_value(other).unwrap()).await);
}
