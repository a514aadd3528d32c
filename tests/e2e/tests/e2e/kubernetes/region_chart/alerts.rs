//! The PrometheusRules that the chart creates from Pi's alerts.

use pi_e2e::files::read;
use serde_json::Value;

use super::fixture::Region;

const KIND: &str = "PrometheusRule";

#[tokio::test]
async fn one_value_creates_the_alerts() {
    let Some(region) = Region::new() else { return };
    for options in [&[][..], &["--set=prometheusRules=null"]] {
        assert!(!region.template(options).await.succeeded().contains(KIND));
    }

    // With `--reuse-values`, a release of an earlier chart keeps `backupJobMaxAgeHours`.
    let values = "--set=prometheusRules.enabled=true,prometheusRules.labels.release=prometheus,\
                  prometheusRules.backupJobMaxAgeHours=13";
    let objects = region.objects(&["--show-only=templates/prometheus-rules.yaml", values]).await;
    assert_eq!(objects.len(), 2);

    for (object, name) in objects.iter().zip(["alerts", "alerts-central"]) {
        let rules = read(&format!("deploy/prometheus/{name}.yml"));
        assert_eq!(object["kind"], KIND);
        assert_eq!(object["spec"], serde_saphyr::from_str::<Value>(&rules).unwrap());
        assert_eq!(object["metadata"]["name"], format!("pi-{name}"));
        assert_eq!(object["metadata"]["labels"]["release"], "prometheus");
    }
}
