//! Evaluates a part of the chart for a whole table of cases, in one run of Helm.

use std::fs;

use pi_e2e::ControlPlane;
use pi_e2e::files::{read, write_in};
use serde_json::{Value, json};

const CHART: &str = "deploy/helm/pi-secrets";
/// How the chart's refusal of earlier seal keys begins.
pub const OUTDATED_VALUES: &str = "the values are outdated";

/// Lists what the template `case` prints for each entry of `cases.json`.
const RESULTS: &str = r#"
results:
{{- range .Files.Get "cases.json" | fromJsonArray }}
  - {{ include "case" . | trim | toJson }}
{{- end }}
"#;

/// What `template` prints for each case. It may include the chart's named templates. A case takes
/// the place of Helm's root context, so it has keys such as `Values`.
pub async fn evaluate(template: &str, cases: &[Value]) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &str| write_in(dir.path(), name, content);
    fs::create_dir(dir.path().join("templates")).unwrap();
    for name in ["Chart.yaml", "templates/_helpers.tpl", "templates/_schedule.tpl"] {
        write(name, &read(&format!("{CHART}/{name}")));
    }
    write("templates/_case.tpl", &[r#"{{ define "case" }}"#, template, "{{ end }}"].concat());
    write("templates/results.yaml", RESULTS);
    write("cases.json", &json!(cases).to_string());

    let ran = ControlPlane::helm_offline(&["template", dir.path().to_str().unwrap()]).await.unwrap();
    let mut printed: Value = serde_saphyr::from_str(&ran.succeeded()).unwrap();
    let results: Vec<String> = serde_json::from_value(printed["results"].take()).unwrap();
    assert_eq!(results.len(), cases.len());
    results
}

/// An upgrade of a region. Both fields are the section `generated` of its values.
pub struct SealKeyChange {
    /// Only `sealSecret` and `sealStages` count, which the StatefulSets record.
    pub deployed: Value,
    pub wanted: Value,
}

/// Whether the chart's `validate.yaml` refuses each change as outdated. For this, the template gets
/// the StatefulSets from the case instead of Kubernetes, and prints a refusal instead of failing.
pub async fn refuses_seal_keys(changes: impl Iterator<Item = SealKeyChange>) -> Vec<bool> {
    const LOOKUP: &str = r#"(lookup "apps/v1" "StatefulSet" .Release.Namespace "").items"#;
    let template = read(&format!("{CHART}/templates/validate.yaml"));
    assert!(template.contains(LOOKUP), "validate.yaml lists the StatefulSets in another way");
    let template = template.replace(LOOKUP, ".StatefulSets").replace("{{- fail ", "{{- print ");

    let mut values: Value = serde_saphyr::from_str(&read(&format!("{CHART}/values.yaml"))).unwrap();
    values["image"] = json!("localhost/pi:1");
    values["backup"]["enabled"] = json!(false);
    let cases = Vec::from_iter(changes.map(|SealKeyChange { deployed, wanted }| {
        let annotations = json!({
            "secrets.pi/seal-secret": deployed["sealSecret"],
            "secrets.pi/seal-stages": deployed["sealStages"].to_string(),
        });
        values["generated"] = wanted;
        json!({
            "Values": values,
            "Release": {"Namespace": values["generated"]["namespace"]},
            "StatefulSets": [{"metadata": {"annotations": annotations}}],
        })
    }));

    let is_refusal = |printed: String| {
        assert!(printed.is_empty() || printed.starts_with(OUTDATED_VALUES), "{printed}");
        !printed.is_empty()
    };
    evaluate(&template, &cases).await.into_iter().map(is_refusal).collect()
}
