//! A fake seed (a node that others contact to join a cluster). It only responds with its identity.

use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::dial::receive_hello;
use kagero_protocol::wire::{Answer, Call, FromDialler, FromListener, Identity};

/// Listens at the peer address of `identity`, and answers every `Call::GetIdentity` with `identity`.
pub fn serve_identity(net: &TestNet, identity: Identity) {
    let network = net.network();
    tokio::task::spawn_local(async move {
        let listening = network.listen(&identity.contact.address);
        let mut listener = listening.await.unwrap();
        loop {
            let stream = listener.accept().await.unwrap().0;
            let identity = identity.clone();
            tokio::task::spawn_local(async move {
                let mut connection = receive_hello(stream).await.unwrap();
                while let Some(Ok(frame)) = connection.inbox.next().await {
                    let FromDialler::Call {
                        id,
                        call: Call::GetIdentity,
                    } = frame
                    else {
                        panic!("{frame:?}");
                    };
                    let answer = Ok(Answer::Identity(identity.clone()));
                    let answer = FromListener::Answer { id, answer };
                    connection.outbox.send_when_ready(&answer).await.unwrap();
                }
            });
        }
    });
}
