# Restores the newest backup into the volume of the first node; see docs/operate/restore.md. Neither
# the StatefulSet nor its claims may exist. Name your image below, then:
#
#   kubectl apply -k deploy/kubernetes/restore
#   kubectl wait --for=condition=complete --timeout=1h job/writ-restore
#   kubectl logs job/writ-restore
#   kubectl apply -k deploy/kubernetes
#
# Before the last step, name another directory in writ-bucket: each has the backups of one cluster.
# After it, events wait for "writ cluster resume".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [restore.yaml]
images:
  - {name: writ, newName: writ, newTag: dev}
