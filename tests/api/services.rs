//! Tests Services and their endpoints as clients see them. No controllers run here; they are tested in `src/kubernetes/control`.

use actix_web::test::TestRequest;
use kagero_test_support::client::{Api, WatchStream, event, get, names, patch, post, send, start};
use serde_json::{Value, json};

use crate::fixtures::kubectl::{Kubectl, kubectl_programs};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const MERGE_PATCH: &str = "application/merge-patch+json";

fn service(name: &str, labels: &Value) -> Value {
    json!({"metadata": {"name": name, "labels": labels}, "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}})
}

/// Uses every verb on a resource while a watch is open: create, get, list, watch, patch, update, delete and
/// deletecollection. `group` is the path of the API group and version. `change` is a merge patch.
async fn assert_every_verb_works(
    api: &impl Api,
    group: &str,
    plural: &str,
    object: Value,
    change: Value,
) {
    let discovery = get(api, group).await.json();
    let resources = discovery["resources"].as_array().unwrap();
    let resource = resources
        .iter()
        .find(|item| item["name"] == plural)
        .unwrap();
    assert!(
        resource["verbs"].as_array().unwrap().len() >= 8,
        "{resource}"
    );
    let namespace = if resource["namespaced"] == true {
        "/namespaces/default"
    } else {
        ""
    };
    let uri = format!("{group}{namespace}/{plural}");
    let name = object["metadata"]["name"].as_str().unwrap().to_owned();
    let by_name = format!("{uri}?fieldSelector=metadata.name%3D{name}");
    let mut watch = WatchStream::open(api, &format!("{by_name}&watch=true")).await;
    let created = post(api, &uri, &object).await;
    assert_eq!(created.code, 201, "{}", created.text());
    assert_eq!(watch.event().await, event("ADDED", &name));
    let object_uri = format!("{uri}/{name}");
    assert_eq!(get(api, &object_uri).await.json(), created.json());
    let patched = patch(api, &object_uri, MERGE_PATCH, &change).await;
    assert_eq!(patched.code, 200, "{}", patched.text());
    let change_event = watch.next().await.unwrap();
    assert_eq!(change_event["type"], "MODIFIED");
    assert_eq!(
        change_event["object"],
        patched.json(),
        "the watch shows the patch"
    );
    let mut object = patched.json();
    object["metadata"]["annotations"] = json!({"updated": "true"});
    let updated = send(api, TestRequest::put().uri(&object_uri).set_json(&object)).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    assert_eq!(watch.event().await, event("MODIFIED", &name));
    let labels = json!({"metadata": {"labels": {"one": "of-these"}}});
    patch(api, &object_uri, MERGE_PATCH, &labels).await;
    assert_eq!(watch.event().await, event("MODIFIED", &name));
    assert_eq!(names(&get(api, &by_name).await.json()), [name.as_str()]);
    let selector_uri = format!("{uri}?labelSelector=one%3Dof-these");
    assert_eq!(
        send(api, TestRequest::delete().uri(&selector_uri))
            .await
            .code,
        200
    );
    assert_eq!(watch.event().await, event("DELETED", &name));
    // Another name, because Kubernetes answers the deletion of Endpoints without a Service by deleting that name again.
    // An IP address stays one.
    let (name, object_uri) = (name + "0", object_uri + "0");
    object["metadata"] = json!({"name": name});
    let created = post(api, &uri, &object).await;
    assert_eq!(created.code, 201, "{}", created.text());
    assert_eq!(
        send(api, TestRequest::delete().uri(&object_uri)).await.code,
        200
    );
    get(api, &object_uri).await.assert_fails(404, "NotFound");
}

/// Conformance: `endpointslice-api`, `endpoints-lifecycle`.
#[actix_web::test]
async fn endpoint_slices_and_endpoints_support_all_verbs() {
    let (_backend, api) = start().await;
    let endpoint = |address: &str| json!({"addresses": [address]});
    let slice = json!({"metadata": {"name": "s"}, "addressType": "IPv4", "ports": [{"port": 80}],
        "endpoints": [endpoint("10.42.0.1")]});
    let change = json!({"endpoints": [endpoint("10.42.0.2")]});
    let group = "/apis/discovery.k8s.io/v1";
    assert_every_verb_works(&api, group, "endpointslices", slice, change).await;
    let subsets = |address: &str, port: u16| json!([{"addresses": [{"ip": address}], "ports": [{"port": port}]}]);
    let endpoints = json!({"metadata": {"name": "e"}, "subsets": subsets("10.42.0.1", 80)});
    let change = json!({"subsets": subsets("10.42.0.2", 81)});
    assert_every_verb_works(&api, "/api/v1", "endpoints", endpoints, change).await;
}

/// Every verb works for IPAddresses and for ServiceCIDRs, and the status of a ServiceCIDR can be patched.
///
/// Conformance: `ipaddress-api`, `servicecidr-api`.
#[actix_web::test]
async fn ip_addresses_and_service_cidrs_support_all_verbs() {
    let (_backend, api) = start().await;
    let group = "/apis/networking.k8s.io/v1";
    let parent = json!({"group": "", "resource": "services", "namespace": "default", "name": "x"});
    let address = json!({"metadata": {"name": "192.0.2.2"}, "spec": {"parentRef": parent}});
    let annotate = json!({"metadata": {"annotations": {"patched": "true"}}});
    assert_every_verb_works(&api, group, "ipaddresses", address, annotate.clone()).await;
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.44.0.0/24"]}});
    assert_every_verb_works(&api, group, "servicecidrs", range.clone(), annotate).await;
    let uri = format!("{group}/servicecidrs");
    post(&api, &uri, &range).await;
    let condition = json!({"type": "Ready", "status": "True", "reason": "r", "message": "m",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let status = json!({"status": {"conditions": [condition]}});
    let patched = patch(&api, &format!("{uri}/more/status"), MERGE_PATCH, &status).await;
    assert_eq!(patched.json()["status"], status["status"]);
}

/// The status of a Service can be patched and updated, and a watch shows each change.
///
/// Conformance: `service-status`.
#[actix_web::test]
async fn the_status_of_a_service_can_be_patched_and_updated() {
    let (_backend, api) = start().await;
    let watch = format!("{SERVICES}?watch=true&fieldSelector=metadata.name%3Da");
    let mut watch = WatchStream::open(&api, &watch).await;
    post(&api, SERVICES, &service("a", &json!({}))).await;
    assert_eq!(watch.event().await, event("ADDED", "a"));
    let uri = format!("{SERVICES}/a/status");
    let condition = |condition_type: &str| {
        json!({"type": condition_type, "status": "True", "reason": "r", "message": "m",
            "lastTransitionTime": "2026-01-01T00:00:00Z"})
    };
    let status = json!({"status": {"conditions": [condition("Patched")]}});
    let patched = patch(&api, &uri, MERGE_PATCH, &status).await.json();
    let change_event = watch.next().await.unwrap();
    assert_eq!(
        change_event["object"]["status"]["conditions"][0]["type"],
        "Patched"
    );
    let mut object = patched;
    object["status"]["conditions"] = json!([condition("Updated")]);
    object["spec"]["ports"][0]["port"] = json!(81);
    let updated = send(&api, TestRequest::put().uri(&uri).set_json(&object)).await;
    assert_eq!(updated.code, 200, "{}", updated.text());
    let change_event = watch.next().await.unwrap();
    assert_eq!(
        change_event["object"]["status"]["conditions"][0]["type"],
        "Updated"
    );
    assert_eq!(
        change_event["object"]["spec"]["ports"][0]["port"], 80,
        "the status subresource must not change the spec"
    );
    assert_eq!(get(&api, &uri).await.json(), change_event["object"]);
}

/// Conformance: `service-list-all-namespaces`.
#[actix_web::test]
async fn one_request_lists_the_services_of_all_namespaces() {
    let (_backend, api) = start().await;
    post(
        &api,
        "/api/v1/namespaces",
        &json!({"metadata": {"name": "other"}}),
    )
    .await;
    let object = service("web", &json!({"test": "yes"}));
    for namespace in ["default", "other"] {
        let uri = format!("/api/v1/namespaces/{namespace}/services");
        assert_eq!(post(&api, &uri, &object).await.code, 201);
    }
    let all = get(&api, "/api/v1/services?labelSelector=test")
        .await
        .json();
    let all = all["items"].as_array().unwrap().iter();
    let namespaces: Vec<_> = all
        .map(|item| item["metadata"]["namespace"].clone())
        .collect();
    assert_eq!(namespaces, ["default", "other"]);
}

/// The cluster IPs that are allocated to the Services of a test.
async fn allocated_addresses(api: &impl Api) -> Vec<String> {
    let mut all = get(api, "/apis/networking.k8s.io/v1/ipaddresses")
        .await
        .json();
    all["items"].as_array_mut().unwrap().retain(|address| {
        let service = &address["spec"]["parentRef"];
        service["namespace"] == "default" && service["name"] != "kubernetes"
    });
    names(&all)
}

/// Creates a Service, and then changes its type. `from` and `to` are merge patches of the spec. Returns
/// the spec before and after the change.
async fn change_type(from: Value, to: Value) -> [Value; 2] {
    let (_backend, api) = start().await;
    let mut object = service("web", &json!({}));
    json_patch::merge(&mut object["spec"], &from);
    let before = post(&api, SERVICES, &object).await;
    assert_eq!(before.code, 201, "{}", before.text());
    let mut changed = before.json();
    json_patch::merge(&mut changed["spec"], &to);
    let uri = format!("{SERVICES}/web");
    let after = send(&api, TestRequest::put().uri(&uri).set_json(&changed)).await;
    assert_eq!(after.code, 200, "{}", after.text());
    let after = after.json()["spec"].clone();
    let ips_in_use = usize::from(after["clusterIP"].is_string());
    // Kubernetes' repair loop may remove the IPAddress of a new cluster IP for a moment.
    if ips_in_use == 0 || !kagero_test_support::remote::is_chosen() {
        let allocated = allocated_addresses(&api).await;
        assert_eq!(
            allocated.len(),
            ips_in_use,
            "an unused cluster IP must be released"
        );
    }
    [before.json()["spec"].clone(), after]
}

/// Conformance: `service-clusterip-to-externalname`, `service-nodeport-to-externalname`.
#[actix_web::test]
async fn a_change_to_external_name_releases_the_cluster_ip_and_the_node_port() {
    for from in ["ClusterIP", "NodePort"] {
        let external_name = json!({"type": "ExternalName", "externalName": "db.example", "clusterIP": null, "clusterIPs": null});
        let [before, after] = change_type(json!({"type": from}), external_name).await;
        assert!(
            before["clusterIP"].is_string() && after["clusterIP"].is_null(),
            "{after}"
        );
        assert_eq!(before["ports"][0]["nodePort"].is_u64(), from == "NodePort");
        assert!(after["ports"][0]["nodePort"].is_null(), "{after}");
    }
}

/// An `ExternalName` Service whose type changes gets a cluster IP, and a node port if the new type needs one.
///
/// Conformance: `service-externalname-to-clusterip`, `service-externalname-to-nodeport`.
#[actix_web::test]
async fn a_change_from_external_name_allocates_a_cluster_ip() {
    for to in ["ClusterIP", "NodePort"] {
        let external_name = json!({"type": "ExternalName", "externalName": "db.example"});
        let [before, after] =
            change_type(external_name, json!({"type": to, "externalName": null})).await;
        assert!(
            before["clusterIP"].is_null() && after["clusterIP"].is_string(),
            "{after}"
        );
        assert_eq!(
            after["ports"][0]["nodePort"].is_u64(),
            to == "NodePort",
            "{after}"
        );
    }
}

/// Deleting Services by label removes only the matching Services, and releases their cluster IPs.
///
/// Conformance: `service-delete-many`.
#[actix_web::test]
async fn deleting_services_by_label_releases_their_cluster_ips() {
    let (_backend, api) = start().await;
    for (name, group) in [("a", "x"), ("b", "x"), ("c", "y")] {
        let created = post(&api, SERVICES, &service(name, &json!({"group": group}))).await;
        assert_eq!(created.code, 201, "{}", created.text());
    }
    let selector_uri = format!("{SERVICES}?labelSelector=group%3Dx");
    assert_eq!(
        send(&api, TestRequest::delete().uri(&selector_uri))
            .await
            .code,
        200
    );
    let all = get(&api, "/api/v1/services?labelSelector=group")
        .await
        .json();
    assert_eq!(names(&all), ["c"]);
    assert_eq!(
        allocated_addresses(&api).await,
        [all["items"][0]["spec"]["clusterIP"].as_str().unwrap()]
    );
}

/// Creates a pod `p` with a named port, a Service `web`, and an EndpointSlice that links the Service to the pod. In the
/// test backend, the pod answers each request with its name and port, followed by the request's method, path and body.
async fn create_pod_and_service(api: &impl Api) {
    let ports = json!([{"name": "http", "containerPort": 8080}]);
    let spec =
        json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i", "ports": ports}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": spec});
    let ports = json!([{"name": "a", "port": 80, "targetPort": "http"}, {"name": "b", "port": 81}]);
    let service = json!({"metadata": {"name": "web"}, "spec": {"ports": ports}});
    let endpoint = json!({"addresses": ["10.42.0.1"], "targetRef": {"kind": "Pod", "name": "p"}});
    let labels = json!({"kubernetes.io/service-name": "web"});
    let slice = json!({"metadata": {"name": "web-1", "labels": labels}, "addressType": "IPv4",
        "endpoints": [endpoint], "ports": [{"name": "a", "port": 8080}, {"name": "b", "port": 81}]});
    for (uri, object) in [
        ("/api/v1/namespaces/default/pods", pod),
        (SERVICES, service),
        (
            "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
            slice,
        ),
    ] {
        let created = post(api, uri, &object).await;
        assert_eq!(created.code, 201, "{}", created.text());
    }
}

/// The `proxy` subresource forwards each method and path unchanged. It redirects a GET or HEAD that has no path.
///
/// Conformance: `proxy-methods`, `proxy-methods-path`.
#[actix_web::test]
async fn the_proxy_forwards_each_method_and_path_unchanged() {
    let (_backend, api) = start().await;
    create_pod_and_service(&api).await;
    for name in ["pods/p", "services/web:a"] {
        let uri = format!("/api/v1/namespaces/default/{name}/proxy");
        for method in ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"] {
            let request_to = async |path: &str| {
                let method = method.parse().unwrap();
                let request = TestRequest::with_uri(&format!("{uri}{path}")).method(method);
                let request = request.insert_header(("Authorization", "Bearer secret"));
                send(&api, request.set_payload("body")).await
            };
            let answer = request_to("/some//path/?a=%zz").await;
            assert_eq!(answer.code, 200, "{}", answer.text());
            if method != "HEAD" {
                let expected_echo = format!("p:8080 {method} /some//path/?a=%zz body");
                assert!(
                    answer.text().starts_with(&expected_echo),
                    "{}",
                    answer.text()
                );
            }
            let answer = request_to("").await;
            if ["GET", "HEAD"].contains(&method) {
                assert_eq!(
                    (answer.code, answer.header("location")),
                    (301, &*format!("{uri}/"))
                );
            } else {
                let expected_echo = format!("p:8080 {method} / body");
                assert!(
                    answer.text().starts_with(&expected_echo),
                    "{}",
                    answer.text()
                );
            }
        }
    }
}

/// The target of the `proxy` subresource is `[scheme:]name[:port]`, where the port is a name or a number.
///
/// Conformance: `proxy-ports-schemes`.
#[actix_web::test]
async fn a_proxy_target_can_have_a_scheme_and_a_port() {
    let (_backend, api) = start().await;
    create_pod_and_service(&api).await;
    for (name, port) in [
        ("pods/p", "8080"),
        ("pods/p:http", "8080"),
        ("pods/http:p:9", "9"),
        ("services/web:a", "8080"),
        ("services/web:80", "8080"),
        ("services/http:web:b", "81"),
    ] {
        let uri = format!("/api/v1/namespaces/default/{name}/proxy");
        let answer = get(&api, &format!("{uri}/")).await;
        let page = format!("p:{port} GET / <a href=\"{uri}/next\">");
        assert_eq!(answer.text(), page, "the link should point to the proxy");
    }
    for (name, code, reason) in [
        ("pods/q", 404, "NotFound"),
        ("pods/p:nonsense", 400, "BadRequest"),
        ("pods/ftp:p:80", 400, "BadRequest"),
        ("pods/p:1", 503, "ServiceUnavailable"),
        ("pods/https:p:8080", 503, "ServiceUnavailable"),
        ("services/web:82", 503, "ServiceUnavailable"),
        ("services/web:c", 503, "ServiceUnavailable"),
    ] {
        let uri = format!("/api/v1/namespaces/default/{name}/proxy/");
        get(&api, &uri).await.assert_fails(code, reason);
    }
}

#[actix_web::test]
async fn kubectl_creates_and_shows_services() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        for (command, expected_cells) in [
            (
                "clusterip a --tcp=80:8080",
                ["ClusterIP", "<none>", "80/TCP"],
            ),
            (
                "nodeport b --tcp=80 --node-port=30080",
                ["NodePort", "<none>", "80:30080/TCP"],
            ),
            (
                "loadbalancer c --tcp=443",
                ["LoadBalancer", "<pending>", "443:"],
            ),
            (
                "externalname d --external-name db.example",
                ["ExternalName", "db.example", "<none>"],
            ),
        ] {
            kubectl
                .run(&format!("create service {command}"))
                .await
                .prints("created");
            let name = command.split(' ').nth(1).unwrap();
            let table = kubectl.run(&format!("get svc {name}")).await.succeeds();
            assert!(
                expected_cells.iter().all(|cell| table.contains(cell)),
                "{table}"
            );
        }
        let err = kubectl
            .run("create service nodeport e --tcp=80 --node-port=30080")
            .await;
        let err = err.assert_fails();
        let expected =
            "spec.ports[0].nodePort: Invalid value: 30080: provided port is already allocated";
        assert!(err.contains(expected), "{err}");
        kubectl
            .run("create deployment web --image=i --port=80")
            .await
            .succeeds();
        kubectl
            .run("expose deployment web --port=80 --target-port=8080")
            .await
            .prints("service/web exposed");
        let created = kubectl.get("svc web").await;
        assert_eq!(created["spec"]["selector"], json!({"app": "web"}));
        assert_eq!(created["spec"]["ports"][0]["targetPort"], 8080);
        let manifest = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "f"},
            "spec": {"type": "NodePort", "selector": {"app": "f"}, "ports": [{"port": 80}]}});
        kubectl.apply(&manifest).await.prints("created");
        kubectl.apply(&manifest).await.prints("unchanged");
        kubectl.run("get all").await.prints("service/f");
        kubectl
            .run("describe svc f")
            .await
            .prints("Session Affinity");
        kubectl
            .run("get ep,endpointslices,ipaddresses")
            .await
            .prints("services/default/f");
        kubectl.run("delete svc f").await.prints("deleted");
    }
}
