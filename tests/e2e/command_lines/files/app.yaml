apiVersion: v1
kind: Secret
metadata:
  name: app
  labels:
    team: web
type: kubernetes.io/dockerconfigjson
stringData:
  .dockerconfigjson: '{"auths":{"registry.example.com":{"username":"bob","password":"s3cret"}}}'
