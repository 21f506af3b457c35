//! Tests of the writes that the [`StoreService`] runs one at a time.

use kagero_resource::PatchType;

use super::*;

/// All PriorityClasses share one limit. Two writes that are checked on the same state could together exceed it.
#[actix::test]
async fn writes_that_share_a_limit_wait_until_the_previous_write_is_applied() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut leader = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    for name in ["a", "b"] {
        service.do_send(Submit(vec![Request {
            resource: ResourceName::new("scheduling.k8s.io", "v1", "priorityclasses"),
            verb: Verb::Create(serde_json::json!({"metadata": {"name": name}, "value": 1})),
            ..create_request()
        }]));
    }
    let (mut node, id, _) = accept_call(&mut leader).await;
    let answer = Ok(Answer::Committed(vec![Ok(Outcome::Committed {
        revision: 7,
    })]));
    (node.outbox.send(&FromListener::Answer { id, answer })).unwrap();
    let second_call = timeout(Duration::from_millis(200), node.inbox.next()).await;
    assert!(second_call.is_err(), "this node has not applied revision 7");
}

/// Regression test: after each commit, all other writes to the object were planned and sent again.
#[actix::test]
async fn writes_that_lost_to_another_write_of_their_object_are_repeated_one_at_a_time() {
    const WRITES: usize = 3;
    tokio::time::pause();
    let net = TestNet::default();
    let mut leader = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let object =
        serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}});
    let mut request = create_request();
    (request.name, request.verb) = (Some("a".into()), Verb::Patch(PatchType::Apply, object));
    request.options.field_manager = "test".into();
    for _ in 0..WRITES {
        service.do_send(Submit(vec![request.clone()]));
    }
    let (mut node, first_id, _) = accept_call(&mut leader).await;
    let mut ids = vec![first_id];
    ids.extend(calls_until_silence(&mut node).await);
    assert_eq!(ids.len(), WRITES);
    for id in ids {
        let conflict = Outcome::Conflict {
            key: "namespaces//a".into(),
            actual: 1,
        };
        let answer = Ok(Answer::Committed(vec![Ok(conflict)]));
        (node.outbox.send(&FromListener::Answer { id, answer })).unwrap();
    }
    let view = view_at_revision_one();
    service
        .send(Published {
            view,
            ..published(&[1, 2], Some(2))
        })
        .await
        .unwrap();
    assert_eq!(calls_until_silence(&mut node).await.len(), 1);
}
