# The Helm chart's default cluster, for use without Helm: three nodes with TLS and tokens, and
# continuous backups. Create the Secrets as docs/operate/kubernetes.md describes, name your image
# below, and run:
#
#   kubectl apply -k deploy/kubernetes
#
# Then form the cluster, once, with "writ cluster init".
# After a later change, also run deploy/kubernetes/rollout. Kubernetes does not replace the pods.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml, network.yaml, backup.yaml]
images:
  - {name: writ, newName: writ, newTag: dev}
# After a restore, uncomment these lines, so that the nodes use the new claims.
#patches:
#  - target: {kind: StatefulSet}
#    patch: |
#      - {op: replace, path: /spec/volumeClaimTemplates/0/metadata/name, value: restored}
#      - {op: replace, path: /spec/template/spec/containers/0/volumeMounts/0/name, value: restored}
