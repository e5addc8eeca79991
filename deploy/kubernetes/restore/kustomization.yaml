# Restores the newest backup into a new claim for the first node. The old claims stay as they are.
# docs/operate/kubernetes.md has the whole procedure. Name your image below.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [restore.yaml]
images:
  - {name: writ, newName: writ, newTag: dev}
