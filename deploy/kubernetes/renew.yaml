# Renews a short-lived registry token in a secret of Pi. It runs in any cluster that reaches a
# gateway, and needs a credential with the role "write" in the Secret pi-renew. See renewing.md in
# the manual.
apiVersion: v1
kind: Namespace
metadata:
  name: pi-renew
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Bind it to a cloud identity that may pull from the registry.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pi-renew
  namespace: pi-renew
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pi-renew
  namespace: pi-renew
data:
  # Your registry, and its helper: ecr-login, gcr or acr-env.
  config.json: |
    {"credHelpers": {"registry.example.com": "ecr-login"}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: pi-renew
  namespace: pi-renew
spec:
  # Google's metadata server returns one token until it has 5 minutes left, or less. For ECR and
  # ACR, "*/10 * * * *" is enough.
  schedule: "* * * * *"
  # A slow run must not overwrite the newer token of the next one.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      # The next run is the retry, and a run that hangs must not delay it for long.
      backoffLimit: 0
      activeDeadlineSeconds: 110
      template:
        metadata:
          # On AKS, add azure.workload.identity/use: "true", or the helper uses the node's identity.
          labels: {app: pi-renew}
        spec:
          restartPolicy: Never
          serviceAccountName: pi-renew
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          initContainers:
            # `pi` accepts only a credential file that belongs to its user alone, and the files of
            # a mounted Secret belong to root.
            - name: prepare
              image: pi-secrets-setup:dev
              args: [-euc, "umask 077; cp /keys/credential.yaml /run/pi/credential.yaml"]
              securityContext: &closed
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              resources:
                requests: {cpu: 10m, memory: 16Mi}
                limits: {memory: 64Mi}
              volumeMounts:
                - {name: keys, mountPath: /keys, readOnly: true}
                - {name: run, mountPath: /run/pi}
          containers:
            - name: renew
              # pi-secrets, with the helper and the public CAs added.
              image: pi-renew:dev
              command: [/usr/bin/pi]
              # If the secret is not in all regions, name them instead: --region=us-central1
              args: [secret, update, $(SECRET), --from-docker-config, --verify, --renew, --all-regions]
              env:
                - {name: SECRET, value: regcred}
                - {name: PI_NAMESPACE, value: default}
                - {name: PI_CONFIG, value: /run/pi/credential.yaml}
                - {name: DOCKER_CONFIG, value: /docker}
                - {name: HOME, value: /run/pi}
              securityContext: *closed
              resources:
                requests: {cpu: 10m, memory: 32Mi}
                limits: {memory: 128Mi}
              volumeMounts:
                - {name: docker, mountPath: /docker, readOnly: true}
                - {name: run, mountPath: /run/pi}
          volumes:
            - name: keys
              secret: {secretName: pi-renew, defaultMode: 0440}
            - name: docker
              configMap: {name: pi-renew}
            - name: run
              emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
# Nothing connects to the job. Where it connects to depends on the cloud.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-renew
  namespace: pi-renew
spec:
  podSelector: {}
  policyTypes: [Ingress]
