# For the Prometheus Operator; needs the chart's Secret pi-scraper. Pods that are not ready
# are scraped, too. Add the labels that the podMonitorSelector of your Prometheus requires.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: pi
  namespace: pi
spec:
  # The alerts expect the jobs pi-region, pi-gateway and pi-kubelet.
  jobLabel: app
  selector:
    matchExpressions:
      - {key: app, operator: In, values: [pi-region, pi-gateway]}
  podMetricsEndpoints:
    - port: monitor
      interval: 15s
      scheme: https
      tlsConfig:
        serverName: pi-monitor.invalid
        ca:
          secret: {name: pi-scraper, key: ca.crt}
        cert:
          secret: {name: pi-scraper, key: scraper-prometheus.crt}
        keySecret: {name: pi-scraper, key: scraper-prometheus.key}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: pi-kubelet
  namespace: pi
spec:
  jobLabel: app
  namespaceSelector:
    matchNames: [pi-kubelet]
  selector:
    matchLabels: {app: pi-kubelet}
  podMetricsEndpoints:
    - port: monitor
      interval: 15s
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: instance}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: pi-sync
  namespace: pi
spec:
  jobLabel: app
  namespaceSelector:
    matchNames: [pi-sync]
  selector:
    matchLabels: {app: pi-sync}
  podMetricsEndpoints:
    - port: monitor
      interval: 15s
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
