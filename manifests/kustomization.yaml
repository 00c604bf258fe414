# The operator for the whole cluster, as the chart installs it with its default values:
#
#   kubectl apply -k manifests
#
# Its images only exist in a local cluster. For a registry, see examples/platforms/kustomize.
#
# API servers before 1.25 do not support the validation rules of the resource type: add --validate=false there. The
# operator checks these rules itself. Servers from 1.25 to 1.29 refuse the rules as too expensive: install the chart, or
# replace crd/federations.yaml with charts/metisfl/files/federations-without-rules.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - operator/namespace.yaml
  - crd/federations.yaml
  - rbac/rbac.yaml
  - operator/deployment.yaml
  - operator/networkpolicy.yaml
configurations:
  - image-fields.yaml
