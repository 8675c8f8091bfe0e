//! Each field and parameter of Confluent's API has its effect, or is refused.

use super::*;

const REGISTER: &str = "POST /subjects/s/versions";

fn with(mut body: Value, field: &str, value: Value) -> Value {
    body[field] = value;
    body
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_have_no_effect_is_refused_and_changes_nothing() {
    let registry = Registry::start().await;
    registry.register("s", &record(&["a"]));
    registry.register("p", &json!({"schemaType": "PROTOBUF", "schema": "message M {}"}));
    registry.ask("PUT /config/s", &json!({"normalize": true}));
    let setting = |name, value| with(json!({"compatibility": "NONE"}), name, value);
    let field = |name, value| with(record(&["b"]), name, value);
    let references = json!([{"name": "R", "subject": "s", "version": 1}]);
    for (line, body, code, part) in [
        ("PUT /config/s", setting("compatibilityPolicy", json!("LENIENT")), 422, "STRICT"),
        ("PUT /config/s", setting("validateFields", json!(true)), 422, "validateFields=true"),
        ("PUT /config/s", setting("validateRules", json!(true)), 422, "validateRules=true"),
        ("PUT /config/s", setting("validateNewSchemas", json!(false)), 422, "latest version"),
        ("PUT /config/s", setting("normalise", json!(true)), 422, "normalise"),
        ("PUT /config/s", setting("normalize", Value::Null), 422, "normalize=null"),
        ("PUT /config/:.__GLOBAL:", json!({"compatibility": "NONE"}), 42208, "all contexts"),
        ("PUT /contexts/.__GLOBAL/mode", json!({"mode": "READONLY"}), 42208, "all contexts"),
        ("PUT /mode/s", json!({}), 42204, "READONLY"),
        ("DELETE /mode/:.c:?recursive=true", Value::Null, 422, "recursive=true"),
        ("GET /schemas?ruleType=CEL", Value::Null, 422, "ruleType=CEL"),
        ("GET /schemas?resourceType=topic", Value::Null, 422, "associations"),
        ("GET /subjects/s/versions?deletedAsNegative=true", Value::Null, 422, "deletedOnly"),
        ("GET /schemas/ids/1?findTags=PII", Value::Null, 422, "findTags=PII"),
        ("GET /schemas/ids/1?format=xml", Value::Null, 422, "format=xml"),
        ("GET /schemas/ids/2?format=ignore_extensions", Value::Null, 422, "extensions"),
        ("POST /subjects/s/versions?format=resolved", field("references", references), 422, "format=resolved"),
        ("POST /subjects/s/versions?force=true", json!({"schema": "\"int\""}), 409, "force=true"),
        (REGISTER, field("schemaTagsToAdd", json!([{"tags": ["PII"]}])), 422, "schemaTagsToAdd"),
        (REGISTER, field("propagateSchemaTags", json!(true)), 422, "propagateSchemaTags"),
    ] {
        let response = registry.send(line, &body);
        assert!(error_code(&response) == code && response.body.contains(part), "{line} {body}: {response}");
    }
    assert_eq!(registry.get("/config/s"), json!({"compatibilityLevel": "BACKWARD", "normalize": true}));
    assert_eq!(registry.get("/subjects/s/versions"), json!([1]));

    let defaults =
        json!({"compatibility": "FULL", "compatibilityPolicy": "STRICT", "validateFields": false, "alias": null});
    assert_eq!(registry.ask("PUT /config/s", &defaults), json!({"compatibility": "FULL"}));
    assert_eq!(registry.get("/schemas/ids/1?format=resolved"), registry.get("/schemas/ids/1"));
    assert_eq!(registry.register("s", &field("schemaTagsToAdd", json!([]))), 3);
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn contexts_are_filtered_references_qualified_and_null_removes_a_mode() {
    let registry = Registry::start().await;
    for subject in [":.a:s", ":.shop:s", ":.show:s"] {
        registry.register(subject, &record(&[]));
    }
    assert_eq!(registry.get("/contexts?contextPrefix=.sho"), json!([".shop", ".show"]));
    assert_eq!(registry.get("/contexts?contextPrefix=sho&offset=1&limit=1"), json!([".show"]));

    let references = json!([{"name": "R", "subject": "s", "version": 1}]);
    registry.register(":.a:list", &json!({"schema": r#"{"type":"array","items":"R"}"#, "references": references}));
    for (path, subject) in [
        ("/subjects/:.a:list/versions/1", "s"),
        ("/subjects/:.a:list/versions/1?referenceFormat=qualified", ":.a:s"),
        ("/schemas/ids/2?subject=list", ":.a:s"),
    ] {
        assert_eq!(registry.get(path)["references"][0]["subject"], subject, "{path}");
    }

    registry.ask("PUT /mode/s", &json!({"mode": "READONLY"}));
    for _ in 0..2 {
        assert_eq!(registry.ask("PUT /mode/s", &json!({"mode": null})), json!({"mode": null}));
        assert_eq!(registry.refusal("GET /mode/s", &Value::Null), 40409);
    }
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_without_a_text_makes_a_version_with_the_latest_text() {
    let registry = Registry::start().await;
    let owned = json!({"metadata": {"properties": {"team": "sales"}}});
    assert_eq!(registry.refusal(REGISTER, &owned), 42201);
    registry.register("s", &record(&["a"]));
    assert_eq!([registry.register("s", &owned), registry.register("s", &owned)], [2, 2]);
    let latest = registry.get("/subjects/s/versions/latest");
    assert_eq!([&latest["schema"], &latest["metadata"]], [&record(&["a"])["schema"], &owned["metadata"]]);
    registry.ask("PUT /mode/s?force=true", &json!({"mode": "IMPORT"}));
    assert_eq!(registry.refusal("POST /subjects/s/versions?force=true", &with(owned, "id", json!(9))), 42201);
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_text_with_the_next_version_becomes_that_version() {
    let registry = Registry::start().await;
    let at = |field, version: i32| with(record(&[field]), "version", json!(version));
    for (field, requested, expected) in
        [("a", 0, 1), ("a", 2, 2), ("a", 2, 2), ("a", 1, 1), ("b", 0, 3), ("a", 0, 2), ("a", -1, 4), ("a", -1, 4)]
    {
        let answer = registry.ask(REGISTER, &at(field, requested));
        assert!(answer["version"] == expected && answer["id"] == expected, "{field} as {requested}: {answer}");
    }
    assert_eq!(registry.get("/subjects/s/versions/2")["metadata"], json!({"properties": {"confluent:version": "2"}}));
    assert_eq!([3, 9].map(|version| registry.refusal(REGISTER, &at("a", version))), [42201; 2]);
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rules_are_refused_unless_they_were_imported() {
    let registry = Registry::start().await;
    let rule = json!({"name": "r", "type": "CEL", "mode": "WRITE", "tags": null});
    let changed = |field, value| json!({"domainRules": [with(rule.clone(), field, value)]});
    for rules in [
        changed("name", json!("1st")),
        changed("type", Value::Null),
        changed("kind", json!("CHECK")),
        changed("mode", json!("UPGRADE")),
        changed("tags", json!("PII")),
        changed("onFailure", json!("ERROR,NONE")),
        json!({"migrationRules": [rule]}),
        json!({"domainRules": [rule], "encodingRules": [rule]}),
    ] {
        assert_eq!(registry.refusal("PUT /config", &json!({"defaultRuleSet": rules})), 42210, "{rules}");
        assert_eq!(registry.refusal(REGISTER, &with(record(&[]), "ruleSet", rules.clone())), 42210, "{rules}");
    }
    registry.register("valid", &with(record(&[]), "ruleSet", changed("kind", json!("CONDITION"))));

    let invalid = |field| with(record(&[field]), "ruleSet", changed("name", json!("1st")));
    registry.ask("PUT /mode/s", &json!({"mode": "IMPORT"}));
    registry.register("s", &with(invalid("a"), "id", json!(7)));
    registry.delete("/mode/s");
    assert_eq!([invalid("a"), invalid("b"), record(&["c"])].map(|body| registry.register("s", &body)), [7, 8, 9]);
    registry.0.stop().await;
}
