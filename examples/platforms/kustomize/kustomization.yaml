# The operator without Helm, with the images of your registry. Replace registry.example/team and VERSION.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../manifests
images:
  - {name: localhost/metisfl-operator, newName: registry.example/team/metisfl-operator, newTag: VERSION}
  - {name: localhost/metisfl-controller, newName: registry.example/team/metisfl-controller, newTag: VERSION}
  - {name: localhost/metisfl-learner, newName: registry.example/team/metisfl-learner, newTag: VERSION}
