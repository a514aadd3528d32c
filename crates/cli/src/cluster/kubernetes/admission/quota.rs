//! Adds up objects as Kubernetes does for a ResourceQuota. A dry run cannot do that: it judges each
//! object alone, and counts the pods that will be gone by then.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cluster::kubernetes::objects::{CLAIM, JOB, POD, SECRET, SERVICE, STATEFUL_SET};
use crate::cluster::workload::{items, name_of, text};

const GIBI: f64 = 1024.0 * 1024.0 * 1024.0;

/// The amount of each resource, by its name in a quota. Amounts are whole thousandths, so that
/// their sums are exact.
type Usage = BTreeMap<String, f64>;

/// A moment of a change, as its difference from the present namespace.
#[derive(Clone, Default)]
pub(super) struct Moment {
    pub created: Vec<Value>,
    pub deleted: Vec<Value>,
}

/// One sentence for each limit of `quota` that refuses an object at one of the moments.
pub(super) fn shortages(quota: &Value, moments: &[Moment]) -> Vec<String> {
    let total = |objects: &[Value], resource: &str| -> f64 {
        let counted = objects.iter().filter(|object| is_in_scope(object, quota));
        counted.filter_map(|object| usage(object).get(resource).copied()).sum()
    };

    let mut shortages = Vec::new();
    for (name, hard) in quota["status"]["hard"].as_object().into_iter().flatten() {
        let is_request = ["cpu", "memory", "ephemeral-storage"].contains(&name.as_str());
        let resource = if is_request { format!("requests.{name}") } else { name.clone() };

        let used = amount(&quota["status"]["used"][name]);
        let growing = moments.iter().filter(|moment| total(&moment.created, &resource) > 0.0);
        let needs = growing.map(|it| used + total(&it.created, &resource) - total(&it.deleted, &resource));
        let needed = needs.fold(0.0, f64::max);
        if needed > amount(hard) {
            shortages.push(format!(
                "the ResourceQuota {} limits {name} to {}, but {} are needed. {} are in use now",
                name_of(quota),
                text(hard),
                shown(name, needed),
                shown(name, used)
            ));
        }
    }
    shortages
}

/// Gives a pod's containers the resources that Kubernetes would fill in.
pub(super) fn set_defaults<'a>(pod: &mut Value, limit_ranges: impl Iterator<Item = &'a Value>) {
    let limits = limit_ranges.flat_map(|range| items(&range["spec"]["limits"]));
    let defaults = Vec::from_iter(limits.filter(|limit| limit["type"] == "Container"));
    let fill = |resources: &mut Value, field: &str, from: &Value| {
        for (name, quantity) in from.as_object().into_iter().flatten() {
            if resources[field][name].is_null() {
                resources[field][name] = quantity.clone();
            }
        }
    };

    for list in ["initContainers", "containers"] {
        for container in pod["spec"][list].as_array_mut().into_iter().flatten() {
            let resources = &mut container["resources"];
            let own_limits = resources["limits"].clone();
            fill(resources, "requests", &own_limits);
            for default in &defaults {
                fill(resources, "limits", &default["default"]);
                fill(resources, "requests", &default["defaultRequest"]);
            }
        }
    }
}

/// A quantity such as `500m`, `20Gi` or `2`, in thousandths. 0 if it is missing or malformed.
pub(super) fn amount(quantity: &Value) -> f64 {
    let written = quantity.as_str().map_or_else(|| quantity.to_string(), str::to_owned);
    let number = written.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let suffix = &written[number.len()..];

    let base: f64 = if suffix.ends_with('i') { 1024.0 } else { 1000.0 };
    let prefixes = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
    let prefix = suffix.trim_end_matches('i').replace('K', "k");
    let power = prefixes.into_iter().zip(-3..).find(|(known, _)| *known == prefix);
    match (number.parse::<f64>(), power) {
        (Ok(number), Some((_, power))) => (number * 1000.0 * base.powi(power)).round(),
        _ => 0.0,
    }
}

/// An amount of `resource` as a quantity, rounded up.
fn shown(resource: &str, amount: f64) -> String {
    if resource.ends_with("memory") || resource.ends_with("storage") {
        format!("{}Gi", (amount / GIBI).ceil() / 1000.0)
    } else {
        (amount / 1000.0).to_string()
    }
}

fn usage(object: &Value) -> Usage {
    let spec = &object["spec"];
    let one_of = |names: &[&str]| Usage::from_iter(names.iter().map(|name| ((*name).to_owned(), 1000.0)));

    match text(&object["kind"]) {
        POD if ["Succeeded", "Failed"].contains(&text(&object["status"]["phase"])) => one_of(&["count/pods"]),
        POD => one_of(&["pods", "count/pods"]).into_iter().chain(usage_of_pod(spec)).collect(),
        CLAIM => {
            let mut usage = one_of(&["persistentvolumeclaims", "count/persistentvolumeclaims"]);
            let class = format!("{}.storageclass.storage.k8s.io", text(&spec["storageClassName"]));
            let size = amount(&spec["resources"]["requests"]["storage"]);
            usage.insert("requests.storage".to_owned(), size);
            usage.insert(format!("{class}/requests.storage"), size);
            usage.insert(format!("{class}/persistentvolumeclaims"), 1000.0);
            usage
        }
        // A node's Service that is reachable from outside has one port.
        SERVICE => match text(&spec["type"]) {
            "LoadBalancer" => {
                one_of(&["services", "count/services", "services.nodeports", "services.loadbalancers"])
            }
            "NodePort" => one_of(&["services", "count/services", "services.nodeports"]),
            _ => one_of(&["services", "count/services"]),
        },
        SECRET => one_of(&["secrets", "count/secrets"]),
        STATEFUL_SET => one_of(&["count/statefulsets.apps"]),
        JOB => one_of(&["count/jobs.batch"]),
        _ => Usage::new(),
    }
}

/// The most that a pod needs at any time. An init container runs beside the sidecars before it.
fn usage_of_pod(spec: &Value) -> Usage {
    let init = items(&spec["initContainers"]).map(|it| (it, it["restartPolicy"] == "Always"));
    let containers = init.chain(items(&spec["containers"]).map(|it| (it, true)));

    let (mut running, mut most) = (Usage::new(), Usage::new());
    for (container, keeps_running) in containers {
        for field in ["requests", "limits"] {
            for (name, quantity) in container["resources"][field].as_object().into_iter().flatten() {
                let resource = format!("{field}.{name}");
                let sum = running.get(&resource).unwrap_or(&0.0) + amount(quantity);
                if keeps_running {
                    running.insert(resource.clone(), sum);
                }
                most.entry(resource).and_modify(|most| *most = most.max(sum)).or_insert(sum);
            }
        }
    }
    most
}

/// A quota with scopes counts only the pods that match all of them.
fn is_in_scope(object: &Value, quota: &Value) -> bool {
    let spec = &object["spec"];
    let matches = |scope: &Value, selector: &Value| {
        let class = &spec["priorityClassName"];
        let is_listed = items(&selector["values"]).any(|it| it == class);
        let is_best_effort =
            || !usage_of_pod(spec).keys().any(|it| it.ends_with(".cpu") || it.ends_with(".memory"));

        object["kind"] == POD
            && match (text(scope), text(&selector["operator"])) {
                ("Terminating", _) => !spec["activeDeadlineSeconds"].is_null(),
                ("NotTerminating", _) => spec["activeDeadlineSeconds"].is_null(),
                ("BestEffort", _) => is_best_effort(),
                ("NotBestEffort", _) => !is_best_effort(),
                ("PriorityClass", "In") => is_listed,
                ("PriorityClass", "NotIn") => !is_listed,
                ("PriorityClass", "DoesNotExist") => class.is_null(),
                ("PriorityClass", _) => !class.is_null(),
                _ => false,
            }
    };

    items(&quota["spec"]["scopes"]).all(|scope| matches(scope, &Value::Null))
        && items(&quota["spec"]["scopeSelector"]["matchExpressions"]).all(|it| matches(&it["scopeName"], it))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(memory: &str) -> Value {
        json!({"kind": POD, "spec": {"containers": [{"resources": {"requests": {"memory": memory}}}]}})
    }

    fn quota(resource: &str, used: &str, hard: &str) -> Value {
        json!({"metadata": {"name": "team"}, "status": {"hard": {resource: hard}, "used": {resource: used}}})
    }

    #[test]
    fn quantities_are_read_in_every_notation() {
        for (quantity, expected) in [
            (json!("500m"), "0.5"),
            (json!(0.1), "0.1"),
            (json!(2), "2"),
            (json!("1.5Ki"), "1536"),
            (json!("20G"), "20000000000"),
            (json!("1Ti"), "1099511627776"),
            (json!("12e3"), "12000"),
            (json!("3000000n"), "0.003"),
            (json!("many"), "0"),
            (Value::Null, "0"),
        ] {
            assert_eq!(shown("cpu", amount(&quantity)), expected, "{quantity}");
        }
    }

    #[test]
    fn claims_add_up_in_total_and_for_their_class() {
        let claim = json!({"kind": CLAIM, "spec": {"storageClassName": "ssd", "resources": {"requests": {"storage": "20Gi"}}}});
        let restore = [Moment { created: vec![claim; 3], deleted: Vec::new() }];

        assert_eq!(
            shortages(&quota("requests.storage", "60Gi", "100Gi"), &restore),
            [
                "the ResourceQuota team limits requests.storage to 100Gi, but 120Gi are needed. 60Gi are in use now"
            ]
        );
        for (resource, used, hard, expected) in [
            ("requests.storage", "60Gi", "120Gi", 0),
            ("persistentvolumeclaims", "3", "5", 1),
            ("ssd.storageclass.storage.k8s.io/requests.storage", "60Gi", "100Gi", 1),
            ("hdd.storageclass.storage.k8s.io/requests.storage", "200Gi", "100Gi", 0),
        ] {
            assert_eq!(shortages(&quota(resource, used, hard), &restore).len(), expected, "{resource}");
        }
    }

    #[test]
    fn deleted_pods_make_room_unless_they_had_ended_or_the_quota_was_lowered() {
        let mut replace = [Moment { created: vec![pod("1Gi")], deleted: vec![pod("1024Mi")] }];
        assert!(shortages(&quota("memory", "3Gi", "3Gi"), &replace).is_empty());
        assert_eq!(shortages(&quota("memory", "3Gi", "2Gi"), &replace).len(), 1);

        replace[0].deleted[0]["status"]["phase"] = "Succeeded".into();
        assert_eq!(shortages(&quota("requests.memory", "3Gi", "3Gi"), &replace).len(), 1);
    }

    #[test]
    fn a_quota_counts_only_the_pods_in_its_scopes() {
        let of_class = |operator| {
            let selector = json!({"scopeName": "PriorityClass", "operator": operator, "values": ["high"]});
            json!({"scopeSelector": {"matchExpressions": [selector]}})
        };
        let start = [Moment { created: vec![pod("1Gi")], deleted: Vec::new() }];

        for (spec, expected) in [
            (json!({"scopes": ["BestEffort"]}), 0),
            (json!({"scopes": ["Terminating"]}), 0),
            (json!({"scopes": ["NotTerminating", "NotBestEffort"]}), 1),
            (of_class("In"), 0),
            (of_class("NotIn"), 1),
        ] {
            let mut full = quota("pods", "1", "1");
            full["spec"] = spec;
            assert_eq!(shortages(&full, &start).len(), expected, "{full}");
        }
    }

    #[test]
    fn a_pod_counts_with_its_defaults_and_sidecars_but_an_init_container_only_if_it_is_larger() {
        let limited = |cpu: &str| json!({"resources": {"limits": {"cpu": cpu}}});
        let sidecar = json!({"restartPolicy": "Always"});
        let mut pod =
            json!({"spec": {"initContainers": [sidecar, limited("3")], "containers": [limited("2")]}});
        let default =
            json!({"type": "Container", "default": {"cpu": "1"}, "defaultRequest": {"cpu": "100m"}});
        set_defaults(&mut pod, [json!({"spec": {"limits": [default]}})].iter());

        let usage = usage_of_pod(&pod["spec"]);
        assert_eq!(["limits.cpu", "requests.cpu"].map(|name| shown(name, usage[name])), ["4", "3.1"]);
    }
}
