# kubectl apply -k deploy/kubernetes     (first create the namespace, Secrets and images: README.md)
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - common.yaml
  - region.yaml
  - gateway.yaml
configurations:
  - kustomize/rename.yaml
# Set the registry that holds the images from ../image/build.sh.
images:
  - name: pi-secrets
    newTag: dev
  - name: pi-secrets-setup
    newTag: dev
