# Three nodes with TLS and tokens, and continuous backups. Name your image below, and create the
# secrets first; docs/operate/security.md says how to make their files, and how to rotate them.
#
#   writ backup key backup.key >backup.pub
#   kubectl create secret generic writ-tls --from-file=tls.crt --from-file=tls.key --from-file=ca.crt
#   kubectl create secret generic writ-keys --from-file=gossip.key --from-file=tokens.json
#   kubectl create secret generic writ-backup --from-file=backup.token --from-file=backup.key --from-file=backup.pub
#   kubectl create secret generic writ-bucket --from-env-file=bucket.env
#   kubectl apply -k deploy/kubernetes
#
# Keep a copy of backup.key outside this cluster: no backup can be read without it.
# If sinks or sources need credentials, put them into a secret named writ-secrets, one file each.
# The certificate needs the names writ-node, writ and *.writ-nodes, and any other that clients
# use. In tokens.json the backup's token has {"name": "backup", "tenant": "default", "may": ["backup"]}.
# bucket.env sets WRIT_BACKUPS=s3://BUCKET/PREFIX and the AWS_ variables of "writ backup create --help".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml, network.yaml, backup.yaml]
images:
  - {name: writ, newName: writ, newTag: dev}
