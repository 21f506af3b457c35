//! Fuzz target `custom`: the first line of the input is the schema of a custom resource (`openAPIV3Schema`), with its
//! rules in CEL. Each further line creates an object (`create {…}`) or patches it. A patch line is a format and a
//! patch, such as `merge {…}`; `patch.rs` lists the formats.

use serde_json::{Value, json};

use crate::api::{JSON, with_api};
use crate::patch::content_type_and_query;

const DEFINITIONS_PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const THINGS_PATH: &str = "/apis/example.com/v1/namespaces/default/things";

/// Creates the CustomResourceDefinition. Then creates and patches an object of that resource.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines();
    let Ok(schema) = serde_json::from_str::<Value>(lines.next().unwrap_or_default()) else {
        return;
    };
    let definition = json!({
        "metadata": {"name": "things.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema},
                "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"}},
                "additionalPrinterColumns": [{"name": "A", "type": "string", "jsonPath": ".spec.l[*].a"}],
            }],
        },
    });
    // A transition rule, such as `self > oldSelf`, may correctly refuse an object that is written back unchanged.
    let has_transition_rule = schema.to_string().contains("oldSelf");
    with_api(|api| {
        let definition_answer = api.request(
            "POST",
            DEFINITIONS_PATH,
            JSON,
            definition.to_string().as_bytes(),
        );
        if definition_answer.code != 201 {
            return;
        }
        api.assert_round_trip(&format!("{DEFINITIONS_PATH}/things.example.com"));
        api.request("GET", "/openapi/v3/apis/example.com/v1", "", b"");
        let object_path = format!("{THINGS_PATH}/t");
        for line in lines {
            let (format, body) = line.split_once(' ').unwrap_or_default();
            let answer = if format == "create" {
                api.request("POST", THINGS_PATH, JSON, body.as_bytes())
            } else {
                let (content_type, query) = content_type_and_query(format);
                let uri = format!("{object_path}{query}");
                api.request("PATCH", &uri, &content_type, body.as_bytes())
            };
            let exists = || api.request("GET", &object_path, "", b"").code == 200;
            if [200, 201].contains(&answer.code) && !has_transition_rule && exists() {
                api.assert_round_trip(&object_path);
            }
        }
    });
}
