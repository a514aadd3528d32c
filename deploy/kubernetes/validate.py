"""Validates manifests strictly against Kubernetes' schemas: an unknown field is an error.

Usage: validate.py [--write-config-maps DIRECTORY] FILE…     (needs the PyPI package kubernetes-validate)
With a directory, the files of each ConfigMap are written there, as pods would see them.
"""

import argparse
import pathlib
import sys

import kubernetes_validate
import yaml


class Loader(yaml.SafeLoader):
    """Refuses a key that is given twice, which YAML forbids but PyYAML accepts."""

    def construct_mapping(self, node, deep=False):
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]
        if len(keys) != len(set(keys)):
            raise yaml.constructor.ConstructorError(None, None, f"a key is given twice in {keys}", node.start_mark)
        return super().construct_mapping(node, deep)


def selects(selector, labels) -> bool:
    wanted = {key: [value] for key, value in selector.get("matchLabels", {}).items()}
    wanted.update({it["key"]: it["values"] for it in selector.get("matchExpressions", [])})
    return all(labels.get(key) in values for key, values in wanted.items())


def monitoring_problems(documents):
    """Checks that probes, PodMonitors and network policies agree on each pod's port `monitor`."""
    monitors = [it["spec"] for it in documents if it["kind"] == "PodMonitor"]
    policies = [it for it in documents if it["kind"] == "NetworkPolicy"]
    for workload in (it for it in documents if "template" in it.get("spec", {})):
        name, pod = workload["metadata"]["name"], workload["spec"]["template"]
        labels, server = pod["metadata"]["labels"], pod["spec"]["containers"][0]
        if "ports" not in server:
            continue
        port = {it["name"]: it["containerPort"] for it in server["ports"]}["monitor"]
        if not any(
            {"port": port} in rule["ports"]
            for policy in policies
            if policy["metadata"]["namespace"] == workload["metadata"]["namespace"]
            and selects(policy["spec"]["podSelector"], labels)
            for rule in policy["spec"].get("ingress", [])
        ):
            yield f"{name}: no NetworkPolicy admits port {port}"
        probes = [value["httpGet"] for key, value in server.items() if key.endswith("Probe")]
        scrapes = [it["podMetricsEndpoints"][0] for it in monitors if selects(it["selector"], labels)]
        if monitors and not scrapes:
            yield f"{name}: no PodMonitor selects it"
        used = {(it["port"], it.get("scheme", "http").lower()) for it in probes + scrapes}
        if used not in ({("monitor", "http")}, {("monitor", "https")}):
            yield f"{name}: probes and PodMonitor disagree: {sorted(used)}"


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--write-config-maps", type=pathlib.Path)
    parser.add_argument("files", nargs="+")
    args = parser.parse_args()
    wrong = 0
    documents = []
    for path in args.files:
        with open(path, encoding="utf-8") as file:
            for document in yaml.load_all(file, Loader):
                documents.append(document)
                # Kubernetes' schemas lack the kinds of the Prometheus Operator.
                if document["kind"] == "PodMonitor":
                    continue
                try:
                    kubernetes_validate.validate(document, kubernetes_validate.latest_version(), strict=True)
                except kubernetes_validate.ValidationError as error:
                    wrong += 1
                    where = ".".join(str(part) for part in error.path)
                    name = document["metadata"]["name"]
                    print(f"{path}: {document['kind']} {name}: {where}: {error.message}", file=sys.stderr)
                if args.write_config_maps and document["kind"] == "ConfigMap":
                    directory = args.write_config_maps / document["metadata"]["name"]
                    directory.mkdir()
                    for name, text in document["data"].items():
                        (directory / name).write_text(text, encoding="utf-8")
    for problem in monitoring_problems(documents):
        wrong += 1
        print(problem, file=sys.stderr)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
