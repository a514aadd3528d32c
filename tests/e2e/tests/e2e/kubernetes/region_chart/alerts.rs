//! The PrometheusRules that the chart creates from Pi's alerts.

use pi_e2e::files::read;
use serde_json::Value;

use super::Release;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_value_creates_the_alerts() {
    let Some(release) = Release::new().await else { return };
    for options in [&[][..], &["--set=prometheusRules=null"]] {
        assert!(!release.helm("template", options).await.succeeded().contains("PrometheusRule"));
    }

    // With `--reuse-values`, a release of an earlier chart keeps `backupJobMaxAgeHours`.
    let values = "--set=prometheusRules.enabled=true,prometheusRules.labels.release=prometheus,\
                  prometheusRules.backupJobMaxAgeHours=13";
    let options = ["--show-only=templates/prometheus-rules.yaml", values];
    let rendered = release.helm("template", &options).await.succeeded();
    let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
    assert_eq!(objects.len(), 2);

    for (object, name) in objects.iter().zip(["alerts", "alerts-central"]) {
        let rules = read(&format!("deploy/prometheus/{name}.yml"));
        assert_eq!(object["spec"], serde_saphyr::from_str::<Value>(&rules).unwrap());
        assert_eq!(object["metadata"]["name"], format!("pi-{name}"));
        assert_eq!(object["metadata"]["labels"]["release"], "prometheus");
    }
}
