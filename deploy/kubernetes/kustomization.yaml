# Three nodes with TLS and tokens, and an hourly backup. Name your image below, and make the
# secrets first; docs/security.md says how to make their files, and how to rotate them.
#
#   writ backup key backup.key
#   kubectl create secret generic writ-tls --from-file=tls.crt --from-file=tls.key --from-file=ca.crt
#   kubectl create secret generic writ-keys --from-file=gossip.key --from-file=tokens.json
#   kubectl create secret generic writ-backup --from-file=backup.token --from-file=backup.key
#   kubectl create secret generic writ-bucket --from-env-file=bucket.env
#   kubectl apply -k deploy/kubernetes
#
# The certificate needs the names writ-node, writ and *.writ-nodes, and any other that clients
# use. In tokens.json the backup's token has {"name": "backup", "tenant": "default", "may": ["backup"]}.
# bucket.env sets WRIT_BACKUPS=s3://BUCKET/FOLDER and the AWS_ variables of "writ backup create --help".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml, backup.yaml]
images:
  - {name: writ, newName: writ, newTag: dev}
